//! The task behind a prefix watch: checks a node's history, and turns its shard states into steps.

use headwater_protocol::{Entry, EntryMeta, Lsn, Seqno, ShardInfo, ShardName};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cursor::{PrefixCursor, Step, checksum};
use super::event::PrefixEvent;
use super::states::{PAGE_BYTES_MAX, PAGE_ENTRIES_MAX, Snapshot, StateStream};
use crate::watch::failover::{Failover, Resumable};
use crate::{Client, ClientError};

pub(super) struct Batch {
    pub(super) steps: Vec<(Step, Option<EntryMeta>)>,
    pub(super) lsn: Lsn,
}

type Batches = mpsc::Sender<Result<Batch, ClientError>>;

/// Forwards steps until the watch fails, or no node can serve it within the client's deadline. The consumer aborts
/// this task when it is dropped.
pub(super) async fn run(client: Client, cursor: PrefixCursor, with_meta: bool, out: Batches) {
    let batch = Batch { steps: Vec::new(), lsn: Lsn::ZERO };
    let mut follower = Follower { cursor, out, batch, batch_bytes: 0, moves: 0, completed_at: None };
    if let Err(error) = Failover::run(client, with_meta, &mut follower).await {
        let _ = follower.out.send(Err(error)).await;
    }
}

struct Follower {
    /// The position after all steps that were sent to `out` or are in `batch`. The consumer's cursor trails it.
    cursor: PrefixCursor,
    out: Batches,
    batch: Batch,
    batch_bytes: usize,
    /// The number of [`Step`]s applied to `cursor`. A change shows that the watch has made progress.
    moves: u64,
    /// The value of `moves` after the last [`PrefixEvent::Complete`].
    completed_at: Option<u64>,
}

impl Resumable for Follower {
    async fn follow_node(&mut self, failover: &mut Failover, address: &str) -> Result<(), ClientError> {
        let (mut stream, mut snapshot) = self.subscribe(failover, address).await?;
        let (opened, moves) = (Instant::now(), self.moves);
        let error = loop {
            let delivered = self.deliver(&mut stream, snapshot).await;
            self.flush().await;
            if let Err(error) = delivered {
                break error;
            }
            match stream.next(failover, address).await {
                Ok(next) => snapshot = next,
                Err(error) => break error,
            }
        };
        failover.node_lost(opened, self.moves != moves);
        Err(error)
    }
}

impl Follower {
    /// Starts the stream on a node whose first snapshot includes everything that the cursor has passed. An earlier
    /// snapshot could count as complete while the consumer has part of a later commit.
    async fn subscribe(
        &mut self,
        failover: &mut Failover,
        address: &str,
    ) -> Result<(StateStream, Snapshot), ClientError> {
        let mut is_strong = !self.cursor.has_started();
        loop {
            let (subscription, report) = failover.open(address).await?;
            let mut stream = StateStream::new(subscription);
            is_strong |= failover.lags_session(&report);
            if is_strong {
                stream
                    .catch_up()
                    .await
                    .inspect_err(|error| failover.strong_read_failed(report.role, error))?;
            }
            stream.start(self.cursor.prefix()).await?;
            let snapshot = stream.next(failover, address).await?;
            // Without any expiry in the cluster, a missing tombstone shows a lost history.
            let expired =
                report.expired_deletion.map(|_| self.cursor.expired(&snapshot.states, snapshot.lsn));
            if let Some(expired) = expired.filter(|expired| !expired.is_empty()) {
                self.push(Step::Forget(expired)).await;
            }
            match self.first_difference(&mut stream, &snapshot).await? {
                None => return Ok((stream, snapshot)),
                Some(shard) if is_strong => return Err(ClientError::prefix_history_changed(address, &shard)),
                // This node may lag, or hold the abandoned history. Only a strong read is authoritative.
                Some(_) => is_strong = true,
            }
        }
    }

