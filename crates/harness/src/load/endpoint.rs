//! Clients that reach a node through another protocol than the native one, such as HTTP or SQL.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use headwater_client::{Cas, ClientError, Head, Scan, Truncated};
use headwater_protocol::Consistency::Strong;
use headwater_protocol::{ErrorKind, Seqno, ShardName};
use tokio::sync::{RwLock, watch};

use super::{Load, cut_after, rest};
use crate::history::Recorder;

type Result<T> = std::result::Result<T, ClientError>;

/// One client's access to one node. Every call must end by itself, and reconnect if necessary.
///
/// An error's [kind](ClientError::kind) says whether a write may have happened. [`ClientError::Malformed`] stands for
/// any response that no injected fault explains.
pub trait Endpoint: Send + 'static {
    /// Appends `data` if the head is `expected`.
    fn compare_and_set(
        &mut self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: &Bytes,
    ) -> impl Future<Output = Result<Cas>> + Send;

    /// Removes the entries below `cut`, which is not above the head.
    fn truncate(&mut self, shard: &ShardName, cut: Seqno) -> impl Future<Output = Result<Truncated>> + Send;

    /// A strong read of the head.
    fn head(&mut self, shard: &ShardName) -> impl Future<Output = Result<Head>> + Send;

    /// A strong read of the entries from `from` on.
    fn scan(&mut self, shard: &ShardName, from: Seqno) -> impl Future<Output = Result<Scan>> + Send;
}

/// What a client has done so far.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// Its calls, by outcome.
    pub counts: crate::history::Counts,
    /// When it sent its latest committed write.
    pub wrote_at: Option<Instant>,
    /// When it sent its latest successful read.
    pub read_at: Option<Instant>,
    /// Its latest error.
    pub error: Option<ClientError>,
}

impl Activity {
    /// The error that has stopped the client.
    pub fn failure(&self) -> Option<&ClientError> {
        self.error.as_ref().filter(|error| matches!(error, ClientError::Malformed { .. }))
    }
}

impl Load {
    /// Adds a client that writes and reads this load's shards. It loses most races for them, so it also writes the shard
    /// `load/NAME`, where a write that a fault interrupts is likely to commit.
    ///
    /// It does not count as [`super::Progress`], so it cannot hide that the native clients are stuck.
    pub fn endpoint_client(&mut self, name: &str, endpoint: impl Endpoint) -> watch::Receiver<Activity> {
        let (activity, observer) = watch::channel(Activity::default());
        let mut client = Client {
            endpoint,
            recorder: self.history.recorder(name),
            writing: self.writing.clone(),
            activity,
            own: ShardName::new(&format!("load/{name}")).expect("the name is valid"),
            own_head: None,
            writes: 0,
        };
        let (shards, stop, pace) = (self.shards.clone(), self.stop.subscribe(), self.pace);
        let mut rng = fastrand::Rng::with_seed(self.clients.len() as u64);
        self.clients.spawn(async move {
            while !*stop.borrow() && client.activity.borrow().failure().is_none() {
                if let Err(error) = client.turn(&shards[rng.usize(..shards.len())], rng.bool()).await {
                    client.activity.send_modify(|activity| activity.error = Some(error));
                }
                // The jitter keeps the clients from running in step.
                rest(pace.mul_f64(0.5 + rng.f64())).await;
            }
        });
        observer
    }
}

struct Client<E> {
    endpoint: E,
    recorder: Recorder,
    writing: Arc<RwLock<()>>,
    activity: watch::Sender<Activity>,
    own: ShardName,
    own_head: Option<Seqno>,
    writes: u64,
}

impl<E: Endpoint> Client<E> {
    /// A turn starts with a write or with a read, so that both meet each outage.
    async fn turn(&mut self, shared: &ShardName, writes_first: bool) -> Result<()> {
        if writes_first {
            self.own_head = self.write(&self.own.clone(), self.own_head).await?;
            return self.head(shared).await.map(drop);
        }
        let head = self.head(shared).await?;
        let head = self.write(shared, head).await?;
        self.scan(shared, head.unwrap_or_default()).await
    }

    /// Returns the shard's head after the write.
    async fn write(&mut self, shard: &ShardName, expected: Option<Seqno>) -> Result<Option<Seqno>> {
        let _in_flight = self.writing.clone().read_owned().await;
        self.writes += 1;
        let (data, sent) = (format!("{}/{}", self.own, self.writes).into(), Instant::now());
        let call = self.endpoint.compare_and_set(shard, expected, &data);
        let result = self.recorder.compare_and_set(shard, expected, &data, call).await;
        let head = match result.inspect_err(|error| self.count_failed_write(error))? {
            Cas::Committed(seqno, _) => seqno,
            Cas::Mismatch { head, .. } => {
                self.activity.send_modify(|activity| activity.counts.mismatched += 1);
                return Ok(head);
            }
        };
        self.activity.send_modify(|activity| {
            activity.counts.committed += 1;
            activity.wrote_at = Some(sent);
        });
        if let Some(cut) = cut_after(head) {
            let result = self.recorder.truncate(shard, cut, self.endpoint.truncate(shard, cut)).await;
            result.inspect_err(|error| self.count_failed_write(error))?;
            self.scan(shard, Seqno::ZERO).await?;
        }
        Ok(Some(head))
    }

    async fn head(&mut self, shard: &ShardName) -> Result<Option<Seqno>> {
        let sent = Instant::now();
        let head = self.recorder.head(shard, Strong, self.endpoint.head(shard)).await?;
        self.count_read(sent);
        Ok(head.entry.map(|entry| entry.seqno))
    }

    async fn scan(&mut self, shard: &ShardName, from: Seqno) -> Result<()> {
        let sent = Instant::now();
        self.recorder.scan(shard, from, Strong, self.endpoint.scan(shard, from)).await?;
        self.count_read(sent);
        Ok(())
    }

    fn count_read(&self, sent: Instant) {
        self.activity.send_modify(|activity| {
            activity.counts.strong_reads += 1;
            activity.read_at = Some(sent);
        });
    }

    fn count_failed_write(&self, error: &ClientError) {
        self.activity.send_modify(|activity| match error.kind() {
            ErrorKind::Determinate => activity.counts.refused += 1,
            ErrorKind::Indeterminate => activity.counts.unknown += 1,
        });
    }
}
