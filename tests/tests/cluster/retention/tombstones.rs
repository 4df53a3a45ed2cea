//! T6 and T7: tombstones expire, and their names can be reused.

use std::path::PathBuf;

use headwater_client::{ChangeKind, Outcome, PrefixCursor, PrefixEvent, PrefixWatch, SnapshotReader};
use headwater_embedded::Replica;
use headwater_protocol::Lsn;
use headwater_tests::kit::flags::{FREQUENT_RETENTION, PG_LISTEN, STATE_ONLY};
use headwater_tests::kit::{ClusterExt, NodeExt, committed, seqno, shard as name};
use tokio::time::timeout;
use tokio_postgres::IsolationLevel;
use tokio_postgres::error::SqlState;

use super::*;
use crate::fixtures::erase::files_with;
use crate::fixtures::feed::{next, read, take};
use crate::fixtures::history::{SHARDS, TINY, assert_entries, assert_serves, data, fill};

fn expiring(prefix: &str) -> RetentionPolicy {
    policy(prefix).with_tombstone_age(Duration::from_millis(1))
}

async fn is_known(client: &Client, shard: &str) -> bool {
    client.bounds(&[name(shard)], Strong).await.unwrap().shards[0].is_some()
}

async fn expired(client: &Client, shard: &str) {
    eventually("the tombstone expires", async || (!is_known(client, shard).await).then_some(())).await;
}

async fn write(client: &Client, shard: &str, data: &'static str, count: usize) -> Lsn {
    committed(client, (0..count).fold(Commit::new(), |commit, _| commit.append(&name(shard), data))).await
}

