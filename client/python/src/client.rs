//! The client's methods. Each returns a result on a `Client`, and a coroutine on an `AsyncClient`.
#![allow(clippy::too_many_arguments, reason = "most are keyword arguments")]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use headwater_client::{
    self as rust, Bytes, Cas, CommitMode, FeedStart, Lsn, Options, RetentionPolicy, Seqno, ShardName,
};
use headwater_protocol::shard_write::Action;
use pyo3::prelude::*;
use pyo3::types::{PyTuple, PyType};

use crate::arguments::{Arg, feed_start, level, prefix_cursor, seconds};
use crate::backend::{Backend, Slot};
use crate::call::{Kind, Operation};
use crate::commit::{self, Commit};
use crate::connect;
use crate::errors::{Failure, HeadwaterError, invalid};
use crate::process::Process;
use crate::results::{Object, Output};
use crate::runner::{Runner, ready};
use crate::source::{FeedSource, Source, WatchState};
use crate::stream::BaseStream;
use crate::view::{RawHeadMap, RawView};

type Name = Arg<ShardName>;
type Data = Arg<Bytes>;

/// The methods of `Client` and `AsyncClient`.
#[pyclass(frozen, subclass, module = "headwater._native")]
pub(crate) struct BaseClient {
    is_async: bool,
    backend: Slot,
}

impl BaseClient {
    fn new(is_async: bool, backend: Backend) -> BaseClient {
        BaseClient { is_async, backend: Slot::new(backend) }
    }

    fn runner(&self, backend: &Backend) -> Runner {
        Runner { process: backend.process(), is_async: self.is_async }
    }

    fn read<'py, T: Output, F: Operation<T>>(
        &self,
        py: Python<'py>,
        read: impl FnOnce(Arc<Backend>) -> F,
    ) -> Object<'py> {
        let backend = self.backend.get(py)?;
        let kind = if backend.is_embedded() { Kind::Local } else { Kind::Remote };
        self.runner(&backend).run(py, kind, read(backend))
    }

    fn write<'py, T: Output, F: Operation<T>>(
        &self,
        py: Python<'py>,
        write: impl FnOnce(rust::Client) -> F,
    ) -> Object<'py> {
        let backend = self.backend.get(py)?;
        self.runner(&backend).run(py, Kind::Write, write(backend.client.clone()))
    }

    fn stream<'py>(
        &self,
        py: Python<'py>,
        from_now: bool,
        start: impl FnOnce(rust::Client) -> Source,
    ) -> Object<'py> {
        let backend = self.backend.get(py)?;
        let stream = {
            let _runtime = backend.process().runtime.enter();
            BaseStream::new(self.runner(&backend), start(backend.client.clone()))
        };
        if from_now { stream.start_now(py) } else { stream.into_python(py) }
    }

    fn derive<'py>(
        &self,
        py: Python<'py>,
        derive: impl FnOnce(&rust::Client) -> rust::Client,
    ) -> Object<'py> {
        let backend = self.backend.get(py)?;
        BaseClient::new(self.is_async, backend.with_client(derive(&backend.client))).into_python(py)
    }
}

