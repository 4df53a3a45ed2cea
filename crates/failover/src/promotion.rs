//! One promotion attempt (F4 to F7, F11, F15, F17, F22). Its driver takes these steps:
//!
//! 1. Collect a [`Survey`] and call `PromotionAttempt::plan`. The next steps name methods of that attempt.
//! 2. Send `StandDown` to `rw_to_step_down`, if any. Record the result with `stepped_down` or `rw_unreachable`.
//! 3. Ask the `voters` for a [`Promise`]. Abort if one refuses and the attempt `is_outbid_at` that voter.
//!    `promise_timeout` limits the wait for slow ones.
//! 4. Check that the addresses from `must_be_down` refuse connections.
//! 5. Call `choose` and send `Reign` to the chosen node.
//! 6. If no node can have accepted it, ask `previous_rw` for its promise too and repeat from step 4;
//!    then once more after `roll_back`. If that fails as well, release the promises.

pub(crate) mod attempt;
mod candidate;
mod doubt;
mod outdated;
mod refusal;
mod survey;
mod term;

use std::time::Duration;

use headwater_protocol::annotations::{Annotations, WriteLoss};
use headwater_protocol::replication::Members;
use headwater_protocol::status::ElectionFloor;
use headwater_protocol::{Epoch, LastRecord, Lsn};

use crate::NodeView;
pub use refusal::Refusal;
pub use survey::{Contention, Survey};

/// F11. How long after an RO's recovery a promotion that depends on it waits for the previous RW.
pub const RESTART_GRACE: Duration = Duration::from_secs(10);

/// Who asks for the promotion, and what fences the previous RW.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Mode {
    /// An operator replaces the RW. It steps down, is fenced by a quorum, or is down.
    Failover,
    /// An operator accepts the loss of acknowledged writes.
    Forced,
    /// An operator replaces the RW only if the next one has its whole log.
    Switchover,
    /// The caller holds the etcd leader lease, and the RW has lost it.
    Election,
    /// The target stepped down for an attempt that was never completed, and takes its role back (F7).
    Recovery,
    /// The last RW cannot resume, because it doubts the end of its log (F17) or has `voter` off (F20). The most
    /// up-to-date node is promoted. A tie goes to a voter, and among voters to the last RW.
    Resume,
    /// Voters replace an RW that only their promises fence. That RW must have permitted it (F25).
    QuorumElection,
}

impl Mode {
    /// Whether the previous RW is taken to have failed, even if it responds.
    fn is_election(self) -> bool {
        matches!(self, Mode::Election | Mode::QuorumElection)
    }
}

/// What to promote.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The kind of promotion.
    pub mode: Mode,
    /// The name, address or id of the next RW; the most up-to-date RO if `None`.
    pub target: Option<String>,
    /// An epoch that has started, even if no responding node knows it.
    pub after: Epoch,
    /// F15. The addresses of nodes that cannot serve. The target may be behind them, if the others are a quorum.
    pub unfit: Vec<String>,
    /// The command ends once it has sent the promotion. The caller may hold the etcd leader key on behalf of the target,
    /// which needs that key to serve.
    pub on_behalf: bool,
    /// F22. The floor that etcd has recorded. With one, no term after that of [`Request::after`] has started.
    pub floor: Option<ElectionFloor>,
}

impl Request {
    /// A request with these fields, which considers every node fit and waits until the target serves.
    pub fn new(mode: Mode, target: Option<String>, after: Epoch) -> Request {
        Request { mode, target, after, unfit: Vec::new(), on_behalf: false, floor: None }
    }
}

/// A node's promise to an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promise {
    /// The node *after* it promised. Until then it could learn of new members.
    pub node: NodeView,
    /// The end of its log.
    pub last: LastRecord,
}

impl Promise {
    /// A promise with these fields.
    pub fn new(node: NodeView, last: LastRecord) -> Promise {
        Promise { node, last }
    }

    fn position(&self) -> (Epoch, Lsn) {
        (self.last.epoch, self.last.lsn)
    }
}

/// The next RW.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Choice {
    /// Its promise.
    pub candidate: Promise,
    /// The previous RW assigned no later LSN (E2).
    pub handed_out: Lsn,
    /// The latest member list.
    pub members: Members,
    /// The previous RW stepped down, and the candidate has its whole log.
    pub lossless: bool,
    /// A quorum promised and no rule was waived, so the candidate has every write in the default commit mode that the
    /// ROs still have.
    pub fenced: bool,
    /// False if the promotion is lossless, or fenced by ROs that cannot have lost records (F11, F17), or if etcd
    /// shows that the candidate has every write (F22).
    pub may_lose_writes: bool,
    /// F15. The names of the unfit nodes that are more up to date than the candidate.
    pub skipped: Vec<String>,
    /// E3. The part of the lease wait that has already passed, because no voter has heard from an RW for this long.
    pub waited_ms: Option<u64>,
    /// The annotations of `members`.
    inherited: Annotations,
}

impl Choice {
    /// F23. What the candidate stores before it starts `epoch`: the annotations of the latest list, and any new loss.
    pub fn annotations(&self, epoch: Epoch) -> Annotations {
        let mut annotations = self.inherited.clone();
        // A cluster that was restored from an archive has no commit mode yet, and has acknowledged nothing.
        if self.may_lose_writes && self.candidate.node.commit.is_some() {
            annotations.add_loss(WriteLoss::new(epoch, self.candidate.last.lsn, false));
        }
        annotations
    }
}

/// F7. Whether this RO was the RW and has promised an epoch that it has not seen start.
pub fn awaits_successor(own: &NodeView) -> bool {
    own.was_last_rw() && own.promised > own.epoch
}
