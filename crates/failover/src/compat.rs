//! Superseded public items. The product does not call them.

use std::time::Duration;

use headwater_protocol::Epoch;

use crate::NodeView;
use crate::election::{Fault, may_preempt, promoted_may_preempt};

#[deprecated(note = "renamed to `internal::PromotionAttempt`")]
#[doc(hidden)]
pub type Attempt = crate::internal::PromotionAttempt;

#[deprecated(note = "use `may_preempt`")]
#[doc(hidden)]
pub fn may_evict(fault: Fault, epoch: Epoch, ttl: Duration, nodes: &[NodeView]) -> bool {
    may_preempt(fault, epoch, ttl, nodes)
}

#[deprecated(note = "use `promoted_may_preempt`")]
#[doc(hidden)]
pub fn promoted_may_evict(followed: Epoch, held: Epoch, waited: Duration) -> bool {
    promoted_may_preempt(followed, held, waited)
}