#[pymethods]
impl BaseClient {
    /// Connects to `nodes`, a list or a comma-separated string of addresses, and discovers the other nodes.
    ///
    /// `timeout` limits each request in seconds, including retries. `replica` starts an embedded replica.
    #[classmethod]
    #[pyo3(signature = (
        nodes, *, user=None, secret=None, secret_file=None, tls_ca=None, timeout=5.0, read_from="replicas",
        forward_to_rw=true, replica=None
    ))]
    fn connect<'py>(
        class: &Bound<'py, PyType>,
        nodes: &Bound<'py, PyAny>,
        user: Option<&str>,
        secret: Option<&str>,
        secret_file: Option<PathBuf>,
        tls_ca: Option<PathBuf>,
        timeout: f64,
        read_from: &str,
        forward_to_rw: bool,
        replica: Option<Bound<'py, PyAny>>,
    ) -> Object<'py> {
        let options = Options {
            nodes: connect::nodes(nodes)?,
            identity: connect::identity(user, secret, secret_file, tls_ca)?,
            deadline: seconds(timeout)?,
            read_from: connect::read_from(read_from)?,
            forward_to_rw,
        };
        let replica = replica.map(connect::replica).transpose()?;
        let runner = Runner {
            process: Process::current(class.py())?,
            is_async: class.is_subclass_of::<AsyncClient>()?,
        };
        runner.run(class.py(), Kind::Remote, async move {
            Ok(BaseClient::new(runner.is_async, Backend::connect(runner.process, options, replica).await?))
        })
    }

    /// Closes this client. Derived clients, streams and operations in progress continue.
    fn close<'py>(&self, py: Python<'py>) -> Object<'py> {
        let Some(backend) = self.backend.take().filter(|backend| backend.is_embedded()) else {
            return ready(py, self.is_async, ());
        };
        let runner = self.runner(&backend);
        // Stopping a replica joins its threads.
        let stopped = runner.process.runtime.spawn_blocking(|| drop(backend));
        runner.run(py, Kind::Remote, async {
            stopped.await.map_err(|error| HeadwaterError::new_err(error.to_string()).into())
        })
    }

    /// The highest LSN that this session has seen. No later read reflects a lower one.
    #[getter]
    fn position(&self, py: Python<'_>) -> PyResult<u64> {
        Ok(self.backend.get(py)?.client.position().get())
    }

    /// Raises the position to that of another session.
    fn observe(&self, py: Python<'_>, lsn: Arg<Lsn>) -> PyResult<()> {
        self.backend.get(py).map(|backend| backend.client.observe(lsn.0))
    }

    /// A client with the same connections and a new session.
    fn session<'py>(&self, py: Python<'py>) -> Object<'py> {
        self.derive(py, rust::Client::session)
    }

    /// A client in the same session with a commit mode such as "flushed:1". None selects the cluster's default.
    fn with_commit<'py>(&self, py: Python<'py>, mode: Option<Arg<CommitMode>>) -> Object<'py> {
        let mode = mode.map(|mode| mode.0);
        self.derive(py, |client| client.with_commit(mode))
    }

    /// A client in the same session for one write. Repeating that write with the same id returns its first result.
    fn with_request_id<'py>(&self, py: Python<'py>, request_id: &str) -> Object<'py> {
        self.derive(py, |client| client.with_request_id(request_id))
    }

    /// A client in the same session with another timeout. An embedded replica's cannot be changed.
    fn with_timeout<'py>(&self, py: Python<'py>, timeout: f64) -> Object<'py> {
        let timeout = seconds(timeout)?;
        if self.backend.get(py)?.is_embedded() {
            return Err(invalid("an embedded replica's timeout is fixed; pass it to `connect`"));
        }
        self.derive(py, |client| client.with_deadline(timeout))
    }

    /// The embedded replica's state and counters. In a forked child, it blocks until the replica is open.
    fn replica_status<'py>(&self, py: Python<'py>) -> Object<'py> {
        let backend = self.backend.get(py)?;
        Runner { process: backend.process(), is_async: false }.run(py, Kind::Local, async move {
            let missing = || invalid("this client has no embedded replica; pass `replica` to `connect`");
            Ok(backend.replica().await?.ok_or_else(missing)?.status())
        })
    }

    /// The newest entry, or None if the shard is deleted or was never written.
    #[pyo3(signature = (shard, *, consistency="strong", meta=false))]
    fn head<'py>(&self, py: Python<'py>, shard: Name, consistency: &str, meta: bool) -> Object<'py> {
        let level = level(consistency)?;
        self.read(py, |backend| async move { backend.head(shard.0, level, meta).await })
    }

    /// Each shard with its newest entry, all at one LSN. None stands for a shard that was never written.
    #[pyo3(signature = (shards, *, consistency="strong", meta=false))]
    fn heads<'py>(&self, py: Python<'py>, shards: Vec<Name>, consistency: &str, meta: bool) -> Object<'py> {
        let (shards, level) = (shards.into_iter().map(|shard| shard.0).collect(), level(consistency)?);
        self.read(py, |backend| async move { backend.heads(shards, level, meta).await })
    }

    /// Like `heads`, without the entries.
    #[pyo3(signature = (shards, *, consistency="strong"))]
    fn bounds<'py>(&self, py: Python<'py>, shards: Vec<Name>, consistency: &str) -> Object<'py> {
        let (shards, level) = (shards.into_iter().map(|shard| shard.0).collect(), level(consistency)?);
        self.read(py, |backend| async move { backend.bounds(shards, level).await })
    }

    /// The entries from the seqno `start` on, without gaps: `limit` of them, or all.
    #[pyo3(
        signature = (shard, start=Arg(Seqno::ZERO), limit=None, *, consistency="strong", meta=false),
        text_signature = "($self, shard, start=0, limit=None, *, consistency='strong', meta=False)"
    )]
    fn scan<'py>(
        &self,
        py: Python<'py>,
        shard: Name,
        start: Arg<Seqno>,
        limit: Option<Arg<u64>>,
        consistency: &str,
        meta: bool,
    ) -> Object<'py> {
        let (limit, level) = (limit.map(|limit| limit.0), level(consistency)?);
        self.read(py, |backend| async move { backend.scan(shard.0, start.0, limit, level, meta).await })
    }

    /// The last `limit` entries, ascending, as far as they fit one response. `more` says whether others precede them.
    #[pyo3(signature = (shard, limit, *, consistency="strong", meta=false))]
    fn tail<'py>(
        &self,
        py: Python<'py>,
        shard: Name,
        limit: Arg<u64>,
        consistency: &str,
        meta: bool,
    ) -> Object<'py> {
        let level = level(consistency)?;
        self.read(py, |backend| async move { backend.tail(shard.0, limit.0, level, meta).await })
    }

    /// The names with this prefix that follow `after`, in order: `limit` of them, or all.
    #[pyo3(signature = (prefix="", *, after="", limit=None, consistency="strong"))]
    fn names<'py>(
        &self,
        py: Python<'py>,
        prefix: &str,
        after: &str,
        limit: Option<Arg<u64>>,
        consistency: &str,
    ) -> Object<'py> {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        let (limit, level) = (limit.map(|limit| limit.0), level(consistency)?);
        self.read(py, |backend| async move { backend.names(&prefix, after, limit, level).await })
    }

    /// Like `names`, with bounds and sizes. `deleted` includes tombstones.
    #[pyo3(signature = (prefix="", *, after="", limit=None, deleted=false, consistency="strong"))]
    fn shards<'py>(
        &self,
        py: Python<'py>,
        prefix: &str,
        after: &str,
        limit: Option<Arg<u64>>,
        deleted: bool,
        consistency: &str,
    ) -> Object<'py> {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        let (limit, level) = (limit.map(|limit| limit.0), level(consistency)?);
        self.read(py, |backend| async move { backend.shards(&prefix, after, limit, deleted, level).await })
    }

    /// Appends if the head is `expected`, or with None if the shard was never written. Raises `ConflictError`
    /// otherwise.
    fn compare_and_set<'py>(
        &self,
        py: Python<'py>,
        shard: Name,
        expected: Option<Arg<Seqno>>,
        data: Data,
    ) -> Object<'py> {
        self.write(py, |client| async move {
            match client.compare_and_set(&shard.0, expected.map(|seqno| seqno.0), data.0).await? {
                Cas::Committed(seqno, lsn) => Ok((seqno, lsn)),
                Cas::Mismatch { head, .. } => Err(Failure::Conflict {
                    condition: 0,
                    shard: shard.0.as_str().into(),
                    head,
                    deleted: false,
                }),
            }
        })
    }

    /// Adds an entry after the head, or at 0 in a new shard.
    fn append<'py>(&self, py: Python<'py>, shard: Name, data: Data) -> Object<'py> {
        self.write(py, |client| async move { Ok(client.add_entry(&shard.0, Action::Append(data.0)).await?) })
    }

    /// Appends at most once for this producer and sequence number, so it is safe to repeat after any error.
    ///
    /// `producer` names a shard for one writer's receipts. Each sequence number is the previous one plus 1.
    #[pyo3(signature = (shard, data, *, producer, sequence))]
    fn append_once<'py>(
        &self,
        py: Python<'py>,
        shard: Name,
        data: Data,
        producer: Name,
        sequence: Arg<u64>,
    ) -> Object<'py> {
        self.write(py, |client| async move {
            Ok(client.append_once(&producer.0, sequence.0, &shard.0, data.0).await?)
        })
    }

    /// Like `append`, but also recreates a deleted shard.
    fn put<'py>(&self, py: Python<'py>, shard: Name, data: Data) -> Object<'py> {
        self.write(py, |client| async move { Ok(client.add_entry(&shard.0, Action::Put(data.0)).await?) })
    }

    /// Creates a shard with its first entry at `seqno`.
    fn begin<'py>(&self, py: Python<'py>, shard: Name, seqno: Arg<Seqno>, data: Data) -> Object<'py> {
        self.write(py, |client| async move { Ok(client.begin_entry(&shard.0, seqno.0, data.0).await?) })
    }

    /// Reuses the name of a deleted shard, at the seqno after its last head.
    fn recreate<'py>(&self, py: Python<'py>, shard: Name, data: Data) -> Object<'py> {
        self.write(
            py,
            |client| async move { Ok(client.add_entry(&shard.0, Action::Recreate(data.0)).await?) },
        )
    }

    /// Removes the entries below the seqno `before`, never the head.
    fn truncate<'py>(&self, py: Python<'py>, shard: Name, before: Arg<Seqno>) -> Object<'py> {
        self.write(py, |client| async move { Ok(client.truncate(&shard.0, before.0).await?) })
    }

    /// Removes all entries, and leaves a tombstone.
    fn delete<'py>(&self, py: Python<'py>, shard: Name) -> Object<'py> {
        self.write(py, |client| async move { Ok(client.delete(&shard.0).await?) })
    }

    /// Applies all operations at one LSN if every condition holds. Raises `ConflictError` otherwise.
    fn commit<'py>(&self, py: Python<'py>, commit: &Bound<'py, Commit>) -> Object<'py> {
        let commit = commit.try_borrow()?.0.clone();
        self.write(py, |client| commit::send(client, commit))
    }

    /// The retention policies, sorted by prefix.
    #[pyo3(signature = (*, consistency="strong"))]
    fn retention<'py>(&self, py: Python<'py>, consistency: &str) -> Object<'py> {
        let level = level(consistency)?;
        self.read(py, |backend| async move { Ok(backend.client.retention(level).await?.policies) })
    }

    /// Replaces the policy for a prefix, and returns whether that changed it. Entries beyond its limits are removed.
    #[pyo3(signature = (prefix, *, max_entries=None, max_bytes=None, max_age=None, tombstone_age=None))]
    fn set_retention<'py>(
        &self,
        py: Python<'py>,
        prefix: &str,
        max_entries: Option<Arg<u64>>,
        max_bytes: Option<Arg<u64>>,
        max_age: Option<Duration>,
        tombstone_age: Option<Duration>,
    ) -> Object<'py> {
        let mut policy = RetentionPolicy::new(prefix);
        policy.max_entries = max_entries.map(|limit| limit.0);
        policy.max_bytes = max_bytes.map(|limit| limit.0);
        if let Some(age) = tombstone_age {
            policy = policy.with_tombstone_age(age);
        }
        if let Some(age) = max_age {
            policy = policy.with_max_age(age);
        }
        self.write(py, |client| async move { Ok(client.set_retention(&policy).await?) })
    }

    /// Removes the policy for exactly this prefix, and returns whether there was one.
    fn remove_retention<'py>(&self, py: Python<'py>, prefix: String) -> Object<'py> {
        self.write(py, |client| async move { Ok(client.remove_retention(&prefix).await?) })
    }

    /// The changes under a prefix in commit order, in batches. Unless `follow` is set, it ends once it has caught up.
    ///
    /// It starts at the beginning, `after` a position or LSN, or `since` a time. "now" is fixed when this call
    /// returns, or in asyncio on entering `async with`. The first batch is then empty.
    #[pyo3(signature = (prefix="", *, after=None, since=None, follow=true, consistency="strong"))]
    fn feed<'py>(
        &self,
        py: Python<'py>,
        prefix: &str,
        after: Option<Bound<'py, PyAny>>,
        since: Option<Bound<'py, PyAny>>,
        follow: bool,
        consistency: &str,
    ) -> Object<'py> {
        let (start, level) = (feed_start(after, since)?, level(consistency)?);
        self.stream(py, start == FeedStart::Now, |client| {
            let feed = Some(client.feed(prefix, start.clone(), level));
            Source::Feed(FeedSource {
                client,
                prefix: prefix.into(),
                start,
                level,
                follow,
                caught_up: false,
                feed,
            })
        })
    }

    /// For `view`, in `_view.py`.
    fn _view<'py>(
        &self,
        py: Python<'py>,
        prefix: String,
        position: Option<&str>,
        skips_gaps: bool,
    ) -> Object<'py> {
        let position = position.map(str::parse).transpose().map_err(invalid)?;
        self.read(py, |backend| RawView::start(self.runner(&backend), backend, prefix, position, skips_gaps))
    }

    /// For `head_map`, in `_head_map.py`.
    fn _head_map<'py>(&self, py: Python<'py>, prefix: String) -> Object<'py> {
        self.read(py, |backend| RawHeadMap::open(self.runner(&backend), backend, prefix))
    }

    /// A shard's present and future entries, from the seqno `start` on.
    #[pyo3(signature = (shard, start=Arg(Seqno::ZERO)), text_signature = "($self, shard, start=0)")]
    fn watch<'py>(&self, py: Python<'py>, shard: Name, start: Arg<Seqno>) -> Object<'py> {
        self.stream(py, false, |client| Source::Shard {
            client,
            shard: shard.0,
            state: WatchState::Starting(start.0),
        })
    }

    /// Reads the head, and watches the entries after it.
    fn watch_next<'py>(&self, py: Python<'py>, shard: Name) -> Object<'py> {
        let runner = self.runner(&*self.backend.get(py)?);
        self.read(py, |backend| async move {
            let state = WatchState::Running(backend.client.watch_next_with_meta(&shard.0).await?);
            Ok(BaseStream::new(
                runner,
                Source::Shard { client: backend.client.clone(), shard: shard.0, state },
            ))
        })
    }

    /// The appends and deletions under a prefix, in order within each shard. `Complete` marks consistent points.
    #[pyo3(signature = (prefix="", *, after=None, since=None))]
    fn watch_prefix<'py>(
        &self,
        py: Python<'py>,
        prefix: &str,
        after: Option<&str>,
        since: Option<&str>,
    ) -> Object<'py> {
        let cursor = prefix_cursor(prefix, after, since)?;
        self.stream(py, since.is_some(), |client| Source::Prefix {
            watch: client.watch_prefix_with_meta(cursor),
            client,
            error: None,
        })
    }
}

