//! Clients that read the feed of the atomic workload's prefix. Before log format 3, they wait for it.
//!
//! One consumer follows the log, and one keeps starting over. Both resume from stored positions. At the end, each node must
//! serve a complete feed.

use std::time::Duration;

use headwater_client::{Client, ClientError, Feed, FeedError, FeedStart, Options, ReadFrom};
use headwater_protocol::feed::FeedBatch;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Consistency, Entry, Lsn, Seqno, Served, ShardName};
use tokio::time::{sleep, timeout};

use super::Context;
use crate::cluster::Node;
use crate::history::Recorder;
use crate::history::atomic::{APPENDED, FeedStep, MODELLED, Seen};
use crate::load::ask_again;
use crate::wait::{PATIENCE, connect};

/// The average number of batches between two resumptions, while a feed catches up and while it follows.
const BATCHES_PER_FEED: [u32; 2] = [4, 12];

/// Often resumes from a stored position, also within a commit.
pub(super) struct Consumer {
    context: Context,
    clients: Vec<Client>,
    /// Whether it starts over once it has caught up, and so reads evicted entries. Otherwise it follows.
    starts_over: bool,
    pace: Duration,
    feed: Option<Feed>,
    caught_up: bool,
    /// Invariant: it follows exactly the recorded changes.
    start: FeedStart,
    /// The LSN of the last whole batch.
    passed: Lsn,
}

impl Consumer {
    pub(super) fn new(context: Context, clients: Vec<Client>, starts_over: bool, pace: Duration) -> Consumer {
        let (feed, caught_up, start, passed) = Default::default();
        Consumer { context, clients, starts_over, pace, feed, caught_up, start, passed }
    }

    pub(super) async fn run(mut self) {
        if let Err(why) = self.consume().await {
            self.context.recorder.saw_feed(FeedStep::Failed(why));
        }
    }

    /// Reads until the load stops, and then until it has the commits so far.
    async fn consume(&mut self) -> Result<(), String> {
        let mut stop = self.context.stop.clone();
        while !self.context.is_stopping() {
            tokio::select! {
                biased;
                _ = stop.changed() => break,
                has_format = self.step() => has_format?,
            };
        }
        let list = || self.clients[0].list_with_deleted(MODELLED, "", 100, Consistency::Strong);
        // Without an RW, the writers have given up too.
        let Some(list) = self.context.persist(list).await else { return Ok(()) };
        let lsn = list.shards.iter().map(|shard| shard.lsn).max().unwrap_or_default();
        self.starts_over = false;
        let reached = timeout(PATIENCE, async {
            // A feed stays at LSN 0 if all commits precede log format 3.
            while self.passed < lsn && !(self.caught_up && self.passed == Lsn::ZERO) && self.step().await? {}
            Ok(())
        });
        reached.await.unwrap_or_else(|_| Err(format!("it did not reach LSN {lsn} within {PATIENCE:?}")))
    }

    /// Records one response. Returns false before log format 3. This method is cancel safe.
    async fn step(&mut self) -> Result<bool, String> {
        let feed = self.feed.take().unwrap_or_else(|| self.open());
        match next(self.feed.insert(feed), &self.context.recorder).await {
            Ok(batch) => self.accept(batch).await?,
            Err(error) if error.is_transient() => {
                self.feed = None;
                ask_again(&error).await;
            }
            Err(error) => return Err(error.to_string()),
        }
        Ok(true)
    }

    fn open(&mut self) -> Feed {
        let Context { recorder, rng, .. } = &mut self.context;
        let is_strong = rng.bool();
        recorder.saw_feed(match self.start {
            FeedStart::Beginning => FeedStep::Started { after: None, is_strong },
            FeedStart::AfterLsn(lsn) => FeedStep::Started { after: Some(lsn), is_strong },
            _ => FeedStep::Resumed { is_strong },
        });
        self.caught_up = false;
        let consistency = if is_strong { Consistency::Strong } else { Consistency::Eventual };
        // A new session, as in another process.
        self.clients[rng.usize(..self.clients.len())].session().feed(
            MODELLED,
            self.start.clone(),
            consistency,
        )
    }

