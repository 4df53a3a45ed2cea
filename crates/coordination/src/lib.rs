//! Leader election in etcd, for automatic failover. It knows nothing of the log.
//!
//! A node acquires the etcd leader lease ([`Coordinator::acquire`]), checks it before each acknowledgement
//! ([`Leadership::holds`]), announces itself ([`Coordinator::announce`]) and watches the leader key
//! ([`Coordinator::watch`]). The keys are under `/headwater/<cluster>/`:
//!
//! | key | lifetime | JSON value |
//! | --- | --- | --- |
//! | `rw` | its holder's lease | [`Holder`]: the current primary (RW) |
//! | `reign` | permanent | [`Holder`]: the last holder, with the highest epoch of any holder |
//! | `floor` | permanent | The [position](Leadership::set_floor) that a node needs in order to be elected |
//! | `nodes/<node id>` | the node's lease | [`Member`]: a live node |
//!
//! Each value names its writer's cluster id. If these keys belong to another id, as for a restored copy, the cluster
//! has the same keys under `ids/<cluster id>/` ([`Coordinator::set_affiliation`]).
//!
//! At most one node holds `rw` at any time:
//!
//! - etcd grants `rw` to one node, and to the next only when the lease expires: one TTL after the holder's
//!   last renewal.
//! - The holder counts the same TTL from before it *sent* the renewal, less a margin for clock drift, on a
//!   clock that advances during suspend. It therefore stops first, even if it receives no response.
//! - A node that [replaces](Coordinator::replace) a holder waits until that holder has stopped, or until a promotion quorum
//!   has fenced it.
//! - An etcd that has lost its data grants `rw` at once. The missing `reign` key reveals this
//!   ([`Previous::None`]), and the new holder waits a full TTL before it acts. Meanwhile the previous holder
//!   either restores `rw` in time, or finds it taken and stops.
//!
//! This assumes that:
//!
//! - Every node uses the same TTL.
//! - No operator deletes `rw` or restores etcd from a backup while a node holds the lease. Stop the RW first.
//! - etcd does not expire leases early. Multi-member clusters before 3.4.31, and of 3.5 before 3.5.13, can
//!   do so when a leader is replaced without noticing it. A node logs a warning about them.
//!
//! # Timing
//!
//! | Event | Time | With [`DEFAULT_TTL`] |
//! | --- | --- | --- |
//! | The holder renews its lease | every TTL / 20, even while earlier renewals are pending | 250 ms |
//! | The holder stops | 7/8 TTL after sending its last successful renewal | 4.4 s |
//! | A request is also sent to the next member | after TTL / 10, at most 2 s | 500 ms |
//! | One round trip times out | after TTL / 2 | 2.5 s |
//!
//! `headwater_failover::election` times the ranking of candidates and the retries of a failed promotion.
//!
//! # Revisions
//!
//! Renewals write nothing, so a cluster with an RW makes no etcd revisions, idle or busy. Node starts, stops,
//! elections and a new floor make a few each. Without a promotion quorum, each RO slows to two revisions per 30 s.

mod access;
mod census;
mod clock;
mod endpoint;
mod error;
mod etcd;
mod preemption;
mod keep_alive;
mod members;
mod record;
mod leadership;
mod scope;
mod version;
mod watch;

use std::sync::Arc;
use std::time::Duration;

pub use access::Security;
pub use clock::Boottime;
pub use error::{Error, Failure, NotAcquired};
pub use leadership::Leadership;
pub use members::Announcement;
pub use preemption::{Fencing, Holding};
pub use record::{Holder, Member, Previous};
pub use scope::{Affiliation, Membership};

use access::Access;
use etcd::Etcd;
use parking_lot::Mutex;

/// The default TTL. etcd renews no lease while it elects its own leader, which by default takes up to 2 s per
/// round, and 3.4 regularly needs two rounds. The holder survives an outage of four fifths of the TTL.
pub const DEFAULT_TTL: Duration = Duration::from_secs(5);
/// The shortest TTL: etcd counts in seconds.
const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest TTL: etcd may checkpoint what remains of a longer lease, and count from there after a restart.
const TTL_MAX: Duration = Duration::from_secs(300);

/// A handle to one cluster's keys in etcd. Clones share their connections.
#[derive(Clone)]
pub struct Coordinator {
    etcd: Arc<Etcd>,
    /// `/headwater/<cluster>/`.
    prefix: Arc<str>,
    affiliation: tokio::sync::watch::Sender<Affiliation>,
    membership: Option<Arc<dyn Membership>>,
    /// The latest snapshot's conflict with another cluster of this name.
    conflict: Arc<Mutex<Option<&'static str>>>,
    ttl: Duration,
    /// Whether a holder that finds the leader key missing writes it again.
    restores_key: bool,
}

impl Coordinator {
    /// Creates a handle for `cluster`. `endpoints` are any of etcd's members, as `host:port` or
    /// `http://host:port`.
    ///
    /// `ttl` is the lease duration: 1 s to 5 min, and the same on every node. If etcd's own minimum (usually
    /// 2 s) is longer, a lost holder is detected correspondingly later.
    ///
    /// Does not wait for etcd, so a node can start during an etcd outage. Returns [`Error::Invalid`] for an
    /// invalid argument.
    ///
    /// `security` configures TLS and authentication. An endpoint is
    /// `[http[s]://][USER:PASSWORD@]HOST[:PORT]`.
    ///
    /// A host without a port means port 2379; a URL without one means 80 or 443. A single such host, without
    /// TLS or credentials, is also tried on port 80. Credentials in one URL apply to all endpoints, and are
    /// percent-decoded.
    pub async fn connect_with(
        endpoints: &[String],
        cluster: &str,
        ttl: Duration,
        security: Security,
    ) -> Result<Coordinator, Error> {
        if !(TTL_MIN..=TTL_MAX).contains(&ttl) {
            return Err(Error::Invalid(format!("etcd_ttl must be {TTL_MIN:?} to {TTL_MAX:?}, not {ttl:?}")));
        }
        if cluster.is_empty() || cluster.contains('/') {
            return Err(Error::Invalid(format!(
                "invalid cluster name \"{cluster}\": it must not be empty or contain a slash"
            )));
        }
        let access = Access::new(endpoints, security).map_err(Error::Invalid)?;
        let etcd = Arc::new(Etcd::new(access, ttl).await?);
        Ok(Coordinator {
            etcd,
            prefix: format!("/headwater/{cluster}/").into(),
            affiliation: tokio::sync::watch::Sender::default(),
            membership: None,
            conflict: Arc::default(),
            ttl,
            restores_key: true,
        })
    }

    /// What needs an operator: etcd rejects requests, no endpoint responds, or another running cluster has this name.
    /// Sends no request.
    pub fn failure(&self) -> Option<String> {
        self.etcd.failure().or_else(|| self.conflict.lock().map(String::from))
    }

    /// The leases' time to live: how long to wait after [`Previous::None`].
    pub fn ttl(&self) -> Duration {
        self.ttl
    }
}
