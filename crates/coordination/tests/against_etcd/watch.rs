//! Who reigns, as others see it.

use futures_util::StreamExt;
use headwater_coordination::{Coordinator, Holder};
use headwater_protocol::Epoch;
use headwater_tests::cluster::{PATIENCE, eventually};
use headwater_tests::proxy::{Mode, Proxy};
use tokio::sync::mpsc;

use crate::etcd::{Etcd, get};
use crate::{LONG, acquire, candidate, coordinator};

/// Everything that a watch says, taken as it comes.
struct Seen(mpsc::UnboundedReceiver<Option<Holder>>);

impl Seen {
    fn by(coordinator: Coordinator) -> Seen {
        let (said, seen) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut watch = coordinator.watch();
            while said.send(watch.next().await.expect("it never ends")).is_ok() {}
        });
        Seen(seen)
    }

    /// What comes next. Panics if nothing does.
    async fn next(&mut self) -> Option<Holder> {
        let next = tokio::time::timeout(PATIENCE, self.0.recv()).await;
        next.expect("it says something").expect("it never ends")
    }
}

#[tokio::test]
async fn it_says_what_changes() {
    let etcd = Etcd::start().await;
    // Nothing is found by looking now and then within this test.
    let coordinator = coordinator(&[etcd.endpoint()], PATIENCE * 4).await;
    let mut seen = Seen::by(coordinator.clone());
    assert_eq!(seen.next().await, None);
    for epoch in [1, 4] {
        let reign = acquire(&coordinator, "a", epoch).await;
        assert_eq!(seen.next().await, Some(candidate("a", epoch)));
        reign.set_epoch(Epoch::new(epoch + 1)).await.unwrap();
        assert_eq!(seen.next().await, Some(candidate("a", epoch + 1)));
        reign.resign().await.unwrap();
        assert_eq!(seen.next().await, None);
    }
}

#[tokio::test]
async fn unreachable_is_not_absent_and_nothing_compacted_is_missed() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[etcd.endpoint()], LONG).await, "a", 1).await;
    let mut seen = Seen::by(coordinator(&[proxy.address()], LONG).await);
    assert_eq!(seen.next().await, Some(candidate("a", 1)));

    proxy.set(Mode::Cut);
    let before = proxy.accepted();
    eventually("it tries in vain", || async { (proxy.accepted() > before + 3).then_some(()) }).await;
    a.set_epoch(Epoch::new(2)).await.unwrap();
    let revision = get(&etcd, "rw").await.unwrap().mod_revision();
    etcd.connect().await.compact(revision, None).await.unwrap();
    proxy.set(Mode::Open);
    assert_eq!(seen.next().await, Some(candidate("a", 2)));
}

#[tokio::test]
async fn it_goes_on_when_etcd_is_back() {
    let mut etcd = Etcd::start().await;
    // It counts what the watch tries.
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[etcd.endpoint()], LONG).await, "a", 1).await;
    let mut seen = Seen::by(coordinator(&[proxy.address()], LONG).await);
    assert_eq!(seen.next().await, Some(candidate("a", 1)));
    etcd.kill();
    eventually("it tries in vain", || async { (proxy.accepted() > 2).then_some(()) }).await;
    etcd.restart().await;
    a.set_epoch(Epoch::new(2)).await.unwrap();
    assert_eq!(seen.next().await, Some(candidate("a", 2)));

    // Whether it sees etcd before the holder has put it back, nobody knows.
    etcd.lose_everything();
    etcd.restart().await;
    crate::renewed(&a).await;
    a.set_epoch(Epoch::new(3)).await.unwrap();
    while seen.next().await != Some(candidate("a", 3)) {}
}

#[tokio::test]
async fn deaf_it_finds_out() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[etcd.endpoint()], PATIENCE).await, "a", 1).await;
    let spare = Proxy::start(etcd.endpoint()).await;
    spare.set(Mode::Cut);
    let mut seen = Seen::by(coordinator(&[proxy.address(), spare.address()], LONG).await);
    assert_eq!(seen.next().await, Some(candidate("a", 1)));
    eventually("etcd knows that it watches", || async { (etcd.watchers().await == 1).then_some(()) }).await;
    // Nothing comes any more, and nothing says so.
    proxy.set(Mode::Held);
    spare.set(Mode::Open);
    a.set_epoch(Epoch::new(2)).await.unwrap();
    assert_eq!(seen.next().await, Some(candidate("a", 2)));
    let watches = async || etcd.requests("started", &["Watch"]).await;
    eventually("the stalled watch is replaced", async || (watches().await > 1).then_some(())).await;
}

/// etcd never counts the end of a watch as a success.
#[tokio::test]
async fn one_watch_outlasts_changes_and_periodic_reads() {
    let etcd = Etcd::start().await;
    let mut seen = Seen::by(coordinator(&[etcd.endpoint()], LONG * 2).await);
    assert_eq!(seen.next().await, None);
    let reads = async || etcd.requests("started", &["\"Range\""]).await;
    let before = reads().await;
    eventually("it reads again", async || (reads().await > before).then_some(())).await;
    let a = acquire(&coordinator(&[etcd.endpoint()], PATIENCE).await, "a", 1).await;
    assert_eq!(seen.next().await, Some(candidate("a", 1)));
    a.resign().await.unwrap();
    assert_eq!(seen.next().await, None);
    assert_eq!(etcd.requests("started", &["Watch"]).await, 1);
}
