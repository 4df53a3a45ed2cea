//! The scenario to check.

use std::str::FromStr;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use headwater_failover::promotion::Mode;

use super::Event;

/// A scenario.
#[derive(Clone, Debug, Default, Args)]
pub struct Failover {
    /// The number of members. Node 0 is the first RW.
    #[arg(long, default_value_t = 3, value_parser = RangedU64ValueParser::<usize>::new().range(2..=5))]
    pub nodes: usize,
    /// The last node joins later.
    #[arg(long)]
    pub joins: bool,
    /// The number of ROs that a commit waits for (`received k`); 0 is `local`.
    #[arg(long, default_value_t = 1)]
    pub replicas: u8,
    /// The commit mode follows the voters instead (F28).
    #[arg(long, conflicts_with = "replicas", requires = "batched")]
    pub auto: bool,
    /// The number of members that an operator removes, without `--force`. They never start again.
    #[arg(long, default_value_t = 0, requires = "auto")]
    pub removals: u8,
    /// The number of writes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(..=8))]
    pub records: u8,
    /// Ship a whole log in one step, and flush, commit and apply at once. This leaves far fewer states.
    #[arg(long)]
    pub batched: bool,
    /// Make an RO's handshake two steps, after which shipping and applying are further steps even if batched.
    #[arg(long)]
    pub handshakes: bool,
    /// The number of crashes.
    #[arg(long, default_value_t = 0)]
    pub crashes: u8,
    /// ROs and candidates crash as well as RWs.
    #[arg(long)]
    pub ro_crashes: bool,
    /// An accident that happens once, to any node's disk.
    #[arg(long)]
    pub accident: Option<Accident>,
    /// A second one, which is a corruption or a restore like the first.
    #[arg(long, requires = "accident")]
    pub second_accident: Option<Accident>,
    /// Commands that run once each, in any order: failover, forced, switchover, election, quorum-election,
    /// recovery or resume.
    #[arg(long, value_delimiter = ',', value_name = "MODE[:TARGET]")]
    pub promotions: Vec<Command>,
    /// The nodes that lack `election_timeout`, and so record no election permit as the RW.
    #[arg(long, value_delimiter = ',', value_name = "NODE")]
    pub no_permit: Vec<usize>,
    /// Make each request of a command a step. Otherwise a command is one step, and reaches any set of nodes.
    #[arg(long)]
    pub interleaved: bool,
    /// The number of lost requests and responses.
    #[arg(long, default_value_t = 0, requires = "interleaved")]
    pub timeouts: u8,
    /// A command may die after any request.
    #[arg(long, requires = "interleaved")]
    pub abandons: bool,
    /// Events that must each occur in some execution.
    #[arg(long, value_delimiter = ',')]
    pub reaches: Vec<Event>,
    /// A rule to break.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

impl Failover {
    pub(super) fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Whether `host` records a permit as the RW. It does so even with `local`, where an election must ignore it.
    pub(super) fn permits_elections(&self, host: usize) -> bool {
        let is_read = self.promotions.iter().any(|command| command.mode == Mode::QuorumElection);
        is_read && !self.no_permit.contains(&host)
    }
}

/// What happens to a disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, ValueEnum)]
pub enum Accident {
    /// It reverts to an older snapshot.
    Rollback,
    /// A copy starts under another name and address.
    Clone,
    /// It is emptied, and the node starts as `rw-node` with all others as its peers.
    Wipe,
    /// It loses any suffix of its log, through a flipped, zeroed, truncated, missing or older file or a quarantine. Any
    /// other node that crashes may find a torn write, which looks the same.
    Corruption,
    /// An older copy of the data directory is put back. Unlike a snapshot, the node knows that it is a copy.
    Restore,
}

/// A request for a promotion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Command {
    pub(crate) mode: Mode,
    pub(crate) target: Option<usize>,
}

impl FromStr for Command {
    type Err = String;

    fn from_str(text: &str) -> Result<Command, String> {
        let (mode, target) = text.split_once(':').map_or((text, None), |(mode, to)| (mode, Some(to)));
        let target =
            target.map(str::parse).transpose().map_err(|error| format!("invalid target: {error}"))?;
        let mode = match (mode, target) {
            ("failover", _) => Mode::Failover,
            ("forced", _) => Mode::Forced,
            ("switchover", _) => Mode::Switchover,
            ("resume", None) => Mode::Resume,
            ("election", Some(_)) => Mode::Election,
            ("quorum-election", Some(_)) => Mode::QuorumElection,
            ("recovery", Some(_)) => Mode::Recovery,
            ("election" | "quorum-election" | "recovery", None) => {
                return Err(format!("name the node that runs it: {mode}:0"));
            }
            _ => return Err(format!("unknown mode {mode}")),
        };
        Ok(Command { mode, target })
    }
}

/// A broken rule. The model breaks a failover rule by passing false inputs or ignoring a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// W4: a record commits before it is flushed.
    ShownUnflushed,
    /// W8: a restarted RW commits its recovered log before enough ROs have it.
    RecoveredAtOnce,
    /// E4: the recovered log commits before enough ROs have the epoch's first record.
    StartNotAwaited,
    /// S3: an RO applies uncommitted records.
    AppliedPastPublished,
    /// S3: an RO applies records of the previous epoch that the new RW does not have.
    OldBytesBelieved,
    /// E2: an RO that has a record that the RW lost drops all unapplied records.
    DropsAllReceived,
    /// E3: a new RW does not wait for the previous epoch's leases.
    NoLeaseWait,
    /// E4: the candidate need not be the most up-to-date node.
    NotTheFurthest,
    /// F1: a node with an empty disk does not wait for silent peers.
    PeersNotAwaited,
    /// F2: the last RW resumes despite an objection.
    ObjectionIgnored,
    /// F4: one promise suffices.
    OnePledge,
    /// F4: with `local`, a silent RW is assumed to be down.
    SilentRwNotProbed,
    /// F5: a restart loses the promise.
    PromiseNotPersisted,
    /// F5: a command releases its promises although its candidate may have accepted.
    ReleasedAfterTimeout,
    /// F8: an RO discards every diverged log.
    AlwaysDiscards,
    /// F10: a new RO counts toward the commit quorum at once.
    JoinerCountsAtOnce,
    /// F12: an RO adopts an RW's history before it has decided to follow.
    HistoryAdoptedFirst,
    /// F17: a node does not report that its log may have lost records.
    DoubtHidden,
    /// F17: a restored node doubts only the epochs that its copy knows.
    CopyDoubtsOwnEpoch,
    /// A quorum election checks neither the commit mode nor the permit, as if etcd had fenced the RW.
    PermitIgnored,
    /// A permit also holds for the member lists of later epochs.
    PermitInherited,
    /// F21: the members still count after a change of *k*.
    CountsThroughModeChange,
    /// F21: the members count before the earlier writes meet the new mode.
    EarlierWritesNotAwaited,
    /// F28: a promotion takes a mode that follows the voters for a chosen one, and so may lose writes.
    LossAccepted,
    /// F28: a member is removed before the other ROs have its writes.
    RemovedAtOnce,
}
