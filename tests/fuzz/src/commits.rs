//! Commit and format records with valid checksums and arbitrary bodies, and the state that they produce.

use headwater_protocol::receipt::IdKind;
use headwater_protocol::{History, LastRecord, Lsn};
use headwater_shard_log::{ShardLog, StepKind};
use headwater_wal::{Flaw, HEADER_BYTES, LogReader, Prepared, Record};

use crate::state::check_state;
use crate::written::{BLOCK_BYTES, FILES, LOG, seal_records};

const COMMIT_KIND: u64 = 6;
const FORMAT_KIND: u64 = 7;

/// The input is a sequence of bodies, each after a byte with its length. One of 8 bytes is that of a format record.
pub(crate) fn run(mut input: &[u8]) {
    let has_receipts = input == include_bytes!("../corpus/commits/receipts");
    let has_notices = input == include_bytes!("../corpus/commits/notices");
    let epoch_start = LOG.records[0].0;
    let mut log = FILES[0][BLOCK_BYTES..][..epoch_start.end.get() as usize].to_vec();
    while let Some((length, rest)) = input.split_first() {
        let body;
        (body, input) = rest.split_at(rest.len().min(usize::from(*length)));
        let end = log.len() + HEADER_BYTES + body.len().next_multiple_of(8);
        let kind = if body.len() == 8 { FORMAT_KIND } else { COMMIT_KIND };
        let lengths = body.len() as u64 | kind << 32;
        let header = [lengths, end as u64, epoch_start.epoch.get(), 0, epoch_start.time_ms, 0, 0];
        log.extend(header.iter().flat_map(|word| word.to_le_bytes()));
        log.extend(body);
        log.resize(end, 0);
    }
    seal_records(&mut log, 0);

    let mut reader = LogReader::new(History(LOG.history.0[..1].to_vec()), LastRecord::default());
    reader.push(&log);
    let (applied, replayed) = (ShardLog::new(), ShardLog::new());
    loop {
        let (info, record) = match reader.next_with_receipt() {
            Ok(Some(read)) => read,
            Ok(None) => break,
            Err(flaw) => {
                assert!(matches!(flaw, Flaw::Content | Flaw::Length(0)), "the body was not reached: {flaw}");
                break;
            }
        };
        if let Record::Commit(steps) = &record
            && let Some(first) = steps.first()
        {
            let encoded = if first.kind == StepKind::Expire {
                Prepared::expiry(steps, info.start)
            } else {
                Prepared::commit(steps)
            };
            assert_eq!(encoded.log_bytes(), info.end.since(info.start));
        }
        if record.clone().apply_with(applied.record(info.end, Some(info.time_ms))).is_err() {
            // A node discards the state.
            return;
        }
        // Replaying what a checkpoint already has changes nothing.
        for _ in 0..2 {
            record
                .clone()
                .apply_with(replayed.record(info.end, Some(info.time_ms)).replaying())
                .expect("a record that applies also replays");
        }
    }
    assert_eq!(applied.digest(), replayed.digest());
    let receipts = |log: &ShardLog| Vec::from_iter(log.receipts().after(IdKind::Chosen, Lsn::ZERO));
    assert_eq!(receipts(&applied), receipts(&replayed));
    assert!(!has_receipts || receipts(&applied).len() == 6, "the receipts are not reached");
    assert!(
        !has_notices || applied.last_expiry().min(applied.erasure()) > Lsn::ZERO,
        "the notices are not reached"
    );
    check_state(&applied.into());
}
