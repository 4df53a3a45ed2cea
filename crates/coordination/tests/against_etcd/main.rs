//! Tests against real etcd processes. They need `etcd` in PATH: `scripts/install-deps --etcd`.

mod clusters;
mod etcd;
mod preemption;
mod faults;
mod members;
mod preflight;
mod leadership;
mod security;
mod slow;
mod watch;

use std::time::Duration;

use headwater_coordination::{Coordinator, Holder, Leadership, Member, NotAcquired};
use headwater_protocol::{Epoch, Lsn};
use headwater_tests::cluster::{PATIENCE, eventually};
use uuid::Uuid;

/// The TTL of a lease that should expire during a test. etcd's own minimum is usually 2 s.
pub(crate) const SHORT: Duration = Duration::from_secs(3);
/// The TTL of a lease that must survive on a busy machine, and still be renewed during a test.
pub(crate) const LONG: Duration = Duration::from_secs(8);

pub(crate) async fn coordinator(endpoints: &[&str], ttl: Duration) -> Coordinator {
    let endpoints: Vec<String> = endpoints.iter().map(|&endpoint| endpoint.into()).collect();
    Coordinator::connect_with(&endpoints, "test", ttl, Default::default()).await.expect("valid settings")
}

/// A candidate whose id and address derive from its name.
pub(crate) fn candidate(name: &str, epoch: u64) -> Holder {
    Holder {
        node: Uuid::from_u128(name.bytes().fold(0, |id, byte| id << 8 | u128::from(byte))),
        name: name.into(),
        address: format!("{name}.example:7000"),
        epoch: Epoch::new(epoch),
    }
}

pub(crate) fn member(name: &str, received: u64) -> Member {
    let Holder { node, name, address, epoch } = candidate(name, 1);
    Member { node, name, address, epoch, received: Lsn::new(received) }
}

/// Waits until etcd responds, and then makes one attempt.
async fn try_acquire(coordinator: &Coordinator, name: &str, epoch: u64) -> Result<Leadership, NotAcquired> {
    eventually("etcd responds", || async { coordinator.last().await.ok() }).await;
    coordinator.acquire(candidate(name, epoch)).await
}

pub(crate) async fn acquire(coordinator: &Coordinator, name: &str, epoch: u64) -> Leadership {
    try_acquire(coordinator, name, epoch).await.unwrap_or_else(|error| panic!("{name} got no lease: {error}"))
}

/// Asserts that `name` is refused the lease, and returns its holder.
pub(crate) async fn held(coordinator: &Coordinator, name: &str, epoch: u64) -> Holder {
    match try_acquire(coordinator, name, epoch).await {
        Err(NotAcquired::Held(holder)) => holder,
        Err(error) => panic!("{name}'s request failed: {error}"),
        Ok(_) => panic!("{name} acquired a lease that is held"),
    }
}

/// Contends for the key until the current holder's lease has expired.
pub(crate) async fn acquire_after_expiry(coordinator: &Coordinator, name: &str, epoch: u64) -> Leadership {
    let what = format!("{name} acquires the lease");
    eventually(&what, || async { coordinator.acquire(candidate(name, epoch)).await.ok() }).await
}

/// Waits for the next successful renewal. Panics if the lease ends first.
pub(crate) async fn renewed(lease: &Leadership) {
    let until = lease.valid_until();
    eventually("the lease is renewed", || async {
        assert!(lease.holds(), "the lease ended before a renewal");
        (lease.valid_until() > until).then_some(())
    })
    .await;
}

/// Waits until the lease has ended.
pub(crate) async fn lost(lease: &Leadership) {
    tokio::time::timeout(PATIENCE, lease.lost()).await.expect("the lease ends");
    assert!(!lease.holds());
}
