//! A session's pipelined writes.
//!
//! They commit in order, so only the oldest, the *front*, needs a future, a timer and a wake-up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use super::requests::{Pending, Started};
use crate::memory::{Account, BufferCharge};
use crate::{Acknowledger, Reply, Uncommitted};

type Queued = (Started, Uncommitted, Arc<dyn Acknowledger>);
/// The most capacity that an empty queue keeps for the next batch, unless memory is short.
const KEPT_WRITES: usize = 128;

/// Invariant: LSNs and deadlines do not decrease from the front to the back. No write is therefore due before the front.
pub(super) struct WriteQueue {
    /// The writes after the front, which is among the session's pending requests.
    writes: VecDeque<Queued>,
    /// The deadline at the back. `None` if there is no front.
    last_deadline: Option<Instant>,
    /// Covers the capacity as of the last front. Each write's own charge covers the growth since then (C4).
    charge: BufferCharge,
}

impl WriteQueue {
    pub(super) fn new(account: &Account) -> WriteQueue {
        WriteQueue { writes: VecDeque::new(), last_deadline: None, charge: account.charge() }
    }

    /// The number of writes without the front.
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Adds the session's latest write. Returns its future if it is the front, or would time out before another.
    #[inline]
    pub(super) fn push(
        &mut self,
        mut started: Started,
        write: Uncommitted,
        acknowledger: Arc<dyn Acknowledger>,
    ) -> Option<Pending> {
        if self.last_deadline <= Some(write.deadline) {
            started.is_front = self.last_deadline.replace(write.deadline).is_none();
            if !started.is_front {
                self.writes.push_back((started, write, acknowledger));
                return None;
            }
        }
        Some(Pending::Reply(started, acknowledger.acknowledge(write)))
    }

    /// Removes the next write if it can be acknowledged.
    #[inline]
    pub(super) fn pop_committed(&mut self) -> Option<(Started, Reply)> {
        self.writes.front().filter(|(_, write, acknowledger)| acknowledger.may_acknowledge(write.lsn))?;
        self.writes.pop_front().map(|(started, write, _)| (started, write.reply))
    }

    /// Gives each write its own future. After a front has failed, the others must not wait for their turn to fail.
    pub(super) fn separate(&mut self) -> impl Iterator<Item = Pending> {
        self.writes
            .drain(..)
            .map(|(started, write, acknowledger)| Pending::Reply(started, acknowledger.acknowledge(write)))
    }

    /// Replaces a front that has its reply.
    pub(super) fn next_front(&mut self, account: &Account) -> Option<Pending> {
        let capacity = self.writes.capacity();
        if capacity > 4 * self.writes.len() && (capacity > KEPT_WRITES || account.is_short()) {
            self.writes.shrink_to(2 * self.writes.len());
        }
        self.charge.set((self.writes.capacity() * size_of::<Queued>()) as u64);
        let Some((mut started, write, acknowledger)) = self.writes.pop_front() else {
            self.last_deadline = None;
            return None;
        };
        started.is_front = true;
        Some(Pending::Reply(started, acknowledger.acknowledge(write)))
    }
}