async fn reuse(client: &Client, shard: &str, count: usize) {
    client.delete(&name(shard)).await.unwrap();
    expired(client, shard).await;
    write(client, shard, "new", count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t6_a_node_that_is_full_of_tombstones_takes_writes_again() {
    let mut cluster = Cluster::start_of_equals(&[TINY[0], FREQUENT_RETENTION], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let churn = async |round: u32| {
        let shards = (0..20).map(|number| name(&format!("s/{round}/{number}")));
        client
            .commit(&shards.fold(Commit::new(), |commit, shard| commit.append(&shard, "x").delete(&shard)))
            .await
    };
    let mut round = 0;
    while cluster.rw.status().await.memory.is_some_and(|memory| memory.used_bytes + 3000 < memory.quota_bytes)
    {
        _ = churn(round).await.unwrap();
        round += 1;
    }
    let append = async || client.append(&name("later"), vec![0; 5000].into()).await;
    assert!(append().await.unwrap_err().to_string().contains("--tombstone-age"));
    let policies =
        [expiring("s/"), policy("s/0/"), policy("s/1/").with_tombstone_age(Duration::from_secs(3600))];
    for policy in policies.iter().rev() {
        set(&client, policy.clone()).await;
    }
    assert_eq!(client.retention(Strong).await.unwrap().policies, policies);
    pass(&cluster.rw).await;
    append().await.unwrap();
    cluster.crash_rw().await;
    for node in cluster.nodes() {
        let client = node.reader().await;
        assert_eq!(
            join_all(["s/0/0", "s/1/0", "s/2/0"].map(|shard| is_known(&client, shard))).await,
            [true, true, false]
        );
        assert!(node.status().await.memory.unwrap().used_bytes < 20_000);
    }
    assert!(churn(0).await.is_err() && churn(2).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn t6_no_node_returns_an_earlier_entry_of_a_reused_name() {
    let flags = [
        ("evict-above", "100KiB"),
        ("checkpoint-bytes", "64KiB"),
        ("log-keep-bytes", "0"),
        FREQUENT_RETENTION,
    ];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let replica = Replica::open(cluster.rw.options(), Default::default()).await.unwrap();
    for seqno in 0..150 {
        let old = SHARDS
            .iter()
            .chain(&["gone"])
            .fold(Commit::new(), |commit, shard| commit.append(&name(shard), "old"));
        // This keeps compaction from dropping the others.
        committed(&client, old.append(&name("kept"), data("kept", seqno))).await;
    }
    cluster.all_persisted().await;
    cluster.ros[1].kill();
    set(&client, expiring("")).await;
    for shard in SHARDS.iter().chain(&["gone"]) {
        client.delete(&name(shard)).await.unwrap();
        expired(&client, shard).await;
    }
    let segment = cluster.rw.files("wal").pop().unwrap();
    let mut end = 0;
    eventually("the absent RO's log is deleted", async || {
        fill(&cluster, end..end + 4).await;
        end += 4;
        (end > 100 && !segment.exists()).then_some(())
    })
    .await;
    assert_entries("a", &replica.scan(&name("a"), seqno(0), 100, Strong).await.unwrap().entries, 0..100);
    cluster.rw.restart().await;
    cluster.ros[1].start().await;
    cluster.all_attached().await;
    for node in cluster.nodes() {
        assert!(!is_known(&node.reader().await, "gone").await);
        assert_serves(node, 0..end).await;
        let changes = read(&node.reader().await, "", FeedStart::Beginning).await;
        assert!(changes.iter().all(|(change, _)| change.data != "old" && change.kind == ChangeKind::Append));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t7_what_has_missed_a_deletion_fails_but_only_under_its_policy() {
    let cluster = Cluster::start(&[FREQUENT_RETENTION, PG_LISTEN], &[]).await;
    let client = cluster.unrecorded_client().await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set(STATE_ONLY.0, STATE_ONLY.1).start().await;
    set(&client, policy("orders/")).await;
    set(&client, expiring("")).await;
    write(&client, "jobs/1", "old", 1).await;
    let before = write(&client, "s/1", "old", 3).await;
    let (export, _) = SnapshotReader::open(&client, "s/").await.unwrap();
    let mut sql = cluster.rw.sql().await;
    let snapshot =
        sql.build_transaction().isolation_level(IsolationLevel::RepeatableRead).start().await.unwrap();
    let select = |filter| format!("SELECT data FROM consensus WHERE shard {filter}");
    assert_eq!(snapshot.query(&select("= 's/1'"), &[]).await.unwrap().len(), 3);
    client.delete(&name("jobs/1")).await.unwrap();
    reuse(&client, "s/1", 3).await;

    for filter in ["= 's/1'", "= 'jobs/1'", "LIKE 'jobs/%'"] {
        let error = snapshot.batch_execute(&format!("SAVEPOINT s; {}", select(filter))).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE), "{filter}: {error:?}");
        snapshot.batch_execute("ROLLBACK TO s").await.unwrap();
    }
    snapshot.query(&select("LIKE 'orders/%'"), &[]).await.unwrap();
    assert_eq!(export.scan(&name("s/1"), seqno(0), seqno(2)).await.unwrap(), []);
    assert!(!export.reopen(&client, "s/").await.unwrap().0.continues(&export));
    for (prefix, is_affected) in [("jobs/", true), ("orders/", false)] {
        let outcome = client.commit(&Commit::new().if_prefix_unchanged(prefix, before)).await.unwrap();
        assert_eq!(matches!(outcome, Outcome::Conflict { .. }), is_affected, "{prefix}");
        let batch = next(&mut ro.reader().await.feed(prefix, FeedStart::AfterLsn(before), Strong)).await;
        assert_eq!(
            batch.is_err_and(|error| error.to_string().contains("tombstones have expired")),
            is_affected
        );
    }
    // The WAL has the deletion, and a feed that has passed it has missed nothing.
    let (deletion, position) =
        read(&cluster.rw.reader().await, "jobs/", FeedStart::AfterLsn(before)).await.remove(0);
    assert_eq!(deletion.kind, ChangeKind::Delete);
    assert_eq!(read(&ro.reader().await, "jobs/", FeedStart::After(position)).await, []);
}

/// The next entry or deletion.
async fn event(watch: &mut PrefixWatch) -> String {
    loop {
        match timeout(PATIENCE, watch.next()).await.unwrap().unwrap() {
            Ok(PrefixEvent::Entry { shard, entry }) => {
                return format!("{shard} {} {}", entry.seqno, entry.data.escape_ascii());
            }
            Ok(PrefixEvent::Deleted { shard, .. }) => return format!("{shard} deleted"),
            Ok(_) => {}
            Err(error) => return error.to_string(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t7_a_prefix_watch_follows_a_reused_name_if_it_has_seen_the_deletion() {
    let cluster = Cluster::start(&[FREQUENT_RETENTION], &[]).await;
    let client = cluster.unrecorded_client().await;
    let mut watch = client.watch_prefix(PrefixCursor::new("s/"));
    let mut cursors = Vec::new();
    for shard in ["s/1", "s/2"] {
        write(&client, shard, "old", 1).await;
        assert_eq!(event(&mut watch).await, format!("{shard} 0 old"));
        cursors.push(watch.cursor().clone());
        client.delete(&name(shard)).await.unwrap();
        assert_eq!(event(&mut watch).await, format!("{shard} deleted"));
    }
    set(&client, expiring("s/")).await;
    expired(&client, "s/2").await;
    write(&client, "s/1", "new", 1).await;
    let mut resumed = client.watch_prefix(watch.cursor().clone());
    assert_eq!([event(&mut watch).await, event(&mut resumed).await], ["s/1 0 new"; 2]);
    assert_eq!(resumed.cursor().next_seqno(&name("s/2")), None);
    for cursor in cursors {
        let error = event(&mut client.watch_prefix(cursor)).await;
        assert!(error.contains("history"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t6_a_lagging_prefix_watch_does_not_take_a_later_shard_for_the_earlier_one() {
    let cluster = Cluster::start(&[FREQUENT_RETENTION], &[]).await;
    let client = cluster.unrecorded_client().await;
    // These fill the watch's queue, so it scans the second shard only after its reuse.
    for _ in 0..100 {
        write(&client, "s/1", "x", 100).await;
    }
    write(&client, "s/2", "old", 3).await;
    let mut watch = client.watch_prefix(PrefixCursor::new("s/"));
    event(&mut watch).await;
    client.delete(&name("s/2")).await.unwrap();
    // The node must send the tombstone within this age.
    set(&client, policy("s/").with_tombstone_age(Duration::from_secs(3))).await;
    expired(&client, "s/2").await;
    write(&client, "s/2", "new", 3).await;
    while event(&mut watch).await != "s/1 9999 x" {}
    let gap = event(&mut watch).await;
    assert!(gap.contains("truncated"), "{gap}");
    watch.skip_gap();
    for expected in ["s/2 2 old", "s/2 deleted", "s/2 0 new"] {
        assert_eq!(event(&mut watch).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t6_recovery_without_removed_entries_keeps_the_data_of_a_later_shard() {
    let mut cluster = Cluster::start(&[FREQUENT_RETENTION], &[]).await;
    let client = cluster.unrecorded_client().await;
    set(&client, expiring("")).await;
    write(&client, "s", "old", 3).await;
    reuse(&client, "s", 2).await;
    // This record shows that the earlier ones are committed.
    write(&client, "later", "x", 1).await;
    cluster.rw.kill();
    let dir = headwater_wal::DataDir::open(&cluster.rw.data_dir()).unwrap();
    let (log, ..) = dir.recover_evicting("headwater", None, 0, u64::MAX, &|_| {}).unwrap().unwrap();
    let entries = log.read("s", |shard| shard.scan(seqno(0), 9, 99).entries).unwrap();
    assert_eq!(Vec::from_iter(entries.into_iter().map(|entry| entry.data)), ["new"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn o6_a_quiet_position_passes_the_deletions_of_other_prefixes_before_they_expire() {
    let cluster = Cluster::start(&[FREQUENT_RETENTION, STATE_ONLY], &[]).await;
    let client = cluster.unrecorded_client().await;
    set(&client, policy("tenants/").with_tombstone_age(Duration::from_secs(3600))).await;
    for shard in ["tenants/a/1", "tenants/b/1", "unlimited/1"] {
        write(&client, shard, "", 1).await;
    }
    let mut open = client.feed("tenants/a/", FeedStart::Beginning, Strong);
    take(&mut open, 1).await;
    let deleted = client.delete(&name("tenants/b/1")).await.unwrap().lsn;
    let renewed = next(&mut open).await.unwrap().position;
    let caught_up = async |prefix| {
        let mut feed = client.feed(prefix, FeedStart::Beginning, Strong);
        loop {
            let batch = next(&mut feed).await.unwrap();
            if batch.caught_up {
                return batch.position;
            }
        }
    };
    let positions = [renewed, caught_up("tenants/a/").await];
    assert!(caught_up("unlimited/").await.lsn() < deleted, "a failover could invalidate it for nothing");
    set(&client, expiring("tenants/")).await;
    expired(&client, "tenants/b/1").await;
    write(&client, "tenants/a/2", "", 1).await;
    for position in positions {
        assert_eq!(read(&client, "tenants/a/", FeedStart::After(position)).await.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c5_entries_and_tombstones_expire_in_time_among_shards_that_a_pass_skips() {
    let cluster = Cluster::start(&[FREQUENT_RETENTION], &[]).await;
    let client = cluster.unrecorded_client().await;
    for first in (0..3000).step_by(100) {
        let create = |commit: Commit, n| commit.append(&name(&format!("s/{n}")), "");
        committed(&client, (first..first + 100).fold(Commit::new(), create)).await;
    }
    let age = Duration::from_secs(1);
    set(&client, policy("s/").with_max_age(age).with_max_entries(2).with_tombstone_age(age)).await;
    pass(&cluster.rw).await;
    write(&client, "s/1000", "", 1).await;
    write(&client, "s/2000", "", 5).await;
    client.delete(&name("s/500")).await.unwrap();
    expired(&client, "s/500").await;
    until(&cluster.rw, "only the heads remain", |status| status.removed_entries == 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn x5_no_receipt_keeps_an_erased_name_unreported() {
    let mut cluster = Cluster::start_of_equals(&[FREQUENT_RETENTION], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("customers/someone@example.com");
    for (sequence, shard) in (0..).zip([&shard, &name("kept")]) {
        client.append_once(&name("billing"), sequence, shard, "".into()).await.unwrap();
    }
    let late = async || {
        let misfit = Commit::new().append(&name("kept"), "").recreate(&shard, seqno(0), "");
        let append = client.with_request_id("append").append(&shard, "".into()).await.unwrap_err();
        (append.deleted_head(), client.with_request_id("commit").commit(&misfit).await.unwrap_err().code())
    };
    client.delete(&shard).await.unwrap();
    let results = late().await;
    set(&client, expiring("customers/")).await;
    expired(&client, shard.as_str()).await;
    let report = cluster.rw.cli("erase").expect_json(1).await;
    assert!(report["copies"][0]["why"].as_str().unwrap().contains("1 producer"), "{report}");

    client.truncate(&name("billing"), seqno(1)).await.unwrap();
    cluster.rw.cli("erase").expect_json(0).await;
    for node in cluster.nodes() {
        assert_eq!(files_with(&node.data_dir(), shard.as_str().as_bytes()), [] as [PathBuf; 0]);
    }
    cluster.rw.restart().await;
    assert_eq!(late().await, results);
}
