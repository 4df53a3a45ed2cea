use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bytes::Bytes;
use headwater_protocol::Seqno;

use super::*;
use crate::query::HeadsQuery;
use crate::{Query, Step, StepKind};

fn names(count: usize) -> Vec<ShardName> {
    (0..count).map(|n| ShardName::new(&n.to_string()).unwrap()).collect()
}

/// Appends entry `round` to all `shards`, in a commit at LSN `round` + 1.
fn commit(log: &ShardLog, shards: &[ShardName], round: u64) {
    let seqno = Seqno::new(round).unwrap();
    let append = |name: &ShardName| Step::adding(StepKind::Append, name.clone(), seqno, Bytes::new());
    log.record(Lsn::new(round + 1), None).commit(shards.iter().map(append).collect()).unwrap();
}

#[test]
fn r7_a_read_of_few_shards_takes_no_lock_that_all_reads_share() {
    let log = ShardLog::new();
    let shards = names(4);
    commit(&log, &shards[..3], 0);
    let (sender, receiver) = std::sync::mpsc::channel();
    thread::scope(|scope| {
        let _locks = (log.names.write(), log.changing.write(), log.packed.write());
        let query = HeadsQuery::new(&shards, true, true);
        let log = &log;
        scope.spawn(move || sender.send(query.execute(log, Lsn::ZERO, Served::Local).0).unwrap());
        let (found, _, reflects) =
            receiver.recv_timeout(std::time::Duration::from_secs(20)).unwrap().unwrap();
        assert_eq!((found.iter().flatten().count(), reflects.lsn), (3, Lsn::new(1)));
    });
}

#[test]
fn r7_heads_show_one_lsn_beside_commits_that_lock_or_fence() {
    for written in [8, 300] {
        let log = ShardLog::new();
        let shards = names(written);
        let is_done = AtomicBool::new(false);
        commit(&log, &shards, 0);
        let read = [shards[0].clone(), shards[written - 1].clone(), shards[0].clone()];
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    let query = HeadsQuery::new(&read, false, false);
                    let (found, _, reflects) = query.execute(&log, Lsn::ZERO, Served::Local).0.unwrap();
                    assert!(
                        found.iter().flatten().all(|shard| shard.lsn == reflects.lsn),
                        "{found:?} {reflects:?}"
                    );
                }
            });
            (1..60_000 / written as u64).for_each(|round| commit(&log, &shards, round));
            is_done.store(true, Ordering::Relaxed);
        });
    }
}
