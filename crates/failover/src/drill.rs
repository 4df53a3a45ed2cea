//! Tells a drill from a move, for a node that still has its original's etcd (F24).
//!
//! Both start from copied directories, and their `peers` name only each other. After a move, the earlier nodes have
//! stopped, so their keys in etcd expire. Beside a drill, they keep running.

use std::time::Duration;

/// The keys of stopped nodes last for one TTL, or for two if etcd elects a leader meanwhile.
const TTLS_TO_WAIT: u32 = 3;

/// Whether a node may take part in the elections in etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EtcdAccess {
    /// No other copy of its cluster uses that etcd.
    Granted,
    /// Its original may have just stopped.
    Undecided,
    /// It runs beside its original.
    Refused,
}

/// What a moved or copied node has seen in etcd since its start.
#[derive(Default, Debug)]
pub struct DrillDetector {
    /// Since when etcd has shown only nodes that the settings do not lead to.
    foreign_since: Option<Duration>,
    has_seen_original: bool,
}

impl DrillDetector {
    /// `running` are the addresses of the cluster's live nodes in etcd, and `reached` those that the settings lead to.
    pub fn observe(
        &mut self,
        running: &[String],
        reached: &[String],
        now: Duration,
        ttl: Duration,
    ) -> EtcdAccess {
        if running.iter().any(|address| reached.contains(address)) {
            return EtcdAccess::Granted;
        }
        // An outage of the original must not hand its leader key to a drill.
        if running.is_empty() && !self.has_seen_original {
            return EtcdAccess::Granted;
        }
        let since = *self.foreign_since.get_or_insert(now);
        self.has_seen_original |= now - since >= ttl * TTLS_TO_WAIT;
        self.access_so_far()
    }

    /// etcd has not responded. Its leases do not expire while it is down, so the wait starts again.
    pub fn miss(&mut self) -> EtcdAccess {
        self.foreign_since = None;
        self.access_so_far()
    }

    fn access_so_far(&self) -> EtcdAccess {
        if self.has_seen_original { EtcdAccess::Refused } else { EtcdAccess::Undecided }
    }
}
