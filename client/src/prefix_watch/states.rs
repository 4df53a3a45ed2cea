//! One node's stream of shard states, and the reads that share its connection.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, Entry, EntryMeta, Lsn, Seqno, ShardInfo, ShardName};

use super::cursor::checksum;
use crate::watch::failover::Failover;
use crate::watch::subscription::{Received, Subscription};
use crate::{ClientError, operation};

/// The limits of one scan, and of one batch for the consumer.
pub(super) const PAGE_ENTRIES_MAX: u32 = 1000;
pub(super) const PAGE_BYTES_MAX: u32 = 1 << 20;

/// The limit on buffered head data. Heads that do not fit are fetched later with a scan.
const HEAD_BYTES_MAX: usize = 4 << 20;

pub(super) type States = BTreeMap<ShardName, ShardInfo>;
/// The metadata of each head. It has the same keys as its [`States`].
type HeadMetas = BTreeMap<ShardName, Option<EntryMeta>>;
pub(super) type Checksums = BTreeMap<ShardName, Option<u64>>;

/// Whether `later` is a new shard or its tombstone, under the name of a tombstone that has expired (T6).
pub(crate) fn reuses_name(earlier: &ShardInfo, later: &ShardInfo) -> bool {
    earlier.deleted && later.lsn > earlier.lsn && later.lo <= earlier.head
}

/// The shards that changed since the previous snapshot, as they are at `lsn`. The first snapshot has all shards.
pub(super) struct Snapshot {
    pub(super) states: States,
    /// The tombstones whose names were reused since, in order.
    pub(super) expired: Vec<ShardInfo>,
    pub(super) head_metas: HeadMetas,
    /// In the first snapshot, the checksums of the heads that came with their states.
    pub(super) head_checksums: Checksums,
    pub(super) lsn: Lsn,
}

/// Collects a node's shard states into snapshots, even during a scan. It buffers only each shard's latest state.
pub(super) struct StateStream {
    subscription: Subscription,
    buffered: States,
    expired: Vec<ShardInfo>,
    head_metas: HeadMetas,
    /// `None` after the first snapshot.
    head_checksums: Option<Checksums>,
    /// At least the size of the head data in `buffered`.
    head_bytes: usize,
    /// The snapshot's LSN, if `buffered` is a complete snapshot.
    complete_at: Option<Lsn>,
    /// The response to the last probe, until it is checked.
    report: Option<Box<NodeStatus>>,
}

impl StateStream {
    pub(super) fn new(subscription: Subscription) -> StateStream {
        StateStream {
            subscription,
            buffered: States::new(),
            expired: Vec::new(),
            head_metas: HeadMetas::new(),
            head_checksums: Some(Checksums::new()),
            head_bytes: 0,
            complete_at: None,
            report: None,
        }
    }

    /// Waits until the node has every acknowledged write.
    pub(super) async fn catch_up(&mut self) -> Result<(), ClientError> {
        self.subscription
            .send_call(operation::shard_info::heads(&[], false, Consistency::Strong).request)
            .await?;
        self.response().await.map(drop)
    }

    pub(super) async fn start(&self, prefix: &str) -> Result<(), ClientError> {
        self.subscription.send_watch(Request::WatchPrefix { prefix: prefix.into() }).await
    }

    /// Waits for the next snapshot. Fails if the watch must leave the node.
    pub(super) async fn next(&mut self, failover: &Failover, address: &str) -> Result<Snapshot, ClientError> {
        loop {
            // Probe before returning a ready snapshot, or a watch under constant load would never check its node.
            self.subscription.probe_if_due().await?;
            if let Some(report) = self.report.take() {
                failover.probed(address, &report)?;
            }
            if let Some(lsn) = self.complete_at.take() {
                self.head_bytes = 0;
                let head_metas = std::mem::take(&mut self.head_metas);
                let head_checksums = self.head_checksums.take().unwrap_or_default();
                return Ok(Snapshot {
                    states: std::mem::take(&mut self.buffered),
                    expired: std::mem::take(&mut self.expired),
                    head_metas,
                    head_checksums,
                    lsn,
                });
            }
            let received = self.subscription.receive().await?;
            if self.absorb(received).is_some() {
                return Err(self.subscription.malformed("it is not a response to a prefix watch"));
            }
        }
    }

    /// One page of the entries within `first..=last` that the shard had at `lsn`, and still has.
    pub(super) async fn scan(
        &mut self,
        shard: &ShardName,
        (first, last): (Seqno, Seqno),
        lsn: Lsn,
    ) -> Result<Vec<(Entry, Option<EntryMeta>)>, ClientError> {
        let scan = Request::Scan {
            shard: shard.clone(),
            from: first,
            limit: (last.get() - first.get() + 1).min(PAGE_ENTRIES_MAX.into()) as u32,
            bytes_max: PAGE_BYTES_MAX,
            consistency: Consistency::AtLeast(lsn),
        };
        self.subscription.send_call(Request::WithMeta(Box::new(scan))).await?;
        match self.response().await? {
            (Response::Scan { entries, .. }, metas)
                if entries.first().is_none_or(|entry| entry.seqno >= first)
                    && entries.is_sorted_by(|one, next| one.seqno.next() == Some(next.seqno)) =>
            {
                // T6: a later shard can have the same seqnos, and this response can overtake the states that would show it.
                let is_in_snapshot = |(entry, meta): &(Entry, Option<EntryMeta>)| {
                    entry.seqno <= last && meta.is_none_or(|meta| meta.lsn <= lsn)
                };
                Ok(entries.into_iter().zip(metas).take_while(is_in_snapshot).collect())
            }
            _ => Err(self.subscription.malformed("it is not the result of the scan")),
        }
    }

    /// The response to the call in flight.
    async fn response(&mut self) -> Result<(Response, Vec<Option<EntryMeta>>), ClientError> {
        loop {
            let received = self.subscription.receive_owed().await?;
            if let Some(response) = self.absorb(received) {
                return Ok(response);
            }
        }
    }

    /// Buffers states and probe results. Returns any other response.
    fn absorb(&mut self, received: Received) -> Option<(Response, Vec<Option<EntryMeta>>)> {
        match received {
            Received::Status(report) => self.report = Some(report),
            Received::Response(response) => {
                let (response, metas) = response.split_meta();
                let Response::Changed { shards, more, lsn } = response else {
                    return Some((response, metas));
                };
                for (mut state, meta) in shards.into_iter().zip(metas) {
                    if let Some(checksums) = &mut self.head_checksums {
                        checksums.insert(state.name.clone(), state.head_data.as_deref().map(checksum));
                    }
                    // A copy, because the original keeps a whole receive buffer alive.
                    let kept = state.head_data.filter(|data| self.head_bytes + data.len() <= HEAD_BYTES_MAX);
                    state.head_data = kept.as_deref().map(Bytes::copy_from_slice);
                    self.head_bytes += kept.map_or(0, |data| data.len());
                    self.head_metas.insert(state.name.clone(), meta);
                    let earlier = self.buffered.get(&state.name);
                    self.expired.extend(earlier.filter(|earlier| reuses_name(earlier, &state)).cloned());
                    self.buffered.insert(state.name.clone(), state);
                }
                self.complete_at = (!more).then_some(lsn);
            }
        }
        None
    }
}
