//! The kinds of faults, and which of them a run injects.

use std::fmt;

use clap::ValueEnum;
use headwater_harness::accidents::Accident;
use headwater_harness::{Ability, Conditions};
use headwater_protocol::CommitMode;
use serde::Serialize;

use super::Chaos;

/// A kind of fault. Those from `DeadRw` on check liveness.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Fault {
    /// The RW is killed with SIGKILL, and restarted
    KillRw,
    /// An RO is killed and restarted
    KillRo,
    /// The RW and an RO are killed together, and restarted in any order
    KillRwAndRo,
    /// All nodes are killed together, and restarted in any order
    KillAll,
    /// The RW is paused with SIGSTOP, and resumed before or after a lease expires
    PauseRw,
    /// An RO is paused, and resumed before or after a lease expires
    PauseRo,
    /// The network between the RW and all others is cut or stalled
    CutRw,
    /// The network between the RW and one RO is cut or stalled
    CutRo,
    /// A switchover makes an RO the RW
    Switchover,
    /// The RW is killed, and up to as many ROs as the commit mode tolerates are killed, paused or cut off;
    /// another RO is promoted
    Promotion,
    /// The RW is paused, superseded by a promotion with or without --force, and resumed
    ForcedPromotion,
    /// The RW is killed and superseded, restarts repeatedly behind a partition, then rejoins
    OutdatedRw,
    /// The RW keeps too few ROs, and the others promote one; needs a commit mode that waits for 2 ROs
    Minority,
    /// A killed node finds garbage after the end of its log
    TornTail,
    /// A killed RO loses a segment, checkpoint or history file, and fetches again what it needs
    LostFile,
    /// Like lost-file, but the file is truncated or has a flipped bit
    DamagedFile,
    /// A node's disk is temporarily full; needs permission to mount a tmpfs
    FullDisk,
    /// Nodes are killed, restarted, paused and partitioned at random for a few seconds, without repairs
    Storm,
    /// The ROs on shared memory restart with tcp, and switch back to shared memory under load
    TransportSwitch,
    /// Like transport-switch, but a node is killed, paused, cut off or promoted before or during the switch
    InterruptedTransportSwitch,
    /// The RW restarts from an older snapshot of its disk
    RolledBackRw,
    /// An RO restarts from an older snapshot of its disk
    RolledBackRo,
    /// A fifth node starts from a copy of the RW's disk
    ClonedRw,
    /// A fifth node starts from a copy of an RO's disk
    ClonedRo,
    /// The RW restarts with an empty disk
    WipedRw,
    /// An RO restarts with an empty disk
    WipedRo,
    /// The first node restarts with an empty disk, as rw-node with --peers
    WipedFirstNode,
    /// Two promotion commands overlap
    ConcurrentPromotions,
    /// A switchover command dies after the RW has stepped down
    InterruptedSwitchover,
    /// A fifth node joins with --voter off, perhaps fails, and leaves; meanwhile the RW changes
    NonVoter,
    /// The commit mode is changed, perhaps while a node is killed, and changed back after a failover
    CommitModeChange,
    /// The RW is killed and left down
    DeadRw,
    /// The RW is paused and left so
    FrozenRw,
    /// The RW is cut off from all ROs, but not from etcd
    IsolatedRw,
    /// The RW is cut off from etcd, but not from the ROs
    RwWithoutEtcd,
    /// etcd is killed or paused
    EtcdDown,
    /// The RW is cut off from one or two ROs, or two ROs from each other
    PartialPartition,
    /// Connections between the RW and one or all ROs can be opened in only one direction
    OneWayConnections,
    /// Data between the RW and one or all ROs flows in only one direction
    OneWayData,
    /// Each flush of the RW takes up to 0.5 s; needs strace
    SlowRwDisk,
    /// Each flush of an RO takes up to 1.6 s; needs strace
    SlowRoDisk,
    /// Both slow-ro-disk and dead-rw
    SlowRoDiskAndDeadRw,
    /// The RW's log writes and flushes hang; needs strace
    HungRwDisk,
    /// An RO's log writes and flushes hang; needs strace
    HungRoDisk,
    /// The RW's disk is full; needs permission to mount a tmpfs
    FullRwDisk,
    /// An RO's disk is full, and the RW is killed and left down; needs a commit mode that waits for 1 RO
    FullRoDiskAndDeadRw,
    /// A starting node is killed between two file operations, and restarted; needs strace
    KillInStartup,
    /// Like kill-in-startup, for a node that writes a checkpoint
    KillInCheckpoint,
    /// Like kill-in-startup, for an RO during the election that replaces a killed RW
    KillInPromotion,
    /// Like kill-in-startup, for an RO or a superseded RW that attaches
    KillInAttach,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

impl Fault {
    pub(super) fn checks_liveness(self) -> bool {
        self >= Fault::DeadRw
    }

    /// Whether writes resume only if another node is elected.
    fn needs_election(self) -> bool {
        use Fault::*;
        matches!(
            self,
            DeadRw
                | FrozenRw
                | IsolatedRw
                | SlowRoDiskAndDeadRw
                | HungRwDisk
                | FullRwDisk
                | FullRoDiskAndDeadRw
                | KillInPromotion
        )
    }

