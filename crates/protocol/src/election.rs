//! Facts about automatic failover that nodes store and report.

use serde::{Deserialize, Serialize};

use crate::Epoch;

/// What chooses the node that starts a promotion, on a node that has `election_timeout`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ElectionMethod {
    /// The leader key in etcd.
    Etcd,
    /// The voters themselves.
    Voters,
}

/// An RW's statement that the promises of a quorum alone fence it, so that voters may replace it (F25).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ElectionPermit {
    /// The RW's epoch. The permit says nothing about a later one.
    pub epoch: Epoch,
    /// The RW's method.
    pub method: ElectionMethod,
}

impl ElectionPermit {
    /// A permit with these fields.
    pub fn new(epoch: Epoch, method: ElectionMethod) -> ElectionPermit {
        ElectionPermit { epoch, method }
    }
}

/// The voting members of etcd, as the RW last found them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EtcdMembers {
    /// How many there are.
    pub total: usize,
    /// How many of them are taken to be down.
    pub down: usize,
    /// The configured endpoints that do not respond.
    pub silent_endpoints: Vec<String>,
}

impl EtcdMembers {
    /// Counts the members, of which `responding` have responded. One that no endpoint leads to is assumed to be up.
    pub fn count(total: usize, responding: usize, silent_endpoints: Vec<String>) -> EtcdMembers {
        let unseen = total.saturating_sub(responding);
        let down = if responding == 0 { unseen } else { unseen.min(silent_endpoints.len()) };
        EtcdMembers { total, down, silent_endpoints }
    }

    /// How many more members can fail while a majority remains.
    pub fn tolerance(&self) -> usize {
        self.total.saturating_sub(self.down + self.total / 2 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_tolerates_the_failures_that_leave_a_majority() {
        let tolerance = |total, responding, silent| {
            EtcdMembers::count(total, responding, vec![String::new(); silent]).tolerance()
        };
        assert_eq!([tolerance(1, 1, 0), tolerance(2, 2, 0), tolerance(3, 3, 0)], [0, 0, 1]);
        assert_eq!([tolerance(3, 2, 1), tolerance(5, 4, 1), tolerance(3, 0, 1)], [0, 1, 0]);
        // An endpoint of a member that has been replaced, and a load balancer.
        assert_eq!([tolerance(3, 3, 1), tolerance(3, 1, 0)], [1, 1]);
    }
}
