//! What the nodes need of receipts.

use crate::commit::{Commit, Condition};
use crate::error::{BEFORE_DELETED_HEAD, SHARD_DELETED};
use crate::receipt::{Fingerprint, WriteResult, producer};
use crate::text::Name;
use crate::{Error, Lsn, ShardName};

const OPERATION: &str = "the commit's operation at index ";
const BEFORE_SHARD: &str = ", on shard ";
const AFTER_SHARD: &str = ", failed: ";
/// Stands for an erased name.
const ERASED: &str = "(erased)";

/// The error of a commit whose operation at `index` does not fit its shard. `why` must not name the shard.
pub fn operation_failed(index: usize, shard: &ShardName, why: &str) -> Error {
    let shard = Name(shard.as_str());
    Error::InvalidArgument(format!("{OPERATION}{index}{BEFORE_SHARD}{shard}{AFTER_SHARD}{why}"))
}

/// Removes the shard's name from an error that a receipt can hold (X5).
pub fn erase_shard_name(error: &mut Error) {
    let Error::InvalidArgument(text) = error else { return };
    let (before, after) = if text.starts_with(SHARD_DELETED) {
        (": ", BEFORE_DELETED_HEAD)
    } else if text.starts_with(OPERATION) {
        (BEFORE_SHARD, AFTER_SHARD)
    } else {
        return;
    };
    // The end is searched backwards, because the name can contain any text.
    if let Some((start, _)) = text.split_once(before)
        && let Some((_, end)) = text.rsplit_once(after)
    {
        *text = format!("{start}{before}{ERASED}{after}{end}");
    }
}

/// The name of the shard that a producer has written to, if `data` is its receipt.
pub fn shard_of_receipt(data: &[u8]) -> Option<String> {
    producer::Receipt::parse(data).map(|receipt| receipt.shard)
}

/// The [`Error::id_reused`] that tells what became of the other write, whose receipt at `lsn` has `result`.
pub fn id_used_by(result: &WriteResult, lsn: Lsn) -> Error {
    let outcome = match result {
        WriteResult::One(_) | WriteResult::Commit(_) => {
            format!("The other one committed at LSN {lsn}; use a new id only to write again")
        }
        _ => "The other one failed and wrote nothing; use a new id to try again".into(),
    };
    match Error::id_reused() {
        Error::InvalidArgument(text) => Error::InvalidArgument(format!("{text}. {outcome}")),
        error => error,
    }
}

/// I5: the fingerprint of a commit without the LSNs of its prefix conditions. `None` if it has no such condition.
pub fn unguarded_fingerprint(commit: &Commit) -> Option<Fingerprint> {
    let is_guard = |condition: &Condition| matches!(condition, Condition::PrefixUnchanged { .. });
    commit.conditions.iter().any(is_guard).then(|| Fingerprint::of_commit_since(commit, |_| Lsn::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seqno;

    #[test]
    fn x5_an_error_loses_any_name_and_keeps_its_meaning() {
        let head = Seqno::new(7).unwrap();
        let errors = |name: &str| {
            let name = ShardName::new(name).unwrap();
            [Error::shard_deleted(&name, head), operation_failed(3, &name, "why"), Error::UnknownShard]
        };
        for name in ["ann", "a: b ended at seqno 1, failed: c, on shard d", "é\n"] {
            let mut erased = errors(name);
            erased.iter_mut().for_each(erase_shard_name);
            assert_eq!(erased, errors(ERASED));
            assert_eq!(erased[0].deleted_head(), Some(head));
        }
    }
}
