//! Writes at the memory quota, while an eviction is coming.

use headwater_node::memory::Plan;
use headwater_protocol::commit::Commit;
use headwater_storage::Storage;
use headwater_wal::layers::{LayerStore, Limits, Maintenance};

use super::*;

/// Three entries fit, and four do not.
const QUOTA: u64 = 15_000;
const DATA: Bytes = Bytes::from_static(&[7; 4000]);

/// A writer with `entries` uncommitted entries. Only the test evicts.
fn writer_with(entries: u64) -> (Unflushed, Maintenance) {
    let log = ShardLog::with_store(LayerStore::empty("unused".as_ref(), Limits::new(QUOTA, None)));
    log.record(Lsn::new(8), Some(1)).start_meta();
    let (mut test, mut plan) = (unflushed_on(log, 100, 64 << 10), Plan::default());
    plan.quota = QUOTA;
    test.writer = test.writer.with_memory(Memory::new(plan));
    (0..entries).for_each(|_| assert_eq!(append(&test.writer).basis, Basis::Record));
    let maintenance = Storage::of(&test.log).worker(|| None).unwrap().spawn().unwrap();
    (test, maintenance)
}

fn append(writer: &Writer) -> Decided {
    let commit = Commit::new().append(&name("a"), DATA);
    let prefixes = writer.prepare(&commit).unwrap();
    writer.commit(commit, prefixes, LOCAL)
}

#[test]
fn h6_a_deferred_write_is_deferred_again_if_others_take_its_room() {
    for write in [append, |writer: &Writer| writer.compare_and_set(name("b"), None, DATA, LOCAL)] {
        let (test, _maintenance) = writer_with(3);
        let evict = || {
            test.make_visible();
            assert_eq!(test.log.evict(test.wal.appended()), 2);
        };
        let deferred = write(&test.writer).deferred.unwrap();
        assert!(test.writer.awaits_eviction(deferred.added));
        evict();
        assert!(!test.writer.awaits_eviction(deferred.added));
        (0..2).for_each(|_| assert_eq!(append(&test.writer).basis, Basis::Record));
        let deferred = (deferred.decide)(&test.writer, LOCAL).deferred.unwrap();
        evict();
        assert_eq!((deferred.decide)(&test.writer, LOCAL).basis, Basis::Record);
    }
}

#[test]
fn h6_records_that_are_applied_during_a_decision_do_not_count_twice() {
    let (test, _maintenance) = writer_with(2);
    let (records, log) = (test.writer.take(test.wal.appended(), |_| true).0, test.log.clone());
    let decided = test.writer.single(name("b"), Some(DATA.len()), LOCAL.into(), move |shard, _| {
        for record in records {
            record.write.apply(&log, record.last, &mut Vec::new()).unwrap();
        }
        Ok(headwater_protocol::commit::Operation::Append { shard, data: DATA })
    });
    assert_eq!(decided.basis, Basis::Record, "{:?}", decided.reply);
}