    async fn accept(&mut self, batch: FeedBatch) -> Result<(), String> {
        let Context { recorder, rng, .. } = &mut self.context;
        let resumes = rng.u32(..BATCHES_PER_FEED[usize::from(self.caught_up)]) == 0;
        let count = if resumes { rng.usize(..=batch.changes.len()) } else { 0 };
        let (position, step) = if let part @ [.., last] = &batch.changes[..count] {
            (batch.position_after(last), FeedStep::Part(part.to_vec()))
        } else {
            (self.passed, self.caught_up) = (batch.position.lsn(), batch.caught_up);
            (batch.position.clone(), whole(batch))
        };
        recorder.saw_feed(step);
        let stored = position.to_string().parse().map_err(|error| format!("{position:?}: {error}"))?;
        self.start = FeedStart::After(stored);
        if self.starts_over && self.caught_up {
            self.start = if rng.u32(..4) == 0 && self.passed > Lsn::ZERO {
                FeedStart::AfterLsn(self.passed)
            } else {
                FeedStart::Beginning
            };
            self.pause().await;
        } else if resumes && rng.u32(..4) == 0 {
            self.pause().await;
        } else if resumes {
            self.feed = None;
        }
        Ok(())
    }

    /// Ends the feed, and lets entries be removed or evicted.
    async fn pause(&mut self) {
        self.feed = None;
        if !self.context.is_stopping() {
            sleep(Duration::from_millis(self.context.rng.u64(50..500)) + 5 * self.pace).await;
        }
    }
}

/// Records complete feeds from `node`. That of the idempotent appends spans all history files, and counts as a scan.
pub(super) async fn audit(node: &Node, recorder: &Recorder) -> Result<(), ClientError> {
    let (nodes, identity) = (vec![node.address().to_owned()], node.identity());
    let options =
        Options { nodes, identity, deadline: PATIENCE, read_from: ReadFrom::Named, forward_to_rw: false };
    let (client, began, mut entries) = (connect(options).await, recorder.now(), Vec::new());
    recorder.saw_feed(FeedStep::Started { after: None, is_strong: true });
    for prefix in [MODELLED, APPENDED] {
        let (mut feed, mut caught_up) =
            (client.feed(prefix, FeedStart::Beginning, Consistency::Strong), false);
        while !caught_up {
            let batch = match timeout(PATIENCE, next(&mut feed, recorder)).await {
                Ok(batch) => batch?,
                Err(_) => {
                    recorder.saw_feed(FeedStep::Failed(format!("no batch arrived within {PATIENCE:?}")));
                    return Ok(());
                }
            };
            caught_up = batch.caught_up;
            if prefix == MODELLED {
                recorder.saw_feed(whole(batch));
            } else {
                entries.extend(
                    batch.changes.into_iter().map(|change| Entry { seqno: change.seqno, data: change.data }),
                );
            }
        }
    }
    let shard = ShardName::new(APPENDED).expect("the name is valid");
    let seen = Seen::Scan { shard, from: Seqno::ZERO, entries, more: false };
    recorder.saw(began, Consistency::Strong, seen, Reflects { lsn: Lsn::ZERO, served: Served::Waited });
    Ok(())
}

/// The next batch. It records and skips gaps.
async fn next(feed: &mut Feed, recorder: &Recorder) -> Result<FeedBatch, ClientError> {
    loop {
        match feed.next().await {
            Ok(batch) => return Ok(batch),
            Err(FeedError::Client(error)) => return Err(error),
            Err(FeedError::Gap(gap)) => recorder.saw_feed(FeedStep::Gap(gap)),
            Err(other) => unreachable!("the workload lacks the error {other:?}"),
        }
        feed.skip_gap();
    }
}

fn whole(batch: FeedBatch) -> FeedStep {
    FeedStep::Batch { lsn: batch.position.lsn(), caught_up: batch.caught_up, changes: batch.changes }
}
