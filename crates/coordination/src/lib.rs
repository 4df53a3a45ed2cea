//! Which node is the RW, agreed on through etcd, so that a promotion needs nobody.
//!
//! It knows nothing of the log. A node asks for the right to reign ([`Coordinator::acquire`]), checks it before each
//! acknowledgement ([`Reign::holds`]), says that it is there ([`Coordinator::announce`]) and follows who reigns
//! ([`Coordinator::watch`]). Under `/headwater/<cluster>/`:
//!
//! | key | lives | JSON |
//! | --- | --- | --- |
//! | `rw` | as long as its holder's lease | [`Holder`]: who reigns |
//! | `reign` | for ever | [`Holder`]: who reigned last, and the highest epoch that any of them had |
//! | `nodes/<node id>` | as long as the node's lease | [`Member`]: a node that is there |
//!
//! At most one node holds `rw` at any moment:
//!
//! - etcd gives `rw` to one only, and to another only when the lease is over: a TTL after etcd last heard of its holder.
//! - The holder counts the same TTL from before it *sent* what etcd answered, less a margin for clocks that run apart, on a
//!   clock that goes on while the host sleeps. So it stops first, also when it hears nothing at all.
//! - An etcd that has lost everything gives `rw` away at once. `reign` is gone with it, and by that it is known
//!   ([`Previous::None`]): who acquires `rw` then waits a whole TTL before it acts. Whoever reigned meanwhile either puts
//!   `rw` back in time or finds it taken and stops.
//!
//! What this rests on: the same TTL on every node; nobody who deletes `rw` by hand or restores etcd from a backup while a
//! node reigns (stop the RW first); an etcd that does not end leases early: with several members, 3.4 and 3.5 before 3.5.13
//! could, when a leader was replaced without noticing it.

mod access;
mod clock;
mod endpoint;
mod error;
mod etcd;
mod keeper;
mod members;
mod record;
mod reign;
mod watch;

use std::sync::Arc;
use std::time::Duration;

pub use access::Security;
pub use clock::Boottime;
pub use error::{Error, Failure, NotAcquired};
pub use members::Announcement;
pub use record::{Holder, Member, Previous};
pub use reign::Reign;

use access::Access;
use etcd::Etcd;
use record::Keys;

/// The default TTL. etcd renews no lease while it elects its own leader, which by default takes up to 2 s per
/// round, and 3.4 regularly needs two rounds. The holder survives an outage of four fifths of the TTL.
pub const DEFAULT_TTL: Duration = Duration::from_secs(5);
/// The shortest TTL: etcd counts in seconds.
const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest TTL: what remains of longer leases, etcd may write down now and then, and count from there after a restart.
const TTL_MAX: Duration = Duration::from_secs(300);

/// One cluster's place in etcd. Clones are the same.
#[derive(Clone)]
pub struct Coordinator {
    etcd: Arc<Etcd>,
    keys: Arc<Keys>,
    ttl: Duration,
}

impl Coordinator {
    /// The place of `cluster` in the etcd that is served at `endpoints` (`host:port` or `http://host:port`, of any of its
    /// members), with leases of `ttl` (1 s to 5 min, the same on every node; etcd may have a minimum of its own, mostly 2 s,
    /// and then a holder that is gone is missed so much later).
    ///
    /// It does not wait for etcd: a node starts also while etcd is away. [`Error::Invalid`] where an argument cannot be used.
    pub async fn connect(endpoints: &[String], cluster: &str, ttl: Duration) -> Result<Coordinator, Error> {
        Coordinator::connect_with(endpoints, cluster, ttl, Security::default()).await
    }

    /// Like [`Coordinator::connect`], with TLS and authentication. An endpoint is `[http[s]://][USER:PASSWORD@]HOST:PORT`.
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
                "invalid cluster name {cluster:?}: it must not be empty or contain a slash"
            )));
        }
        let access = Access::new(endpoints, security).map_err(Error::Invalid)?;
        let etcd = Arc::new(Etcd::new(access, ttl).await?);
        Ok(Coordinator { etcd, keys: Arc::new(Keys::new(cluster)), ttl })
    }

    /// Why requests fail, if etcd rejects them or no endpoint responds. Sends no request.
    pub fn failure(&self) -> Option<String> {
        self.etcd.failure()
    }

    /// The leases' time to live: how long to wait after [`Previous::None`].
    pub fn ttl(&self) -> Duration {
        self.ttl
    }
}
