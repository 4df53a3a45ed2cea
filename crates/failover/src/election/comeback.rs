//! How the last RW, which runs as an RO, restores service in a cluster without elections (F7, F17, F20).

use std::time::Duration;

use headwater_protocol::Epoch;

use crate::leaving::needs_successor;
use crate::promotion::{Mode, Request, awaits_successor};
use crate::startup::needs_promotion;
use crate::{NodeRole, NodeView};

/// How long a switchover has to appoint a candidate, and the pause between two attempts to undo it.
const SWITCHOVER_GRACE: Duration = Duration::from_secs(10);

/// One RO's state.
#[derive(Clone, Debug, Default)]
pub struct Comeback {
    /// The node's promise, and when it may next supersede that.
    promise: Option<(Epoch, Duration)>,
    /// The epoch that this node has given to a member with more of the log.
    lent: Option<Epoch>,
}

impl Comeback {
    /// The promotion that `own` runs now.
    pub fn decide(&mut self, own: &NodeView, now: Duration) -> Option<Request> {
        let to_itself = |mode| Some(Request::new(mode, Some(own.address.clone()), Epoch::NONE));
        if let Some(lent) = self.lent {
            // An operator has moved the role since, or this node cannot have it.
            let is_void = own.role != NodeRole::Ro || !own.keeps_log || own.epoch.max(own.promised) > lent;
            let is_intact = own.log.doubt.is_none();
            let has_caught_up = own.epoch == lent && own.is_leased() && is_intact;
            self.lent = self.lent.filter(|_| !is_void && !has_caught_up);
            return to_itself(Mode::Switchover).filter(|_| has_caught_up && !is_void);
        }
        if needs_promotion(own) || needs_successor(own) {
            return Some(Request::new(Mode::Resume, None, Epoch::NONE));
        }
        // A newer promise belongs to a command that may still be running.
        self.promise.take_if(|(epoch, _)| *epoch != own.promised);
        let (_, due) = self.promise.get_or_insert((own.promised, now + SWITCHOVER_GRACE));
        if now < *due || !awaits_successor(own) {
            return None;
        }
        *due = now + SWITCHOVER_GRACE;
        to_itself(Mode::Recovery)
    }

    /// Records that `request` has started `epoch`.
    pub fn succeeded(&mut self, request: &Request, epoch: Epoch) {
        self.lent = (request.mode == Mode::Resume).then_some(epoch);
    }

    /// Whether [`Comeback::decide`] returns nothing more while `own` stays an RO.
    pub fn is_over(&self, own: &NodeView) -> bool {
        self.lent.is_none() && !own.was_last_rw()
    }
}
