use std::time::Instant;

use headwater_client::{
    Bytes, Client, ClientError, Consistency, HeadMap, Lsn, Options, PrefixCursor, PrefixWatch, Seqno,
    ShardName, View, ViewError, ViewState, Watch,
};
use headwater_shard_log::query::{HeadQuery, HeadsQuery, ListQuery, NamesQuery, Start};
use tokio::runtime::Handle;

use crate::executor::Executor;
use crate::fork::ProcessLocal;
use crate::local::{Route, Session};
use crate::methods::methods;
use crate::{OpenError, ReplicaOptions, ReplicaStatus, barrier, client, open, reads};

/// An embedded replica for Tokio applications. The runtime that opened it must keep running.
///
/// A clone shares the replica and the session. Dropping the last handle stops the replica.
#[derive(Clone)]
#[non_exhaustive]
pub struct Replica(ProcessLocal<Session>);

impl Replica {
    /// Connects, copies the selected shards from the RW, and returns once the replica is current.
    ///
    /// It fails after [`Options::deadline`] without progress, so a large copy may take longer. With
    /// [`background`](ReplicaOptions::background), it returns at once.
    pub async fn open(options: Options, replica: ReplicaOptions) -> Result<Replica, OpenError> {
        Replica::open_on(None, options, replica).await
    }

    /// Like [`Replica::open`], with a client that was created with `options`.
    #[doc(hidden)]
    pub async fn open_on(
        client: Option<Client>,
        options: Options,
        replica: ReplicaOptions,
    ) -> Result<Replica, OpenError> {
        let session = open::open(client, options, replica, Executor::Application(Handle::current())).await?;
        Ok(Replica(ProcessLocal::new(session)))
    }

    methods!(async await);

    /// Runs [`Client::watch`] on a node. Later reads of this session see what it has delivered.
    pub async fn watch(&self, shard: &ShardName, from: Seqno) -> Result<Watch, ClientError> {
        self.client()?.watch(shard, from).await
    }

    /// Runs [`Client::watch_next`] on a node.
    pub async fn watch_next(&self, shard: &ShardName) -> Result<Watch, ClientError> {
        self.client()?.watch_next(shard).await
    }

    /// Runs [`Client::watch_prefix`] on a node.
    pub fn watch_prefix(&self, cursor: PrefixCursor) -> Result<PrefixWatch, ClientError> {
        Ok(self.client()?.watch_prefix(cursor))
    }

    /// Like [`Client::open_view`]. While its prefix is unchanged, a strong read needs no node if the replica uses shm, verbs
    /// or a read lease. The prefix need not be among the replica's.
    pub async fn open_view<S: ViewState>(&self, prefix: &str, state: S) -> Result<View<S>, ViewError> {
        self.client()?.open_view_with(prefix, state, self.local_barrier(prefix)).await
    }

    /// Like [`Client::head_map`], with the reads of [`Replica::open_view`].
    pub async fn head_map(&self, prefix: &str) -> Result<View<HeadMap>, ViewError> {
        self.client()?.head_map_with(prefix, self.local_barrier(prefix)).await
    }

    /// The local barrier for a view of `prefix`.
    #[doc(hidden)]
    pub fn local_barrier(&self, prefix: &str) -> headwater_client::Local {
        barrier::new(self.inner().ok()?, None, prefix)
    }

    /// The client, with this handle's session. Fails in a forked child.
    pub fn client(&self) -> Result<&Client, ClientError> {
        Ok(&self.inner()?.client)
    }

    #[inline]
    fn inner(&self) -> Result<&Session, ClientError> {
        self.0.get()
    }

    /// A handle with another session or other write options. `derive` must return a client of the same cluster.
    #[doc(hidden)]
    pub fn with_client(&self, derive: impl FnOnce(&Client) -> Client) -> Replica {
        Replica(self.0.map(|session| Session { client: derive(&session.client), ..session.clone() }))
    }

    fn send<F>(&self, request: F) -> F {
        request
    }

    async fn read<R: reads::Read>(
        &self,
        read: R,
        consistency: Consistency,
    ) -> Result<R::Result, ClientError> {
        let session = self.inner()?;
        // A loop of local reads would otherwise never yield.
        tokio::task::coop::consume_budget().await;
        let waits = match session.at_once(read, consistency) {
            Route::Served(output) => return Ok(output),
            route => matches!(route, Route::Wait),
        };
        // Boxed, so that the future of a local read is small.
        Box::pin(async {
            let began = Instant::now();
            if waits && let Some(output) = session.after_waiting(read, consistency, began).await {
                return Ok(output);
            }
            session.on_node(read, consistency, began).await
        })
        .await
    }
}
