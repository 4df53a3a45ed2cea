//! Why an attempt promotes no node.

use headwater_protocol::{CommitMode, Epoch, Lsn};
use thiserror::Error;

/// Why an attempt promotes no node. Nodes are given by name.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// No RO with a data directory responded.
    #[error("no candidate")]
    NoCandidate,
    /// The target is not a responding RO.
    #[error("unknown target {0}")]
    NoSuchNode(String),
    /// The target matches the ROs at these addresses.
    #[error("{0} matches several ROs ({addresses}): pass one of these addresses", addresses = .1.join(", "))]
    Ambiguous(String, Vec<String>),
    /// Another promotion has chosen this node.
    #[error("another promotion has chosen {0}: check `headwater status` before you promote again")]
    Lost(String),
    /// This node's promise is required, and it refused or did not respond.
    #[error("{0} did not promise the new epoch; another promotion may be running: check `headwater status`")]
    Contested(String),
    /// The mode needs the RW, which does not respond.
    #[error("the RW does not respond")]
    NoRw,
    /// The RW has no attached candidate to ship its log to.
    #[error("no candidate is attached to {rw}")]
    Detached {
        /// The RW.
        rw: String,
        /// The candidates.
        candidates: Vec<String>,
        /// All of them have promised a later epoch, so waiting does not help.
        by_promise: bool,
    },
    /// Too few members promised, or could.
    #[error("{promised} of {needed} promises")]
    NoQuorum {
        /// How many did.
        promised: usize,
        /// How many must.
        needed: usize,
        /// The number of members, including the RW.
        members: usize,
        /// The default commit mode.
        commit: Option<CommitMode>,
        /// The names and addresses of the others.
        missing: Vec<String>,
    },
    /// The quorum depends on this RO, which has just restarted (F11).
    #[error(
        "{0} has just restarted, and may have lost writes that only the previous RW still has. \
         Start that RW, promote again once {0} has run for {grace:?}, or pass --force", grace = super::RESTART_GRACE
    )]
    Restarted(String),
    /// The quorum depends on a node whose log is in doubt (F17).
    #[error(
        "the log of {node} may have lost acknowledged writes that only {absent} can still have. \
         Start the absent members, or accept the loss with `headwater promote --force`", absent = .absent.join(" or ")
    )]
    InDoubt {
        /// That node.
        node: String,
        /// The names and addresses of the members that have not promised.
        absent: Vec<String>,
    },
    /// The nodes belong to a cluster with several members, but none has the list (F17).
    #[error(
        "no responding node has its member list, so the promotion quorum is unknown. \
         Start the other members, or accept a loss of writes with `headwater promote --force`"
    )]
    NoMemberList,
    /// The only member list is that of a copied directory, and is too short for the commit mode (F17).
    #[error(
        "the data directory of {0} is a copy from a cluster with too few members to commit, which may have grown since. \
         Run `headwater promote` with all current nodes in --nodes, or with --force if it has not grown"
    )]
    CopiedMemberList(String),
    /// The target is not the most up-to-date node.
    #[error("{} is behind {}", .target.0, .best.0)]
    Behind {
        /// The target and the end of its log.
        target: (String, Lsn),
        /// The most up-to-date node and the end of its log.
        best: (String, Lsn),
    },
    /// This node is the most up to date, but lacks the end of the previous RW's log.
    #[error("{0} did not receive the whole log")]
    Incomplete(String),
    /// Promoting the first node could drop records that the second has committed (F6).
    #[error(
        "{0} may lack records that {1} has committed, because a data directory was rolled back or copied. \
         Choose the history to keep with `headwater promote --force --to NODE`; the others are quarantined"
    )]
    Forked(String, String),
    /// The most up-to-date node is below the floor in etcd (F22).
    #[error(
        "{node} is outdated: it lacks writes that were acknowledged up to LSN {lsn} of epoch {epoch}. \
         Start the absent members, or accept the loss with `headwater promote`"
    )]
    Outdated {
        /// That node.
        node: String,
        /// The floor's epoch.
        epoch: Epoch,
        /// The floor's LSN.
        lsn: Lsn,
    },
    /// Only copies and non-members reach the floor in etcd, so it does not show that they are current (F22).
    #[error(
        "{node} may be outdated: its data directory is a copy, or it is no member. Start {absent}, or accept \
         a loss of writes with `headwater promote`", absent = .absent.join(" or ")
    )]
    MayBeOutdated {
        /// The most up-to-date node.
        node: String,
        /// The names and addresses of the members that have not promised.
        absent: Vec<String>,
    },
    /// The commit mode follows the voters, and this node may lack acknowledged writes (F28).
    #[error(
        "{0} may lack acknowledged writes, because they did not wait for enough ROs yet. Start the last RW and the absent \
         members, or accept the loss with `headwater promote --force`"
    )]
    MayLoseWrites(String),
    /// A quorum alone may not fence the last RW (F25).
    #[error(
        "the last RW had `election_timeout` off, used etcd or had the commit mode `local`. Start it, or run `headwater promote`"
    )]
    NotPermitted,
}
