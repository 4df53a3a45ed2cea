//! The replica for applications without an async runtime.
//!
//! Call it from plain threads or `spawn_blocking`. In an async task, a call that has to wait panics.

use std::sync::Arc;
use std::time::Instant;

use headwater_client::{
    Bytes, Client, ClientError, Consistency, Entry, HeadMap, Lsn, Options, PrefixCursor, PrefixEvent,
    PrefixWatchError, Seqno, ShardName, View, ViewError, ViewState,
};
use headwater_shard_log::query::{HeadQuery, HeadsQuery, ListQuery, NamesQuery, Start};
use tokio::runtime::Builder;

use crate::executor::{Executor, OwnedRuntime};
use crate::fork::ProcessLocal;
use crate::local::{Route, Session};
use crate::methods::methods;
use crate::{OpenError, ReplicaOptions, ReplicaStatus, barrier, client, open, reads};

/// An embedded replica whose methods block. Any number of threads can use it at once.
///
/// A clone shares the replica and the session. Dropping the last handle stops the replica.
#[derive(Clone)]
#[non_exhaustive]
pub struct Replica(ProcessLocal<Inner>);

#[derive(Clone)]
struct Inner {
    session: Session,
    /// See [`Executor::Readers`].
    readers: Arc<OwnedRuntime>,
    /// For the client, whose tasks must also run between calls.
    background: Arc<OwnedRuntime>,
}

impl Replica {
    /// Like [`crate::Replica::open`].
    pub fn open(options: Options, replica: ReplicaOptions) -> Result<Replica, OpenError> {
        let readers = OwnedRuntime::build(&mut Builder::new_current_thread())?;
        let background = OwnedRuntime::build(
            Builder::new_multi_thread().worker_threads(1).thread_name("headwater-client"),
        )?;
        let session =
            background.block_on(open::open(None, options, replica, Executor::Readers(readers.clone())))?;
        Ok(Replica(ProcessLocal::new(Inner { session, readers, background })))
    }

    methods!();

    /// Runs [`Client::watch`] on a node. Later reads of this session see what it has delivered.
    pub fn watch(&self, shard: &ShardName, from: Seqno) -> Result<Watch, ClientError> {
        self.start(self.inner()?.client.watch(shard, from)).map(Watch)
    }

    /// Runs [`Client::watch_next`] on a node.
    pub fn watch_next(&self, shard: &ShardName) -> Result<Watch, ClientError> {
        self.start(self.inner()?.client.watch_next(shard)).map(Watch)
    }

    /// Runs [`Client::watch_prefix`] on a node.
    pub fn watch_prefix(&self, cursor: PrefixCursor) -> Result<PrefixWatch, ClientError> {
        self.start(async { Ok(self.inner()?.client.watch_prefix(cursor)) }).map(PrefixWatch)
    }

    /// Like [`crate::Replica::open_view`]. Read it with [`View::blocking_read`].
    pub fn open_view<S: ViewState>(&self, prefix: &str, state: S) -> Result<View<S>, ViewError> {
        let Inner { session, background, .. } = self.0.get()?;
        let local = barrier::new(session, Some(background.clone()), prefix);
        background.block_on(session.client.open_view_with(prefix, state, local))
    }

    /// Like [`crate::Replica::head_map`].
    pub fn head_map(&self, prefix: &str) -> Result<View<HeadMap>, ViewError> {
        let Inner { session, background, .. } = self.0.get()?;
        let local = barrier::new(session, Some(background.clone()), prefix);
        background.block_on(session.client.head_map_with(prefix, local))
    }

    fn inner(&self) -> Result<&Session, ClientError> {
        Ok(&self.0.get()?.session)
    }

    fn with_client(&self, derive: impl FnOnce(&Client) -> Client) -> Replica {
        let mut derived = self.clone();
        if let Ok(Inner { session, .. }) = derived.0.get_mut() {
            session.client = derive(&session.client);
        }
        derived
    }

    fn send<T>(&self, request: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
        self.0.get()?.background.block_on(request)
    }

    fn start<W>(
        &self,
        watch: impl Future<Output = Result<W, ClientError>>,
    ) -> Result<Running<W>, ClientError> {
        let watch = ProcessLocal::new((self.send(watch)?, self.0.get()?.background.clone()));
        Ok(Running { watch, has_failed: false })
    }

    #[inline]
    fn read<R: reads::Read>(&self, read: R, consistency: Consistency) -> Result<R::Result, ClientError> {
        let inner = self.0.get()?;
        match inner.session.at_once(read, consistency) {
            Route::Served(output) => Ok(output),
            route => inner.read_slowly(read, consistency, route),
        }
    }
}

impl Inner {
    #[inline(never)]
    fn read_slowly<R: reads::Read>(
        &self,
        read: R,
        consistency: Consistency,
        route: Route<R::Result>,
    ) -> Result<R::Result, ClientError> {
        let (session, began) = (&self.session, Instant::now());
        let local = match route {
            Route::Served(output) => Some(output),
            Route::Wait => self.readers.block_on(session.after_waiting(read, consistency, began)),
            Route::Node => None,
        };
        local.map_or_else(|| self.background.block_on(session.on_node(read, consistency, began)), Ok)
    }
}

/// A watch, with the runtime of its task.
struct Running<W> {
    watch: ProcessLocal<(W, Arc<OwnedRuntime>)>,
    /// Whether a forked child has received its error.
    has_failed: bool,
}

impl<W> Running<W> {
    fn next<T, E: From<ClientError>>(
        &mut self,
        next: impl AsyncFnOnce(&mut W) -> Option<Result<T, E>>,
    ) -> Option<Result<T, E>> {
        match self.watch.get_mut() {
            Ok((watch, runtime)) => runtime.block_on(next(watch)),
            Err(error) => (!std::mem::replace(&mut self.has_failed, true)).then(|| Err(error.into())),
        }
    }
}

/// A [`client::Watch`] as an iterator.
#[non_exhaustive]
pub struct Watch(Running<client::Watch>);

impl Iterator for Watch {
    type Item = Result<Entry, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next(client::Watch::next)
    }
}

/// A [`client::PrefixWatch`] as an iterator.
#[non_exhaustive]
pub struct PrefixWatch(Running<client::PrefixWatch>);

impl PrefixWatch {
    /// Like [`client::PrefixWatch::skip_gap`].
    pub fn skip_gap(&mut self) {
        if let Ok((watch, _)) = self.0.watch.get_mut() {
            watch.skip_gap();
        }
    }

    /// Like [`client::PrefixWatch::cursor`]. Fails in a forked child.
    pub fn cursor(&self) -> Result<&PrefixCursor, ClientError> {
        Ok(self.0.watch.get()?.0.cursor())
    }
}

impl Iterator for PrefixWatch {
    type Item = Result<PrefixEvent, PrefixWatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next(client::PrefixWatch::next)
    }
}
