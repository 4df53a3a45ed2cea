//! Chooses the ROs that a client reads from.
//!
//! Each client ranks the ROs by a hash with its own key (rendezvous hashing), and uses the best few. Many clients thus
//! spread over all ROs, and a change of the cluster moves few of them. A busy client uses more ROs.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Node, TOPOLOGY_AGE_MAX};
use crate::options::ReadFrom;

/// The fewest ROs that a client reads from, so that it has a connection to another if one fails.
const READERS_MIN: usize = 2;
/// The reads within [`TOPOLOGY_AGE_MAX`] that justify a connection.
pub(super) const READS_PER_RO: usize = 256;

/// A client's ranking of the ROs, and how many it wants.
#[derive(Clone)]
pub(super) struct Choice {
    ranking: RandomState,
    count: usize,
}

impl Choice {
    pub(super) fn best<'a>(&self, ros: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
        let mut ros = Vec::from_iter(ros);
        ros.sort_by_cached_key(|ro| self.rank(ro));
        ros.truncate(self.count);
        ros
    }

    fn rank(&self, address: &str) -> u64 {
        self.ranking.hash_one(address)
    }
}

/// The ROs, in the order in which a client prefers them.
pub(super) struct Readers {
    ros: Vec<Arc<Node>>,
    /// How many of `ros` take turns. The others serve a read only if those cannot.
    active: usize,
    choice: Choice,
    count_min: usize,
    /// The reads since `counted_since`, and in the period before.
    reads: usize,
    earlier_reads: usize,
    counted_since: Instant,
}

impl Readers {
    pub(super) fn new(read_from: ReadFrom) -> Readers {
        // A client that reads elsewhere needs one RO, to confirm the RW.
        let count_min = if read_from == ReadFrom::Replicas { READERS_MIN } else { 1 };
        Readers {
            ros: Vec::new(),
            active: 0,
            choice: Choice { ranking: RandomState::new(), count: count_min },
            count_min,
            reads: 0,
            earlier_reads: 0,
            counted_since: Instant::now(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ros.is_empty()
    }

    pub(super) fn is_active(&self, node: &Arc<Node>) -> bool {
        self.ros[..self.active].iter().any(|ro| Arc::ptr_eq(ro, node))
    }

    /// Counts a read, and returns the ROs in the order in which it tries them.
    pub(super) fn for_read(&mut self, rotation: usize) -> Vec<Arc<Node>> {
        self.reads = self.reads.saturating_add(1);
        let mut ros = self.ros.clone();
        ros[..self.active].rotate_left(rotation.checked_rem(self.active).unwrap_or(0));
        ros
    }

    fn wanted(&self) -> usize {
        (self.reads.max(self.earlier_reads) / READS_PER_RO).next_power_of_two().max(self.count_min)
    }

    /// Whether a survey would add ROs for the recent reads.
    pub(super) fn wants_more(&self) -> bool {
        self.active < self.ros.len() && self.wanted() > self.choice.count
    }

    /// The choice for a survey that starts `now`.
    pub(super) fn choose(&mut self, now: Instant) -> Choice {
        if now >= self.counted_since + TOPOLOGY_AGE_MAX {
            self.earlier_reads = self.reads;
            self.reads = 0;
            self.counted_since = now;
        }
        self.choice.count = self.wanted();
        self.choice.clone()
    }

    /// Applies a survey. `responding` has each RO with the address that it advertises.
    ///
    /// Invariant: a `skipped` RO takes no turns while another has responded, because the client may not reach it.
    pub(super) fn update(&mut self, mut responding: Vec<(Arc<Node>, &str)>, mut skipped: Vec<Arc<Node>>) {
        let Choice { count, .. } = self.choice;
        if responding.len() + skipped.len() > count {
            responding.sort_by_cached_key(|(_, address)| self.choice.rank(address));
            skipped.sort_by_cached_key(|ro| self.choice.rank(&ro.address));
        }
        // Every client asks its seed, and the voters during a failover. That must not attract reads to them.
        let addresses = responding.iter().map(|(_, address)| *address);
        let best = self.choice.best(addresses.clone().chain(skipped.iter().map(|ro| &ro.address[..])));
        self.active = match addresses.filter(|address| best.contains(address)).count() {
            0 => responding.len().min(count),
            chosen => chosen,
        };
        self.ros = responding.into_iter().map(|(ro, _)| ro).chain(skipped).collect();
    }

    /// Closes the connections to the ROs that take no turns, and that no survey has asked within `age`.
    pub(super) fn retire_unused_links(&self, age: Duration) {
        self.ros[self.active..].iter().for_each(|ro| ro.retire_unused_link(age));
    }

    /// Removes an RO that has become the RW.
    pub(super) fn remove(&mut self, address: &str) {
        if let Some(at) = self.ros.iter().position(|ro| ro.address == address) {
            self.ros.remove(at);
            self.active -= usize::from(at < self.active);
        }
    }
}
