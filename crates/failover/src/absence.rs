//! Which members an RW records as absent (F17).

use uuid::Uuid;

/// The members to record, in the order of `detached`. Those in `long_detached` were detached at the previous check too.
///
/// A recorded member counts toward commits again only after a disk write. So none is added unless the `confirming` ROs
/// meet the commit mode, which waits for `needed`. With `local`, a promotion has no use for the record.
pub fn next_absentees(
    recorded: &[Uuid],
    detached: &[Uuid],
    long_detached: &[Uuid],
    confirming: usize,
    needed: usize,
) -> Vec<Uuid> {
    let commits_without_them = needed > 0 && confirming >= needed;
    let is_absent =
        |node: &&Uuid| recorded.contains(node) || (commits_without_them && long_detached.contains(node));
    detached.iter().filter(is_absent).copied().collect()
}
