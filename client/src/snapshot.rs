//! Reads all shards with a prefix as they are at one LSN.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Entry, Epoch, Error, Lsn, Seqno, ShardInfo, ShardName};
use tokio::time::{Instant, timeout_at};

use crate::prefix_watch::states::reuses_name;
use crate::timing::{Retries, expiry};
use crate::watch::subscription::{Received, Subscription};
use crate::{Client, ClientError, Connection, operation};

/// Once a snapshot holds this much head data, it omits the data of further heads.
const HEAD_BYTES_MAX: usize = 32 << 20;

/// The smallest page size to which [`SnapshotReader::reopen`] reduces scans.
const PAGE_BYTES_MIN: u32 = 16 << 10;

/// How many states per shard a node may send without reaching a consistent point.
const STATES_PER_SHARD_MAX: usize = 32;

/// The bounds of shards at one LSN. Entries never change, so the bounds identify the contents.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// The log position.
    pub lsn: Lsn,
    /// Every shard and tombstone that changed since the reader's previous snapshot; in its first, all of them.
    /// Small heads may have their data.
    pub shards: BTreeMap<ShardName, ShardInfo>,
}

/// Reads snapshots and their entries from one node.
///
/// All results belong to one history: the reader never reconnects, and a node closes its connections before it
/// discards applied records. Open a new reader after an error or a cancelled [`SnapshotReader::advance`].
#[non_exhaustive]
pub struct SnapshotReader {
    scans: Connection,
    /// A prefix watch that is read only on demand. Meanwhile, the node merges each shard's changes.
    states: Subscription,
    deadline: Duration,
    epoch: Epoch,
    lsn: Lsn,
    /// The latest deletion whose tombstone its first snapshot may lack.
    expired_deletion: Option<Lsn>,
    page_bytes: u32,
    /// Whether a scan has timed out or returned `ReplicaBehind`, which suggests a slow or corrupt history file.
    is_unreadable: AtomicBool,
    /// The nodes on which earlier readers set `is_unreadable`, the latest last. They are tried after all others.
    avoided: Vec<String>,
}

impl SnapshotReader {
    /// Takes a snapshot that has every acknowledged write, on the first node that grants a prefix watch.
    ///
    /// Transient errors are retried until the client's deadline. Each request to a node may also take that long.
    pub async fn open(client: &Client, prefix: &str) -> Result<(SnapshotReader, Snapshot), ClientError> {
        SnapshotReader::open_avoiding(client, prefix, &[]).await
    }

    /// Like [`SnapshotReader::open`]. If this reader's node could not read its history in time, it is tried last, and
    /// pages become smaller: concurrent scans of evicted entries wait for each other within their deadline.
    pub async fn reopen(
        &self,
        client: &Client,
        prefix: &str,
    ) -> Result<(SnapshotReader, Snapshot), ClientError> {
        let (mut avoided, mut page_bytes) = (self.avoided.clone(), self.page_bytes);
        if self.is_unreadable.load(Relaxed) {
            avoided.retain(|address| address != self.scans.address());
            avoided.push(self.scans.address().into());
            page_bytes = (page_bytes / 8).max(PAGE_BYTES_MIN);
        }
        let (reader, snapshot) = SnapshotReader::open_avoiding(client, prefix, &avoided).await?;
        Ok((SnapshotReader { page_bytes, avoided, ..reader }, snapshot))
    }

    async fn open_avoiding(
        client: &Client,
        prefix: &str,
        avoided: &[String],
    ) -> Result<(Self, Snapshot), ClientError> {
        // This empty strong read retries until any failover in progress has ended.
        client.bounds(&[], Consistency::Strong).await?;
        let expires = client.expiry();
        let mut retries = Retries::until(expires);
        loop {
            let (began, mut errors) = (Instant::now(), Vec::new());
            let mut readers = client.readers();
            readers.sort_by_key(|address| avoided.iter().position(|failed| failed == address));
            for address in readers {
                match SnapshotReader::open_on(client, &address, prefix).await {
                    Ok(opened) => return Ok(opened),
                    Err(error) => errors.push(error),
                }
            }
            let error =
                errors.into_iter().max_by_key(ClientError::is_transient).unwrap_or_else(|| client.no_node());
            if !error.is_transient() || !retries.pause().await {
                return Err(error);
            }
            client.nodes().survey_since(began, expires).await;
        }
    }

    async fn open_on(client: &Client, address: &str, prefix: &str) -> Result<(Self, Snapshot), ClientError> {
        let deadline = client.expiry() - Instant::now();
        let mut states = Subscription::open_with_timeout(client.identity(), address, deadline).await?;
        let watched = states.report().await?;
        client.nodes().pin().admit(address, watched.cluster_id)?;
        let scans = Connection::open_as(client.identity(), address, deadline).await?;
        scans.bounds(&[], Consistency::Strong, deadline).await?;
        let scanned = scans.status(deadline).await?;
        if scanned.node != watched.node {
            return Err(states.malformed("two connections to this address reached different nodes"));
        }
        states.send_watch(Request::WatchPrefix { prefix: prefix.into() }).await?;
        let mut reader = SnapshotReader {
            scans,
            states,
            deadline,
            epoch: scanned.epoch,
            lsn: Lsn::ZERO,
            expired_deletion: None,
            page_bytes: SCAN_BYTES_MAX,
            is_unreadable: false.into(),
            avoided: Vec::new(),
        };
        let snapshot = reader.advance().await?;
        reader.expired_deletion = reader.scans.status(deadline).await?.expired_deletion;
        Ok((reader, snapshot))
    }

