use std::sync::atomic::AtomicBool;

use headwater_node::{Handled, Reply};
use headwater_protocol::Error;

use super::*;
use crate::write::commit::tests::Test;

#[tokio::test]
async fn e3_a_queued_write_needs_its_commit_and_the_leader_lease() {
    static HAS_LEASE: AtomicBool = AtomicBool::new(true);
    let lease = Duration::from_secs(60);
    let mut test = Test::new(CommitMode::Received(1), false);
    test.set_leader_lease(Fence {
        holds: ArcSwap::from_pointee(Arc::new(|| HAS_LEASE.load(Ordering::SeqCst))),
        key: None,
        replicas: Arc::default(),
        members: test.members(),
        epoch: Epoch::NONE,
        mode: CommitMode::Received(1),
        recovered: Lsn::ZERO,
        node: Uuid::nil(),
        address: String::new(),
        lease,
        confirmed_us: 0.into(),
    });
    let Handled::Committing(write, acknowledger) = test.write(None, None, lease).await else {
        panic!("the write cannot be queued");
    };
    assert!(!acknowledger.may_acknowledge(write.lsn));
    test.receive(write.lsn);
    assert!(acknowledger.may_acknowledge(write.lsn));
    HAS_LEASE.store(false, Ordering::SeqCst);
    assert!(!acknowledger.may_acknowledge(write.lsn));
    let reply = acknowledger.acknowledge(write).await;
    assert!(matches!(&reply, Reply::Error(Error::Unknown(why)) if why.contains("leader lease")), "{reply:?}");
    let refused = test.write(Some(0), None, lease).await;
    assert!(matches!(refused, Handled::Now(Reply::Error(Error::NotWritable { .. }))));
}
