mod commit;
mod meta;
pub(crate) mod retention;
mod shard_info;
mod shard_write;
pub(crate) mod producer;
mod write;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::forwarding::Author;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{CommitMode, Consistency, Epoch, Lsn, Seqno, ShardName};
use headwater_security::Identity;
use tokio::time::Instant;
use uuid::Uuid;

use crate::nodes::{Nodes, Scope};
use crate::operation::message::Message;
use crate::operation::{self, Cas, Head, Operation, Scan, Shards, Truncated};
use crate::options::{Options, ReadFrom};
use crate::session::{ReadResult, Session};
use crate::timing::{Retries, STATUS_TIMEOUT, expiry};
use crate::{Appended, ClientError};

/// The timeout of a read on one node, unless it is the last node to try.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// A cluster client with routing, retries, failover and session consistency.
///
/// - A read is retried, also on other nodes, until it succeeds or the deadline passes. Its consistency is
///   never lowered. Retries use jittered exponential backoff.
/// - A write carries a request id, and is retried until the deadline without taking effect twice. An indeterminate
///   error means that it got no result in time.
///   A full disk, too few replicas and an exhausted memory quota are returned at once: they need an operator.
/// - A request stops waiting for a silent RW once its successor responds.
/// - While it cannot reach the RW, as through a forwarded port or a load balancer, an RO forwards its writes.
/// - A session has monotonic reads and reads its own writes, even with [`Consistency::Eventual`].
/// - The client pins one cluster id and checks it on every connection, including reconnects, redirects and
///   resumed watches. It sends no read or write to a node that has not joined yet, or has another id; the
///   latter is reported as [`ClientError::OtherCluster`]. A restored cluster has a new id, and needs a new
///   client.
///
/// A clone shares connections and session; [`Client::session`] shares connections only.
#[derive(Clone)]
pub struct Client {
    options: Arc<Options>,
    nodes: Arc<Nodes>,
    session: Arc<Session>,
    commit: Option<CommitMode>,
    /// The only epoch whose RW may receive writes.
    epoch: Option<Epoch>,
    /// The id of every write; `None` generates one for each.
    request_id: Option<Arc<RequestId>>,
    /// The user for whom a node forwards the writes.
    author: Option<Arc<Author>>,
    deadline: Duration,
}

impl Client {
    /// Discovers the cluster from the seed addresses, of which at least one must be reachable. In a healthy cluster, it
    /// connects to the RW and two ROs, and to further ROs only when its reads need them.
    ///
    /// If the seeds belong to different clusters, the one with the most responding nodes is pinned, provided that
    /// it is named first or that the other named nodes occupy addresses of its members. Any other
    /// disagreement, including a tie, is a [`ClientError::OtherCluster`] that lists the ids. Name several
    /// nodes: a stray node goes undetected if all others are silent for 1 s.
    ///
    /// ```no_run
    /// use headwater_client::{Client, ClientError, Options};
    ///
    /// async fn connect() -> Result<Client, ClientError> {
    ///     let nodes = vec!["10.0.0.1".to_owned(), "10.0.0.2".to_owned(), "10.0.0.3".to_owned()];
    ///     Client::connect(Options { nodes, ..Options::default() }).await
    /// }
    /// ```
    pub async fn connect(options: Options) -> Result<Client, ClientError> {
        if options.nodes.is_empty() {
            return Err(ClientError::InvalidArgument("at least one node address is required".into()));
        }
        let client = Client::of(options);
        let expires = client.expiry();
        loop {
            let began = Instant::now();
            let reports = client.nodes.survey(Scope::Routing, expires).await;
            let is_reached = reports.iter().any(|(_, status)| status.is_ok());
            let mut errors: Vec<_> = reports.into_iter().filter_map(|(_, status)| status.err()).collect();
            // Report a permanent error first, because the caller can fix it.
            errors.sort_by_key(ClientError::is_transient);
            // A silent node may only be slow. Its connection set-up continues in the background.
            let may_respond = began.elapsed() >= STATUS_TIMEOUT && Instant::now() < expires;
            match errors.into_iter().next() {
                Some(error @ ClientError::InvalidArgument(_)) => return Err(error),
                Some(error) if !is_reached => {
                    if !may_respond || !error.is_transient() {
                        return Err(error);
                    }
                }
                _ => return Ok(client),
            }
        }
    }

