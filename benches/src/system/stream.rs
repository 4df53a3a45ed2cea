//! A writer for any system.

use bytes::Bytes;
use headwater_harness::bench::load::{Kind, Work};
use headwater_harness::bench::workers::payload;

use super::{Connection, Failure};

/// Entries of a shard that are kept: all before them are removed when as many have been written.
const KEPT: u64 = 32;

/// One shard's writer. Each entry is a compare-and-set on the previous one.
pub struct Stream {
    /// Where it writes.
    pub connection: Connection,
    /// The shard's name.
    pub shard: String,
    /// The last seqno written.
    pub head: Option<u64>,
    data: Bytes,
    truncates: bool,
}

impl Stream {
    /// A writer of a new shard, with entries of `bytes` bytes.
    pub fn new(connection: Connection, shard: String, bytes: usize) -> Stream {
        Stream { connection, shard, head: None, data: payload(bytes), truncates: false }
    }

    /// Changes the size of further entries.
    pub fn set_entry_bytes(&mut self, bytes: usize) {
        self.data = payload(bytes);
    }

    /// Appends one entry. Unlike [`Work::step`], it never truncates.
    pub async fn append(&mut self) -> Result<(), Failure> {
        if !self.connection.compare_and_set(&self.shard, self.head, &self.data).await? {
            return Err(format!("{} has another writer", self.shard));
        }
        self.head = Some(self.head.map_or(0, |head| head + 1));
        self.truncates = self.head.is_some_and(|head| head % KEPT == KEPT - 1 && head > KEPT);
        Ok(())
    }
}

impl Work for Stream {
    type Error = Failure;

    async fn step(&mut self) -> Result<Kind, Failure> {
        if std::mem::take(&mut self.truncates) {
            let cut = self.head.map_or(0, |head| head + 1 - KEPT);
            self.connection.truncate(&self.shard, cut).await?;
            return Ok(Kind::Chore);
        }
        self.append().await.map(|()| Kind::Write)
    }
}
