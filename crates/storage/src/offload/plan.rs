//! Decides which of a node's layers to replace with the archive's, without I/O.

use headwater_wal::layers::{LayerName, cover};

/// The state of one of the node's layers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// A file of this size.
    Local(u64),
    /// The same, but it must stay.
    Pinned(u64),
    /// A valid stub.
    Offloaded,
    /// A stub whose object is superseded, missing or corrupt, or a file that is missing.
    Stale,
}

/// The indexes of the layers to replace, each with the `archived` layers that cover it: first the stale ones, then
/// the oldest files beyond `limit`.
pub(super) fn replacements<'a>(
    layers: &'a [(LayerName, State)],
    archived: &'a [LayerName],
    limit: Option<u64>,
) -> impl Iterator<Item = (usize, Vec<LayerName>)> + 'a {
    let (mut newer, mut excess) = (0, Vec::new());
    for (index, (_, state)) in layers.iter().enumerate().rev() {
        if let State::Local(bytes) | State::Pinned(bytes) = *state {
            newer += bytes;
            if *state == State::Local(bytes) && limit.is_some_and(|limit| newer > limit) {
                excess.push(index);
            }
        }
    }
    let stale = (0..layers.len()).filter(|index| layers[*index].1 == State::Stale);
    stale.chain(excess.into_iter().rev()).filter_map(|index| {
        let range = layers[index].0.range();
        let overlapping = archived.iter().filter(|name| name.from < range.end && range.start < name.to);
        let (names, gaps) = cover(overlapping.copied(), range.clone());
        gaps.is_empty().then_some((index, names))
    })
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;

    use super::State::*;
    use super::*;

    fn name(from: u64, to: u64) -> LayerName {
        LayerName::new(Lsn::new(from)..Lsn::new(to), Lsn::new(to), 0)
    }

    #[test]
    fn a1_only_the_oldest_files_that_the_archive_covers_are_offloaded() {
        let states = [Offloaded, Local(5), Stale, Pinned(5), Local(5), Local(5), Local(5)];
        let layers = Vec::from_iter((0..).step_by(10).map(|from| name(from, from + 10)).zip(states));
        let archived = [name(0, 15), name(15, 45), name(46, 70)];
        let plan = |limit| {
            Vec::from_iter(replacements(&layers, &archived, limit).map(|(index, by)| (index, by.len())))
        };
        assert_eq!(plan(None), [(2, 1)]);
        assert_eq!(plan(Some(25)), [(2, 1)]);
        assert_eq!(plan(Some(10)), [(2, 1), (1, 2)]);
        assert_eq!(plan(Some(0)), [(2, 1), (1, 2), (5, 1), (6, 1)]);
    }
}
