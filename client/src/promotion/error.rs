//! Promotion errors.

use headwater_failover::promotion::Refusal;
use headwater_protocol::{CommitMode, Error, Lsn};

use crate::ClientError;

/// Why the requested node was not promoted.
#[derive(Debug, thiserror::Error)]
pub enum PromotionError {
    /// A request failed or was refused. This includes an ambiguous target, a competing promotion and forked histories.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// No node can be promoted.
    #[error(
        "no reachable RO keeps a log on disk as a voter, so none can be promoted; a voter needs a data directory, and a fixed `listen` port or `voter = on`"
    )]
    NoCandidate,
    /// A member has another protocol version, so it is alive and cannot be fenced.
    #[error(
        "the member {name} at {address} {why}. It could acknowledge writes that would be lost: stop it, or pass --force"
    )]
    OtherVersion {
        /// Its name.
        name: String,
        /// Its address.
        address: String,
        /// The versions.
        why: String,
    },
    /// The RW may be alive, and no quorum can fence it.
    #[error(
        "the node at {address} cannot be reached ({why}), and may be alive as the RW: it could acknowledge writes \
         that would be lost. Make sure that it is down, then pass --force"
    )]
    MayBeAlive {
        /// Its address.
        address: String,
        /// The result of connecting to it.
        why: String,
    },
    /// The promotion quorum is not met.
    #[error(
        "no promotion quorum: {pledged} of the {needed} required members promised ({}), so an acknowledged write \
         could be lost. No promise from: {}. Start or repair at least {} of them with their data, or pass --force",
        describe(.commit), .missing.join(", "), .needed.saturating_sub(*.pledged).max(1)
    )]
    TooFewPledges {
        /// How many promised, or could.
        pledged: usize,
        /// How many must.
        needed: usize,
        /// The number of members other than the RW.
        members: usize,
        /// The RW's default commit mode; `None` if no reachable node knows it.
        commit: Option<CommitMode>,
        /// The names and addresses of the members that did not promise, with the error of each one that was asked.
        missing: Vec<String>,
    },
    /// The target is not the most up-to-date node.
    #[error(
        "{to} has the log up to LSN {at}, but {furthest} up to {furthest_at}: promote {furthest} instead"
    )]
    NotFurthest {
        /// The target.
        to: String,
        /// The end of its log.
        at: Lsn,
        /// The most up-to-date node.
        furthest: String,
        /// The end of that node's log.
        furthest_at: Lsn,
    },
    /// The RW is up, and no candidate is attached to it. Nothing has changed.
    #[error(
        "no candidate ({}) is attached to {rw}, which is up and may have writes that no other node has: wait until \
         `headwater status` shows one as attached, or run `headwater promote --force`", .candidates.join(", ")
    )]
    NobodyFollows {
        /// The RW.
        rw: String,
        /// The candidates.
        candidates: Vec<String>,
    },
    /// The RW is up, and every candidate has promised a later epoch. Nothing has changed.
    #[error(
        "{} cannot follow {rw}, which is up and may have writes that no other node has: a promotion was aborted. \
         Restart {rw}; once `headwater status` shows it as an RO, run `headwater promote --to {rw}`",
        .candidates.join(", ")
    )]
    NobodyMayFollow {
        /// The RW.
        rw: String,
        /// The candidates.
        candidates: Vec<String>,
    },
    /// The target is not a reachable RO.
    #[error(
        "no reachable RO has the name, address or id {0}; `headwater status` lists the nodes and their roles, \
         and only a voter can be promoted"
    )]
    NoSuchNode(String),
    /// The promotion began and did not complete. The text says whether it was rolled back.
    #[error("{0}")]
    Unfinished(String),
}

fn describe(commit: &Option<CommitMode>) -> String {
    match commit {
        Some(commit) => format!("writes wait for `{commit}`"),
        None => "no node knows the commit mode".into(),
    }
}

impl From<Refusal> for PromotionError {
    fn from(refusal: Refusal) -> PromotionError {
        match refusal {
            Refusal::NoCandidate => Self::NoCandidate,
            Refusal::NoSuchNode(target) => Self::NoSuchNode(target),
            Refusal::NoRw => ClientError::NoRw { nodes: "the members".into() }.into(),
            Refusal::Detached { rw, candidates, by_promise: true } => {
                Self::NobodyMayFollow { rw, candidates }
            }
            Refusal::Detached { rw, candidates, .. } => Self::NobodyFollows { rw, candidates },
            Refusal::NoQuorum { promised, needed, members, commit, missing } => {
                Self::TooFewPledges { pledged: promised, needed, members: members - 1, commit, missing }
            }
            Refusal::Behind { target: (to, at), best: (furthest, furthest_at) } => {
                Self::NotFurthest { to, at, furthest, furthest_at }
            }
            Refusal::Incomplete(_) => Self::Unfinished(refusal.to_string()),
            other => ClientError::Refused(Error::InvalidArgument(other.to_string())).into(),
        }
    }
}

/// Why an attempt did not promote the requested node.
#[derive(Debug)]
pub(super) enum Failure {
    /// The promotion rules rejected the attempt.
    Refused(Refusal),
    /// A request failed; another attempt may succeed.
    Transient(PromotionError),
    /// The command ends with this error.
    Final(PromotionError),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Refused(refusal)
    }
}

impl From<Failure> for PromotionError {
    fn from(failure: Failure) -> PromotionError {
        match failure {
            Failure::Refused(refusal) => refusal.into(),
            Failure::Transient(error) | Failure::Final(error) => error,
        }
    }
}
