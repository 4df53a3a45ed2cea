//! What accidents need from a cluster of real or simulated processes.

use std::io;
use std::time::Duration;

use fastrand::Rng;
use headwater_client::{Client, Promoted, Promotion, PromotionError};
use headwater_protocol::CommitMode;

use crate::cluster::Node;

/// The contents of a replacement disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// No files.
    Empty,
    /// The latest [`Testbed::snapshot`].
    Snapshot,
}

/// What the operator does while a cluster recovers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// Nothing.
    Unattended,
    /// Runs an unforced `promote` at this interval while there is no RW.
    PromoteEvery(Duration),
}

impl Recovery {
    /// For an operator who expects that a promotion is needed.
    pub const PROMPT: Recovery = Recovery::PromoteEvery(Duration::from_millis(500));
    /// For an operator who first gives the cluster time to recover.
    pub const PATIENT: Recovery = Recovery::PromoteEvery(Duration::from_secs(3));

    /// Whether to promote, `waited` after the start of recovery or the last attempt.
    pub fn is_due(self, waited: Duration) -> bool {
        matches!(self, Recovery::PromoteEvery(interval) if waited > interval)
    }
}

/// A cluster under test. Nodes are identified by their index in [`Testbed::nodes`]; node 0 bootstrapped it.
pub trait Testbed {
    /// The nodes' `lease`.
    const LEASE: Duration;

    /// The default commit mode.
    fn commit(&self) -> CommitMode;
    /// Every node, running or not.
    fn nodes(&self) -> &[Node];
    /// A node's `name`.
    fn name(&self, node: usize) -> String;
    /// A new client that knows every node.
    fn client(&self) -> Client;
    /// The source of all random choices.
    fn rng(&mut self) -> &mut Rng;
    /// Logs one step.
    fn log(&mut self, step: String);
    /// Logs and counts the result of a promotion command.
    fn record(&mut self, promotion: &Promotion, result: &Result<Promoted, PromotionError>);

    /// Starts a node without waiting for it. Node 0 with an empty disk starts as `rw-node` with `peers`.
    fn start(&mut self, node: usize);
    /// Kills a node's process.
    fn kill(&mut self, node: usize);
    /// Stops a node's process until [`Testbed::recover`].
    fn freeze(&mut self, node: usize);
    /// Takes a crash-consistent copy of a running node's disk.
    fn snapshot(&mut self, node: usize) -> io::Result<()>;
    /// Replaces the disk of a node that is not running.
    fn set_disk(&mut self, node: usize, disk: Disk) -> io::Result<()>;
    /// Adds a node with its own name and address, and returns its index. It is not started.
    fn add_spare(&mut self) -> impl Future<Output = usize>;
    /// Sets `voter = off` on that node. Returns false if this testbed cannot.
    fn make_spare_non_voter(&mut self) -> bool {
        false
    }
    /// Drops that node after it was killed.
    fn remove_spare(&mut self);
    /// Resumes and restarts all nodes, waits until the cluster is [healthy](crate::health::check), and returns
    /// the RW.
    fn recover(&mut self, recovery: Recovery) -> impl Future<Output = Result<usize, String>>;
}
