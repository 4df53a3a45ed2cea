//! The rules for a producer, whose receipts are entries of its own shard, at their sequence numbers. No I/O.
//!
//! An entry and its receipt are one atomic commit. Seqnos never repeat, so each sequence number commits at most once.
//! The errors are the texts of invalid arguments.

use std::fmt::Arguments;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::commit::Commit;
use crate::text::Name;
use crate::{Entry, Seqno, ShardName};

/// The number of receipts that a producer's shard keeps.
pub const RECEIPTS_KEPT: u64 = 100;

/// A longer entry is not a receipt, and parsing it would hold the writer lock for long.
const RECEIPT_BYTES_MAX: usize = 8 << 10;

/// Whether `data` is a receipt, as a node writes one.
pub fn is_receipt(data: &[u8]) -> bool {
    data.starts_with(br#"{"shard":"#) && Receipt::parse(data).is_some()
}

/// An entry of a producer's shard, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) shard: String,
    seqno: Seqno,
    checksum: String,
}

impl Receipt {
    pub(crate) fn parse(data: &[u8]) -> Option<Receipt> {
        serde_json::from_slice(Some(data).filter(|data| data.len() <= RECEIPT_BYTES_MAX)?).ok()
    }
}

/// One append of a producer, without its data.
#[derive(Clone, Debug)]
pub struct ProducerAppend {
    /// The shard of the receipts.
    pub producer: ShardName,
    /// The seqno of this append's receipt.
    pub sequence: Seqno,
    /// The shard of the entry.
    pub shard: ShardName,
    /// The XXH3-128 of the data.
    checksum: u128,
}

impl ProducerAppend {
    /// Fails if the two shards are the same.
    pub fn new(
        producer: &ShardName,
        sequence: Seqno,
        shard: &ShardName,
        data: &[u8],
    ) -> Result<ProducerAppend, String> {
        if producer == shard {
            return Err("the producer needs a shard of its own".into());
        }
        Ok(ProducerAppend {
            producer: producer.clone(),
            sequence,
            shard: shard.clone(),
            checksum: xxh3_128(data),
        })
    }

    /// Checks that it can follow `head`, the producer's newest entry, which has a lower seqno.
    pub fn check_follows(&self, head: &Entry) -> Result<(), String> {
        // The commit would truncate any other data in the producer's shard.
        self.parse(head)?;
        if head.seqno.next() != Some(self.sequence) {
            return Err(
                self.invalid(format_args!("skips a number; the next one is {}", head.seqno.get() + 1))
            );
        }
        Ok(())
    }

    /// The operations that write the entry, which must get `seqno`, and its receipt.
    pub fn commit(&self, is_first: bool, seqno: Seqno, data: Bytes) -> Commit {
        let receipt = Receipt { shard: self.shard.as_str().into(), seqno, checksum: self.checksum() };
        let receipt = serde_json::to_vec(&receipt).expect("a receipt has only strings and numbers");
        // The memory quota assumes that an entry's allocation has no spare capacity.
        let receipt = Bytes::copy_from_slice(&receipt);
        let commit = Commit::new().append(&self.shard, data);
        if is_first {
            return commit.begin(&self.producer, self.sequence, receipt);
        }
        let cut = Seqno::new(self.sequence.get().saturating_sub(RECEIPTS_KEPT - 1));
        commit.append(&self.producer, receipt).truncate(&self.producer, cut.expect("it is at most a seqno"))
    }

    /// The seqno that an earlier attempt wrote. `found` is the producer's first entry from the sequence number on.
    pub fn first_result(&self, found: &Entry) -> Result<Seqno, String> {
        let receipt = self.parse(found)?;
        if found.seqno != self.sequence {
            return Err(self.invalid(format_args!("precedes the oldest receipt, {}", found.seqno)));
        }
        if receipt.shard != self.shard.as_str() || receipt.checksum != self.checksum() {
            let (shard, seqno) = (Name(&receipt.shard), receipt.seqno);
            return Err(
                self.invalid(format_args!("was used for another entry: seqno {seqno} of shard {shard}"))
            );
        }
        Ok(receipt.seqno)
    }

    fn checksum(&self) -> String {
        format!("{:032x}", self.checksum)
    }

    fn parse(&self, entry: &Entry) -> Result<Receipt, String> {
        Receipt::parse(&entry.data).ok_or_else(|| {
            format!(
                "shard {} holds other data than receipts; choose another producer",
                Name(self.producer.as_str())
            )
        })
    }

    fn invalid(&self, why: Arguments) -> String {
        format!("sequence number {} of producer {} {why}", self.sequence, Name(self.producer.as_str()))
    }
}

/// The name of the shard that a producer has written to, if `data` is its receipt.
pub fn shard_of_receipt(data: &[u8]) -> Option<String> {
    Receipt::parse(data).map(|receipt| receipt.shard)
}
