//! The fault engine that `headwater chaos` and the simulator share.
//!
//! Each of them decides which faults come when, and injects those that only it can: `strace` and torn tails in chaos, and
//! power loss, clocks and disks in the simulator. Everything else is written here, over [`FaultTestbed`].
//!
//! | module | job |
//! | --- | --- |
//! | `disruption` | kills and pauses nodes, and breaks the links between them |
//! | `damage` | corrupts and removes files |
//! | `transport` | keeps ROs off shared memory, and counts their switches of transport |
//! | `availability` | decides whether a cluster must serve during its faults |
//! | `liveness` | checks that it does |
//! | `recovery` | ends the faults, and waits until the cluster is healthy |
//! | `contents` | reads what each node holds at the end |

pub(crate) mod availability;
pub(crate) mod contents;
pub(crate) mod damage;
pub(crate) mod disruption;
pub(crate) mod liveness;
pub(crate) mod recovery;
pub(crate) mod transport;

use std::ops::Range;
use std::time::{Duration, Instant};

use self::disruption::Link;
use crate::accidents::Testbed;
use crate::health::Unhealthy;

/// What the fault engine needs from a cluster of real or simulated processes.
pub trait FaultTestbed: Testbed {
    /// Whether the cluster fails over automatically, through etcd or after `election_timeout`.
    fn has_elections(&self) -> bool;

    /// Breaks the link from one node to another, until [`FaultTestbed::repair`].
    fn break_link(&mut self, from: usize, to: usize, link: Link);
    /// Breaks both directions of the link between a node and etcd, until [`FaultTestbed::repair`].
    fn break_etcd_link(&mut self, node: usize, link: Link);
    /// Ends every fault. The nodes that are down start either now, or in [`FaultTestbed::supervise`].
    fn repair(&mut self);

    /// The nodes that a supervisor restarts if they exit while the present faults last.
    fn supervised_nodes(&self) -> Vec<usize>;
    /// Restarts the node if it is down and this testbed has a supervisor. Fails if no fault explains its exit.
    fn supervise(&mut self, node: usize) -> Result<(), String>;
    /// Runs an unforced promotion as the operator, and waits for its result.
    fn promote_as_operator(&mut self) -> impl Future<Output = ()>;
    /// Records that the cluster is healthy. Its recovery started at `began`, and last waited for `last_problem`.
    fn record_recovery(
        &mut self,
        rw: usize,
        began: Instant,
        last_problem: Option<Unhealthy>,
    ) -> impl Future<Output = ()>;

    /// Sleeps for a random number of milliseconds in this range, and returns that duration.
    fn rest(&mut self, ms: Range<u64>) -> impl Future<Output = Duration> {
        async {
            let duration = Duration::from_millis(self.rng().u64(ms));
            tokio::time::sleep(duration).await;
            duration
        }
    }

    /// The names of these nodes, separated by commas.
    fn names(&self, nodes: &[usize]) -> String {
        Vec::from_iter(nodes.iter().map(|node| self.name(*node))).join(", ")
    }
}
