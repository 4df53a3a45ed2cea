//! An RO's promises to promotion attempts (F5).
//!
//! Only an aborted attempt releases its promises, because only the process that runs it knows that it has no
//! candidate. The next attempt supersedes any that are left over. Promises never expire, or an RO could
//! return to the previous RW while a new one relies on it. For the same reason, that RW cannot reclaim its
//! ROs by starting a later epoch without their promises.

use headwater_protocol::Epoch;
use headwater_protocol::order::Pledge;
use thiserror::Error;

/// Why an RO rejects a control command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Rejection {
    /// Another attempt has this epoch or a later one.
    #[error("this node has already promised or followed epoch {0}")]
    Outbid(Epoch),
    /// The node is the candidate of an attempt.
    #[error("this node has been promoted and is about to become the RW")]
    Candidate,
    /// The request arrived after its release.
    #[error("that promotion attempt was aborted")]
    Aborted,
    /// The promise cannot be released.
    #[error("this node has restarted or changed its role since, and does not know its previous promise")]
    PreviousUnknown,
    /// The node cannot be promoted by this attempt.
    #[error("this node's current promise is not to that promotion attempt")]
    NotPromised,
    /// The node's log can still change.
    #[error("this node follows an RW")]
    Following,
    /// The attempt chose this node for a position that it may no longer have.
    #[error("this node has restarted since its promise, and may have lost records that it reported")]
    Restarted,
}

/// The promises of one RO. The caller persists [`Promises::current`] before it responds.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Promises {
    /// Never empty, and ascending. The last one holds; releasing it restores the one before.
    stack: Vec<Pledge>,
    released: Option<Pledge>,
    /// The promise that was read from disk, until its attempt asks again and so learns the recovered position.
    recovered: Option<Pledge>,
    /// Once set, the current promise never changes.
    is_candidate: bool,
}

impl Promises {
    /// The state of a node that starts with `persisted` on its disk.
    pub fn new(persisted: Pledge) -> Promises {
        Promises { stack: vec![persisted], released: None, recovered: Some(persisted), is_candidate: false }
    }

    /// The promise that holds.
    pub fn current(&self) -> Pledge {
        self.stack.last().copied().unwrap_or_default()
    }

    /// Whether the node has accepted a promotion.
    pub fn is_candidate(&self) -> bool {
        self.is_candidate
    }

    /// Whether the node may take records from the RW of `epoch`.
    pub fn may_follow(&self, epoch: Epoch) -> bool {
        epoch >= self.current().epoch && !self.is_candidate
    }

    /// Promises `attempt`. `followed` is the latest epoch that the node has followed. Idempotent.
    pub fn promise(&mut self, attempt: Pledge, followed: Epoch) -> Result<(), Rejection> {
        if self.is_candidate {
            return Err(Rejection::Candidate);
        }
        if self.released == Some(attempt) {
            return Err(Rejection::Aborted);
        }
        if self.current() == attempt && followed < attempt.epoch {
            self.recovered.take_if(|recovered| *recovered == attempt);
            return Ok(());
        }
        let latest = self.current().epoch.max(followed);
        if attempt.epoch <= latest {
            return Err(Rejection::Outbid(latest));
        }
        // No release returns to a promise before the last fulfilled one.
        let fulfilled = self.stack.iter().rposition(|before| before.epoch <= followed).unwrap_or(0);
        self.stack.drain(..fulfilled);
        self.stack.push(attempt);
        // A lower promise would let this node follow an RW that an earlier one has fenced.
        assert!(
            self.stack.is_sorted_by(|earlier, later| earlier.epoch < later.epoch),
            "promises only rise: {:?}",
            self.stack
        );
        Ok(())
    }

    /// Withdraws the promise to an aborted attempt, even if its request has not arrived yet.
    pub fn release(&mut self, attempt: Pledge) -> Result<(), Rejection> {
        if self.is_candidate && self.current() == attempt {
            return Err(Rejection::Candidate);
        }
        if self.stack.first() == Some(&attempt) {
            return Err(Rejection::PreviousUnknown);
        }
        self.released = Some(attempt);
        self.stack.retain(|other| *other != attempt);
        Ok(())
    }

    /// Makes the node the candidate of `attempt`. `followed` is as for [`Promises::promise`].
    ///
    /// A reported position includes unflushed records. After a restart, the attempt must therefore ask for the
    /// promise again.
    pub fn accept_promotion(&mut self, attempt: Pledge, followed: Epoch) -> Result<(), Rejection> {
        if self.current() != attempt {
            return Err(Rejection::NotPromised);
        }
        if followed >= attempt.epoch {
            return Err(Rejection::Outbid(followed));
        }
        if self.recovered == Some(attempt) {
            return Err(Rejection::Restarted);
        }
        self.is_candidate = true;
        Ok(())
    }
}
