//! etcd slow, gone, back, back without its data; the way to it cut.

use std::cell::Cell;
use std::time::Instant;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType};
use headwater_coordination::{Boottime, Previous};
use headwater_protocol::Epoch;
use headwater_tests::cluster::{eventually, free_port};
use headwater_tests::proxy::{Mode, Proxy};

use crate::etcd::{Etcd, get, holder};
use crate::{LONG, SHORT, acquire, acquire_at_last, candidate, coordinator, held, lost, renewed};

#[tokio::test]
async fn with_etcd_frozen_the_holder_stops_before_the_ttl_is_over() {
    let etcd = Etcd::start().await;
    let a = acquire(&coordinator(&[etcd.endpoint()], SHORT).await, "a", 1).await;
    renewed(&a).await;
    etcd.pause();
    let until = a.valid_until();
    assert!(until.remaining() <= SHORT - SHORT / 8);
    lost(&a).await;
    assert!(until.remaining().is_zero(), "nothing came that could have prolonged or ended it");

    etcd.resume();
    // By the same epoch, as the one before may also be itself, by an attempt that etcd answered too late.
    let b = acquire_at_last(&coordinator(&[etcd.endpoint()], SHORT).await, "b", 1).await;
    assert_eq!(b.previous(), Previous::Epoch(Epoch::new(1)));
    assert!(b.holds() && !a.holds());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_gets_it_while_one_that_is_cut_off_holds_it() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[proxy.address()], SHORT).await, "a", 1).await;
    renewed(&a).await;
    proxy.set(Mode::Held);
    let b = acquire_at_last(&coordinator(&[etcd.endpoint()], SHORT).await, "b", 2).await;
    assert!(!a.holds(), "two at once");
    lost(&a).await;

    // What it had sent arrives now, and is of no use.
    proxy.set(Mode::Open);
    renewed(&b).await;
    assert_eq!(holder(&etcd, "rw").await, Some(candidate("b", 2)));
    assert!(!a.holds());
}

#[tokio::test]
async fn it_counts_from_what_was_sent() {
    // etcd reports whole seconds, so a renewal is visible only if the previous one is older than that.
    let ttl = LONG * 7;
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[proxy.address()], ttl).await, "a", 1).await;
    let lease = get(&etcd, "rw").await.unwrap().lease();
    let mut client = etcd.connect().await;
    let until = a.valid_until();
    proxy.set(Mode::HeldFromUpstream(0));
    // It asks, etcd hears it, and the answer is on its way.
    let before = Cell::new(i64::MAX);
    eventually("etcd has prolonged the lease", || async {
        let now = client.clone().lease_time_to_live(lease, None).await.unwrap().ttl();
        (now > before.replace(now)).then_some(())
    })
    .await;
    let heard = Instant::now();
    for _ in 0..10 {
        client.get("/", None).await.unwrap();
    }
    assert_eq!(a.valid_until(), until);
    proxy.set(Mode::Open);
    renewed(&a).await;
    let since = heard.elapsed();
    assert!(a.valid_until().remaining() + since <= ttl - ttl / 8, "it counts from the answer");
}

#[tokio::test]
async fn a_lost_answer_costs_nothing() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[proxy.address()], LONG).await, "a", 1).await;
    proxy.set(Mode::Held);
    eventually("it gives up waiting and connects anew", || async {
        assert!(a.holds());
        (proxy.accepted() > 1).then_some(())
    })
    .await;
    proxy.set(Mode::Open);
    renewed(&a).await;
}

#[tokio::test]
async fn with_several_endpoints_dead_ones_are_passed_over() {
    let etcd = Etcd::start().await;
    let (black_hole, way, other_way) = (
        Proxy::start(etcd.endpoint()).await,
        Proxy::start(etcd.endpoint()).await,
        Proxy::start(etcd.endpoint()).await,
    );
    black_hole.set(Mode::Held);
    let nobody = format!("127.0.0.1:{}", free_port());
    let endpoints = [&nobody, black_hole.address(), way.address(), other_way.address()];
    let a = acquire(&coordinator(&endpoints, LONG).await, "a", 1).await;
    renewed(&a).await;
    assert_eq!(
        (black_hole.accepted(), other_way.accepted()),
        (1, 0),
        "who answers is asked again, nobody else"
    );
    for mode in [Mode::Held, Mode::Cut] {
        way.set(mode);
        renewed(&a).await;
        assert!(other_way.accepted() > 0);
        // And back.
        way.set(Mode::Open);
        other_way.set(Mode::Cut);
        renewed(&a).await;
        other_way.set(Mode::Open);
    }
}

