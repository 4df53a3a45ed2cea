//! A state that offloads to other nodes' layers equals one that keeps everything in memory.

use std::collections::BTreeMap;

use fastrand::Rng;
use headwater_protocol::retention::RetentionPolicy;
use headwater_shard_log::retention::{self, Plan};

use super::*;
use crate::support::archive::{self, Archive, assert_files_match};

const STEPS: usize = 500;

/// How often each case that the test must reach has occurred.
#[derive(Default, Debug)]
struct Coverage(BTreeMap<&'static str, u32>);

impl Coverage {
    fn count(&mut self, case: &'static str, has_occurred: bool) {
        *self.0.entry(case).or_default() += u32::from(has_occurred);
    }
}

fn open(dir: TempDir, archive: &Arc<Archive>, is_rw: bool) -> Node {
    let node = Node::open_with(dir, Limits::default().offloading(Some(0)));
    node.store.offloading.attach(archive.clone(), is_rw);
    node
}

fn stubs(node: &Node) -> Vec<Arc<Layer>> {
    node.store.layers().iter().filter(|layer| layer.is_offloaded()).cloned().collect()
}

/// Replaces a random file or stub with a random cover of its range.
fn offload(node: &Node, archive: &Archive, random: &mut Rng, coverage: &mut Coverage) {
    let (before, end) = (node.store.layers(), node.store.end());
    let Some(old) = random.choice(before.iter()) else { return };
    let (names, gaps) =
        layers::cover(archive.names().into_iter().filter(|_| random.bool()), old.name.range());
    if gaps.is_empty() {
        archive::offload(&node.store, old, &names).unwrap();
        assert!(!node.store.has(old));
        let after = node.store.layers();
        coverage.count("same name", names == [old.name]);
        coverage.count("split", after.len() > before.len());
        coverage.count("containing", after.len() < before.len());
        coverage.count("overlapping", after.windows(2).any(|pair| pair[1].name.from < pair[0].name.to));
        coverage.count("past the end", node.store.end() > end);
        coverage.count("earlier horizon", names[0].horizon < old.name.horizon);
        coverage.count("later horizon", names[0].horizon > old.name.horizon);
    }
}

fn assert_same_cuts(node: &Node, model: &ShardLog, now_ms: u64, random: &mut Rng, coverage: &mut Coverage) {
    let mut policy = RetentionPolicy::new("");
    if random.bool() {
        policy.max_bytes = Some(random.u64(1..8000));
    } else {
        policy.max_age_ms = Some(random.u64(1..now_ms));
    }
    let limits = retention::Limits::new(&policy, now_ms, 0, Lsn::new(u64::MAX));
    let cuts = |log: &ShardLog| {
        let names = log.shards("", None, u32::MAX).0;
        let mut plans = Vec::from_iter(names.iter().filter_map(|name| Plan::new(log, name, limits)));
        retention::complete(log, &mut plans, u64::MAX, &|| false).unwrap();
        Vec::from_iter(
            plans.iter().filter_map(|plan| Some((plan.shard.clone(), plan.cut()?, plan.is_partial()))),
        )
    };
    let (found, expected) = (cuts(&node.log), cuts(model));
    assert_eq!(found.len(), expected.len(), "{policy:?}: {found:?}, not {expected:?}");
    for ((shard, cut, is_partial), (_, expected, _)) in found.into_iter().zip(expected) {
        assert!(
            cut == expected || (is_partial && cut < expected),
            "{policy:?}, {shard}: {cut}, not {expected}"
        );
        let entries = model.read(shard.as_str(), resident).unwrap();
        let lsn = entries.iter().find(|(entry, _)| entry.seqno == cut).unwrap().1.lsn();
        let is_offloaded = node.store.layer_after(lsn).is_some_and(|layer| layer.is_offloaded());
        coverage.count("cut in an offloaded layer", !is_partial && is_offloaded);
    }
}

fn run(seed: u64, coverage: &mut Coverage) {
    let (mut random, archive) = (Rng::with_seed(seed), Arc::new(Archive::default()));
    let (steps, model) = (workload(seed, STEPS, [15, 60, 200][seed as usize % 3]).0, ShardLog::new());
    let (mut node, peers) = (open(tempfile::tempdir().unwrap(), &archive, true), [Node::new(), Node::new()]);
    let (mut applied, mut written) = (0, None);
    for end in (50..=STEPS).step_by(15) {
        println!("seed {seed}, {end} steps");
        replay(&model, &steps, applied..end);
        for node in peers.iter().chain([&node]) {
            node.apply(&steps, applied..end);
            if random.bool() {
                node.worker.evict_to(lsn(end - random.usize(1..25))).unwrap();
            }
            if random.u8(..4) == 0 {
                let before = stubs(node).len();
                node.worker.compact().unwrap();
                coverage.count("compacted stub", stubs(node).len() < before);
            }
            archive.upload(node.dir.path());
        }
        applied = end;
        (0..random.u8(..4)).for_each(|_| offload(&node, &archive, &mut random, coverage));
        match (random.u8(..8), &written) {
            (0, _) => random.choice(stubs(&node)).iter().for_each(|stub| archive.recall(&node.store, stub)),
            // Like the stubs of a new RO.
            (1, _) => stubs(&node).iter().for_each(|stub| fs::write(&stub.path, "").unwrap()),
            (2, _) | (_, None) => written = Some((checkpoint_of(&node, end).path, end)),
            (3, Some((path, from))) => {
                node = open(node.dir, &archive, random.bool());
                checkpoint::load(path, &node.log).unwrap();
                node.apply(&steps, *from..end);
                coverage.count("reopened with stubs", !stubs(&node).is_empty());
            }
            _ => {}
        }
        assert_same_cuts(&node, &model, end as u64, &mut random, coverage);
        feed::assert_complete(&node.log, &steps[..end], &mut random);
        assert_equal(&node, &model);
        assert_files_match(&node.store);
    }
    node.worker.compact().unwrap();
    assert_eq!(node.log.data_bytes(), model.data_bytes());
}

/// `SEEDS` overrides the number of seeds.
#[test]
fn h3_any_archived_layers_of_a_range_give_the_same_scans_feeds_and_retention() {
    let mut coverage = Coverage::default();
    let seeds = std::env::var("SEEDS").map_or(6, |seeds| seeds.parse().unwrap());
    (0..seeds).for_each(|seed| run(seed, &mut coverage));
    assert!(coverage.0.len() == 10 && coverage.0.values().all(|count| *count >= 3), "{coverage:?}");
}
