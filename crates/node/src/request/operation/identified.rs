//! A write with a request id, and the key under which the id belongs to its user (I4).

use aws_lc_rs::digest::{Context, SHA256};
use headwater_protocol::receipt::{Fingerprint, IdKind, Key};
use headwater_protocol::request_id::{RequestId, WriteAttempt};
use headwater_protocol::shard_write::{Action, ShardWrite};

use super::Write;

/// A write with a request id.
#[derive(Clone, Debug)]
pub struct Identified {
    /// The id.
    pub attempt: WriteAttempt,
    /// The write.
    pub write: Write,
}

impl Write {
    /// Adds a request id.
    pub fn with_id(self, attempt: WriteAttempt) -> Write {
        Write::Identified(Box::new(Identified { attempt, write: self }))
    }

    /// The write without its request id.
    #[inline]
    pub fn plain(&self) -> &Write {
        if let Write::Identified(identified) = self { &identified.write } else { self }
    }

    /// About the size of its names and data.
    pub fn bytes(&self) -> usize {
        match self {
            Write::CompareAndSet { data, .. } | Write::Begin { data, .. } => data.len(),
            Write::Truncate { shard, .. } => shard.as_str().len(),
            Write::Shard(write) => write.bytes(),
            Write::Commit(commit) => commit.bytes(),
            Write::Retention(change) => change.policy.prefix.len(),
            Write::Identified(identified) => identified.write.bytes(),
        }
    }

    /// The hash of its contents.
    pub fn fingerprint(&self) -> Fingerprint {
        match self {
            Write::CompareAndSet { shard, expected, data } => {
                Fingerprint::of_compare_and_set(shard, *expected, data)
            }
            Write::Begin { shard, seqno, data } => Fingerprint::of_begin(shard, *seqno, data),
            Write::Truncate { shard, cut } => {
                Fingerprint::of_shard_write(&ShardWrite::new(shard, Action::Truncate(*cut)))
            }
            Write::Shard(write) => Fingerprint::of_shard_write(write),
            Write::Commit(commit) => Fingerprint::of_commit(commit),
            Write::Retention(change) => Fingerprint::of_retention(&change.policy, change.is_removal),
            Write::Identified(identified) => identified.write.fingerprint(),
        }
    }
}

impl Identified {
    /// The key of an admitted write's receipt. A producer has none.
    pub fn key(&self) -> Option<(IdKind, Key)> {
        match &self.attempt.id {
            RequestId::Generated(number) => Some((IdKind::Generated, number.to_le_bytes())),
            RequestId::Chosen { text, user } => {
                let mut hash = Context::new(&SHA256);
                // The separator does not occur in UTF-8.
                for part in [user.as_deref().unwrap_or_default().as_bytes(), &[0xff], text.as_bytes()] {
                    hash.update(part);
                }
                Some((IdKind::Chosen, *hash.finish().as_ref().first_chunk()?))
            }
            _ => None,
        }
    }
}