    /// Whether this reader's history certainly includes all that `earlier` returned before this one was opened, and it
    /// has the tombstones of all deletions since.
    pub fn continues(&self, earlier: &SnapshotReader) -> bool {
        self.epoch == earlier.epoch && self.lsn >= earlier.lsn && self.expired_deletion <= Some(earlier.lsn)
    }

    /// Moves to a later snapshot. Fails if no shard changes within the client's deadline.
    ///
    /// Only this method reads the node's stream of changes. If writes fill the connection's buffers and it then stays
    /// unread for 60 s, the node closes it, and the next call fails. [`SnapshotReader::scan`] is unaffected.
    pub async fn advance(&mut self) -> Result<Snapshot, ClientError> {
        // Send an empty read as a marker: its response follows all states that are already queued in the connection.
        self.states
            .send_call(operation::shard_info::heads(&[], false, Consistency::Eventual).request)
            .await?;
        let (mut is_drained, mut complete_at) = (false, None);
        let (mut shards, mut head_bytes, mut since_complete) = (BTreeMap::new(), 0, 0);
        let head_size = |state: &ShardInfo| state.head_data.as_ref().map_or(0, Bytes::len);
        loop {
            match self.receive().await? {
                Response::Heads { .. } => is_drained = true,
                Response::Changed { shards: states, more, lsn } => {
                    complete_at = (!more).then_some(lsn);
                    since_complete = if more { since_complete + states.len() } else { 0 };
                    for mut state in states {
                        if self.lsn > Lsn::ZERO
                            && shards.get(&state.name).is_some_and(|earlier| reuses_name(earlier, &state))
                        {
                            let why = "a name was reused after its tombstone had expired".into();
                            return Err(Error::ReplicaBehind { applied: lsn, why }.into());
                        }
                        // A copy, because the original keeps a whole receive buffer alive.
                        let kept = state.head_data.filter(|_| head_bytes < HEAD_BYTES_MAX);
                        state.head_data = kept.as_deref().map(Bytes::copy_from_slice);
                        head_bytes += head_size(&state);
                        head_bytes -= shards.insert(state.name.clone(), state).as_ref().map_or(0, head_size);
                    }
                }
                _ => return Err(self.states.malformed("it is not a response to a prefix watch")),
            }
            if is_drained && let Some(lsn) = complete_at {
                self.lsn = lsn;
                return Ok(Snapshot { lsn, shards });
            }
            if since_complete > shards.len() * STATES_PER_SHARD_MAX {
                return Err(Error::Overloaded("shards change faster than the node lists them".into()).into());
            }
        }
    }

    /// One page of the entries within `first..=last`. A snapshot retains nothing, so the page starts later, or is
    /// empty, if entries were truncated or deleted since. Retries an overloaded node until the client's deadline.
    pub async fn scan(
        &self,
        shard: &ShardName,
        first: Seqno,
        last: Seqno,
    ) -> Result<Vec<Entry>, ClientError> {
        let limit = (last.get().saturating_sub(first.get()) + 1).min(SCAN_ENTRIES_MAX.into()) as u32;
        let mut retries = Retries::until(expiry(self.deadline));
        let page = loop {
            let scan =
                operation::scan_up_to(shard, first, limit, self.page_bytes, Consistency::AtLeast(self.lsn));
            match self.scans.perform(operation::meta::scan_of(scan.request), self.deadline).await {
                Err(ClientError::Refused(Error::Overloaded(_) | Error::MemoryQuota(_)))
                    if retries.pause().await => {}
                Err(
                    error @ (ClientError::Refused(
                        Error::ReplicaBehind { .. } | Error::HistoryUnreadable { .. },
                    )
                    | ClientError::Timeout { .. }),
                ) => {
                    self.is_unreadable.store(true, Relaxed);
                    return Err(error);
                }
                result => break result?.0,
            }
        };
        // T6: a later entry can have the seqno of one in the snapshot. Earlier ones show that it is the same shard.
        let is_later = page.metas.first().copied().flatten().is_some_and(|meta| meta.lsn > self.lsn);
        let is_other = is_later && self.scans.status(self.deadline).await?.expired_deletion > Some(self.lsn);
        Ok(page.result.entries.into_iter().filter(|entry| entry.seqno <= last && !is_other).collect())
    }

    async fn receive(&mut self) -> Result<Response, ClientError> {
        let expires = expiry(self.deadline);
        while let Ok(received) = timeout_at(expires, self.states.receive()).await {
            if let Received::Response(response) = received? {
                return Ok(response);
            }
        }
        let address = self.scans.address().into();
        Err(ClientError::Timeout { address, after: self.deadline, in_flight_write: false })
    }
}
