//! The completions of a link's receives. A thread can poll for one without the queue's lock.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::verbs::queue_pair::{Completion, CompletionQueue, POLL_MAX};

pub(in crate::verbs) struct Receives {
    pub(super) queue: Arc<CompletionQueue>,
    /// The completion that [`Receives::has_any`] has found. No other lock is taken under this one.
    first: Mutex<Option<Completion>>,
}

impl Receives {
    pub(in crate::verbs) fn new(queue: Arc<CompletionQueue>) -> Receives {
        Receives { queue, first: Mutex::default() }
    }

    /// Whether [`Receives::poll`] has a completion or an error to report.
    pub(in crate::verbs) fn has_any(&self) -> bool {
        let (mut first, mut found) = (self.first.lock(), [Completion::default()]);
        if first.is_none() {
            let Ok(count) = self.queue.poll(&mut found) else { return true };
            *first = found[..count].first().copied();
        }
        first.is_some()
    }

    /// Moves some completions into `into`, oldest first, and returns their number. Only 0 means that none is left.
    pub(super) fn poll(&self, into: &mut [Completion; POLL_MAX]) -> io::Result<usize> {
        let mut first = self.first.lock();
        let Some(completion) = first.take() else { return self.queue.poll(into) };
        into[0] = completion;
        Ok(1)
    }
}
