//! The part of a node's status that failover decisions need.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::annotations::Annotations;
use crate::{CommitMode, Epoch, EpochStart, History, Lsn};

/// How many of a log's latest epochs a status lists.
const EPOCHS_MAX: usize = 16;

/// A summary of a node's log, and its part in a failover.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverStatus {
    /// This RO has been promoted, and waits for the previous epoch's leases to expire.
    pub candidate: bool,
    /// This RO stays detached because it has committed records that the RW has lost.
    pub rollback_detected: bool,
    /// This RO has not reached an RW's commit LSN since it started, so it may lack records that it had received.
    pub catching_up: bool,
    /// This RO has lost its link or failed a handshake, and is retrying. It is false while the RO resynchronizes, or waits
    /// for disk space or memory.
    pub attach_failing: bool,
    /// This RO's log was torn, corrupt or missing at its end, so it may lack records that it acknowledged in this epoch or
    /// an earlier one. It is [`Epoch::MAX`] if the data directory is a copy, and `None` once it has caught up with an RW.
    pub doubt: Option<Epoch>,
    /// If the files show that: no record that it may lack in that epoch ends after this LSN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt_limit: Option<Lsn>,
    /// On an RO that has been an RW: the members that had stopped confirming its writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub absence: Option<Absence>,
    /// This RO has a log and `voter` off. It takes part in promotions for as long as it is a member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_non_voter: bool,
    /// On an attached RO: its RW has announced that it is ending its epoch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rw_is_ending: bool,
    /// On an RO: the time since it finished recovery and began to respond.
    pub recovered_ms_ago: Option<u64>,
    /// On a detached RO: the time since it last heard from an RW, or started (E3).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_ms: Option<u64>,
    /// Where the log's latest epochs end, oldest first.
    pub epochs: Vec<LogPosition>,
    /// The end of the last record that the node knows to be committed.
    pub committed: Option<LogPosition>,
    /// On an RO: the number of members whose promises a promotion needs.
    pub promotion_quorum: Option<usize>,
    /// On an RO: its setting `commit`, if it has one.
    pub commit_setting: Option<CommitMode>,
    /// The annotations of its member list.
    pub annotations: Annotations,
}

/// An RW's record that some members have confirmed none of its writes after `lsn` (F17).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Absence {
    /// The RW's epoch. The record says nothing about a later one.
    pub epoch: Epoch,
    /// The end of the RW's log when it stopped counting them.
    pub lsn: Lsn,
    /// Their ids.
    pub nodes: Vec<Uuid>,
}

impl Absence {
    /// An absence with these fields.
    pub fn new(epoch: Epoch, lsn: Lsn, nodes: Vec<Uuid>) -> Absence {
        Absence { epoch, lsn, nodes }
    }
}

/// How many more members can fail. Each is assumed to take a member of etcd with it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tolerance {
    /// With this many fewer, enough remain to commit.
    pub writes: usize,
    /// With this many fewer, including the RW, enough remain for a promotion that loses no write.
    pub failover: usize,
    /// The addresses of the members that are detached or silent.
    pub absent: Vec<String>,
}

/// The part of a `local` RW's log that a node needs in order to be elected (F22).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ElectionFloor {
    /// A position that the RW has committed.
    pub position: LogPosition,
    /// The RW has given up its role, and acknowledged nothing later.
    pub is_final: bool,
}

impl ElectionFloor {
    /// A floor with these fields.
    pub const fn new(position: LogPosition, is_final: bool) -> ElectionFloor {
        ElectionFloor { position, is_final }
    }
}

/// A position in the log of one epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogPosition {
    /// The epoch.
    pub epoch: Epoch,
    /// The node that was its RW.
    pub rw: Uuid,
    /// The position.
    pub lsn: Lsn,
}

impl LogPosition {
    /// The position `lsn` in the epoch of the node `rw`.
    pub const fn new(epoch: Epoch, rw: Uuid, lsn: Lsn) -> LogPosition {
        LogPosition { epoch, rw, lsn }
    }

    /// The position of the record that ends at `lsn` in the log with this `history`; `None` for LSN 0.
    pub fn at(history: &History, lsn: Lsn) -> Option<LogPosition> {
        let epoch = history.0.iter().rfind(|epoch| epoch.start < lsn)?;
        Some(LogPosition::new(epoch.epoch, epoch.node, lsn))
    }
}

impl FailoverStatus {
    /// Summarizes a log that ends at `end`. `history` may contain epochs that the log has not reached.
    pub fn of_log(history: &History, committed: Lsn, end: Lsn) -> FailoverStatus {
        let newest_first = |limit: Lsn| {
            let position = move |epoch: &EpochStart| {
                let end = history.end_of_epoch_at(epoch.start).unwrap_or(limit);
                LogPosition::new(epoch.epoch, epoch.node, end.min(limit))
            };
            history.0.iter().rev().filter(move |epoch| epoch.start < limit).map(position)
        };
        let mut epochs: Vec<_> = newest_first(end).take(EPOCHS_MAX).collect();
        epochs.reverse();
        FailoverStatus { epochs, committed: newest_first(committed).next(), ..FailoverStatus::default() }
    }
}
