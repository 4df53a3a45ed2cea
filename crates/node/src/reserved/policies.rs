//! The retention policies, as the head of a reserved shard stores them (T1).

use bytes::Bytes;
use headwater_protocol::retention::{EXEMPT, RetentionPolicy, SHARD};
use headwater_protocol::{Error, Lsn};
use headwater_shard_log::{Shard, ShardLog};
use serde::{Deserialize, Serialize};

/// Invariant: `policies` are valid, and strictly ascending by prefix.
///
/// Unknown fields are an error, because enforcing a part of a policy could remove too much.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policies {
    /// The commit time that entries from before log format 3 are given. It is no earlier than their real one.
    pub undated_ms: u64,
    policies: Vec<RetentionPolicy>,
}

/// A change to the policies.
#[derive(Clone, Debug)]
pub struct PolicyChange {
    /// The new policy. A removal uses only its prefix.
    pub policy: RetentionPolicy,
    /// Whether the prefix is left without a policy.
    pub is_removal: bool,
}

impl PolicyChange {
    /// Replaces the policy for its prefix.
    pub fn set(policy: RetentionPolicy) -> PolicyChange {
        PolicyChange { policy, is_removal: false }
    }

    /// Removes the policy for exactly this prefix.
    pub fn remove(prefix: String) -> PolicyChange {
        PolicyChange { policy: RetentionPolicy::new(prefix), is_removal: true }
    }
}

impl Policies {
    /// The committed policies' encoding, and the LSN of their record.
    ///
    /// An entry without an LSN does not count: an earlier release has accepted it from a client.
    pub fn stored(log: &ShardLog) -> Option<(Bytes, Lsn)> {
        let head =
            |shard: &Shard| Some((shard.head_entry().data, shard.meta(shard.bounds().head).get()?.lsn));
        log.read(SHARD, head).flatten()
    }

    /// The committed policies, and the LSN of their record or 0.
    pub fn load(log: &ShardLog) -> Result<(Policies, Lsn), Error> {
        Policies::stored(log)
            .map_or(Ok(Default::default()), |(json, lsn)| Ok((Policies::decode(&json)?, lsn)))
    }

    /// Parses stored policies, and rejects invalid or unsorted ones.
    pub fn decode(json: &[u8]) -> Result<Policies, Error> {
        let invalid = |why: String| {
            Error::InvalidArgument(format!("cannot read the retention policies ({why}); upgrade this node"))
        };
        let decoded: Policies = serde_json::from_slice(json).map_err(|error| invalid(error.to_string()))?;
        decoded.policies.iter().try_for_each(RetentionPolicy::check).map_err(invalid)?;
        let is_sorted = decoded.policies.is_sorted_by(|a, b| a.prefix < b.prefix);
        if is_sorted { Ok(decoded) } else { Err(invalid("they are not sorted".into())) }
    }

    /// The data of the shard's entry.
    pub fn encode(&self) -> Bytes {
        Bytes::copy_from_slice(&serde_json::to_vec(self).expect("policies have only text and numbers"))
    }

    /// All of them, sorted by prefix.
    pub fn all(&self) -> &[RetentionPolicy] {
        &self.policies
    }

    /// Whether any of them depends on the time.
    pub fn has_age_limit(&self) -> bool {
        self.policies.iter().any(|policy| policy.max_age_ms.or(policy.tombstone_age_ms).is_some())
    }

    /// Returns whether anything changed.
    pub fn apply(&mut self, PolicyChange { policy, is_removal }: PolicyChange) -> Result<bool, Error> {
        policy.check().map_err(Error::InvalidArgument)?;
        match self.policies.binary_search_by(|other| other.prefix.cmp(&policy.prefix)) {
            Ok(index) if is_removal => drop(self.policies.remove(index)),
            Ok(index) if self.policies[index] != policy => self.policies[index] = policy,
            Err(index) if !is_removal => self.policies.insert(index, policy),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The length of the shortest start of a name that only shards with the same policy have (T7).
    pub fn scope_bytes(&self, shard: &str) -> usize {
        let index = self.policies.partition_point(|policy| *policy.prefix <= *shard);
        let neighbours =
            self.policies[index.saturating_sub(1)..].iter().take(2).map(|policy| &*policy.prefix);
        let lengths = neighbours.chain([EXEMPT]).map(|prefix| {
            let common = prefix.bytes().zip(shard.bytes()).take_while(|(a, b)| a == b).count();
            prefix.len().min(common + 1)
        });
        lengths.fold(0, usize::max).min(shard.len())
    }

    /// The policy that applies to a shard.
    pub fn of(&self, shard: &str) -> Option<&RetentionPolicy> {
        if shard.starts_with(EXEMPT) {
            return None;
        }
        // Find the longest match by shortening `rest`. Invariant: every policy that matches `shard` matches `rest`.
        let mut rest = shard.as_bytes();
        loop {
            let policy = self.policies
                [..self.policies.partition_point(|policy| policy.prefix.as_bytes() <= rest)]
                .last()?;
            let common = policy.prefix.bytes().zip(rest).take_while(|(a, b)| a == *b).count();
            if common == policy.prefix.len() {
                return Some(policy);
            }
            rest = &rest[..common];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_matching_prefix_applies() {
        let prefixes = ["", "@", "a", "ab", "abc", "ac", "aé", "aê", "b"];
        for set in 0..1 << prefixes.len() {
            let mut policies = Policies::default();
            for (_, prefix) in prefixes.iter().enumerate().rev().filter(|(bit, _)| set >> bit & 1 == 1) {
                let change = PolicyChange::set(RetentionPolicy::new(*prefix));
                assert_eq!(policies.apply(change), Ok(true));
            }
            assert_eq!(Policies::decode(&policies.encode()).as_ref(), Ok(&policies));
            for shard in ["@pg", "a", "aa", "ab", "abb", "abcd", "abd", "ad", "aé", "aë", "c"] {
                let matching = policies.all().iter().filter(|policy| shard.starts_with(&policy.prefix));
                assert_eq!(policies.of(shard), matching.max_by_key(|policy| policy.prefix.len()), "{shard}");
                let scope = &shard.as_bytes()[..policies.scope_bytes(shard)];
                for other in
                    prefixes.iter().chain([&SHARD]).filter(|other| other.as_bytes().starts_with(scope))
                {
                    assert!(
                        other.starts_with(shard) || policies.of(other) == policies.of(shard),
                        "{shard} {other}"
                    );
                }
            }
            assert_eq!([policies.of(SHARD), policies.of("@pg/s.t/a")], [None; 2]);
        }
    }

    #[test]
    fn policies_that_are_not_understood_are_an_error() {
        let decode = |list| Policies::decode(format!(r#"{{"undated_ms":7,"policies":[{list}]}}"#).as_bytes());
        assert_eq!(
            decode(r#"{"prefix":"a","max_bytes":3}"#).unwrap().all(),
            [RetentionPolicy::new("a").with_max_bytes(3)]
        );
        for list in [
            r#"{"prefix":"a","min_entries":3}"#,
            r#"{"prefix":"a","max_bytes":0}"#,
            r#"{"prefix":"a"},{"prefix":"a"}"#,
        ] {
            assert!(decode(list).is_err(), "{list}");
        }
    }
}
