//! Which RW an RO takes its log from, what it keeps of its own, and when it reports to a promotion (E2, F12).
//!
//! ```text
//!                   handshake: Follow, or replace_log
//!             ------------------------------------------->
//!  detached                                                 following an epoch
//!    |   ^    <-------------------------------------------
//!    +---+                       detach
//!  handshake: Retry, Leave, Diverged
//! ```
//!
//! The caller changes its log and its epoch history only while it follows. A promise is reported, and a promotion
//! accepted, only while it is detached. So a promotion sees a log that stays as reported, with its own history.

use std::num::NonZeroU32;

use headwater_protocol::order::Pledge;
use headwater_protocol::{Epoch, History, Lsn};
use uuid::Uuid;

use crate::promise::{Promises, Rejection};

/// An RO's log.
#[derive(Clone, Copy, Debug)]
pub struct LocalLog<'a> {
    history: &'a History,
    applied: Lsn,
    received: Lsn,
    consistency_point: Lsn,
}

impl LocalLog<'_> {
    /// A log that ends at `received`. `history` may contain epochs that it has not reached.
    pub fn new(history: &History, applied: Lsn, received: Lsn, consistency_point: Lsn) -> LocalLog<'_> {
        LocalLog { history, applied, received, consistency_point }
    }
}

/// What an RO does with the link that a handshake has opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Drop the records that end after this LSN, adopt the RW's history, and stream from there.
    Follow(Lsn),
    /// Close the link, and repeat the handshake with the new [`Follower::offer`].
    Retry,
    /// Close the link: the RO has promised or followed a later epoch, or is a candidate.
    Leave,
    /// Close the link: the RO's checkpoint has records that the RW's log lacks.
    Diverged,
}

/// What an RO responds to an attempt, once it has persisted its promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Report {
    /// Nothing yet. Its log can still change, so it must detach first.
    Pending,
    /// The end of its log.
    Position,
    /// A refusal: it has followed this epoch, which is not before the promised one.
    Superseded(Epoch),
}

/// Identifies an RW's history. Two nodes can start one epoch, and a rolled-back disk can repeat one.
type HistoryId = Option<(Epoch, Uuid, u64, Option<NonZeroU32>)>;

fn id_of(history: &History) -> HistoryId {
    history.current().map(|start| (start.epoch, start.node, start.previous_chain, start.id))
}

/// The replication state of one RO. It is not persisted.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Follower {
    epoch: Epoch,
    is_following: bool,
    /// An RW that lacks the end of this log, and the end of the prefix to offer it next.
    shorter_offer: Option<(HistoryId, Lsn)>,
}

impl Follower {
    /// A detached RO whose last record is of `epoch`.
    pub fn new(epoch: Epoch) -> Follower {
        Follower { epoch, is_following: false, shorter_offer: None }
    }

    /// The latest epoch that it has followed.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether it follows [`Follower::epoch`] now, so that its log can change.
    pub fn is_following(&self) -> bool {
        self.is_following
    }

    /// Whether it may take records or a checkpoint from the RW of `epoch`.
    pub fn may_follow(&self, promises: &Promises, epoch: Epoch) -> bool {
        epoch >= self.epoch && promises.may_follow(epoch)
    }

    /// The prefix of a log that ends at `received`, which the next handshake asks the RW to continue.
    pub fn offer(&self, received: Lsn) -> Lsn {
        self.shorter_offer.map_or(received, |(_, end)| end)
    }

    /// The RW with the history `rw` has every applied record, and has opened a link. If it `has_offer`, it ships
    /// from [`Follower::offer`], and otherwise from the applied LSN.
    ///
    /// F12. An unapplied record may be the only other copy of an acknowledged write. So the RO keeps everything up
    /// to the fork point, and drops the rest only for a link that continues from there.
    pub fn handshake(
        &mut self,
        promises: &Promises,
        log: LocalLog<'_>,
        rw: &History,
        has_offer: bool,
    ) -> Verdict {
        let offered = self.offer(log.received);
        // Another RW may have the records that the offer left out.
        let is_for_another_rw = self.shorter_offer.take().is_some_and(|(meant, _)| meant != id_of(rw));
        if !self.may_follow(promises, rw.epoch()) {
            return Verdict::Leave;
        }
        if is_for_another_rw {
            return Verdict::Retry;
        }
        let keep = if has_offer { offered } else { shared_before(offered, log.history, rw).max(log.applied) };
        if !has_offer && keep > log.applied {
            self.shorter_offer = Some((id_of(rw), keep));
            return Verdict::Retry;
        }
        if log.consistency_point > keep && !rw.has(log.consistency_point) {
            return Verdict::Diverged;
        }
        (self.epoch, self.is_following) = (rw.epoch(), true);
        Verdict::Follow(keep)
    }

    /// Starts to follow `epoch` without a link: to load its checkpoint, or to quarantine a diverged log. False if
    /// that is not allowed.
    pub fn replace_log(&mut self, promises: &Promises, epoch: Epoch) -> bool {
        let may_follow = self.may_follow(promises, epoch);
        if may_follow {
            *self = Follower { epoch, is_following: true, shorter_offer: None };
        }
        may_follow
    }

    /// The log has stopped changing.
    pub fn detach(&mut self) {
        self.is_following = false;
    }

    /// The response to the attempt that was promised `epoch`.
    pub fn report(&self, epoch: Epoch) -> Report {
        match self.is_following {
            _ if self.epoch >= epoch => Report::Superseded(self.epoch),
            true => Report::Pending,
            false => Report::Position,
        }
    }

    /// Makes the RO the candidate of `attempt`.
    pub fn accept_promotion(&self, promises: &mut Promises, attempt: Pledge) -> Result<(), Rejection> {
        if self.is_following {
            return Err(Rejection::Following);
        }
        promises.accept_promotion(attempt, self.epoch)
    }
}

/// The end of the longest prefix that an RW can have, after it has rejected the one that ends at `rejected`.
/// Less than `rejected`, unless that is zero.
fn shared_before(rejected: Lsn, own: &History, rw: &History) -> Lsn {
    // Each epoch has one RW, so two logs agree within an epoch that they share, up to where either of them ends it.
    let shared_epochs = own.0.iter().zip(&rw.0).take_while(|(own, theirs)| own == theirs).count();
    let fork = [own, rw].into_iter().filter_map(|log| log.0.get(shared_epochs)).map(|next| next.previous_end);
    match fork.min() {
        Some(fork) if fork < rejected => fork,
        // A rolled-back RW has repeated an epoch with other records, which only the checksums show.
        _ => own.0.iter().rfind(|epoch| epoch.start < rejected).map_or(Lsn::ZERO, |last| last.previous_end),
    }
}
