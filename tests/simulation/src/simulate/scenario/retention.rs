//! A client that writes under retention policies, and compares its shards with a model before each commit.
//!
//! It repeats each request until the outcome is definite, so the model knows every head and policy. During the faults it
//! sets each prefix only once, so a delayed duplicate changes nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use headwater_client::{Client, ClientError, Commit, Consistency, Entry, RetentionPolicy, Seqno, ShardName};
use headwater_harness::history::UNRECORDED;
use headwater_harness::load::is_retryable;
use headwater_harness::snapshot::Snapshot;
use tokio::time::sleep;
use tracing::info;

use super::PATIENCE;
use super::workload::Workload;
use crate::kernel;

pub(super) const EVERY: &str = "200ms";
const PACE: Duration = Duration::from_millis(100);
/// The limits keep entries for long enough to be evicted.
const MAX_ENTRIES: u64 = 20;
const MAX_BYTES: u64 = 10_000;
const MAX_AGE: Duration = Duration::from_secs(2);
/// Enough to exceed every limit.
const COMMITS_MIN: usize = 30;
/// This many policies fit the ring buffer.
const EXEMPTIONS_MAX: u32 = 100;

/// At its end, it waits until retention has nothing left to remove.
pub(super) fn start(client: Client) -> Workload<Model> {
    Workload::spawn("retention", |running| async move {
        let (mut model, mut commits) = (Model::default(), 0);
        while !running.is_closed() || commits < COMMITS_MIN {
            model.append(&client).await?;
            commits += 1;
            sleep(PACE).await;
            model.check(&client).await?;
            model.change_policies(&client).await?;
            if !running.is_closed() {
                model.removed_during_faults = model.shards.values().map(|shard| shard.lo).sum();
            }
        }
        model.await_limits(&client).await.map(|()| model)
    })
}

#[derive(Default)]
pub(super) struct Model {
    policies: BTreeMap<String, RetentionPolicy>,
    shards: BTreeMap<ShardName, Shard>,
    exemptions: u32,
    pub(super) removed_during_faults: u64,
}

#[derive(Default)]
struct Shard {
    /// When each entry was first sent, which is before its commit time.
    sent: Vec<Instant>,
    /// The lowest seqno at the last check.
    lo: u64,
}

impl Model {
    /// The shard that will be exempted next.
    fn rotating(&self) -> ShardName {
        name(&format!("rotating/{:03}", self.exemptions))
    }

    async fn append(&mut self, client: &Client) -> Result<(), String> {
        let mut commit = Commit::new();
        for name in ["count", "bytes", "age", "exempt"].map(name).into_iter().chain([self.rotating()]) {
            let sent = &mut self.shards.entry(name.clone()).or_default().sent;
            let next = sent.len() as u64;
            commit = commit.if_head(&name, next.checked_sub(1).map(seqno)).append(&name, entry(next).data);
            sent.push(Instant::now());
        }
        // After a conflict, an earlier attempt must have committed. The next check verifies that.
        retry(|| client.commit(&commit)).await.map(drop)
    }

    async fn change_policies(&mut self, client: &Client) -> Result<(), String> {
        if self.policies.is_empty() {
            // Like policies, an entry's metadata needs log format 3.
            let name = self.rotating();
            if retry(|| client.head_with_meta(&name, Consistency::Strong)).await?.meta().is_none() {
                return Ok(());
            }
            for policy in [
                policy("exempt"),
                policy("bytes").with_max_bytes(MAX_BYTES),
                policy("age").with_max_age(MAX_AGE),
                policy("rotating/").with_max_entries(1),
                policy("").with_max_entries(MAX_ENTRIES),
            ] {
                self.set(client, policy).await?;
            }
        } else if self.shards[&self.rotating()].lo >= 5 && self.exemptions < EXEMPTIONS_MAX {
            // A change starts a pass. It follows a removal, so that it cannot hide an RW that has stopped enforcing.
            let name = self.rotating();
            self.set(client, RetentionPolicy::new(name.as_str())).await?;
            // T3: the previous policy removes nothing after this read.
            let scan = retry(|| client.scan(&name, Seqno::ZERO, 1, Consistency::Strong)).await?;
            self.shards.entry(name).or_default().lo =
                scan.entries.first().ok_or("a head is missing")?.seqno.get();
            self.exemptions += 1;
        }
        Ok(())
    }

    async fn set(&mut self, client: &Client, policy: RetentionPolicy) -> Result<(), String> {
        retry(|| client.set_retention(&policy)).await?;
        self.policies.insert(policy.prefix.clone(), policy);
        Ok(())
    }

