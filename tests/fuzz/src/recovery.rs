//! Corrupt segment files.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use headwater_shard_log::ShardLog;
use headwater_wal::checkpoint::Metadata;
use headwater_wal::{DataDir, EpochOptions, Recovered, Wal, turn_flushing_off};

use crate::edits::edit;
use crate::written::{FILES, LOG, data_dir, read, seal_segments};

const RING_BYTES: u64 = 4096;

/// The first byte says whether the checksums are made right again, which no accident does; the others change the files.
pub(crate) fn run(input: &[u8]) {
    turn_flushing_off();
    let (sealed, edits) =
        input.split_first().map_or((false, input), |(first, edits)| (first % 2 == 1, edits));
    let mut files = [FILES[0].to_vec(), FILES[1].to_vec()];
    edit(&mut files, edits);
    if sealed {
        seal_segments(&mut files);
    }
    let (folder, dir) = data_dir(&files);
    let (records, report) = read(folder.path());
    if !sealed {
        assert!(LOG.records.starts_with(&records), "read what was not written: {records:?}");
        // The second epoch says where the first one ended.
        assert!(
            report.is_err() || records.len() > LOG.records.len() / 2,
            "{} records are left",
            records.len()
        );
    }
    let Some(recovered) = recover(&dir, None) else { return };
    let report = report.expect("recovery refuses what the check refuses");
    assert_eq!(report.end, recovered.end.lsn);
    if !sealed {
        // The next epoch cuts what was torn, and nothing else. (Before it comes it waits for leases, of which there were none in this log.)
        let ring = Arc::new((0..RING_BYTES / 8).map(|_| AtomicU64::new(0)).collect::<Vec<_>>());
        let options = EpochOptions::new(Duration::ZERO, dir.locked());
        let (dir, identity) = (Arc::new(dir), recovered.identity);
        Wal::start_epoch(dir, identity, recovered.end, &options, ring, 0, RING_BYTES)
            .expect("the log goes on");
        let (again, report) = read(folder.path());
        assert!(again.starts_with(&records) && again.len() == records.len() + 1);
        assert_eq!(report.expect("the log is valid").torn, None);
    }
}

/// Recovers as a node does.
pub(crate) fn recover(dir: &DataDir, origin: Option<&Metadata>) -> Option<Recovered> {
    let log = ShardLog::new();
    let cluster = origin.map_or("fuzz", |origin| &origin.cluster);
    let recovered = dir.recover_log(cluster, origin, &mut |record, lsn| {
        record.apply_with(log.record(lsn, Some(0)).replaying()).map_err(|violation| violation.to_string())
    });
    recovered.ok().flatten()
}
