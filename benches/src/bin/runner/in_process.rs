//! Times reads that cross no socket. They can be as fast as reading the clock, so they are timed in batches.

use std::hint::black_box;
use std::thread;
use std::time::{Duration, Instant};

use benches::load::times;
use bytes::Bytes;
use dashmap::DashMap;
use hdrhistogram::Histogram;
use headwater_protocol::ShardName;
use serde_json::{Value, json};

use crate::Result;
use crate::embedded::Embedded;
use crate::workload::{Load, Pick};

/// The reads per batch, unless each read crosses a link.
pub(crate) const BATCH: u32 = 250;

pub(crate) struct Threads {
    /// What each thread reads in turn.
    shards: Vec<Vec<ShardName>>,
    batch: u32,
}

impl Threads {
    /// A thread for each client. It reads its own part of the shards, or all of them, in a random order.
    pub(crate) fn new(load: Load, shards: &[String], batch: u32) -> Result<Threads> {
        let parts = if load.pick == Pick::Own { load.clients } else { 1 };
        let parts = shards.chunks(shards.len().div_ceil(parts)).cycle().take(load.clients).map(|part| {
            let mut names = part.iter().map(|name| Ok(ShardName::new(name)?)).collect::<Result<Vec<_>>>()?;
            fastrand::shuffle(&mut names);
            Ok(names)
        });
        Ok(Threads { shards: parts.collect::<Result<_>>()?, batch })
    }

    pub(crate) fn read_map(&self, map: &DashMap<String, Bytes>, duration: Duration) -> Result<Value> {
        self.run(duration, |shard| Ok(black_box(map.get(shard.as_str()).map(|data| data.clone())).is_some()))
    }

    pub(crate) fn read_replica(&self, replica: &Embedded, duration: Duration) -> Result<Value> {
        replica.wait_for_lease()?;
        let before = replica.remote_reads();
        let mut figures = self.run(duration, |shard| replica.head(shard))?;
        let (all, remote) = (figures["operations"].as_u64().unwrap_or(0), replica.remote_reads() - before);
        figures["served"] = json!({ "in process": all.saturating_sub(remote), "by a node": remote });
        figures["lease_lost"] = replica.lacks_lease().into();
        Ok(figures)
    }

    fn run(&self, duration: Duration, read: impl Fn(&ShardName) -> Result<bool> + Sync) -> Result<Value> {
        let began = Instant::now();
        let work = |shards: &[ShardName]| {
            let (mut shards, mut batches) = (shards.iter().cycle(), times());
            while batches.is_empty() || began.elapsed() < duration {
                let started = Instant::now();
                for shard in shards.by_ref().take(self.batch as usize) {
                    read(shard)?.then_some(()).ok_or("a shard is missing")?;
                }
                batches.record(started.elapsed().as_nanos() as u64)?;
            }
            Result::Ok(batches)
        };
        let batches = thread::scope(|scope| {
            let threads = Vec::from_iter(self.shards.iter().map(|shards| scope.spawn(|| work(shards))));
            threads.into_iter().try_fold(times(), |all, thread| {
                Result::Ok(all + &thread.join().map_err(|_| "a reader panicked")??)
            })
        })?;
        Ok(per_read(&batches, self.batch, began.elapsed()))
    }
}

/// A read's latency is the mean within its batch.
fn per_read(batches: &Histogram<u64>, batch: u32, elapsed: Duration) -> Value {
    let [p50, p99] = [0.5, 0.99].map(|q| batches.value_at_quantile(q) as f64 / (1e3 * f64::from(batch)));
    let count = batches.len() * u64::from(batch);
    let per_s = (count as f64 / elapsed.as_secs_f64()).round();
    json!({ "operations": count, "reads": { "count": count, "per_s": per_s, "p50_us": p50, "p99_us": p99 } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_keep_nanosecond_precision() {
        let mut batches = times();
        batches.record_n(1250, 4).unwrap();
        let expected = json!({ "count": 200, "per_s": 100.0, "p50_us": 0.025, "p99_us": 0.025 });
        assert_eq!(per_read(&batches, 50, Duration::from_secs(2))["reads"], expected);
    }
}