    /// Checks the policies and all bounds. Returns a shard that may still exceed its limits.
    async fn check(&mut self, client: &Client) -> Result<Option<String>, String> {
        let mut policies = retry(|| client.retention(Consistency::Strong)).await?.policies;
        // Another client sets that one.
        policies.retain(|policy| policy.tombstone_age_ms.is_none());
        if !policies.iter().eq(self.policies.values()) {
            return Err(format!(
                "the policies are {policies:?}, but {:?} were acknowledged",
                self.policies.values()
            ));
        }
        let (names, mut exceeding) = (Vec::from_iter(self.shards.keys().cloned()), None);
        let found = retry(|| client.bounds(&names, Consistency::Strong)).await?.shards;
        for ((name, shard), found) in self.shards.iter_mut().zip(found) {
            let found = found.ok_or_else(|| format!("{name} is missing"))?;
            let policy = policies.iter().rfind(|policy| name.as_str().starts_with(&policy.prefix));
            let (lo, cut) = (found.lo.get(), policy.map_or(0, |policy| shard.cut(policy)));
            let state =
                format!("{name} has {lo}..={}, and its limits keep {cut}..={}", found.head, shard.head());
            if found.head.get() != shard.head() || !(shard.lo..=cut).contains(&lo) {
                return Err(format!("{state}; it started at {} before", shard.lo));
            }
            shard.lo = lo;
            exceeding = exceeding.or((lo < cut).then_some(state));
        }
        Ok(exceeding)
    }

    async fn await_limits(&mut self, client: &Client) -> Result<(), String> {
        if kernel::has_wrong_clock() && !self.policies.is_empty() {
            // Age limits may wait for an operator, and entries may be dated too late.
            self.set(client, policy("age").with_max_entries(1)).await?;
        }
        sleep(MAX_AGE).await;
        let began = Instant::now();
        while let Some(state) = self.check(client).await? {
            if began.elapsed() > PATIENCE {
                return Err(format!("after {PATIENCE:?}, {state}"));
            }
            sleep(PACE).await;
        }
        Ok(())
    }

    /// Checks that a node has exactly the entries within the limits.
    pub(super) fn verify(&self, contents: &Snapshot) -> Result<(), String> {
        for (name, shard) in &self.shards {
            let kept = shard.lo..=shard.head();
            if contents.get(name) != Some(&kept.clone().map(entry).collect()) {
                return Err(format!("retention: {name} differs from the entries {kept:?} that were written"));
            }
        }
        Ok(())
    }
}

impl Shard {
    fn head(&self) -> u64 {
        self.sent.len() as u64 - 1
    }

    /// The lowest seqno that `policy` must keep now. With a wrong clock, any entry may have expired.
    fn cut(&self, policy: &RetentionPolicy) -> u64 {
        let (head, mut bytes) = (self.head(), size(self.head()));
        let exceeds = |&number: &u64| {
            bytes += size(number);
            let age = self.sent[number as usize].elapsed();
            policy.max_entries.is_some_and(|max| head - number >= max)
                || policy.max_bytes.is_some_and(|max| bytes > max)
                || policy
                    .max_age_ms
                    .is_some_and(|max| age > Duration::from_millis(max) || kernel::has_wrong_clock())
        };
        (self.lo..head).rfind(exceeds).map_or(self.lo, |number| number + 1)
    }
}

pub(super) async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
    request: impl Fn() -> F,
) -> Result<T, String> {
    loop {
        match request().await {
            Ok(response) => return Ok(response),
            Err(error) if is_retryable(&error) => info!(%error, "retention client retries"),
            Err(error) => return Err(error.to_string()),
        }
        sleep(PACE).await;
    }
}

fn name(suffix: &str) -> ShardName {
    ShardName::new(&format!("{UNRECORDED}{suffix}")).expect("the name is valid")
}

fn policy(suffix: &str) -> RetentionPolicy {
    RetentionPolicy::new(name(suffix).as_str())
}

fn seqno(number: u64) -> Seqno {
    Seqno::new(number).expect("it is small")
}

/// Multiples of 100, so that entries often fill [`MAX_BYTES`] exactly.
fn size(number: u64) -> u64 {
    100 * (1 + number * 4 % 9)
}

fn entry(number: u64) -> Entry {
    Entry { seqno: seqno(number), data: vec![number as u8; size(number) as usize].into() }
}