    /// A shard in which this node lacks or contradicts something that the cursor has passed.
    async fn first_difference(
        &self,
        stream: &mut StateStream,
        snapshot: &Snapshot,
    ) -> Result<Option<ShardName>, ClientError> {
        let other_head = || self.cursor.first_other_head(&snapshot.states, &snapshot.head_checksums);
        if let Some(shard) = self.cursor.first_ahead(&snapshot.states).or_else(other_head) {
            return Ok(Some(shard.clone()));
        }
        for (shard, mut ours) in self.cursor.checksums(&snapshot.states) {
            while let (Some(&first), Some(&last)) = (ours.keys().next(), ours.keys().next_back()) {
                let page = stream.scan(&shard, (seqno(first), seqno(last)), snapshot.lsn).await?;
                let differs = |(entry, _): &(Entry, _)| {
                    ours.get(&entry.seqno.get()).is_some_and(|ours| *ours != checksum(&entry.data))
                };
                if page.iter().any(differs) {
                    return Ok(Some(shard));
                }
                // Continue after this page. Entries that it lacks were removed after the snapshot, and are skipped.
                ours = ours.split_off(&(page.last().map_or(last, |(entry, _)| entry.seqno.get()) + 1));
            }
        }
        Ok(None)
    }

    async fn deliver(&mut self, stream: &mut StateStream, snapshot: Snapshot) -> Result<(), ClientError> {
        let Snapshot { states, expired, head_metas, lsn, .. } = snapshot;
        self.batch.lsn = lsn;
        if let Some(start) = self.cursor.start(&states) {
            self.push(start).await;
        } else {
            for tombstone in expired {
                self.deliver_shard(stream, tombstone, None, lsn).await?;
            }
        }
        for (state, head_meta) in states.into_values().zip(head_metas.into_values()) {
            self.deliver_shard(stream, state, head_meta, lsn).await?;
        }
        if self.completed_at != Some(self.moves) {
            self.push(Step::Event(PrefixEvent::Complete { lsn }, lsn)).await;
            self.completed_at = Some(self.moves);
        }
        Ok(())
    }

    /// Moves the cursor to the state's head, and never beyond it: later entries belong to a later snapshot.
    async fn deliver_shard(
        &mut self,
        stream: &mut StateStream,
        state: ShardInfo,
        head_meta: Option<EntryMeta>,
        lsn: Lsn,
    ) -> Result<(), ClientError> {
        let (shard, head) = (&state.name, state.head);
        if self.cursor.has_expired(shard, Some(&state), lsn) {
            self.push(Step::Forget(vec![shard.clone()])).await;
        }
        while let Some(next) = self.cursor.pending(&state) {
            let known_head = || {
                Vec::from_iter(state.head_data.clone().map(|data| (Entry { seqno: head, data }, head_meta)))
            };
            let first = next.max(state.lo);
            let entries = if state.deleted || (first == head && state.head_data.is_some()) {
                known_head()
            } else {
                let page = stream.scan(shard, (first, head), lsn).await?;
                if page.is_empty() { known_head() } else { page }
            };
            let available = entries.first().map_or(head.get() + 1, |(entry, _)| entry.seqno.get());
            if available > next.get() {
                self.push(self.cursor.gap(shard, next, seqno(available - 1))).await;
            }
            for (entry, meta) in entries {
                self.batch_bytes += entry.data.len();
                let event = PrefixEvent::Entry { shard: shard.clone(), entry };
                self.push_with_meta(Step::Event(event, state.lsn), meta).await;
            }
        }
        if self.cursor.is_new_tombstone(&state) {
            self.push(Step::Event(PrefixEvent::Deleted { shard: shard.clone(), head }, state.lsn)).await;
        }
        Ok(())
    }

    async fn push(&mut self, step: Step) {
        self.push_with_meta(step, None).await;
    }

    async fn push_with_meta(&mut self, step: Step, meta: Option<EntryMeta>) {
        self.cursor.apply(&step);
        self.moves += 1;
        self.batch.steps.push((step, meta));
        if self.batch.steps.len() >= PAGE_ENTRIES_MAX as usize || self.batch_bytes >= PAGE_BYTES_MAX as usize
        {
            self.flush().await;
        }
    }

    async fn flush(&mut self) {
        if !self.batch.steps.is_empty() {
            let batch = Batch { steps: std::mem::take(&mut self.batch.steps), lsn: self.batch.lsn };
            self.batch_bytes = 0;
            let _ = self.out.send(Ok(batch)).await;
        }
    }
}

fn seqno(number: u64) -> Seqno {
    Seqno::new(number).expect("it is at most a seqno that the cursor or the node holds")
}
