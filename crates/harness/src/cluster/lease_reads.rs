//! Counts the strong reads that ROs serve under a read lease. Responses do not reveal them; only node counters do.

use std::collections::BTreeMap;

use headwater_protocol::status::{NodeStatus, SERVED_BY_LEASE};

/// The lease reads of one node since it started or changed its role.
pub fn lease_reads(status: &NodeStatus) -> u64 {
    status.served.get(SERVED_BY_LEASE).copied().unwrap_or(0)
}

/// Sums lease reads over nodes whose counters restart.
#[derive(Debug, Default)]
pub struct LeaseReadTally {
    /// The last sample, by node name.
    last: BTreeMap<String, u64>,
    total: u64,
}

impl LeaseReadTally {
    /// Adds the reads since this node's previous sample.
    pub fn sample(&mut self, status: &NodeStatus) {
        self.add(&status.name, lease_reads(status));
    }

    /// A lower bound: a restart between two samples hides some reads.
    pub fn total(&self) -> u64 {
        self.total
    }

    fn add(&mut self, node: &str, count: u64) {
        let last = self.last.insert(node.to_owned(), count).unwrap_or(0);
        self.total += count.checked_sub(last).unwrap_or(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_count_once_across_samples_and_restarts() {
        let mut tally = LeaseReadTally::default();
        for (node, count, total) in [("a", 5, 5), ("a", 5, 5), ("b", 7, 12), ("a", 8, 15), ("a", 2, 17)] {
            tally.add(node, count);
            assert_eq!(tally.total(), total);
        }
    }
}
