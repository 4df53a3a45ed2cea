//! Each entry's LSN and commit time (W11), through the client and the CLI.

use std::time::UNIX_EPOCH;

use headwater_client::Consistency::Strong;
use headwater_client::{
    Client, Commit, CommitMode, Connection, EntryMeta, Lsn, Options, PrefixCursor, PrefixEvent, PrefixWatch,
    Promotion, ReadFrom, Seqno, SnapshotReader, Watch,
};
use headwater_protocol::request::Request;
use headwater_tests::cluster::{Cluster, PATIENCE, connect};
use headwater_tests::kit::{
    Action, ClusterExt, NodeExt, append_to, cli_at, committed, interleave_with_meta, reader_at, seqno,
    shard as name,
};
use serde_json::{Value, json};
use tokio::time::timeout;

type Metas = Vec<Option<EntryMeta>>;

fn positions(metas: &[Option<EntryMeta>]) -> Vec<Option<(Lsn, u16)>> {
    metas.iter().map(|meta| meta.map(|meta| (meta.lsn, meta.step))).collect()
}

async fn watched(watch: &mut Watch<true>, count: usize) -> Metas {
    let mut metas = Vec::new();
    for _ in 0..count {
        metas.push(timeout(PATIENCE, watch.next_with_meta()).await.unwrap().unwrap().unwrap().1);
    }
    metas
}

/// The metadata and the shards of the entries up to the next complete position.
async fn until_complete(watch: &mut PrefixWatch<true>) -> (Metas, Vec<String>) {
    let mut entries = Vec::new();
    loop {
        match timeout(PATIENCE, watch.next_with_meta()).await.unwrap().unwrap().unwrap() {
            (PrefixEvent::Entry { shard, .. }, meta) => entries.push((meta, shard.to_string())),
            (PrefixEvent::Complete { .. }, None) => return entries.into_iter().unzip(),
            other => panic!("{other:?}"),
        }
    }
}

/// The metadata of shard `s`, on which the reads of protocol 1 must agree.
async fn basic_reads(client: &Client) -> Metas {
    let shard = name("s");
    let scan = client.scan_with_meta(&shard, Seqno::ZERO, 100_000, Strong).await.unwrap();
    assert_eq!(scan.result.entries, client.scan(&shard, Seqno::ZERO, 100_000, Strong).await.unwrap().entries);
    let head = client.head_with_meta(&shard, Strong).await.unwrap();
    assert_eq!((head.result.entry.as_ref().unwrap(), head.meta()), scan.entries().last().unwrap());
    let mut watch = client.watch_with_meta(&shard, scan.result.entries[0].seqno).await.unwrap();
    assert_eq!(watched(&mut watch, scan.metas.len()).await, scan.metas);
    scan.metas
}