#[tokio::test]
async fn etcd_restarted_with_its_data_costs_nothing() {
    let mut etcd = Etcd::start().await;
    // It counts what the holder tries.
    let proxy = Proxy::start(etcd.endpoint()).await;
    let coordinator = coordinator(&[proxy.address()], LONG).await;
    let a = acquire(&coordinator, "a", 1).await;
    let created = get(&etcd, "rw").await.unwrap().create_revision();
    etcd.kill();
    eventually("it tries in vain", || async { (proxy.accepted() > 2).then_some(()) }).await;
    etcd.restart().await;
    renewed(&a).await;
    assert_eq!(get(&etcd, "rw").await.unwrap().create_revision(), created, "it was kept, not made again");
    assert_eq!(held(&coordinator, "b", 2).await, candidate("a", 1));
}

#[tokio::test]
async fn an_etcd_that_lost_everything_is_told_who_reigns() {
    let mut etcd = Etcd::start().await;
    let coordinator = coordinator(&[etcd.endpoint()], LONG).await;
    let a = acquire(&coordinator, "a", 4).await;
    etcd.lose_everything();
    etcd.restart().await;
    renewed(&a).await;
    assert_eq!(holder(&etcd, "rw").await, Some(candidate("a", 4)));
    assert_eq!(holder(&etcd, "reign").await, Some(candidate("a", 4)));
    renewed(&a).await;
    assert_eq!(held(&coordinator, "b", 5).await, candidate("a", 4));
}

#[tokio::test]
async fn an_etcd_that_lost_everything_is_known_by_it() {
    let ttl = LONG * 2;
    let mut etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[proxy.address()], ttl).await, "a", 1).await;
    let until = a.valid_until();
    // Others find it before the holder does.
    proxy.set(Mode::Held);
    etcd.lose_everything();
    etcd.restart().await;
    let others = coordinator(&[etcd.endpoint()], ttl).await;
    let began = Boottime::now();
    let b = acquire(&others, "b", 2).await;
    assert_eq!(b.previous(), Previous::None);
    // This is why who sees that must wait, and why a TTL is enough.
    assert!(a.holds());
    assert!(until.remaining() < others.ttl());
    assert!(b.valid_until() > began);

    // And where the holder gets through in time, it finds out.
    proxy.set(Mode::Open);
    lost(&a).await;
    assert!(!until.remaining().is_zero(), "found out, not run out");
    assert!(b.holds());
    assert_eq!(holder(&etcd, "rw").await, Some(candidate("b", 2)));
}

#[tokio::test]
async fn a_full_quota_is_reported_with_its_remedy_and_spares_the_holder() {
    let etcd = Etcd::start_with(&["--quota-backend-bytes=1000000"]).await;
    let down = format!("127.0.0.1:{}", free_port());
    let coordinator = coordinator(&[etcd.endpoint(), &down], LONG).await;
    let a = acquire(&coordinator, "a", 1).await;
    let mut client = etcd.connect().await;
    client.put("filler", vec![0; 1_000_000], None).await.expect_err("it exceeds the quota");
    renewed(&a).await;
    a.resign().await.unwrap();
    let error = coordinator.acquire(candidate("b", 2)).await.err().expect("etcd is full").to_string();
    assert!(error.contains("NOSPACE") && error.contains("etcdctl alarm disarm"), "{error}");

    let mut member = AlarmOptions::new();
    member.with_member(client.member_list().await.unwrap().members()[0].id());
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(member)).await.unwrap();
    acquire(&coordinator, "b", 2).await;
}

/// What remains of the lease at a renewal is the etcd outage that the holder survives.
#[tokio::test]
async fn the_lease_is_renewed_while_most_of_it_remains() {
    let (etcd, ttl) = (Etcd::start().await, LONG * 7);
    let a = acquire(&coordinator(&[etcd.endpoint()], ttl).await, "a", 1).await;
    for _ in 0..2 {
        let until = a.valid_until();
        renewed(&a).await;
        assert!(until.remaining() > ttl * 2 / 3);
    }
}