    /// Like [`Client::connect`], but connects on first use.
    pub fn of(mut options: Options) -> Client {
        for node in &mut options.nodes {
            // An invalid address is reported when the client connects.
            if let Ok(address) = headwater_settings::address(node) {
                *node = address;
            }
        }
        let nodes = Arc::new(Nodes::new(&options.nodes, &options.identity, options.read_from));
        Client {
            deadline: options.deadline,
            options: Arc::new(options),
            nodes,
            session: Arc::default(),
            commit: None,
            epoch: None,
            request_id: None,
            author: None,
        }
    }

    /// Like [`Client::of`], for a caller that knows the RW's address and the cluster id. It reads and writes there
    /// without first waiting for the other nodes, and still follows a failover.
    #[doc(hidden)]
    pub fn of_rw(address: &str, cluster_id: Uuid, identity: Identity) -> Client {
        Client::of_known(vec![address.to_owned()], cluster_id, identity)
    }

    /// Like [`Client::of_rw`] for the first of `nodes`. It asks the others for that RW's successor.
    #[doc(hidden)]
    pub fn of_known(nodes: Vec<String>, cluster_id: Uuid, identity: Identity) -> Client {
        let client = Client::of(Options { nodes, identity, read_from: ReadFrom::Rw, ..Options::default() });
        client.nodes.pin().set(cluster_id);
        // P4: a node's own client must not pass a write to another RO.
        client.nodes.forbid_forwarding();
        if let Some(rw) = client.options.nodes.first() {
            client.nodes.follow_hint(rw);
        }
        client
    }

    /// A clone that writes only to the RW of `epoch`. Once it reaches another, a write fails with
    /// `NotWritable`.
    #[doc(hidden)]
    pub fn in_epoch(&self, epoch: Epoch) -> Client {
        Client { epoch: Some(epoch), ..self.clone() }
    }

    /// A clone whose writes the RW also checks against the permissions of `author`.
    #[doc(hidden)]
    pub fn for_author(&self, author: Option<Author>) -> Client {
        Client { author: author.map(Arc::new), ..self.clone() }
    }

    /// A clone that uses the connections of `other`, and pins them to this client's cluster. It takes none of this
    /// client's locks, so a forked child can call it.
    #[doc(hidden)]
    pub fn with_connections_of(&self, other: &Client) -> Client {
        if let Some(id) = self.nodes.pin().get() {
            other.nodes.pin().set(id);
        }
        Client { options: other.options.clone(), nodes: other.nodes.clone(), ..self.clone() }
    }

    /// A client with a new session and the same connections.
    pub fn session(&self) -> Client {
        Client { session: Arc::default(), ..self.clone() }
    }

    /// A clone whose writes use this commit mode; `None` selects the RW's default.
    ///
    /// If the commit condition is not met in time, a write returns an indeterminate error: it is in the log, and
    /// becomes visible later.
    pub fn with_commit(&self, mode: impl Into<Option<CommitMode>>) -> Client {
        Client { commit: mode.into(), ..self.clone() }
    }

    /// A clone for one write that is safe to repeat, also from another process. `id` has 1 to 255 bytes.
    ///
    /// While the cluster remembers the id, the same write by the same user returns its first result, including a mismatch.
    /// Another write with that id [fails](ClientError::is_request_id_reused). An error that is not about the
    /// write or its shards says nothing about earlier calls, so repeat the write.
    ///
    /// ```no_run
    /// # use headwater_client::{Client, ClientError, ShardName};
    /// # async fn pay(client: Client, orders: ShardName) -> Result<(), ClientError> {
    /// let (seqno, _) = client.with_request_id("payment-4711").append(&orders, "paid".into()).await?;
    /// # Ok(()) }
    /// ```
    pub fn with_request_id(&self, id: impl Into<String>) -> Client {
        self.with_id(Some(RequestId::Chosen { text: id.into(), user: None }))
    }

    /// Like [`Client::with_request_id`], for any kind of id.
    #[doc(hidden)]
    pub fn with_id(&self, id: Option<RequestId>) -> Client {
        Client { request_id: id.map(Arc::new), ..self.clone() }
    }

    /// Fails if the caller has set a request id, which `method` cannot use.
    fn reject_request_id(&self, method: &str) -> Result<(), ClientError> {
        let why = || format!("`{method}` cannot have a request id; use `append`");
        self.request_id.as_ref().map_or(Ok(()), |_| Err(ClientError::InvalidArgument(why())))
    }

    /// A clone whose operations have this time limit, in place of [`Options::deadline`].
    pub fn with_deadline(&self, deadline: Duration) -> Client {
        Client { deadline, ..self.clone() }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.options.identity
    }

    /// The largest LSN that this session has observed. To continue the session in another process, read there
    /// with [`Consistency::AtLeast`] and this LSN.
    pub fn position(&self) -> Lsn {
        self.session.position()
    }

