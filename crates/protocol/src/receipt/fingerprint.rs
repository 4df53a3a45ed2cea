//! The hash by which the RW notices that a request id is reused for another write.
//!
//! Receipts store it, so its value for a given write must never change.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::commit::{Commit, Condition, Operation};
use crate::retention::RetentionPolicy;
use crate::shard_write::{Action, ShardWrite};
use crate::{Lsn, Seqno, ShardName};

/// A hash of a write's contents. It omits the commit mode and the deadline, which a repetition may change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint(pub(super) u64);

impl Fingerprint {
    /// That of a compare-and-set.
    pub fn of_compare_and_set(shard: &ShardName, expected: Option<Seqno>, data: &[u8]) -> Fingerprint {
        Fingerprint(1).item(0, expected.map_or(u64::MAX, Seqno::get), shard.as_str()).bytes(data)
    }

    /// That of a shard's first write at `seqno`.
    pub fn of_begin(shard: &ShardName, seqno: Seqno, data: &[u8]) -> Fingerprint {
        Fingerprint(2).item(0, seqno.get(), shard.as_str()).bytes(data)
    }

    /// That of a shard write.
    pub fn of_shard_write(write: &ShardWrite) -> Fingerprint {
        let (action, precondition, heads) = write.codes();
        let cut = if let Action::Truncate(cut) = write.action { cut.get() } else { 0 };
        let start = Fingerprint(3).item(precondition << 4 | action, cut, write.shard.as_str());
        let start = heads.iter().fold(start, |hash, head| hash.bytes(&head.get().to_le_bytes()));
        write.data().map_or(start, |data| start.bytes(data))
    }

    /// That of an atomic commit.
    pub fn of_commit(commit: &Commit) -> Fingerprint {
        Fingerprint::of_commit_since(commit, |since| since)
    }

    /// That of a commit whose prefix conditions have other LSNs.
    pub(crate) fn of_commit_since(commit: &Commit, replace: fn(Lsn) -> Lsn) -> Fingerprint {
        let conditions = commit.conditions.iter().fold(Fingerprint(4), |hash, condition| {
            let (code, number) = match condition {
                Condition::Head { expected, .. } => (1, expected.map_or(u64::MAX, Seqno::get)),
                Condition::Version { lsn, .. } => (2, lsn.get()),
                Condition::PrefixUnchanged { since, .. } => (3, replace(*since).get()),
            };
            hash.item(code << 4, number, condition.name())
        });
        commit.operations.iter().fold(conditions, |hash, operation| {
            let (code, seqno) = match operation {
                Operation::Append { .. } => (1, Seqno::ZERO),
                Operation::Begin { seqno, .. } => (2, *seqno),
                Operation::Truncate { cut, .. } => (3, *cut),
                Operation::Delete { .. } => (4, Seqno::ZERO),
                Operation::Recreate { seqno, .. } => (5, *seqno),
            };
            hash.item(code, seqno.get(), operation.shard().as_str()).bytes(operation.data())
        })
    }

    /// That of setting or removing a retention policy.
    pub fn of_retention(policy: &RetentionPolicy, removes: bool) -> Fingerprint {
        let start = Fingerprint(5).item(removes.into(), 0, &policy.prefix);
        let start = policy.tombstone_age_ms.map_or(start, |age| start.item(2, age, ""));
        let limits = [policy.max_entries, policy.max_bytes, policy.max_age_ms];
        limits.iter().fold(start, |hash, limit| hash.item(limit.is_some().into(), limit.unwrap_or(0), ""))
    }

    fn item(self, code: u8, number: u64, name: &str) -> Fingerprint {
        self.bytes(&(u128::from(code) << 64 | u128::from(number)).to_le_bytes()).bytes(name.as_bytes())
    }

    fn bytes(self, bytes: &[u8]) -> Fingerprint {
        Fingerprint(xxh3_64_with_seed(bytes, self.0))
    }

    /// I5: the fingerprint of a commit without the LSNs of its prefix conditions. `None` if it has no such condition.
    pub fn of_unguarded(commit: &Commit) -> Option<Fingerprint> {
        let is_guard = |condition: &Condition| matches!(condition, Condition::PrefixUnchanged { .. });
        commit.conditions.iter().any(is_guard).then(|| Fingerprint::of_commit_since(commit, |_| Lsn::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::shard_write::Precondition;

    #[test]
    fn fingerprints_distinguish_writes_and_never_change() {
        let mut all = Vec::new();
        for (name, data, seqno) in [("a", "bc", Seqno::ZERO), ("ab", "c", Seqno::MAX)] {
            let (shard, data) = (&ShardName::new(name).unwrap(), bytes::Bytes::from(data));
            all.extend([None, Some(seqno)].map(|head| Fingerprint::of_compare_and_set(shard, head, &data)));
            all.push(Fingerprint::of_begin(shard, seqno, &data));
            let adding = [Action::Append, Action::Put, Action::Recreate].map(|action| action(data.clone()));
            for action in adding.into_iter().chain([Action::Truncate(seqno), Action::Delete]) {
                let mut write = ShardWrite::new(shard, action);
                all.push(Fingerprint::of_shard_write(&write));
                for precondition in
                    [Precondition::Absent, Precondition::Exists, Precondition::HeadIn(vec![seqno])]
                {
                    write.precondition = Some(precondition.into());
                    all.push(Fingerprint::of_shard_write(&write));
                }
            }
            let commits = [
                Commit::new().if_head(shard, Some(seqno)),
                Commit::new().if_version(shard, Lsn::ZERO),
                Commit::new().if_prefix_unchanged(name, Lsn::ZERO),
                Commit::new().append(shard, data.clone()),
                Commit::new().begin(shard, seqno, data.clone()),
                Commit::new().recreate(shard, seqno, data),
                Commit::new().truncate(shard, seqno),
                Commit::new().delete(shard),
            ];
            all.extend(commits.iter().map(Fingerprint::of_commit));
            all.extend(
                [false, true].map(|removes| Fingerprint::of_retention(&RetentionPolicy::new(name), removes)),
            );
        }
        let distinct: HashSet<u64> = all.iter().map(|fingerprint| fingerprint.0).collect();
        assert_eq!(distinct.len(), all.len());
        assert_eq!(distinct.into_iter().fold(0, u64::wrapping_add), 14_942_148_720_401_914_653);
    }
}