/// The metadata of shard `s`, on which all kinds of reads must agree.
async fn all_reads(client: &Client) -> Metas {
    let metas = basic_reads(client).await;
    let last = metas.len() - 1;
    assert_eq!(client.tail_with_meta(&name("s"), last as u32, Strong).await.unwrap().metas, metas[1..]);
    let heads = client.heads_with_meta(&["missing", "s", "deleted"].map(name), Strong).await.unwrap();
    assert_eq!(heads.metas, [None, metas[last], None]);
    assert_eq!(until_complete(&mut client.watch_prefix_with_meta(PrefixCursor::new("s"))).await.0, metas);
    metas
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_reports_the_lsn_and_time_of_the_write_on_every_node() {
    let now_ms = || UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let (before, cluster) = (now_ms(), Cluster::start(&[], &["tcp"]).await);
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    client.begin(&shard, seqno(5), "truncated".into()).await.unwrap();
    let (_, alone) = client.append(&shard, vec![0; 5000].into()).await.unwrap();
    let together = append_to(&client, &["s", "deleted", "s"]).await;
    let times = before..=now_ms();
    // The shard's LSN is then not that of its head.
    committed(&client, Commit::new().truncate(&shard, seqno(6)).delete(&name("deleted"))).await;

    let metas = all_reads(&reader_at(cluster.rw.address()).await).await;
    assert_eq!(positions(&metas), [(alone, 0), (together, 0), (together, 2)].map(Some));
    assert!(metas.iter().flatten().all(|meta| times.contains(&meta.time_ms)), "{times:?}: {metas:?}");
    assert_eq!(all_reads(&reader_at(cluster.ros[0].address()).await).await, metas);
    let session = client.session();
    assert_eq!(session.head_with_meta(&name("deleted"), Strong).await.unwrap().meta(), None);
    assert!(session.position() > together);
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_sort_into_commit_order_across_shards() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    for shards in [&["1z"][..], &["1a"], &["1m"], &["0z", "0a", "0m"]] {
        append_to(&client, shards).await;
    }
    let (metas, shards) = until_complete(&mut client.watch_prefix_with_meta(PrefixCursor::new(""))).await;
    let mut entries = Vec::from_iter(metas.into_iter().zip(shards));
    entries.sort();
    assert_eq!(
        Vec::from_iter(entries.into_iter().map(|(_, shard)| shard)),
        ["1z", "1a", "1m", "0z", "0a", "0m"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn long_reads_keep_entries_and_metadata_aligned() {
    let cluster = Cluster::start(&[("entry-bytes-max", "1MiB"), ("ring-bytes", "4MiB")], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let mut expected = Vec::new();
    for _ in 0..3 {
        let lsn = append_to(&client, &["s"; 3000]).await;
        expected.extend((0..3000).map(|step| Some((lsn, step))));
    }
    for node in cluster.nodes() {
        let reader = reader_at(node.address()).await;
        assert_eq!(positions(&all_reads(&reader).await), expected);
        let heads = reader.heads_with_meta(&vec![name("s"); 2000], Strong).await.unwrap();
        assert_eq!(positions(&heads.metas), [expected[8999]; 2000]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_from_before_the_upgrade_have_none() {
    let old = [(name("s"), "x".into()), (name("s"), "x".into())];
    let cluster = Cluster::start_from_old_log(&[], &["tcp"], 1, old).await;
    let client = cluster.unrecorded_client().await;
    assert_eq!(all_reads(&client).await, [None, None]);
    let lsn = append_to(&client, &["other", "s"]).await;
    for node in cluster.nodes() {
        assert_eq!(
            positions(&all_reads(&reader_at(node.address()).await).await),
            [None, None, Some((lsn, 1))]
        );
    }

    let rw = cluster.rw.address();
    let entries = &cli_at(rw, "scan s --start 1").json().await.1["entries"];
    let time = entries[1]["time"].as_str().unwrap();
    let old = json!({ "seqno": 1, "lsn": null, "step": null, "time": null, "bytes": 1, "data": "x" });
    let new = json!({ "seqno": 2, "lsn": lsn, "step": 1, "time": time, "bytes": 1, "data": "x" });
    assert_eq!(*entries, json!([old, new]));
    assert_eq!(cli_at(rw, "scan s --last 2").json().await.1["entries"], *entries);
    assert_eq!(cli_at(rw, "head s").json().await.1["entry"], new);
    let mut watch = cli_at(rw, "watch s --start 1").with_json().spawn();
    let lines = Value::from_iter(std::iter::from_fn(|| watch.json_line()).take(2));
    watch.close_stdout();
    assert_eq!(watch.exit_code(), 0);
    assert_eq!(lines, *entries);
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_keep_their_metadata_across_a_failover() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let on_rw = connect(Options { read_from: ReadFrom::Rw, ..cluster.rw.options() }).await;
    let before = append_to(&on_rw.with_commit(CommitMode::Flushed(1)), &["s"]).await;
    let mut watch = on_rw.watch_with_meta(&name("s"), Seqno::ZERO).await.unwrap();
    let mut prefix = on_rw.watch_prefix_with_meta(PrefixCursor::new(""));
    let mut seen = [watched(&mut watch, 1).await, until_complete(&mut prefix).await.0];

    cluster.rw.kill();
    on_rw.promote(&Promotion::default()).await.unwrap();
    let promoted = reader_at(cluster.ros[0].address()).await;
    let after = append_to(&promoted, &["s"]).await;
    seen[0].extend(watched(&mut watch, 1).await);
    seen[1].extend(until_complete(&mut prefix).await.0);
    let metas = all_reads(&promoted).await;
    assert_eq!(positions(&metas), [Some((before, 0)), Some((after, 0))]);
    assert_eq!(seen, [metas.clone(), metas]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_watches_that_opt_in_request_metadata() {
    let cluster = Cluster::start(&[], &[]).await;
    let (rw, shard) = (cluster.rw.address(), &name("s"));
    let plain_reads = async |relay: &str| {
        let client = reader_at(relay).await;
        let node = Connection::open(relay, PATIENCE).await.unwrap();
        let watches = [
            client.watch_next(shard).await,
            client.watch(shard, Seqno::ZERO).await,
            node.watch(shard, Seqno::ZERO).await,
        ];
        // Two entries, so that the prefix watch scans.
        append_to(&client, &["s", "s"]).await;
        for watch in watches {
            watch.unwrap().next().await.unwrap().unwrap();
        }
        client.watch_prefix(PrefixCursor::new("")).next().await.unwrap().unwrap();
        SnapshotReader::open(&client, "").await.unwrap();
    };
    let check = async |request| {
        // T6: the prefix watch's scan needs LSNs, to tell the shards of one name apart.
        let is_scan = |request: &Request| matches!(request, Request::Scan { .. });
        let is_expected =
            if let Request::WithMeta(plain) = &request { is_scan(plain) } else { !is_scan(&request) };
        assert!(is_expected, "{request:?}");
        Action::Forward
    };
    timeout(PATIENCE, interleave_with_meta(rw, plain_reads, check)).await.unwrap();

    let client = reader_at(rw).await;
    let node = Connection::open(rw, PATIENCE).await.unwrap();
    let watches = [client.watch_next_with_meta(shard).await, node.watch_with_meta(shard, seqno(2)).await];
    let lsn = append_to(&client, &["s"]).await;
    for watch in watches {
        assert_eq!(positions(&watched(&mut watch.unwrap(), 1).await), [Some((lsn, 0))]);
    }
}