    /// The entry with the largest seqno.
    pub async fn head(&self, shard: &ShardName, consistency: Consistency) -> Result<Head, ClientError> {
        self.read(consistency, |consistency| operation::head(shard, consistency), self.expiry()).await
    }

    /// One page of entries with seqno ≥ `from`, at most `limit` of them and at most
    /// [`SCAN_BYTES_MAX`](headwater_protocol::limits::SCAN_BYTES_MAX) bytes of data.
    ///
    /// While [`Scan::more`] is set, continue after the last seqno:
    ///
    /// ```no_run
    /// use headwater_client::{Client, ClientError, Consistency, Entry, Seqno, ShardName};
    ///
    /// async fn read_all(client: &Client, shard: &ShardName) -> Result<Vec<Entry>, ClientError> {
    ///     let (mut entries, mut from) = (Vec::new(), Seqno::ZERO);
    ///     loop {
    ///         let page = client.scan(shard, from, 1000, Consistency::Strong).await?;
    ///         let next = page.entries.last().and_then(|entry| entry.seqno.next());
    ///         entries.extend(page.entries);
    ///         match next {
    ///             Some(next) if page.more => from = next,
    ///             _ => return Ok(entries),
    ///         }
    ///     }
    /// }
    /// ```
    pub async fn scan(
        &self,
        shard: &ShardName,
        from: Seqno,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Scan, ClientError> {
        let operation = |consistency| operation::scan(shard, from, limit, consistency);
        self.read(consistency, operation, self.expiry()).await
    }

    /// The last `limit` entries, ascending, within the limits of one [scan](Client::scan). `more` is set if the
    /// shard has earlier entries.
    pub async fn tail(
        &self,
        shard: &ShardName,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Scan, ClientError> {
        self.read(consistency, |consistency| operation::tail(shard, limit, consistency), self.expiry()).await
    }

    /// One page of names that begin with `prefix` and come after `after`, at most `limit` of them.
    /// While [`Shards::more`] is set, continue with the last name as `after`.
    pub async fn shards(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Shards, ClientError> {
        let operation = |consistency| operation::shards(prefix, after, limit, consistency);
        self.read(consistency, operation, self.expiry()).await
    }

    /// Appends `data` iff `expected` is the head, or the shard was never written and `expected` is none.
    ///
    /// After an indeterminate error, repeat it with the same `expected`: at most one attempt succeeds. If the
    /// repetition is a mismatch, only the next entry's data can tell which writer it came from.
    pub async fn compare_and_set(
        &self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: Bytes,
    ) -> Result<Cas, ClientError> {
        self.write_once(operation::compare_and_set(shard, expected, data, self.commit), self.expiry()).await
    }

    /// Like [`Client::append`], but repeats a compare-and-set, and passes each expected head to `attempt` first. That is
    /// slow on a shard with many writers.
    ///
    /// After an indeterminate error, only the last attempt can take effect. Repeating that
    /// [compare-and-set](Client::compare_and_set) cannot duplicate the entry.
    pub async fn append_traced(
        &self,
        shard: &ShardName,
        data: Bytes,
        mut attempt: impl FnMut(Option<Seqno>),
    ) -> Result<(Seqno, Lsn), ClientError> {
        self.reject_request_id("append_traced")?;
        let expires = self.expiry();
        // A stale head is safe here: the compare-and-set then returns a mismatch with the current one.
        let head = |consistency| operation::head(shard, consistency);
        let mut expected =
            self.read(Consistency::Eventual, head, expires).await?.entry.map(|entry| entry.seqno);
        loop {
            attempt(expected);
            let write = operation::compare_and_set(shard, expected, data.clone(), self.commit);
            match self.write_once(write, expires).await? {
                Cas::Committed(seqno, lsn) => return Ok((seqno, lsn)),
                Cas::Mismatch { head, .. } => expected = head,
            }
        }
    }

    /// Writes a shard's first entry at `seqno`, which may be above 0. Returns the end LSN of its record.
    pub async fn begin(&self, shard: &ShardName, seqno: Seqno, data: Bytes) -> Result<Lsn, ClientError> {
        self.begin_entry(shard, seqno, data).await.map(|appended| appended.lsn)
    }

    /// Like [`Client::begin`]. It also tells whether the write is a repetition.
    #[doc(hidden)]
    pub async fn begin_entry(
        &self,
        shard: &ShardName,
        seqno: Seqno,
        data: Bytes,
    ) -> Result<Appended, ClientError> {
        let operation = operation::begin(shard, seqno, data, self.commit);
        let (lsn, repeated) = self.write_or_repeat(operation, self.expiry()).await?;
        Ok(Appended { seqno, lsn, repeated })
    }

    /// Removes entries below `cut`, never the head.
    pub async fn truncate(&self, shard: &ShardName, cut: Seqno) -> Result<Truncated, ClientError> {
        self.write_once(operation::truncate(shard, cut, self.commit), self.expiry()).await
    }

    /// The status of every seed and discovered node. Works while the RW is down. A node of another cluster
    /// has an error instead.
    pub async fn status(&self) -> Vec<(String, Result<NodeStatus, ClientError>)> {
        let reports = self.nodes.survey(Scope::All, self.expiry()).await;
        reports.into_iter().map(|(node, status)| (node.address.clone(), status)).collect()
    }

    /// The same as [`Client::status`].
    pub async fn reports(&self) -> Vec<(String, Result<NodeStatus, ClientError>)> {
        self.status().await
    }

    /// The level to request for `requested`, so that the result is not older than the session.
    pub(crate) fn session_consistency(&self, requested: Consistency) -> Consistency {
        self.session.consistency(requested)
    }

    pub(crate) fn expiry(&self) -> Instant {
        expiry(self.deadline)
    }

    pub(crate) fn nodes(&self) -> &Arc<Nodes> {
        &self.nodes
    }

    /// Raises the session's [position](Client::position) to `lsn`, which another session has observed.
    #[inline]
    pub fn observe(&self, lsn: Lsn) {
        self.session.observe(lsn);
    }

    /// Whether reads go to the ROs where possible.
    pub(crate) fn prefers_replicas(&self) -> bool {
        self.options.read_from == ReadFrom::Replicas
    }

    /// The addresses to read from, in the order in which to try them.
    pub(crate) fn readers(&self) -> Vec<String> {
        let readers = self.nodes.readers(self.options.forward_to_rw);
        readers.iter().map(|node| node.address.clone()).collect()
    }

    pub(crate) async fn read<T: ReadResult, R: Message>(
        &self,
        requested: Consistency,
        operation: impl Fn(Consistency) -> Operation<T, R>,
        expires: Instant,
    ) -> Result<T, ClientError> {
        self.nodes.refresh();
        let position = self.position();
        let mut consistency = self.session.consistency(requested);
        let mut retries = Retries::until(expires);
        let mut error = None;
        loop {
            let began = Instant::now();
            let readers = self.nodes.readers(self.options.forward_to_rw);
            if self.options.read_from == ReadFrom::Rw
                && self.nodes.route().is_some_and(|route| route.is_forwarded)
            {
                // An RO stands in for the RW, and must be as current.
                consistency = Consistency::Strong;
            }
            for (at, node) in readers.iter().enumerate() {
                let left = expires.saturating_duration_since(Instant::now());
                if left.is_zero() && error.is_some() {
                    // Keep the earlier error: it is more informative than an immediate timeout.
                    break;
                }
                let is_last = at + 1 == readers.len();
                let attempt_expires = Instant::now() + if is_last { left } else { ATTEMPT_MAX.min(left / 2) };
                let mut result =
                    node.perform(&self.nodes, operation(consistency), None, attempt_expires).await;
                if let Ok((_, lsn)) = &result
                    && matches!(consistency, Consistency::Bounded(_))
                    && *lsn < Some(self.position())
                {
                    // The result meets the staleness bound, but would break the session's monotonic reads.
                    consistency = Consistency::Strong;
                    result = node.perform(&self.nodes, operation(consistency), None, attempt_expires).await;
                }
                match result {
                    Ok((value, lsn)) => {
                        self.session.observe(lsn.unwrap_or_default());
                        let is_strong = consistency == Consistency::Strong;
                        return Ok(if is_strong { value.at_least(position) } else { value });
                    }
                    Err(failure) if failure.is_node_failure() => {
                        // A timeout does not replace an earlier, more informative error.
                        if error.is_none() || Instant::now() < attempt_expires {
                            error = Some(failure);
                        }
                    }
                    Err(failure) => return Err(failure),
                }
            }
            if !retries.pause().await {
                return Err(error.unwrap_or_else(|| self.no_node()));
            }
            self.nodes.survey_since(began, expires).await;
        }
    }

    /// Why there is no node to send a request to.
    pub(crate) fn no_node(&self) -> ClientError {
        self.nodes.pin().conflict().unwrap_or_else(|| self.no_rw())
    }

    pub(crate) fn no_rw(&self) -> ClientError {
        ClientError::NoRw { nodes: self.nodes.addresses() }
    }
}

#[cfg(test)]
mod tests;
