//! An etcd that responds late, or not on every connection.

use std::time::Duration;

use headwater_tests::cluster::{PATIENCE, eventually};
use headwater_tests::proxy::{Mode, Proxy};

use crate::etcd::Etcd;
use crate::{LONG, SHORT, acquire, coordinator, renewed};

#[tokio::test]
async fn a_long_ttl_allows_a_slow_response() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let coordinator = coordinator(&[proxy.address()], PATIENCE * 4).await;
    proxy.set(Mode::Held);
    let (response, ()) = tokio::join!(coordinator.last(), async {
        tokio::time::sleep(SHORT).await;
        proxy.set(Mode::Open);
    });
    assert_eq!(response.unwrap(), None);
}

/// As when a name lookup is slow.
#[tokio::test]
async fn a_connection_attempt_outlasts_the_requests_that_wait_for_it() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let coordinator = coordinator(&[proxy.address()], Duration::from_secs(1)).await;
    proxy.set(Mode::Held);
    for _ in 0..3 {
        coordinator.last().await.expect_err("nothing passes");
    }
    proxy.set(Mode::Open);
    eventually("etcd responds", async || coordinator.last().await.ok()).await;
    assert_eq!(proxy.accepted(), 1);
}

#[tokio::test]
async fn the_token_survives_a_timeout() {
    let etcd = Etcd::start().await;
    etcd.enable_auth("ann", "sesame").await.unwrap();
    let proxy = Proxy::start(etcd.endpoint()).await;
    let coordinator = coordinator(&[&format!("ann:sesame@{}", proxy.address())], SHORT).await;
    eventually("etcd responds", async || coordinator.last().await.ok()).await;
    let logins = etcd.requests("started", &["Authenticate"]).await;
    proxy.set(Mode::HeldFromUpstream(proxy.accepted() - 1));
    coordinator.last().await.expect_err("the response is held");
    eventually("another connection works", async || coordinator.last().await.ok()).await;
    assert_eq!(etcd.requests("started", &["Authenticate"]).await, logins);
}

#[tokio::test]
async fn renewals_end_successfully_and_do_not_wait_for_each_other() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let a = acquire(&coordinator(&[proxy.address()], LONG * 2).await, "a", 1).await;
    let succeeded = async || etcd.requests("handled", &["LeaseKeepAlive", "\"OK\""]).await;
    eventually("etcd counts a renewal as a success", async || (succeeded().await > 0).then_some(())).await;

    proxy.set(Mode::HeldFromUpstream(0));
    let started = async || etcd.requests("started", &["LeaseKeepAlive"]).await;
    let before = started().await;
    eventually("more renewals arrive", async || (started().await > before + 1).then_some(())).await;
    assert_eq!(proxy.accepted(), 1, "the first has not timed out yet");
    proxy.set(Mode::Open);
    renewed(&a).await;
}
