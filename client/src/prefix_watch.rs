//! A watch of all shards with a prefix.
//!
//! A node streams shard states. The client compares each with its cursor, and scans for the entries in between.

mod cursor;
mod event;
mod follow;
pub(crate) mod states;

use std::collections::VecDeque;

use headwater_protocol::EntryMeta;
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::{Client, ClientError};
pub use cursor::PrefixCursor;
use cursor::Step;
pub use event::{Gap, PrefixEvent};
use follow::Batch;

/// A stream of the entries and deletions of all shards with a prefix.
///
/// - Each shard's entries come in order, without repeats or silent gaps, also across nodes and from a saved
///   [cursor](PrefixWatch::cursor).
/// - Between two [`PrefixEvent::Complete`], shards come in name order, not in commit order.
/// - A slow consumer causes backpressure. Memory is a few scan pages, plus some bytes per shard.
///
/// It resumes on another node as a [`Watch`](crate::Watch) does. It first checks that the node has reached every
/// position of the cursor. It also compares the last entries that it delivered (up to 1,000 or 1 MiB), and the last
/// one of each shard, unless that is large and the shard's LSN is the same. A difference that a strong read confirms
/// ends the watch with an error for which [`ClientError::is_history_changed`] holds.
///
/// Dropping it ends the watch.
///
/// `META` says whether it requests entry metadata, as [`Client::watch_prefix_with_meta`] does.
pub struct PrefixWatch<const META: bool = false> {
    batches: mpsc::Receiver<Result<Batch, ClientError>>,
    steps: VecDeque<(Step, Option<EntryMeta>)>,
    /// The consumer's position: after the events returned to it and the gaps that it skipped, but before `steps`.
    cursor: PrefixCursor,
    /// The gap last reported to the consumer. The watch stays before it until `skip_gap` applies it to the cursor.
    gap: Option<Step>,
    client: Client,
    task: JoinHandle<()>,
}

/// Why a [`PrefixWatch`] stopped.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum PrefixWatchError {
    /// Entries are missing. [`PrefixWatch::skip_gap`] continues after them.
    #[error(transparent)]
    Gap(Gap),
    /// The watch has ended. Unless the history has changed, a new watch can continue from its cursor.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Client {
    /// Streams the entries and deletions of all shards with the cursor's prefix, including new shards.
    /// Starting takes one strong read. [`PrefixWatch`] describes the order of events and failover.
    ///
    /// ```no_run
    /// use headwater_client::{Client, PrefixCursor, PrefixEvent, PrefixWatchError};
    ///
    /// async fn follow(client: &Client, saved: Option<PrefixCursor>) -> Result<(), PrefixWatchError> {
    ///     let mut watch = client.watch_prefix(saved.unwrap_or_else(|| PrefixCursor::new("orders/")));
    ///     while let Some(event) = watch.next().await {
    ///         match event {
    ///             Ok(PrefixEvent::Entry { shard, entry }) => println!("{shard} {}", entry.seqno),
    ///             Ok(PrefixEvent::Deleted { shard, .. }) => println!("{shard} deleted"),
    ///             Ok(PrefixEvent::Complete { .. }) => { /* Store `watch.cursor()` with your results. */ }
    ///             Ok(_) => {}
    ///             Err(PrefixWatchError::Gap(gap)) => {
    ///                 eprintln!("{gap}");
    ///                 watch.skip_gap();
    ///             }
    ///             Err(error) => return Err(error),
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn watch_prefix(&self, cursor: PrefixCursor) -> PrefixWatch {
        PrefixWatch::start(self.clone(), cursor)
    }

    /// Like [`Client::watch_prefix`], and enables [`PrefixWatch::next_with_meta`].
    pub fn watch_prefix_with_meta(&self, cursor: PrefixCursor) -> PrefixWatch<true> {
        PrefixWatch::start(self.clone(), cursor)
    }
}

impl<const META: bool> Drop for PrefixWatch<META> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PrefixWatch<true> {
    /// Like [`PrefixWatch::next`], with the LSN and commit time of a [`PrefixEvent::Entry`]. Other events, and entries
    /// from before log format 3, have none.
    ///
    /// For commit order, sort the entries between two [`PrefixEvent::Complete`] by their metadata.
    pub async fn next_with_meta(
        &mut self,
    ) -> Option<Result<(PrefixEvent, Option<EntryMeta>), PrefixWatchError>> {
        self.receive().await
    }
}

impl<const META: bool> PrefixWatch<META> {
    fn start(client: Client, cursor: PrefixCursor) -> Self {
        let (out, batches) = mpsc::channel(1);
        let task = tokio::spawn(follow::run(client.clone(), cursor.clone(), META, out));
        PrefixWatch { batches, steps: VecDeque::new(), cursor, gap: None, client, task }
    }

    /// Waits for the next event; `None` after an error, except for a skipped gap. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<PrefixEvent, PrefixWatchError>> {
        Some(self.receive().await?.map(|(event, _)| event))
    }

    async fn receive(&mut self) -> Option<Result<(PrefixEvent, Option<EntryMeta>), PrefixWatchError>> {
        while self.gap.is_none() {
            let Some((step, meta)) = self.steps.pop_front() else {
                match self.batches.recv().await? {
                    Ok(batch) => {
                        self.client.observe(batch.lsn);
                        self.steps = batch.steps.into();
                    }
                    Err(error) => return Some(Err(error.into())),
                }
                continue;
            };
            if let Step::Gap(gap) = &step {
                let error = PrefixWatchError::Gap(gap.clone());
                self.gap = Some(step);
                return Some(Err(error));
            }
            self.cursor.apply(&step);
            if let Step::Event(event, _) = step {
                return Some(Ok((event, meta)));
            }
        }
        None
    }

    /// Accepts the loss that the last [`PrefixWatchError::Gap`] reported, and moves the cursor past it. Does nothing
    /// if there is no such gap.
    pub fn skip_gap(&mut self) {
        if let Some(gap) = self.gap.take() {
            self.cursor.apply(&gap);
        }
    }

    /// The position after the last event that [`PrefixWatch::next`] returned. It stays before a gap until
    /// that is skipped. Store it atomically with the effects of the events to process each entry exactly
    /// once.
    pub fn cursor(&self) -> &PrefixCursor {
        &self.cursor
    }
}
