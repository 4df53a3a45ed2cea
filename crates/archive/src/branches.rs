//! Finds the directories of other branches of the log, from their names alone (A7). No I/O.
//!
//! No marker records a divergence. It lasts exactly as long as those directories do, for every node and command.

use headwater_protocol::History;

use crate::names::EpochDir;

/// The directories that `history` neither has nor superseded by a promotion: those of a rolled-back or copied cluster,
/// or of a second RW of one epoch. Those after its last epoch are not judged.
pub(crate) fn rivals(dirs: &[EpochDir], history: &History) -> Vec<EpochDir> {
    let is_rival = |dir: &&EpochDir| {
        let next = history.0.get(history.0.partition_point(|epoch| epoch.epoch < dir.epoch));
        next.is_some_and(|next| EpochDir::of(next) != **dir && next.epoch < dir.epoch.next_term())
    };
    dirs.iter().filter(is_rival).copied().collect()
}

/// Whether `dir` may have the objects of another run of its epoch. Without ids, both runs have the same directory, and
/// the second one creates a directory with an id beside it.
pub(crate) fn is_ambiguous(dir: EpochDir, dirs: &[EpochDir]) -> bool {
    dir.id.is_none() && dirs.iter().any(|other| other.id.is_some() && EpochDir { id: None, ..*other } == dir)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use headwater_protocol::{Epoch, EpochStart, Lsn};
    use uuid::Uuid;

    use super::*;

    const TERM: u64 = Epoch::TERM;

    fn epoch((number, id): (u64, u32)) -> EpochStart {
        let (epoch, start, node) = (Epoch::new(number), Lsn::ZERO, Uuid::max());
        EpochStart {
            epoch,
            start,
            previous_end: start,
            previous_chain: 0,
            lease_ms: 0,
            node,
            id: NonZeroU32::new(id),
        }
    }

    fn dir(number_and_id: (u64, u32)) -> EpochDir {
        EpochDir::of(&epoch(number_and_id))
    }

    #[test]
    fn a7_only_a_promotion_supersedes_an_epoch() {
        let history = History([(1, 0), (2, 7), (3, 7), (2 * TERM, 7), (2 * TERM + 2, 7)].map(epoch).into());
        let own = Vec::from_iter(history.0.iter().map(EpochDir::of));
        assert_eq!(rivals(&own, &history), []);
        // A stale RW that restarted, an aborted promotion, and an RW that this node has not heard of yet.
        assert_eq!(rivals(&[(4, 8), (TERM, 8), (3 * TERM, 8)].map(dir), &history), []);
        let others = [(2, 0), (2, 8), (2 * TERM, 8), (2 * TERM + 1, 8)].map(dir);
        assert_eq!(rivals(&others, &history), others);
    }

    #[test]
    fn a7_only_a_directory_without_an_id_can_be_ambiguous() {
        let dirs = [(1, 0), (2, 0), (2, 7), (3, 7), (3, 0xabcdef01)].map(dir);
        assert_eq!(dirs.map(|dir| is_ambiguous(dir, &dirs)), [false, true, false, false, false]);
        assert_eq!(dirs.map(|dir| EpochDir::parse(&dir.to_string()).unwrap()), dirs);
    }
}
