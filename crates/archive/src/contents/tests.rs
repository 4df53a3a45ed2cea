use headwater_protocol::Epoch;
use uuid::Uuid;

use super::*;

const A: Uuid = Uuid::from_u128(1);
const B: Uuid = Uuid::from_u128(2);

fn epoch(epoch: u64, node: Uuid, start: u64, previous_end: u64) -> EpochStart {
    EpochStart {
        epoch: Epoch::new(epoch),
        start: Lsn::new(start),
        previous_end: Lsn::new(previous_end),
        previous_chain: 0,
        lease_ms: 0,
        node,
        id: None,
    }
}

/// A reigned first and was passed over at 800; B begins at 4,000.
pub(crate) fn history() -> History {
    History(vec![epoch(1, A, 0, 0), epoch(2, B, 4000, 800)])
}

pub(crate) fn contents(objects: &[(EpochDir, &str, u64)]) -> Contents {
    let mut contents = Contents::default();
    for (dir, name, size) in objects {
        let (location, last_modified) = (Path::from(format!("some/where/{dir}/{name}")), Default::default());
        let listed = ObjectMeta { location, last_modified, size: *size, e_tag: None, version: None };
        if let Some(object) = Object::of(listed) {
            contents.add(*dir, object);
        }
    }
    contents.sorted()
}

fn ranges(contents: &Contents, from: u64) -> (Vec<(u64, u64)>, u64) {
    let (stretches, end) = contents.log_from(&history(), Lsn::new(from));
    (stretches.iter().map(|s| (s.from.get(), s.to.get())).collect(), end.get())
}

pub(crate) const IN_A: EpochDir = EpochDir { epoch: Epoch::new(1), node: A, id: None };
pub(crate) const IN_B: EpochDir = EpochDir { epoch: Epoch::new(2), node: B, id: None };

#[test]
fn records_of_a_superseded_rw_are_not_part_of_the_log() {
    let contents = contents(&[
        (IN_A, "00-1.log", 480),
        (IN_A, "480-1.log", 1000),
        (IN_B, "4000-2.log", 160),
        (EpochDir { node: A, ..IN_B }, "4000-2.log", 999),
        (IN_A, "200-640-5.checkpoint", 7),
        (IN_A, "200-960-6.checkpoint", 7),
        (IN_A, "9000-9000-8.checkpoint", 7),
        (EpochDir { node: A, ..IN_B }, "4000-4104-7.checkpoint", 7),
    ]);
    assert_eq!(ranges(&contents, 0), (vec![(0, 480), (480, 800), (4000, 4160)], 4160));
    assert_eq!(contents.log_end(&History(history().0[..1].into())), Lsn::new(1480));
    let history = history();
    let checkpoints: Vec<_> = contents.checkpoints_of(&history).map(|c| c.time_ms).collect();
    assert_eq!(checkpoints, [5]);
}

#[test]
fn the_next_rw_continues_the_log_of_the_previous_rw() {
    let contents = contents(&[(IN_A, "0-1.log", 480), (IN_A, "480-2.log", 320), (IN_B, "4000-2.log", 160)]);
    assert_eq!(ranges(&contents, 104), (vec![(104, 480), (480, 800), (4000, 4160)], 4160));
}

#[test]
fn a_gap_ends_the_readable_range() {
    let contents = contents(&[(IN_A, "0-1.log", 480), (IN_A, "488-1.log", 312), (IN_B, "4000-2.log", 160)]);
    assert_eq!(ranges(&contents, 0), (vec![(0, 480)], 480));
    assert_eq!(ranges(&contents, 488), (vec![(488, 800), (4000, 4160)], 4160));
    assert_eq!(ranges(&contents, 4160), (vec![], 4160));
    assert_eq!(contents.log_end(&history()), Lsn::new(4160));
}

#[test]
fn objects_with_unknown_names_are_ignored() {
    let contents =
        contents(&[(IN_A, "0.log", 8), (IN_A, "x-1.log", 8), (IN_A, "1-2-3.log", 8), (IN_A, "log", 8)]);
    assert!(contents.dirs.is_empty());
}

#[test]
fn overlapping_uploads_are_read_once() {
    let contents = contents(&[
        (IN_A, "0-00000080.log", 80),
        (IN_A, "0-00000160.log", 160),
        (IN_A, "80-00000160.log", 160),
    ]);
    assert_eq!(ranges(&contents, 0), (vec![(0, 160), (160, 240)], 240));
}

#[test]
fn gaps_include_truncated_objects_but_not_the_jump_between_epochs() {
    let contents = contents(&[
        (IN_A, "80-00000000000001000000.log", 80),
        (IN_A, "480-00000320.log", 320),
        (IN_B, "4000-00000160.log", 100),
    ]);
    let gaps = |from, to| {
        let gaps = contents.gaps(&history(), Lsn::new(from)..Lsn::new(to));
        Vec::from_iter(gaps.iter().map(|gap| (gap.start.get(), gap.end.get())))
    };
    assert_eq!(gaps(0, contents.log_end(&history()).get()), [(0, 80), (160, 480), (4096, 4160)]);
    assert_eq!(gaps(96, 200), [(160, 200)]);
    assert_eq!(gaps(800, 4096), []);
}