    /// Whether commits must go on without one of the four nodes.
    fn disables_a_node(self) -> bool {
        self.needs_election()
            || self.is_partition()
            || matches!(self, Fault::HungRoDisk | Fault::KillInAttach)
    }

    /// Whether it relies on the proxies to separate nodes.
    pub(super) fn is_partition(self) -> bool {
        use Fault::*;
        matches!(self, IsolatedRw | PartialPartition | OneWayConnections | OneWayData)
    }

    fn needs_strace(self) -> bool {
        use Fault::*;
        matches!(self, SlowRwDisk | SlowRoDisk | SlowRoDiskAndDeadRw | HungRwDisk | HungRoDisk)
            || matches!(self, KillInStartup | KillInCheckpoint | KillInPromotion | KillInAttach)
    }
}

impl Chaos {
    /// Why this run cannot inject a fault.
    pub(super) fn obstacle(&self, fault: Fault) -> Option<String> {
        self.flag_obstacle(fault).or_else(|| self.machine_obstacle(fault))
    }

    /// With this run's flags, the fault may lose an acknowledged write, or stop writes for as long as it lasts.
    fn flag_obstacle(&self, fault: Fault) -> Option<String> {
        let needs = |ros| Some(format!("needs a commit mode that waits for {ros}, not {}", self.commit));
        match fault {
            Fault::Promotion | Fault::ForcedPromotion | Fault::OutdatedRw
                if self.commit == CommitMode::Local =>
            {
                Some("with --commit local writes would be lost".into())
            }
            // The others must be enough for a promotion, and those that stay with the RW too few for a write.
            Fault::Minority if self.commit.replicas() != 2 => needs("2 ROs"),
            Fault::RwWithoutEtcd | Fault::EtcdDown if !self.report.etcd => Some("needs --etcd on".into()),
            _ if fault.needs_election() && !self.report.has_elections() => {
                Some("needs --etcd on or --election-timeout".into())
            }
            // Only two nodes are left that can confirm a write.
            Fault::FullRoDiskAndDeadRw if !self.must_serve_with(&[Ability::None, Ability::PromisesOnly]) => {
                needs("1 RO")
            }
            _ if fault.disables_a_node() && !self.must_serve_with(&[Ability::Full, Ability::None]) => {
                needs("at most 2 ROs")
            }
            _ => None,
        }
    }

    fn machine_obstacle(&self, fault: Fault) -> Option<String> {
        match fault {
            Fault::FullDisk | Fault::FullRwDisk | Fault::FullRoDiskAndDeadRw => {
                self.cluster.disk().err().cloned()
            }
            _ if fault.needs_strace() => self.cluster.check_strace().err(),
            _ => None,
        }
    }

    /// Whether the ROs can elect an RW and commit without the present one.
    pub(super) fn can_replace_rw(&self) -> bool {
        self.must_serve_with(&[Ability::None])
    }

    /// Whether the cluster must serve while its RW cannot reach two ROs.
    pub(super) fn tolerates_two_broken_links(&self) -> bool {
        let mut conditions = self.healthy_conditions();
        conditions.broken_links = vec![[0, 1], [0, 2]];
        conditions.must_serve()
    }

    /// Whether the cluster must serve if the RW has the first of these abilities, and some ROs have the others.
    fn must_serve_with(&self, abilities: &[Ability]) -> bool {
        let mut conditions = self.healthy_conditions();
        conditions.abilities[..abilities.len()].copy_from_slice(abilities);
        conditions.must_serve()
    }

    fn healthy_conditions(&self) -> Conditions {
        Conditions::healthy(self.cluster.nodes.len(), self.commit, self.report.has_elections())
    }

    /// Without elections, a run checks liveness only on request.
    fn is_wanted(&self, fault: Fault) -> bool {
        match self.only[..] {
            [] => self.report.has_elections() || !fault.checks_liveness(),
            _ => self.only.contains(&fault),
        }
    }

    /// The faults that only this machine rules out, and why.
    pub(super) fn skipped(&self) -> Vec<(Fault, String)> {
        let faults = Fault::value_variants().iter().copied();
        let is_relevant = |fault: &Fault| !fault.checks_liveness() || self.is_wanted(*fault);
        let faults = faults.filter(is_relevant).filter(|fault| self.flag_obstacle(*fault).is_none());
        faults.filter_map(|fault| Some((fault, self.machine_obstacle(fault)?))).collect()
    }

    /// The faults that this run injects. Never empty, because a fault in `--only` must have no obstacle.
    pub(super) fn possible(&self) -> Vec<Fault> {
        let faults = Fault::value_variants().iter().copied();
        faults.filter(|fault| self.is_wanted(*fault) && self.obstacle(*fault).is_none()).collect()
    }

    /// A stack with each possible fault. The operator accidents take longest, so they run last.
    pub(super) fn next_round(&mut self) -> Vec<Fault> {
        let is_accident = |fault: &Fault| Accident::ALL.iter().any(|(_, name)| *name == fault.to_string());
        let (mut accidents, mut others): (Vec<_>, Vec<_>) =
            self.possible().into_iter().partition(is_accident);
        self.rng.shuffle(&mut others);
        self.rng.shuffle(&mut accidents);
        [accidents, others].concat()
    }
}
