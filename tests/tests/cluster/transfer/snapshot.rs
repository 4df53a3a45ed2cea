//! An export is the state at one LSN, whatever happens meanwhile.

use std::time::Duration;

use headwater_client::{Commit, CommitMode, Consistency, Promotion, SnapshotReader};
use headwater_protocol::Error;
use headwater_protocol::request::Request;
use headwater_tests::cluster::{self, Cluster, PATIENCE};
use headwater_tests::kit::{
    Action, ClusterExt, NodeExt, committed, interleave, options_at, seqno, shard as name,
};
use headwater_tests::proxy::{Mode, Proxy};
use serde_json::json;
use tokio::time::timeout;

use super::interleave::{Export, scanned};
use super::{LARGE_RECORDS, contents};

/// Appends two entries to each shard, so that the export must scan it.
pub(super) fn pairs(shards: &[impl AsRef<str>]) -> Commit {
    let names = shards.iter().map(|shard| name(shard.as_ref()));
    names.fold(Commit::new(), |commit, shard| commit.append(&shard, "one").append(&shard, "second"))
}

#[tokio::test(flavor = "multi_thread")]
async fn later_commits_and_shards_are_left_out() {
    let cluster = Cluster::start(LARGE_RECORDS, &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    // More than one response of the watch.
    let shards = Vec::from_iter((0..1100).map(|n| format!("s{n}")));
    let lsn = committed(&client, pairs(&shards)).await;
    let (expected, mut commits) = (contents(&cluster).await, 0);
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        if scanned(&request).is_some_and(|(shard, _)| shard.ends_with("00")) {
            commits += 1;
            committed(&client, pairs(&shards).append(&name(&format!("t{commits}")), "new")).await;
        }
        Action::Forward
    })
    .await;
    assert_eq!((&export.report["lsn"], &export.stderr[..], commits), (&json!(lsn), "", 10));
    assert!(export.contents().await == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_text_names_the_lsn() {
    let cluster = Cluster::start(&[], &[]).await;
    let lsn = committed(&cluster.rw.unrecorded_client().await, pairs(&["a"])).await;
    let output = cluster.rw.cli("export out").dir(&cluster.dir).run().await;
    assert!(output.stdout.ends_with(&format!("; snapshot at LSN {lsn}\n")), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_moves_it_to_a_later_lsn_and_only_the_difference_is_copied() {
    let z = name("z");
    for (removal, deleted) in [
        (Commit::new().truncate(&z, seqno(1)), json!(["deleted"])),
        (Commit::new().delete(&z), json!(["deleted", "z"])),
        (Commit::new().delete(&z).recreate(&z, seqno(2), "again"), json!(["deleted"])),
    ] {
        let cluster = Cluster::start(&[], &[]).await;
        let client = cluster.rw.unrecorded_client().await;
        let shards = ["cut", "deleted", "grown", "idle", "old", "recreated", "z"];
        committed(&client, pairs(&shards).delete(&name("old"))).await;
        let mut change = pairs(&["cut", "grown", "_headwater-export.json"])
            .truncate(&name("cut"), seqno(1))
            .delete(&name("deleted"))
            .delete(&name("recreated"))
            .recreate(&name("recreated"), seqno(2), "again");
        change.operations.extend(removal.operations);
        let (mut lsn, mut later_scans) = (None, Vec::new());
        let export = Export::interleaved(cluster.rw.address(), async |request| {
            match scanned(&request) {
                Some((shard, from)) if lsn.is_some() => later_scans.push(format!("{shard} {from}")),
                Some(("z", _)) => lsn = Some(committed(&client, change.clone()).await),
                _ => {}
            }
            Action::Forward
        })
        .await;
        assert_eq!((&export.report["lsn"], &export.report["deleted"]), (&json!(lsn.unwrap()), &deleted));
        assert_eq!(later_scans, ["_headwater-export.json 0", "cut 2", "grown 2"]);
        assert_eq!(export.contents().await, contents(&cluster).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_converges_although_every_scan_follows_an_append_and_a_truncation() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    committed(&client, pairs(&["a", "b"].repeat(10)).append(&name("register"), "x")).await;
    let mut states = Vec::new();
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        if scanned(&request).is_some() {
            let cut = seqno(states.len() as u64 + 1);
            let slide = |commit: Commit, shard| commit.append(shard, cut.to_string()).truncate(shard, cut);
            let shards = ["a", "b", "register"].map(name);
            let lsn = committed(&client, shards.iter().fold(Commit::new(), slide)).await;
            states.push((json!(lsn), contents(&cluster).await));
        }
        Action::Forward
    })
    .await;
    assert!(states.contains(&(export.report["lsn"].clone(), export.contents().await)), "{}", export.report);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_connection_keeps_the_pages_that_are_copied() {
    let cluster = Cluster::start(LARGE_RECORDS, &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    for byte in 0..10 {
        client.append(&name("large"), vec![byte; 1_000_000].into()).await.unwrap();
    }
    let (mut lsn, mut scans) = (None, Vec::new());
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        scans.extend(scanned(&request).map(|(_, from)| from));
        if scans.len() == 2 && lsn.is_none() {
            lsn = Some(committed(&client, pairs(&["large"]).truncate(&name("large"), seqno(7))).await);
            return Action::Disconnect;
        }
        Action::Forward
    })
    .await;
    assert_eq!((&export.report["lsn"], &scans[..]), (&json!(lsn), &[0, 8, 8][..]));
    assert!(export.contents().await == contents(&cluster).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_replica_does_not_serve_an_older_snapshot() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let proxy = Proxy::start(cluster.rw.address()).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    let client = cluster.rw.unrecorded_client().await;
    committed(&client.with_commit(CommitMode::Applied(1)), pairs(&["a"])).await;
    let (mut reads, mut lsn) = (0, None);
    let export = Export::interleaved(cluster.ros[0].address(), async |request| {
        // The first read may go to any node, so the node of the snapshot must pass its own.
        if let Request::Heads { consistency, .. } = request {
            reads += 1;
            if reads == 2 {
                proxy.set(Mode::Held);
                lsn = Some(committed(&client, pairs(&["a"])).await);
                if consistency == Consistency::Strong {
                    proxy.set(Mode::Open);
                }
            }
        }
        Action::Forward
    })
    .await;
    assert_eq!((&export.report["lsn"], &export.report["entries"]), (&json!(lsn.unwrap()), &json!(4)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_with_data_loss_does_not_mix_two_histories() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    committed(&client.with_commit(CommitMode::Flushed(1)), pairs(&["z"])).await;
    cluster.ros[0].kill();
    let [a, lost, z] = &["a", "lost", "z"].map(name);
    committed(&client, Commit::new().append(a, "old").append(lost, "old").append(z, "old")).await;
    let (rw, mut lsn) = (cluster.rw.address().to_owned(), None);
    let export = Export::interleaved(&rw, async |request| {
        if scanned(&request).is_none() {
            return Action::Forward;
        }
        // Unlike a kill, this keeps the export waiting until the new history is written.
        cluster.rw.pause();
        cluster.ros[0].start().await;
        client.promote(&Promotion { rw_is_fenced: true, ..Promotion::default() }).await.unwrap();
        let promoted = cluster::connect(cluster.ros[0].options()).await;
        lsn = Some(committed(&promoted, Commit::new().append(a, "new").append(z, "new")).await);
        cluster.rw.kill();
        Action::Disconnect
    })
    .await;
    assert_eq!(export.report["lsn"], json!(lsn.unwrap()), "{}", export.stderr);
    let data = Vec::from_iter(export.contents().await.into_values().flatten().map(|entry| entry.data));
    assert_eq!(data, ["new", "one", "second", "new"]);
    assert_eq!(export.report["deleted"], json!([]));
    assert!(export.stderr.contains("warning: the cluster lost shard lost "), "{}", export.stderr);
}

fn overloaded() -> Action {
    Action::Refuse(Error::Overloaded("this node is busy".into()))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_node_is_retried() {
    let cluster = Cluster::start(&[], &[]).await;
    let lsn = committed(&cluster.rw.unrecorded_client().await, pairs(&["a"])).await;
    let (mut watches, mut scans) = (0, 0);
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        let count = match request {
            Request::WatchPrefix { .. } => &mut watches,
            _ if scanned(&request).is_some() => &mut scans,
            _ => return Action::Forward,
        };
        *count += 1;
        if *count < 7 { overloaded() } else { Action::Forward }
    })
    .await;
    assert_eq!((&export.report["lsn"], watches, scans), (&json!(lsn), 7, 7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_stops_retrying_at_its_deadline() {
    let cluster = Cluster::start(&[], &[]).await;
    let open = async |relay: &str| {
        let client = cluster::connect(options_at(relay)).await.with_deadline(Duration::from_millis(200));
        timeout(PATIENCE, SnapshotReader::open(&client, "")).await.unwrap().err().unwrap()
    };
    let refuse = async |request| match request {
        Request::WatchPrefix { .. } => overloaded(),
        _ => Action::Forward,
    };
    let error = interleave(cluster.rw.address(), open, refuse).await;
    assert!(error.is_transient(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_page_counts_as_progress_between_lost_connections() {
    let cluster = Cluster::start(LARGE_RECORDS, &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    for byte in 0..10 {
        client.append(&name("large"), vec![byte; 1_000_000].into()).await.unwrap();
    }
    let mut scans = Vec::new();
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        let Some((_, from)) = scanned(&request) else { return Action::Forward };
        scans.push(from);
        if scans.len() % 4 == 0 { Action::Forward } else { Action::Disconnect }
    })
    .await;
    assert_eq!(
        (&export.report["lsn"], &scans[..]),
        (&json!(client.position()), &[0, 0, 0, 0, 8, 8, 8, 8][..])
    );
}
