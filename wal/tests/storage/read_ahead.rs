//! Logs that are large enough for a read-ahead thread give the same records and errors as without one.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use headwater_protocol::Lsn;
use headwater_shard_log::Change;
use headwater_wal::{DataDir, Flaw, HEADER_BYTES, OpenError, Record, RecordInfo, Report, check_log};

use crate::support::*;

const MIB: usize = 1 << 20;

/// Writes two epochs. Some records are just below or above the thread's chunk size of 1 MiB.
fn write_log(dir: &Path) -> Vec<Change> {
    let mut changes = Vec::new();
    for epoch in 0..2 {
        let options = Options { segment_bytes: 2 * MIB as u64, ..options(dir) };
        let mut log = Log::open_with(options, 2 * MIB as u64).unwrap();
        for n in 0..400 {
            let bytes = match n {
                100 | 101 => MIB,
                200 => MIB - 100,
                _ => random(epoch, n) as usize % 8000,
            };
            let change = change(1000 * epoch + n, bytes);
            if bytes > MIB / 2 || n % 100 == 98 {
                wait_until("the next segment exists", || {
                    log.flush();
                    log.wal.space_left() > bytes as u64 + MIB as u64 / 2
                });
            }
            log.append(&change);
            changes.push(change);
        }
        log.flush();
    }
    changes
}

/// A record's file, offset and position.
type Location = (PathBuf, u64, RecordInfo);

fn read(dir: &Path) -> (Vec<Location>, Vec<Change>, Result<Report, String>) {
    let (mut locations, mut changes) = (Vec::new(), Vec::new());
    let report = check_log(dir, |file, offset, info, record| {
        locations.push((file.to_owned(), offset, *info));
        if let Record::Change(change) = record {
            changes.push(change.clone());
        }
    });
    (locations, changes, report.map_err(|error| error.to_string()))
}

#[test]
fn records_and_errors_are_the_same_with_and_without_the_thread() {
    report_if_no_read_ahead();
    let temp = tempfile::tempdir().unwrap();
    let (dir, written) = (temp.path(), write_log(temp.path()));
    let (locations, changes, report) = read(dir);
    assert!(changes == written && report.unwrap().torn.is_none());

    // Early ones, the large ones and their neighbors, both ends of an epoch, and the last, which nothing proves
    // durable.
    for index in [1, 50, 100, 101, 102, 103, 201, 400, 402, 502, 650, locations.len() - 1] {
        let (path, offset, info) = &locations[index];
        let file = File::options().read(true).write(true).open(path).unwrap();
        // The header's time, and the body's first byte.
        for (at, flaw) in [(offset + 32, Flaw::Chain), (offset + HEADER_BYTES as u64, Flaw::Body)] {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[!byte[0]], at).unwrap();
            let found = read(dir);
            assert!(found == on_one_cpu(|| read(dir)), "record {index}: {:?}", found.2);
            assert_eq!(found.0, locations[..index]);
            match found.2 {
                Ok(report) => {
                    assert_eq!((index + 1, report.end), (locations.len(), info.start));
                    assert_eq!(report.torn.unwrap().what, flaw);
                }
                Err(error) => assert!(error.contains(&flaw.to_string()), "record {index}: {error}"),
            }
            file.write_all_at(&byte, at).unwrap();
        }
    }

    // The thread ends when replay fails, although it has more to read.
    let failed = DataDir::open(dir).unwrap().recover_log("test", None, &mut reject_changes);
    let failed_at: Lsn = locations[1].2.end;
    assert!(matches!(failed, Err(OpenError::Replay { lsn, .. }) if lsn == failed_at));
}
