use headwater_protocol::receipt::{Fingerprint, IdKind};
use headwater_protocol::shard_write::{Action, ShardWrite};

use super::*;

fn in_format_4() -> Unflushed {
    let test = unflushed(100, 4 << 20);
    test.writer.start_format(LOCAL).unwrap();
    test.make_visible();
    test
}

impl Unflushed {
    /// The first attempt of a call that begins now.
    fn id(&self, number: u128) -> WriteId {
        let (key, since) = (number.to_le_bytes(), Some(self.wal.appended()));
        let fingerprint = Fingerprint::default();
        WriteId {
            kind: IdKind::Generated,
            key,
            fingerprint,
            exact_fingerprint: fingerprint,
            since,
            is_retry: false,
        }
    }

    fn attempt(&self, action: Action, id: WriteId) -> Decided {
        self.writer
            .write_shard(ShardWrite::new(&name("a"), action), Submission { condition: LOCAL, id: Some(id) })
    }

    fn append(&self, id: WriteId) -> Decided {
        self.attempt(Action::Append("x".into()), id)
    }

    fn expire_all_ids(&self) {
        self.make_visible();
        let mut receipts = self.log.receipts();
        receipts.move_into(&mut Receipts::default(), self.wal.appended());
    }
}

fn retry(id: WriteId) -> WriteId {
    WriteId { is_retry: true, ..id }
}

#[test]
fn i1_a_repetition_waits_for_the_first_record_and_logs_nothing() {
    let test = in_format_4();
    let id = test.id(1);
    let first = test.append(id);
    assert_eq!(test.log.receipts().find(id.kind, &id.key), None, "a checkpoint would keep it");
    for _ in ["in flight", "visible"] {
        let again = test.append(retry(id));
        assert_eq!((again.reply, again.after), (first.reply.clone().recorded(true), first.after));
        test.make_visible();
    }
    assert_eq!(test.wal.appended(), first.after);
}

#[test]
fn i2_only_a_retry_logs_its_failure_and_so_stops_a_delayed_attempt() {
    let test = in_format_4();
    let id = test.id(1);
    assert_eq!(test.attempt(Action::Delete, test.id(2)).reply, Error::UnknownShard.into());
    assert_eq!(Some(test.wal.appended()), id.since);
    assert_eq!(test.attempt(Action::Delete, retry(id)).reply.error(), Some(&Error::UnknownShard));
    test.cas("a", None);
    assert_eq!(test.attempt(Action::Delete, id).reply.error(), Some(&Error::UnknownShard));
}

#[test]
fn i3_no_attempt_is_executed_after_its_receipt_was_dropped() {
    let test = in_format_4();
    let (lost_response, slow, overtaken) = (test.id(1), test.id(2), test.id(3));
    test.append(lost_response);
    test.expire_all_ids();
    assert_eq!(test.append(retry(lost_response)).reply, Error::IdExpired.into());
    assert_eq!(test.append(slow).basis, Basis::Record, "there has been no retry");

    let overtaken = WriteId { since: Some(test.wal.appended()), ..overtaken };
    assert_eq!(test.append(retry(overtaken)).basis, Basis::Record);
    test.expire_all_ids();
    assert_eq!(test.append(overtaken).basis, Basis::Request);
    assert_eq!(test.append(retry(test.id(4))).basis, Basis::Record);
}

#[test]
fn i5_a_receipt_of_an_earlier_release_still_matches() {
    let test = in_format_4();
    let exact = Fingerprint::of_begin(&name("a"), Seqno::ZERO, b"");
    let first = test.append(WriteId { fingerprint: exact, exact_fingerprint: exact, ..test.id(1) });
    let again = test.append(retry(WriteId { exact_fingerprint: exact, ..test.id(1) }));
    assert_eq!(again.reply, first.reply.recorded(true));
    assert!(matches!(test.append(retry(test.id(1))).reply.error(), Some(Error::IdReused(_))));
}
