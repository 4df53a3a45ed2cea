//! An export restores the cluster exactly.

use bytes::Bytes;
use headwater_client::Seqno;
use headwater_protocol::limits::{ENTRY_BYTES_MAX_DEFAULT, SHARD_NAME_BYTES_MAX};
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::PG_LISTEN;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use tempfile::TempDir;

use super::{contents, create, succeed};

/// Names that are also directory names.
const PLAIN: &[&str] = &[
    "a",
    "A",
    "a%2Fb",
    "a\\b",
    " ",
    "-",
    "...",
    "\n\x1b",
    "é",
    "e\u{301}",
    "0.json",
    "d=1",
    "_delta_log",
    "_headwater-export",
    "_headwater-export1.json",
    ".unfinished-abcdef",
];
const SPECIAL: &[&str] =
    &[".", "..", "/", "a/", "a/b", "a//b", "../x", "\0", "t/_delta_log", "_headwater-export2/0"];

/// Replaces `source` with a cluster restored from its export, and compares the two.
async fn round_trip(source: Cluster, flags: &[(&'static str, &str)]) -> (Cluster, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let expected = contents(&source).await;
    assert_eq!(succeed(&source, dir.path(), &["export", "."])["exported"], expected.len());
    drop(source);
    let target = Cluster::start(flags, &[]).await;
    for outcome in ["imported", "already_there"] {
        let report = succeed(&target, dir.path(), &["import", "."]);
        assert!(report[outcome] == expected.len() && report["verified"] == true, "{report}");
        assert!(report["ignored"] == 0 && report["warnings"][0].is_null(), "{report}");
    }
    assert!(contents(&target).await == expected, "the restored cluster differs");
    (target, dir)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_cluster() {
    round_trip(Cluster::start(&[], &[]).await, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_names() {
    let source = Cluster::start(&[], &[]).await;
    let client = source.rw.unrecorded_client().await;
    let long = [255, 256, SHARD_NAME_BYTES_MAX].map(|bytes| "n".repeat(bytes));
    for name in [PLAIN, SPECIAL, &long.each_ref().map(String::as_str)].concat() {
        create(&client, name, 0, &[name.to_owned().into()]).await;
    }
    let (_, dir) = round_trip(source, &[]).await;
    for name in [PLAIN, &[&long[0]]].concat() {
        let file = dir.path().join(name).join("00000000000000000000.json");
        assert_eq!(std::fs::read_to_string(file).unwrap(), name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_and_largest_entries_up_to_the_last_seqno() {
    let flags = [("entry-bytes-max", "16MiB"), ("ring-bytes", "64MiB"), ("segment-bytes", "16MiB")];
    let source = Cluster::start(&flags, &[]).await;
    let entries = [Bytes::new(), vec![0xff; ENTRY_BYTES_MAX_DEFAULT].into(), Bytes::new()];
    create(
        &source.rw.unrecorded_client().await,
        &"n".repeat(SHARD_NAME_BYTES_MAX),
        Seqno::MAX.get() - 2,
        &entries,
    )
    .await;
    round_trip(source, &flags).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_tables() {
    let flags = [PG_LISTEN];
    let source = Cluster::start(&flags, &[]).await;
    let columns = "(shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number))";
    let client = source.rw.sql().await;
    for statement in [
        "CREATE SCHEMA s",
        &format!("CREATE TABLE s.t {columns}"),
        &format!("CREATE TABLE unused {columns}"),
        "INSERT INTO s.t VALUES ('a', 0, 'one')",
    ] {
        client.batch_execute(statement).await.unwrap();
    }
    let (target, _) = round_trip(source, &flags).await;
    let client = target.rw.sql().await;
    let row = client.query_one("SELECT data FROM s.t WHERE shard = 'a'", &[]).await.unwrap();
    assert_eq!(row.get::<_, &[u8]>(0), b"one");
    client.batch_execute("INSERT INTO unused VALUES ('a', 0, 'two')").await.unwrap();
}

fn name() -> impl Strategy<Value = String> {
    let known = select([PLAIN, SPECIAL].concat()).prop_map(String::from);
    vec(prop_oneof![4 => known, 1 => "(?s).{1,4}", 1 => "[ab]{250,260}"], 1..4)
        .prop_map(|parts| parts.concat())
}

/// The first seqno, the entries, and the number of entries to truncate.
fn log() -> impl Strategy<Value = (u64, Vec<Bytes>, u64)> {
    vec(vec(any::<u8>(), 0..20).prop_map(Bytes::from), 1..5).prop_flat_map(|entries| {
        let count = entries.len() as u64;
        let highest = Seqno::MAX.get() + 1 - count;
        (prop_oneof![Just(0), Just(highest), 0..highest], Just(entries), 0..count)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, max_shrink_iters: 8, failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_cluster(shards in btree_map(name(), log(), 1..60)) {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let source = Cluster::start(&[], &[]).await;
            let client = source.rw.unrecorded_client().await;
            for (name, (first, entries, truncated)) in &shards {
                let shard = create(&client, name, *first, entries).await;
                client.truncate(&shard, Seqno::new(first + truncated).unwrap()).await.unwrap();
            }
            round_trip(source, &[]).await;
        });
    }
}
