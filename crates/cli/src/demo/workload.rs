//! Writers and readers that check one another while they run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use headwater_client::{Cas, Client, ClientError, Connection};
use headwater_protocol::{Consistency, Entry, Seqno, ShardName};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::logs::Log;

use headwater_harness::bench::load::{Kind, Work};

/// How long one read may take.
const DEADLINE: Duration = Duration::from_secs(5);

/// Of this many strong reads, one scans the newest entries and one scans older entries.
const SCAN_EVERY: u64 = 4;

/// How far before the acknowledged head a scan of the newest entries starts.
const SCAN_BACK: u64 = 8;

/// The most entries that a scan returns.
const SCAN_LIMIT: u64 = 2 * SCAN_BACK;

/// The approximate size of an entry, in bytes.
const ENTRY_BYTES: usize = 256;

/// Counts the acknowledged writes, and the violations that readers have found.
///
/// Only a shard's writer raises that shard's count, and only after the write was acknowledged.
pub(crate) struct Ledger {
    shards: Vec<(ShardName, AtomicU64)>,
    /// Strong reads that missed a write acknowledged before they were sent.
    pub(crate) stale: AtomicU64,
    /// Entries that were read with the wrong bytes or the wrong seqno.
    pub(crate) wrong: AtomicU64,
    /// The number of acknowledged writes.
    pub(crate) writes: AtomicU64,
    /// The number of completed reads.
    pub(crate) reads: AtomicU64,
    first_violation: Mutex<Option<String>>,
}

impl Ledger {
    /// One shard per writer, skipping the names of the `imported` logs.
    pub(crate) fn new(writers: usize, imported: &[Log]) -> Arc<Ledger> {
        let free =
            (0..).map(|i| format!("demo/{i}")).filter(|name| imported.iter().all(|log| log.name != *name));
        let shard = |name: String| ShardName::new(&name).expect("the name is valid");
        Arc::new(Ledger {
            shards: free.take(writers).map(|name| (shard(name), AtomicU64::new(0))).collect(),
            stale: AtomicU64::new(0),
            wrong: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            first_violation: Mutex::new(None),
        })
    }

    /// Each shard of the workload, with the number of its acknowledged entries. Their seqnos start at 0.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (&ShardName, u64)> {
        self.shards.iter().map(|(shard, count)| (shard, count.load(SeqCst)))
    }

    /// The description of the first violation, if there was one.
    pub(crate) fn first_violation(&self) -> Option<String> {
        self.first_violation.lock().clone()
    }

    /// The name of the shard with this index.
    pub(crate) fn name(&self, shard: usize) -> &ShardName {
        &self.shards[shard].0
    }

    /// Checks a head that was read after the shard's last write. Returns whether it is current.
    pub(crate) fn check_embedded_head(&self, shard: usize, head: Option<&Entry>) -> bool {
        let (name, acknowledged) = (self.name(shard), self.shards[shard].1.load(SeqCst));
        let reached = head.map_or(0, |entry| entry.seqno.get() + 1);
        if reached < acknowledged {
            self.violation(&self.stale, || {
                format!(
                    "the embedded replica saw {reached} entries of {name}; {acknowledged} were acknowledged"
                )
            });
        }
        if let Some(entry) = head {
            self.check_bytes(shard, entry);
        }
        reached >= acknowledged
    }

    fn violation(&self, counter: &AtomicU64, what: impl FnOnce() -> String) {
        counter.fetch_add(1, Relaxed);
        self.first_violation.lock().get_or_insert_with(what);
    }

    fn check_bytes(&self, shard: usize, entry: &Entry) {
        if entry.data != payload(shard, entry.seqno) {
            self.violation(&self.wrong, || {
                format!("version {} of {} differs from what was written", entry.seqno, self.shards[shard].0)
            });
        }
    }
}

/// The data of an entry. It is unique to the shard and the seqno, so any reader can verify it.
pub(crate) fn payload(shard: usize, seqno: Seqno) -> Bytes {
    let mut text = format!("{{\"shard\":\"demo/{shard}\",\"seqno\":{seqno},\"fill\":\"");
    let mut word = shard as u64;
    while text.len() < ENTRY_BYTES {
        word = xxh3_64_with_seed(&seqno.get().to_le_bytes(), word);
        text.push_str(&format!("{word:016x}"));
    }
    text.push_str("\"}\n");
    text.into()
}

/// Appends to one shard, one entry at a time.
pub(crate) struct Writer {
    client: Client,
    ledger: Arc<Ledger>,
    shard: usize,
    /// The shard's head, unless a write's outcome is unknown.
    head: Option<Option<Seqno>>,
}

impl Writer {
    /// Creates the writer of a new shard.
    pub(crate) fn new(client: Client, ledger: Arc<Ledger>, shard: usize) -> Writer {
        Writer { client, ledger, shard, head: Some(None) }
    }

    /// Continues a shard whose previous writer has ended.
    pub(crate) fn resume(client: Client, ledger: Arc<Ledger>, shard: usize) -> Writer {
        Writer { client, ledger, shard, head: None }
    }
}

