use super::*;
use crate::contents::tests::{IN_A, IN_B, history};
use crate::names::EpochDir;

/// From the start, end, horizon and MiB.
fn layer([from, to, horizon, mib]: [u64; 4]) -> ArchivedLayer {
    let name = LayerName::new(Lsn::new(from)..Lsn::new(to), Lsn::new(horizon), 0);
    ArchivedLayer { name, bytes: mib << 20, dir: IN_A }
}

#[test]
fn a_layer_counts_only_if_the_history_has_its_epoch_and_horizon() {
    let is_valid = |dir, horizon| ArchivedLayer { dir, ..layer([0, 8, horizon, 1]) }.is_in(&history());
    let horizons = [800, 808, 4008];
    assert_eq!(horizons.map(|horizon| is_valid(IN_A, horizon)), [true, false, false]);
    assert_eq!(horizons.map(|horizon| is_valid(IN_B, horizon)), [true, false, true]);
    assert!(!is_valid(EpochDir { node: IN_A.node, ..IN_B }, 800));
}

#[test]
fn deleting_superseded_layers_loses_no_later_point() {
    let ranges = [(0, 1), (1, 2), (2, 3), (0, 2), (1, 3), (0, 3)];
    let all = Vec::from_iter(
        ranges.iter().flat_map(|(from, to)| [4, 5].map(|horizon| layer([*from, *to, horizon, 1]))),
    );
    let mut deleted = 0;
    for subset in 0..1 << all.len() {
        let layers = Vec::from_iter((0..all.len()).filter(|i| subset >> i & 1 == 1).map(|i| all[i].clone()));
        for [pruned, restored] in [[4, 4], [4, 5], [5, 5]].map(|lsns| lsns.map(Lsn::new)) {
            let (_, superseded) = split(&layers, pruned);
            let kept = Vec::from_iter(layers.iter().filter(|layer| !superseded.contains(layer)).cloned());
            deleted += superseded.len();
            for end in [1, 2, 3].map(Lsn::new) {
                let gap = first_gap(&layers, end, restored);
                assert_eq!(horizon(&layers, end).is_ok_and(|lsn| lsn <= restored), gap.is_none());
                match choose(&kept, Lsn::ZERO..end, restored) {
                    Ok(chosen) => assert_eq!(first_gap(&chosen, end, restored), None, "{layers:?}"),
                    Err(lost) => assert_eq!(Some(lost), gap, "{layers:?}"),
                }
            }
        }
    }
    assert!(deleted > 10_000);
}

#[test]
fn only_replacements_that_free_space_are_uploaded_and_only_once() {
    for (local, expected) in [
        (&[[0, 5, 40, 5], [5, 15, 40, 10], [15, 20, 40, 5]][..], &[][..]),
        (&[[0, 20, 40, 19]], &[]),
        (&[[0, 20, 40, 9]], &[0]),
        (&[[0, 20, 20, 9]], &[]),
        (&[[0, 5, 40, 1], [5, 15, 40, 2], [15, 20, 40, 5]], &[0, 1]),
        (&[[0, 3, 40, 1], [5, 10, 40, 1]], &[]),
    ] {
        let mut archived = vec![layer([0, 10, 30, 10]), layer([10, 20, 30, 10])];
        let sizes = Vec::from_iter(local.iter().copied().map(layer).map(|layer| (layer.name, layer.bytes)));
        assert_eq!(Vec::from_iter(replacements(&archived, &sizes)), expected, "{local:?}");
        archived.extend(expected.iter().map(|index: &usize| layer(local[*index])));
        assert!(replacements(&archived, &sizes).is_empty());
        assert_eq!(split(&archived, Lsn::new(40)).1.is_empty(), expected.is_empty());
    }
}

#[test]
fn a_hundred_thousand_layers_are_replaced_by_one() {
    let mut archived = Vec::from_iter((0..100_000).map(|from| layer([from, from + 1, from + 1, 1])));
    let merged = layer([0, 100_000, 100_000, 1]);
    let LayerName { to, .. } = merged.name;
    assert_eq!(choose(&archived, Lsn::ZERO..to, to).unwrap().len(), 100_000);
    assert_eq!(replacements(&archived, &[(merged.name, merged.bytes)]).len(), 1);
    archived.push(merged.clone());
    assert_eq!(split(&archived, to).0, [&merged]);
}

#[test]
fn x4_an_erased_layer_supersedes_one_with_a_later_horizon() {
    let mut layers = [layer([0, 8, 8, 1]), layer([0, 8, 24, 1])];
    layers[0].name = layers[0].name.with_erasure(Lsn::new(16));
    assert_eq!(split(&layers, Lsn::new(24)), (vec![&layers[0]], vec![&layers[1]]));
}
