//! Which thread frees truncated entries.

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{Change, ShardLog};

/// Entry data that reports the thread that frees it.
struct Probe(Sender<ThreadId>);

impl AsRef<[u8]> for Probe {
    fn as_ref(&self) -> &[u8] {
        b"probe"
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let _ = self.0.send(thread::current().id());
    }
}

fn thread_that_frees(entries: u64) -> ThreadId {
    let (log, shard) = (ShardLog::new(), ShardName::new("s").unwrap());
    let (sender, freed) = channel();
    let mut data = vec![Bytes::new(); entries as usize + 1];
    data[0] = Bytes::from_owner(Probe(sender));
    assert!(log.install(shard.clone(), Seqno::ZERO, Lsn::new(8), data.into()));
    let truncate = Change::Truncate { shard, cut: Seqno::new(entries).unwrap() };
    assert_eq!(log.apply(truncate, Lsn::new(16)).unwrap().removed, entries);
    assert_eq!((log.entries(), log.data_bytes()), (1, 0));
    freed.recv_timeout(Duration::from_secs(60)).unwrap()
}

/// Freeing millions of entries takes as long as a lease.
#[test]
fn only_a_large_truncation_is_freed_off_the_apply_thread() {
    assert_eq!(thread_that_frees(100), thread::current().id());
    assert_ne!(thread_that_frees(100_000), thread::current().id());
}