impl Output for BaseClient {
    fn into_python(self, py: Python<'_>) -> Object<'_> {
        let (is_async, base) = (self.is_async, PyClassInitializer::from(self));
        if is_async {
            Bound::new(py, base.add_subclass(AsyncClient)).map(Bound::into_any)
        } else {
            Bound::new(py, base.add_subclass(Client)).map(Bound::into_any)
        }
    }
}

/// A blocking client, from `Client.connect`. Threads can share it.
#[pyclass(frozen, extends = BaseClient, module = "headwater")]
pub(crate) struct Client;

#[pymethods]
impl Client {
    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_args))]
    fn __exit__(this: Bound<'_, Self>, _args: Py<PyTuple>) -> Object<'_> {
        this.as_super().get().close(this.py())
    }
}

/// An asyncio client, from `await AsyncClient.connect`. Tasks and event loops can share it.
#[pyclass(frozen, extends = BaseClient, module = "headwater")]
pub(crate) struct AsyncClient;

#[pymethods]
impl AsyncClient {
    fn __aenter__(this: Bound<'_, Self>) -> Object<'_> {
        ready(this.py(), true, this.into_any().unbind())
    }

    #[pyo3(signature = (*_args))]
    fn __aexit__(this: Bound<'_, Self>, _args: Py<PyTuple>) -> Object<'_> {
        this.as_super().get().close(this.py())
    }
}
