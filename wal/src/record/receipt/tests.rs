use headwater_protocol::commit::Effect;
use headwater_protocol::receipt::{Fingerprint, IdKind, WriteResult};
use headwater_protocol::{Error, Seqno, ShardName};
use headwater_shard_log::ShardLog;

use super::*;

#[test]
fn a_record_with_a_receipt_has_the_same_effect_for_a_reader_of_format_3() {
    let name = |name| ShardName::new(name).unwrap();
    let append = |shard| Step::adding(StepKind::Append, name(shard), Seqno::ZERO, "x".into());
    let appended = Effect::Appended(Seqno::ZERO);
    let (new, old, mut start) = (ShardLog::new(), ShardLog::new(), Lsn::new(8));
    old.install_tombstone(name(SHARD), Seqno::ZERO, start);
    for (steps, result) in [
        (vec![append("a")], WriteResult::One(appended)),
        (vec![append("b"), append("c")], WriteResult::Commit([appended; 2].into())),
        (
            vec![Step::removing(StepKind::Delete, name("b"), Seqno::ZERO, Seqno::ZERO)],
            WriteResult::One(Effect::Removed(1)),
        ),
        (vec![], WriteResult::Mismatch(None)),
        (vec![], WriteResult::Conflict { condition: 3, head: Some(Seqno::MAX), deleted: true }),
        (vec![], WriteResult::Error(Error::shard_deleted(&name("b"), Seqno::ZERO).into())),
    ] {
        let receipt = Receipt::new(IdKind::Chosen, [7; 16], Fingerprint::default(), result);
        let record = Prepared::with_receipt(&receipt, &steps, start);
        let (body, end) =
            (&bytemuck::cast_slice(record.body())[..record.body_bytes], start.advance(record.log_bytes()));
        decode(body, start).unwrap().apply_with(new.record(end, None)).unwrap();
        assert_eq!(new.receipts().find(receipt.kind, &receipt.key), Some((receipt, end)));
        old.record(end, None).commit(commit::decode(body).unwrap()).unwrap();
        // At another LSN, the same steps can only be a client's commit under an earlier release.
        assert_eq!(decode(body, end), commit::decode(body).map(Record::Commit));
        start = end;
    }
    for log in [&new, &old] {
        assert_eq!(log.shards("", None, 10).0, ["a", "c"].map(name));
    }
    assert_eq!(new.tombstone(SHARD), None);
}

#[test]
fn a_reader_of_format_3_ignores_notices() {
    let (start, shard) = (Lsn::new(8), ShardName::new("é/1").unwrap());
    let steps = Vec::from_iter([0, 1, 4].map(|scope| Step::expiring(shard.clone(), Seqno::MAX, scope)));
    for (record, expected) in [
        (Prepared::expiry(&steps, start), Record::Commit(steps.clone())),
        (Prepared::erasure(start), Record::Erasure),
        (Prepared::padding(100, start), Record::Commit(Vec::new())),
    ] {
        let (body, old) = (&bytemuck::cast_slice(record.body())[..record.body_bytes], ShardLog::new());
        assert_eq!(decode(body, start), Some(expected));
        old.install_tombstone(ShardName::new(SHARD).unwrap(), Seqno::ZERO, start);
        old.record(start.advance(record.log_bytes()), None).commit(commit::decode(body).unwrap()).unwrap();
        assert_eq!((old.len(), old.tombstones()), (0, 1));
    }
}
