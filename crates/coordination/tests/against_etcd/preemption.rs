//! Taking the key from its holder.

use futures_util::FutureExt;
use headwater_coordination::{Coordinator, Error, Holding, Leadership, NotAcquired};
use headwater_protocol::status::{ElectionFloor, LogPosition};
use headwater_protocol::{Epoch, Lsn};
use headwater_tests::cluster::{PATIENCE, eventually};
use headwater_tests::proxy::{Mode, Proxy};
use tokio::time::timeout;

use crate::etcd::{Etcd, get, holder};
use crate::{LONG, acquire, candidate, coordinator, lost, renewed};

async fn serve(coordinator: &Coordinator, name: &str, epoch: u64) -> Leadership {
    let lease = acquire(coordinator, name, epoch).await;
    lease.set_epoch(Epoch::new(epoch)).await.expect("etcd responds");
    lease
}

async fn holding(coordinator: &Coordinator) -> Holding {
    coordinator.holding().await.expect("etcd responds").expect("the key is held")
}

#[tokio::test]
async fn an_ended_holder_is_preempted_at_once_but_its_next_process_is_not() {
    let etcd = Etcd::start().await;
    let coordinator = coordinator(&[etcd.endpoint()], PATIENCE * 4).await;
    let first = serve(&coordinator, "a", 1).await;
    let stale = holding(&coordinator).await.ended();
    first.resign().await.unwrap();
    let second = serve(&coordinator, "a", 1).await;
    let refused = coordinator.replace(&stale, candidate("b", 2)).await.err();
    assert!(matches!(refused, Some(NotAcquired::Held(by)) if by == candidate("a", 1)));

    drop(second);
    let ended = holding(&coordinator).await.ended();
    let b = timeout(PATIENCE, coordinator.replace(&ended, candidate("b", 2))).await.unwrap().unwrap();
    assert_eq!(b.predecessor(), Some(&candidate("a", 1)));
    assert_eq!(holder(&etcd, "rw").await, Some(candidate("b", 2)));
}

#[tokio::test]
async fn a_preemption_waits_for_a_live_holder_even_if_the_first_preemptor_ends() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let ttl = LONG * 2;
    let a = serve(&coordinator(&[proxy.address()], ttl).await, "a", 1).await;
    let others = coordinator(&[etcd.endpoint()], ttl).await;
    proxy.set(Mode::Held);
    let is_written = async |name| {
        let has_key = async || holder(&etcd, "rw").await.filter(|holder| holder.name == name);
        eventually("the key is replaced", has_key).await;
        // Long enough for a node that does not wait to return.
        tokio::time::sleep(LONG / 16).await;
    };
    let (live, lease) = (holding(&others).await, get(&etcd, "rw").await.unwrap().lease());
    tokio::select! {
        _ = others.replace(&live, candidate("b", 2)) => panic!("b did not wait for a"),
        () = is_written("b") => {}
    }
    let ended = holding(&others).await.ended();
    let c =
        others.replace(&ended, candidate("c", 2)).inspect(|_| assert!(!a.holds(), "c did not wait for a"));
    let (c, ()) = tokio::join!(c, is_written("c").map(|()| proxy.set(Mode::Open)));
    let left = etcd.connect().await.lease_time_to_live(lease, None).await.unwrap();
    assert_eq!(left.granted_ttl(), 0, "a has revoked its lease");
    renewed(&c.unwrap()).await;
}

#[tokio::test]
async fn f22_a_preemptor_gets_every_floor_that_was_recorded() {
    let etcd = Etcd::start().await;
    let coordinator = coordinator(&[etcd.endpoint()], PATIENCE * 4).await;
    for epoch in 1..=10 {
        let a = serve(&coordinator, "a", epoch).await;
        let raise = async {
            let mut recorded = None;
            for lsn in 1..=20 {
                let position = LogPosition::new(Epoch::new(epoch), Default::default(), Lsn::new(lsn));
                if a.set_floor(ElectionFloor::new(position, false)).await.is_ok() {
                    recorded = Some(position);
                }
            }
            recorded
        };
        let preempt =
            async { coordinator.replace(&holding(&coordinator).await.ended(), candidate("b", epoch)).await };
        let (recorded, b) = tokio::join!(raise, preempt);
        let b = b.unwrap();
        assert!(recorded.is_none() || b.floor().map(|floor| floor.position) == recorded, "{recorded:?}");
        let late = LogPosition::new(Epoch::new(epoch), Default::default(), Lsn::new(99));
        a.set_floor(ElectionFloor::new(late, false)).await.expect_err("the key is taken");
        b.resign().await.unwrap();
    }
}

#[tokio::test]
async fn a_holder_that_was_not_awaited_neither_records_an_epoch_nor_restores_the_key() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let ttl = PATIENCE * 4;
    let a = serve(&coordinator(&[proxy.address()], ttl).await.allow_unfenced_preemption(), "a", 1).await;
    let others = coordinator(&[etcd.endpoint()], ttl).await;
    proxy.set(Mode::Held);
    let preempted = holding(&others).await;
    assert!(preempted.awaits_only_holder());
    let (b, _fencing) = others.replace_unfenced(&preempted, candidate("b", 2)).await.unwrap();
    assert!(a.holds() && !holding(&others).await.awaits_only_holder());

    // The key passes to the candidate by being released.
    b.resign().await.unwrap();
    proxy.set(Mode::Open);
    assert!(matches!(a.set_epoch(Epoch::new(3)).await, Err(Error::Over)));
    lost(&a).await;
    assert_eq!(holder(&etcd, "rw").await, None);
    assert_eq!(holder(&etcd, "reign").await, Some(candidate("b", 2)));
}
