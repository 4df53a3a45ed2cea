//! Retention policies, and their encoding in frames.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::Malformed;
use crate::limits::SHARD_NAME_BYTES_MAX;
use crate::wire::{Fields, put_text};

/// The shard whose head holds the policies. Its prefix has been reserved in every release.
pub const SHARD: &str = "@pg/.retention";
/// No policy applies to the shards with this prefix.
pub const EXEMPT: &str = "@pg/";
/// Precedes a tombstone age, where protocol version 3 has a flag.
const TOMBSTONE_AGE: u8 = 2;

fn ms(age: Duration) -> u64 {
    age.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)
}

/// Limits for **each** shard with a prefix. The RW removes a shard's oldest entries while it exceeds any of them, but never
/// its head.
///
/// Only the policy with the longest matching prefix applies. One without limits thus exempts its shards from the others.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetentionPolicy {
    /// The prefix of the names; empty for all.
    pub prefix: String,
    /// The number of entries to keep, including the head.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_entries: Option<u64>,
    /// The size of the data to keep, including the head's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// How long to keep an entry after its commit time, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<u64>,
    /// How long to keep a deleted shard's tombstone, in milliseconds. Its name then counts as never written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tombstone_age_ms: Option<u64>,
}

impl RetentionPolicy {
    /// A policy without limits.
    pub fn new(prefix: impl Into<String>) -> RetentionPolicy {
        RetentionPolicy {
            prefix: prefix.into(),
            max_entries: None,
            max_bytes: None,
            max_age_ms: None,
            tombstone_age_ms: None,
        }
    }

    /// Limits the number of each shard's entries.
    #[must_use]
    pub fn with_max_entries(self, entries: u64) -> RetentionPolicy {
        RetentionPolicy { max_entries: Some(entries), ..self }
    }

    /// Limits the size of each shard's data.
    #[must_use]
    pub fn with_max_bytes(self, bytes: u64) -> RetentionPolicy {
        RetentionPolicy { max_bytes: Some(bytes), ..self }
    }

    /// Limits the age of entries. It is rounded up to milliseconds.
    #[must_use]
    pub fn with_max_age(self, age: Duration) -> RetentionPolicy {
        RetentionPolicy { max_age_ms: Some(ms(age)), ..self }
    }

    /// Limits the age of tombstones. It is rounded up to milliseconds.
    ///
    /// A write or a reader that is delayed for longer cannot tell a deleted shard from a new one of the same name.
    #[must_use]
    pub fn with_tombstone_age(self, age: Duration) -> RetentionPolicy {
        RetentionPolicy { tombstone_age_ms: Some(ms(age)), ..self }
    }

    /// Whether it keeps all entries. Tombstones can still expire.
    pub fn keeps_all(&self) -> bool {
        self.limits() == [None; 3]
    }

    /// Says why a node would reject it.
    pub fn check(&self) -> Result<(), String> {
        if self.prefix.len() > SHARD_NAME_BYTES_MAX {
            Err(format!("a prefix has at most {SHARD_NAME_BYTES_MAX} bytes, not {}", self.prefix.len()))
        } else if self.prefix.starts_with(EXEMPT) {
            Err(format!(
                "retention does not apply to the reserved prefix {EXEMPT}; use DELETE for SQL tables"
            ))
        } else if self.limits().contains(&Some(0)) {
            // Other systems take 0 for "unlimited".
            Err("a retention limit must be above 0; omit it for no limit, or keep 1 entry for only the head"
                .into())
        } else if self.tombstone_age_ms == Some(0) {
            Err("the tombstone age must be above 0; omit it to keep tombstones forever".into())
        } else {
            Ok(())
        }
    }

    fn limits(&self) -> [Option<u64>; 3] {
        [self.max_entries, self.max_bytes, self.max_age_ms]
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_text(out, &self.prefix);
        if let Some(age) = self.tombstone_age_ms {
            out.put_u8(TOMBSTONE_AGE);
            out.put_u64_le(age);
        }
        for limit in self.limits() {
            out.put_u8(limit.is_some().into());
            limit.into_iter().for_each(|limit| out.put_u64_le(limit));
        }
    }

    pub(crate) fn take(f: &mut Fields) -> Result<RetentionPolicy, Malformed> {
        let prefix = f.text()?;
        let has_age = f.0.first() == Some(&TOMBSTONE_AGE);
        let tombstone_age_ms = has_age.then(|| f.u8().and_then(|_| f.u64())).transpose()?;
        let mut limit = || f.flag()?.then(|| f.u64()).transpose();
        Ok(RetentionPolicy {
            prefix,
            max_entries: limit()?,
            max_bytes: limit()?,
            max_age_ms: limit()?,
            tombstone_age_ms,
        })
    }
}
