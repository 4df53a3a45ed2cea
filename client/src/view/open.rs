//! Opens and stops views, also for the embedded replica and the Python package.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::text::Name;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::changes::Changes;
pub use super::changes::Update;
use super::follower::{Input, Running};
use super::{HeadMap, View, ViewError, ViewState};
use crate::{Client, ClientError, FeedPosition, FeedStart, Lsn};

/// An embedded replica, which can show without a sync that a view's prefix is unchanged (V4).
pub trait LocalBarrier: Send + Sync {
    /// Fails in a forked child.
    fn check(&self) -> Result<(), ClientError>;

    /// Starts to track the prefix on the current link, if necessary. Returns a number that differs for each link.
    fn track(&self) -> Option<u64>;

    /// An LSN that covers every write acknowledged before this call, if `link` shows that the prefix has not changed
    /// between `since` and that LSN.
    fn unchanged(&self, link: u64, since: Lsn) -> Option<Lsn>;
}

/// A view's local barrier, if it has one.
pub type Local = Option<Arc<dyn LocalBarrier>>;

#[doc(hidden)]
impl Client {
    /// Like [`Client::open_view`], with a local barrier.
    pub async fn open_view_with<S: ViewState>(
        &self,
        prefix: &str,
        state: S,
        local: Local,
    ) -> Result<View<S>, ViewError> {
        let (position, skips_gaps) = (state.position().map_err(ViewError::state)?, state.skips_gaps());
        let (view, mut updates) = self.start_view(prefix, state, position, skips_gaps, local)?;
        let apply = move || std::iter::from_fn(|| updates.blocking_recv()).for_each(Update::apply::<S>);
        std::thread::Builder::new().name("headwater-view".into()).spawn(apply).map_err(ViewError::state)?;
        view.opened().await.map(|()| view)
    }

    /// Like [`Client::head_map`], with a local barrier.
    pub async fn head_map_with(&self, prefix: &str, local: Local) -> Result<View<HeadMap>, ViewError> {
        let view = View::new(Running::start(self, prefix, Box::<HeadMap>::default(), Input::Heads, local));
        view.opened().await.map(|()| view)
    }

    /// Starts a view whose updates the caller applies.
    pub fn start_view<S: Send + Sync + 'static>(
        &self,
        prefix: &str,
        state: S,
        position: Option<FeedPosition>,
        skips_gaps: bool,
        local: Local,
    ) -> Result<(View<S>, mpsc::Receiver<Update>), ClientError> {
        if position.as_ref().is_some_and(|position| !position.has_prefix(prefix)) {
            return Err(ClientError::InvalidArgument(format!(
                "the view's state was built for another prefix than `{}`; use that prefix, or discard the state",
                Name(prefix)
            )));
        }
        let (updates, receiver) = mpsc::channel(1);
        let start = position.map(FeedStart::After);
        let input = Input::Changes(Changes { start, skips_gaps, rebuilds: 0, updates });
        Ok((View::new(Running::start(self, prefix, Box::new(state), input, local)), receiver))
    }
}

#[doc(hidden)]
impl<S> View<S> {
    /// Waits until a view has caught up with a node, or has failed.
    pub async fn opened(&self) -> Result<(), ViewError> {
        self.running.shared.opened().await
    }

    /// A future that waits for the reads in progress, but not beyond the client's deadline. It keeps no view running.
    pub fn drained(&self) -> impl Future<Output = ()> + use<S> {
        let shared = &self.running.shared;
        let state = shared.state.clone();
        let limit = self.read_timeout();
        async move { drop(timeout(limit, state.write()).await) }
    }

    /// The longest that a read waits.
    pub fn read_timeout(&self) -> Duration {
        self.running.shared.client.expiry() - Instant::now()
    }

    /// Stops a view without waiting.
    pub fn stop(&self) {
        self.running.stop();
    }
}
