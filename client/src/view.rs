//! Views: consistent reads of state that the application derives from the log. `docs/internals/rules.md` has the V rules.
//!
//! ```text
//! node -> follower -> changes -> the view's thread -> state <- reads, once `progress` allows them
//!                  \-> heads ------------------------/
//! ```

mod changes;
mod follower;
mod heads;
mod open;
mod progress;
mod shared;

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use thiserror::Error;
use tokio::sync::OwnedRwLockReadGuard;

use self::follower::Running;
pub use self::heads::HeadMap;
use self::shared::AnyState;
use crate::{Client, ClientError, Consistency, FeedBatch, FeedGap, FeedPosition, Lsn};
pub use open::{Local, LocalBarrier, Update};

/// An error of a [`ViewState`].
pub type StateError = Box<dyn std::error::Error + Send + Sync>;

/// State that an application derives from the feed. `apply` and `reset` run on the view's own thread, and may block.
/// If one fails, so do all later reads.
pub trait ViewState: Send + Sync + 'static {
    /// Applies a batch, which may be empty. Durable state must store the batch's position atomically with its effects.
    fn apply(&mut self, batch: &FeedBatch) -> Result<(), StateError>;

    /// The stored position, after which the view starts. With `None`, it resets the state and builds it again.
    fn position(&self) -> Result<Option<FeedPosition>, StateError>;

    /// Discards the state and its position.
    fn reset(&mut self) -> Result<(), StateError>;

    /// Whether the state depends only on entries that still exist, because `apply` handles truncates and deletions.
    /// Otherwise, and by default, the view fails if an entry is removed before it arrives.
    fn skips_gaps(&self) -> bool {
        false
    }
}

/// Why a view cannot be opened or read.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ViewError {
    /// The read missed its deadline. A later one may succeed.
    #[error("the view cannot meet the requested consistency level in time: {0}")]
    Behind(String),
    /// Entries are missing, and the state does not [skip gaps](ViewState::skips_gaps).
    #[error("{0}; discard the view's state to rebuild it from the remaining entries")]
    Gap(FeedGap),
    /// Each build has missed a deletion, because its tombstone had expired.
    #[error(
        "the view cannot be built: tombstones expire before it reaches their deletions; raise the `tombstone-age` of the \
         retention policy above the duration of a build"
    )]
    BuildTooSlow,
    /// A method of the state has failed.
    #[error("the view's state has failed: {0}")]
    State(Arc<dyn std::error::Error + Send + Sync>),
    /// The cluster has refused the view, was unavailable while it opened, or [was replaced](ClientError::is_history_changed).
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The view was closed, or its runtime has shut down.
    #[error("the view is closed")]
    Closed,
}

impl ViewError {
    fn state(error: impl Into<StateError>) -> ViewError {
        ViewError::State(error.into().into())
    }
}

/// State that follows a prefix, and is read at a consistency level. It shares its client's session and deadline.
///
/// Clones share the state. Dropping the last one stops the view.
#[non_exhaustive]
pub struct View<S> {
    running: Arc<Running>,
    state: PhantomData<S>,
}

impl<S> Clone for View<S> {
    fn clone(&self) -> View<S> {
        View { running: self.running.clone(), state: PhantomData }
    }
}

impl Client {
    /// Keeps `state` current with the changes under a prefix, and returns once it has caught up with a node. It needs
    /// access to the whole prefix.
    pub async fn open_view<S: ViewState>(&self, prefix: &str, state: S) -> Result<View<S>, ViewError> {
        self.open_view_with(prefix, state, None).await
    }

    /// Keeps the newest entry of each shard under a prefix in memory, and returns once it has them all. It needs access
    /// to the whole prefix.
    pub async fn head_map(&self, prefix: &str) -> Result<View<HeadMap>, ViewError> {
        self.head_map_with(prefix, None).await
    }
}

impl<S: 'static> View<S> {
    fn new(running: Running) -> View<S> {
        View { running: Arc::new(running), state: PhantomData }
    }

    /// Waits until the state meets `consistency`. This method is cancel safe.
    ///
    /// The view applies nothing while a guard exists, and later reads then wait too. Drop it before the next read.
    pub async fn read(&self, consistency: Consistency) -> Result<ViewGuard<S>, ViewError> {
        ViewGuard::new(self.running.shared.read(consistency).await?).ok_or(ViewError::Closed)
    }

    /// Like [`View::read`], unless that would wait or fail. It sends no request to a node.
    pub fn try_read(&self, consistency: Consistency) -> Option<ViewGuard<S>> {
        ViewGuard::new(self.running.shared.try_read(consistency)?)
    }

    /// Like [`View::read`], for a plain thread. The view's runtime must be running. In an async task, it panics
    /// if it has to wait.
    pub fn blocking_read(&self, consistency: Consistency) -> Result<ViewGuard<S>, ViewError> {
        self.try_read(consistency)
            .map_or_else(|| self.running.shared.runtime.block_on(self.read(consistency)), Ok)
    }

    /// Stops the view, waits for its guards and its last batch, and drops the state. Another view can then use its files.
    pub async fn close(&self) {
        if self.running.stop() {
            *self.running.shared.state.write().await = Box::new(());
        }
    }

    /// Like [`View::close`], for a plain thread.
    pub fn blocking_close(&self) {
        self.running.shared.runtime.block_on(self.close());
    }
}

/// A view's state at one LSN.
#[non_exhaustive]
pub struct ViewGuard<S> {
    state: OwnedRwLockReadGuard<AnyState, S>,
    lsn: Lsn,
}

impl<S: 'static> ViewGuard<S> {
    fn new((state, lsn): (OwnedRwLockReadGuard<AnyState>, Lsn)) -> Option<ViewGuard<S>> {
        Some(ViewGuard {
            state: OwnedRwLockReadGuard::try_map(state, |state| state.downcast_ref()).ok()?,
            lsn,
        })
    }

    /// The LSN that the state reflects. Pass it to [`Commit::if_prefix_unchanged`](crate::Commit::if_prefix_unchanged) to
    /// make a write depend on this read.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }
}

impl<S> Deref for ViewGuard<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.state
    }
}
