use bytes::Bytes;
use headwater_protocol::{Epoch, Seqno, ShardName};
use headwater_shard_log::{Step, StepKind};

use super::*;

fn commit(shards: &[u64], end: u64) -> Received {
    let name = |shard: &u64| ShardName::new(&shard.to_string()).unwrap();
    let steps =
        shards.iter().map(|shard| Step::adding(StepKind::Append, name(shard), Seqno::ZERO, Bytes::new()));
    let record = Record::Commit(steps.collect());
    Received {
        record,
        start: Lsn::new(end - 1),
        end: Lsn::new(end),
        epoch: Epoch::NONE,
        chain: 0,
        time_ms: 0,
    }
}

#[test]
fn r9_the_index_never_hides_a_change_and_covers_all_that_is_pending() {
    let mut random = fastrand::Rng::with_seed(9);
    let index = Unapplied::new();
    let mut pending = VecDeque::new();
    // The shards of the record that ends at each LSN.
    let mut log = vec![Vec::new()];
    let mut applied = 0;
    for _ in 0..300 {
        for _ in 0..random.usize(..4) {
            let count = if random.bool() { 1 } else { random.usize(..800) };
            log.push(Vec::from_iter((0..count).map(|_| random.u64(..5000))));
            pending.push_back(commit(log.last().unwrap(), log.len() as u64 - 1));
        }
        let is_indexed = random.u8(..10) > 0 && !pending.is_empty();
        if is_indexed {
            index.cover(Lsn::new(applied as u64), &pending)
        } else {
            index.clear()
        }
        let position = Position::new(Lsn::new(applied as u64));
        let is_unchanged =
            |shard: u64, lsn: usize| index.is_unchanged(&shard.to_string(), &position, Lsn::new(lsn as u64));
        for lsn in applied + 1..log.len() {
            let changed = log[applied + 1..=lsn].iter().filter_map(|shards| random.choice(shards));
            changed.for_each(|shard| assert!(!is_unchanged(*shard, lsn)));
            assert_eq!(is_unchanged(5000, lsn), is_indexed);
        }
        assert!(!is_unchanged(5000, log.len()), "that record is not received");
        let count = random.usize(..=pending.len().min(4));
        pending.drain(..count);
        applied += count;
    }
}

#[test]
fn r9_the_index_says_nothing_to_a_reader_that_is_before_its_start() {
    let index = Unapplied::new();
    index.cover(Lsn::new(10), &[commit(&[1], 20)].into());
    let is_unchanged = |applied| index.is_unchanged("2", &Position::new(Lsn::new(applied)), Lsn::new(20));
    assert_eq!([9, 10].map(is_unchanged), [false, true]);
}
