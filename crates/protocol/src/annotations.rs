//! Facts about the cluster that are stored and distributed with the member list.

use serde::{Deserialize, Serialize};

use crate::election::ElectionPermit;
use crate::{CommitMode, Epoch, Lsn};

/// Keeps a node's state within one block.
const LOSSES_MAX: usize = 8;

/// What each RW passes on to the next.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Annotations {
    /// The nodes' `commit` settings no longer change the commit mode (F21).
    pub commit_pinned: bool,
    /// Whether the commit mode follows the voters (F28). Use [`Annotations::is_auto`], because an RW of release db3af3b2
    /// or earlier has not recorded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_auto: Option<bool>,
    /// The losses that no operator has acknowledged, oldest first (F23).
    pub losses: Vec<WriteLoss>,
    /// The latest epoch whose loss an operator has acknowledged.
    pub acknowledged: Epoch,
    /// The permit of the latest RW that gave one (F25).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_permit: Option<ElectionPermit>,
}

/// A promotion that lost acknowledged writes, or may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WriteLoss {
    /// The epoch that it started.
    pub epoch: Epoch,
    /// The log up to this LSN was kept.
    pub after: Lsn,
    /// A node has returned with committed records that the log lacks.
    pub proven: bool,
}

impl WriteLoss {
    /// A loss with these fields.
    pub const fn new(epoch: Epoch, after: Lsn, proven: bool) -> WriteLoss {
        WriteLoss { epoch, after, proven }
    }
}

impl std::fmt::Display for WriteLoss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let lost = if self.proven { "lost" } else { "may have lost" };
        write!(f, "the promotion to epoch {} {lost} writes after LSN {}", self.epoch, self.after)
    }
}

impl Annotations {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        *self == Annotations::default()
    }

    /// Whether the cluster's commit `mode` follows the voters. Without a record of that, a `local` that no command has pinned
    /// was never chosen.
    pub fn is_auto(&self, mode: CommitMode) -> bool {
        self.commit_auto.unwrap_or(mode == CommitMode::Local && !self.commit_pinned)
    }

    /// Adds what `other` knows, whose list is at least as new.
    pub fn merge(&mut self, other: &Annotations) {
        self.commit_pinned |= other.commit_pinned;
        self.commit_auto = other.commit_auto.or(self.commit_auto);
        let permits = self.election_permit.into_iter().chain(other.election_permit);
        self.election_permit = permits.max_by_key(|permit| permit.epoch);
        if other.acknowledged > self.acknowledged {
            self.acknowledge(other.acknowledged);
        }
        other.losses.iter().for_each(|loss| self.add_loss(*loss));
    }

    /// Removes the losses up to `epoch`.
    pub fn acknowledge(&mut self, epoch: Epoch) {
        self.losses.retain(|loss| loss.epoch > epoch);
        self.acknowledged = self.acknowledged.max(epoch);
    }

    /// Records `loss`, once for each epoch. Of too many, the first and the latest ones stay.
    pub fn add_loss(&mut self, loss: WriteLoss) {
        match self.losses.binary_search_by_key(&loss.epoch, |known| known.epoch) {
            Ok(at) => self.losses[at].proven |= loss.proven,
            Err(at) => self.losses.insert(at, loss),
        }
        if self.losses.len() > LOSSES_MAX {
            self.losses.remove(1);
        }
    }
}
