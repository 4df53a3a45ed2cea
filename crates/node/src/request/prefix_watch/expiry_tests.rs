//! Watches that are not polled while a name is deleted, expires and is reused.

use headwater_protocol::Seqno;
use headwater_shard_log::{Step, StepKind};

use super::*;
use crate::memory::Memory;
use crate::request::watch::stream_entries;

#[tokio::test]
async fn t7_a_watch_ends_only_if_it_has_missed_a_deletion() {
    let (log, account) = (Arc::new(ShardLog::new()), Memory::default().reserved_account());
    let (name, zero) = (|name| ShardName::new(name).unwrap(), Seqno::ZERO);
    let append = |shard, seqno| Step::adding(StepKind::Append, name(shard), seqno, "x".into());
    let apply = |lsn, steps| log.record(Lsn::new(lsn), Some(1)).commit(steps).unwrap();
    log.record(Lsn::new(8), None).start_format(4);
    apply(16, vec![append("a1", zero)]);
    let prefix =
        |prefix: &str| stream_changes(log.clone(), prefix.into(), false, || Some(Lsn::ZERO), &account);
    let mut watches =
        [prefix("a"), prefix("a2"), stream_entries(log.clone(), name("a1"), zero, false, &account)];
    for watch in &mut watches {
        assert_eq!(watch.next().await.unwrap().error(), None);
    }
    apply(24, vec![Step::removing(StepKind::Delete, name("a1"), zero, zero)]);
    apply(32, vec![Step::expiring(name("a1"), zero, 1)]);
    apply(40, vec![append("a1", zero), append("a1", zero.next().unwrap()), append("a2", zero)]);
    for (mut watch, ends) in watches.into_iter().zip([true, false, true]) {
        assert_eq!(watch.next().await.unwrap().error().is_some(), ends);
    }
}
