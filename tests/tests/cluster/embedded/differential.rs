//! Compares every read with the RW's, and its route with `docs/guides/embedded.md`.

use std::cell::Cell;

use fastrand::Rng;
use headwater_protocol::limits::{HEADS_MAX, SHARD_NAME_BYTES_MAX};
use headwater_tests::kit::shard;

use super::*;
use crate::fixtures::embedded::{counts, over, start};

const NAMES: [&str; 6] = ["a", "a/1", "a/2", "a/3", "b/1", "c/1"];

async fn write(rw: &Client, rng: &mut Rng) {
    let [name, other] = &[(); 2].map(|()| shard(rng.choice(NAMES).unwrap()));
    let info = rw.bounds(std::slice::from_ref(name), Strong).await.unwrap().shards.remove(0);
    let cut =
        Seqno::new(info.as_ref().map_or(3, |info| info.head.get()).saturating_sub(rng.u64(..5))).unwrap();
    let data = bytes::Bytes::from(vec![rng.u8(..); rng.usize(..20)]);
    let pair = Commit::new().append(name, data.clone()).append(other, data.clone());
    let result = match (info.map(|info| info.deleted), rng.u8(..10)) {
        (None, _) => rw.begin(name, cut, data).await.map(drop),
        (Some(true), _) => rw.recreate(name, data).await.map(drop),
        (_, 0) => rw.delete(name).await.map(drop),
        (_, 1) => rw.truncate(name, cut).await.map(drop),
        (_, 2) => rw.commit(&pair.truncate(name, cut)).await.map(drop),
        (_, 3) => rw.commit(&pair.delete(name)).await.map(drop),
        (_, 4) => rw.commit(&pair).await.map(drop),
        _ => rw.append(name, data).await.map(drop),
    };
    if let Err(error) = result {
        assert!(error.is_shard_deleted(), "{error}");
    }
}

/// Runs each kind of read once, with random arguments and levels.
async fn compare(replica: &Replica, keep: &ReplicaOptions, rw: &Client, rng: &mut Rng) {
    let all = rw.list("", "", 100, Strong).await.unwrap().shards;
    let find = |name: &ShardName| all.iter().find(|info| info.name == *name);
    let has =
        |name: &str| keep.prefixes.is_empty() || keep.prefixes.iter().any(|prefix| name.starts_with(prefix));
    // The oldest kept seqno, if `newest` may have dropped entries before it.
    let oldest = |name: &ShardName| {
        let info = find(name)?;
        (info.head.get() + 1).checked_sub(keep.newest?).filter(|oldest| *oldest >= info.lo.get().max(1))
    };
    let (name, limit) = (&shard(rng.choice(NAMES).unwrap()), rng.choice([0, 1, 2, 3, u32::MAX]).unwrap());
    let from =
        Seqno::new(find(name).map_or(2, |info| info.head.get() + 2).saturating_sub(rng.u64(..8))).unwrap();
    let count = if rng.u8(..40) == 0 { HEADS_MAX + 1 } else { rng.usize(..4) };
    let names = &(0..count).map(|_| shard(rng.choice(NAMES).unwrap())).collect::<Vec<_>>();
    let long = &*"a/".repeat(SHARD_NAME_BYTES_MAX);
    let [prefix, after] =
        [(); 2].map(|()| rng.choice(["", "", "a", "a/", "a/1", "c/", "a/\0", long]).unwrap());

    macro_rules! check {
        ($read:ident($($argument:expr),*), [$($field:ident),*], |$found:pat_param| $is_local:expr) => {{
            let lsn = rw.position();
            let levels = [Strong, AtLeast(lsn), Bounded(Duration::ZERO), Bounded(PATIENCE), Eventual];
            let level = rng.choice(levels).unwrap();
            let (session, (local, remote)) = (replica.session(), counts(replica.status()));
            if [Bounded(PATIENCE), Eventual].contains(&level) {
                session.client().unwrap().observe(lsn);
            }
            let actual = session.$read($($argument,)* level).await.map(|found| ($(found.$field,)*));
            let expected = rw.$read($($argument,)* Strong).await;
            let is_local = u64::from(expected.as_ref().is_ok_and(|$found| $is_local));
            assert_eq!(
                (actual, counts(replica.status())),
                (expected.map(|found| ($(found.$field,)*)), (local + is_local, remote + 1 - is_local)),
                "{}{:?} at {level:?} with {keep:?}", stringify!($read), ($($argument,)*)
            );
        }};
    }
    let is_kept = has(name.as_str());
    let are_complete = names.iter().all(|name| has(name.as_str()));
    let has_names = has(prefix) && prefix != long && after != long;
    // This learns the sizes that truncates have made unknown.
    let kept = Vec::from_iter(NAMES.into_iter().filter(|name| has(name)).map(shard));
    assert_eq!(
        replica.bounds(&kept, Strong).await.unwrap().shards,
        rw.bounds(&kept, Strong).await.unwrap().shards
    );
    let has_tail = oldest(name).is_none() || Some(limit.into()) < keep.newest;
    check!(head(name), [entry], |_| is_kept);
    check!(scan(name, from, limit), [entries, more], |_| is_kept && Some(from.get()) >= oldest(name));
    check!(tail(name, limit), [entries, more], |_| is_kept && has_tail);
    check!(heads(names), [shards], |_| are_complete);
    check!(bounds(names), [shards], |_| are_complete);
    check!(shards(prefix, after, limit), [names, more], |_| has_names);
    check!(list(prefix, after, limit), [shards, more], |_| has_names);
    check!(list_with_deleted(prefix, after, limit), [shards, more], |_| has_names);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_equals_the_rws() {
    let (cluster, rw) = start(&[("fsync", "off")]).await;
    let (rng, mut replicas) = (&mut Rng::with_seed(34), Vec::new());
    // It takes a while to copy, so writes fall between the shards before and after it.
    let ballast = (0..200).fold(Commit::new(), |commit, _| commit.append(&shard("a/2-ballast"), ""));
    for transport in [Choice::Shm, Choice::Tcp, Choice::Shm] {
        let is_writing = Cell::new(!replicas.is_empty());
        let opens = async {
            for (prefixes, newest) in [("", None), ("a/ c/", None), ("", Some(1)), ("a/ a/1", Some(3))] {
                let mut keep = over(transport);
                (keep.prefixes, keep.newest) =
                    (prefixes.split_whitespace().map(Into::into).collect(), newest);
                replicas.push((open(&cluster.rw, keep.clone()).await, keep));
            }
            is_writing.set(false);
        };
        tokio::join!(opens, async {
            let rng = &mut rng.fork();
            while is_writing.get() {
                write(&rw, rng).await;
            }
        });
        for _ in 0..20 {
            for (replica, keep) in &replicas {
                compare(replica, keep, &rw, rng).await;
                write(&rw, rng).await;
            }
            rw.commit(&ballast).await.map(drop).unwrap();
        }
    }
}