impl Work for Writer {
    type Error = ClientError;

    async fn step(&mut self) -> Result<Kind, ClientError> {
        let (name, acknowledged) = &self.ledger.shards[self.shard];
        loop {
            let head = match self.head.take() {
                Some(head) => head,
                None => self.client.head(name, Consistency::Strong).await?.entry.map(|entry| entry.seqno),
            };
            let next = head.map_or(Some(Seqno::ZERO), Seqno::next).expect("the seqno does not overflow");
            match self.client.compare_and_set(name, head, payload(self.shard, next)).await? {
                Cas::Committed(seqno, _) => {
                    acknowledged.fetch_max(seqno.get() + 1, SeqCst);
                    self.ledger.writes.fetch_add(1, Relaxed);
                    self.head = Some(Some(seqno));
                    return Ok(Kind::Write);
                }
                // An earlier write of this writer, whose outcome was unknown, has succeeded.
                Cas::Mismatch { head, .. } => self.head = Some(head),
            }
        }
    }
}

/// Sends strong reads of each shard in turn to one node, and checks that no acknowledged write is missing.
pub(crate) struct StrongReader {
    node: Connection,
    ledger: Arc<Ledger>,
    step: u64,
}

impl StrongReader {
    /// Creates a node's reader with the number `index`.
    pub(crate) fn new(node: Connection, ledger: Arc<Ledger>, index: u64) -> StrongReader {
        StrongReader { node, ledger, step: index }
    }
}

impl Work for StrongReader {
    type Error = ClientError;

    async fn step(&mut self) -> Result<Kind, ClientError> {
        self.step += 1;
        let shard = (self.step % self.ledger.shards.len() as u64) as usize;
        let (name, acknowledged) = &self.ledger.shards[shard];
        // The count is loaded before the read is sent, so the response must reflect all of these writes.
        let acknowledged = acknowledged.load(SeqCst);
        let scan_from = match (self.step / self.ledger.shards.len() as u64) % SCAN_EVERY {
            0 => Some(acknowledged.saturating_sub(SCAN_BACK)),
            // Appends do not change old pages, so the page timestamps can serve this scan.
            1 => Some(acknowledged / 2),
            _ => None,
        };
        let required = scan_from.map_or(acknowledged, |from| acknowledged.min(from + SCAN_LIMIT));
        let entries = if let Some(from) = scan_from {
            let from = Seqno::new(from).expect("it is at most a written seqno");
            self.node.scan(name, from, SCAN_LIMIT as u32, Consistency::Strong, DEADLINE).await?.entries
        } else {
            let head = self.node.head(name, Consistency::Strong, DEADLINE).await?;
            head.entry.into_iter().collect()
        };
        self.ledger.reads.fetch_add(1, Relaxed);
        let reached = entries.last().map_or(0, |entry| entry.seqno.get() + 1);
        if reached < required {
            self.ledger.violation(&self.ledger.stale, || {
                format!(
                    "a strong read at {} saw {reached} entries of {name}; {acknowledged} were acknowledged",
                    self.node.address()
                )
            });
        }
        for (i, entry) in entries.iter().enumerate() {
            if let Some(from) = scan_from
                && entry.seqno.get() != from + i as u64
            {
                self.ledger.violation(&self.ledger.wrong, || {
                    format!("a scan of {name} from {from} returned seqno {} at position {i}", entry.seqno)
                });
            }
            self.ledger.check_bytes(shard, entry);
        }
        Ok(Kind::Read)
    }
}

/// Sends eventual reads of each shard in turn to one node, and checks the entries that it returns.
pub(crate) struct EventualReader {
    node: Connection,
    ledger: Arc<Ledger>,
    step: u64,
}

impl EventualReader {
    /// Creates a node's reader with the number `index`.
    pub(crate) fn new(node: Connection, ledger: Arc<Ledger>, index: u64) -> EventualReader {
        EventualReader { node, ledger, step: index }
    }
}

impl Work for EventualReader {
    type Error = ClientError;

    async fn step(&mut self) -> Result<Kind, ClientError> {
        self.step += 1;
        let shard = (self.step % self.ledger.shards.len() as u64) as usize;
        let head = self.node.head(&self.ledger.shards[shard].0, Consistency::Eventual, DEADLINE).await?;
        self.ledger.reads.fetch_add(1, Relaxed);
        if let Some(entry) = &head.entry {
            self.ledger.check_bytes(shard, entry);
        }
        Ok(Kind::Read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_or_wrong_embedded_head_is_a_violation() {
        let ledger = Ledger::new(1, &[]);
        ledger.shards[0].1.store(1, SeqCst);
        let head = |data| Entry { seqno: Seqno::ZERO, data };
        assert!(ledger.check_embedded_head(0, Some(&head(payload(0, Seqno::ZERO)))));
        assert_eq!(ledger.first_violation(), None);
        assert!(!ledger.check_embedded_head(0, None));
        ledger.check_embedded_head(0, Some(&head("other".into())));
        assert_eq!((ledger.stale.load(Relaxed), ledger.wrong.load(Relaxed)), (1, 1));
    }
}
