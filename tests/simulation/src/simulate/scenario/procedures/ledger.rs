//! A shard with one writer and known entries, which shows exactly how far a backup reaches.

use std::ops::RangeInclusive;

use headwater_client::{Cas, Client, Entry, Seqno, ShardName};
use headwater_harness::history::UNRECORDED;
use headwater_harness::snapshot::Snapshot;
use tokio::time::timeout;

use crate::simulate::scenario::PATIENCE;
use crate::simulate::scenario::retention::retry;

const ENTRY_BYTES: usize = 1500;

#[derive(Clone)]
pub(super) struct Ledger {
    shard: ShardName,
    acknowledged: u64,
}

impl Ledger {
    /// Retention exempts the shard.
    pub(super) fn new(name: &str) -> Ledger {
        let shard = ShardName::new(&format!("{UNRECORDED}exempt/ledger/{name}")).expect("the name is valid");
        Ledger { shard, acknowledged: 0 }
    }

    /// The number of entries that are known to be committed. One more may be, if an append was cancelled.
    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) async fn append(&mut self, client: &Client, count: u64) -> Result<(), String> {
        for _ in 0..count {
            let next = entry(self.acknowledged);
            let head = self.acknowledged.checked_sub(1).map(seqno);
            let write = retry(|| client.compare_and_set(&self.shard, head, next.data.clone()));
            let result =
                timeout(PATIENCE, write).await.map_err(|_| format!("no write within {PATIENCE:?}"))??;
            // After a mismatch, an earlier attempt must have committed.
            if let Cas::Mismatch { head: found, .. } = result
                && found != Some(next.seqno)
            {
                return Err(format!(
                    "the head of {} is {found:?}, but {head:?} was acknowledged",
                    self.shard
                ));
            }
            self.acknowledged += 1;
        }
        Ok(())
    }

    /// Removes the shard from `contents`, and checks its entries. Their number must be within `counts`.
    pub(super) fn check(&self, contents: &mut Snapshot, counts: RangeInclusive<u64>) -> Result<(), String> {
        let found = contents.remove(&self.shard).unwrap_or_default();
        let count = found.len() as u64;
        if !counts.contains(&count) {
            return Err(format!("{} has {count} entries, instead of {counts:?}", self.shard));
        }
        if !found.into_iter().eq((0..count).map(entry)) {
            return Err(format!("{} has other entries than were written", self.shard));
        }
        Ok(())
    }
}

fn seqno(number: u64) -> Seqno {
    Seqno::new(number).expect("it is small")
}

fn entry(number: u64) -> Entry {
    Entry { seqno: seqno(number), data: vec![number as u8; ENTRY_BYTES].into() }
}
