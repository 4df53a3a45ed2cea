//! Atomic commits and multi-shard reads, through the client and the CLI.

use std::fs;
use std::path::Path;

use headwater_client::{ClientError, Commit, Consistency, Effect, ErrorKind, Outcome};
use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{ClusterExt, NodeExt, cli_at, committed, scan_data, seqno, shard as name};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_applied_whole_or_not_at_all() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let [a, b, c] = ["a", "b", "c"].map(name);
    let commit = Commit::new().if_head(&b, None).append(&a, "a0").append(&a, "a1").begin(&b, seqno(7), "b7");
    let commit = commit.truncate(&a, seqno(1));
    let Outcome::Committed { lsn, effects } = client.commit(&commit).await.unwrap() else { panic!() };
    assert_eq!(effects[..3], [0, 1, 7].map(|number| Effect::Appended(seqno(number))));
    assert_eq!((effects[3], client.position()), (Effect::Removed(1), lsn));
    let conflict = Outcome::Conflict { condition: 0, head: Some(seqno(7)), deleted: false, lsn };
    assert_eq!(client.commit(&commit).await, Ok(conflict));

    let misfit = Commit::new().append(&a, "x").truncate(&b, seqno(8));
    let too_large = Commit::new().append(&a, vec![0; 9000]).append(&b, vec![0; 9000]);
    for (commit, cause) in [(misfit, "index 1"), (too_large, "entry_bytes_max")] {
        let error = client.commit(&commit).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Determinate && error.to_string().contains(cause), "{error}");
    }
    let too_many = (0..=COMMIT_OPERATIONS_MAX).fold(Commit::new(), |commit, _| commit.append(&a, ""));
    assert!(matches!(client.commit(&too_many).await, Err(ClientError::InvalidArgument(_))), "it is not sent");

    let heads = client.heads(&[b, c, a], Consistency::Eventual).await.unwrap().shards;
    let heads =
        heads.into_iter().map(|shard| shard.map(|shard| (shard.lo.get(), shard.lsn, shard.head_data)));
    assert_eq!(
        Vec::from_iter(heads),
        [Some((7, lsn, Some("b7".into()))), None, Some((1, lsn, Some("a1".into())))]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_commits_binary_data_and_reads_it_back() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    let document = json!({
        "conditions": [{ "if": "prefix-unchanged", "prefix": "z", "since": 0 }, { "if": "head", "shard": "a", "head": null }],
        "operations": [
            { "op": "append", "shard": "a", "data": "one" },
            { "op": "append", "shard": "a", "data_base64": "/wA=" },
            { "op": "begin", "shard": "b", "seqno": 5, "data": "" },
        ],
    });
    let (code, done) = cli_at(rw, "commit -").input(&document.to_string()).json().await;
    assert_eq!((code, &done["effects"][2]), (0, &json!({ "shard": "b", "seqno": 5 })), "{done}");
    let (code, again) = cli_at(rw, "commit -").input(&format!("\u{feff}{document}")).json().await;
    assert_eq!((code, &again["condition"], &again["head"]), (3, &json!(1), &json!(1)), "{again}");

    let (_, heads) = cli_at(rw, "heads missing a").json().await;
    let time = heads["shards"][1]["entry"]["time"].as_str().unwrap();
    let expected = json!({
        "shard": "a", "first": 0, "head": 1, "entries": 2, "bytes": 5, "deleted": false, "changed_lsn": done["lsn"],
        "entry": { "seqno": 1, "lsn": done["lsn"], "step": 1, "time": time, "bytes": 2, "data_base64": "/wA=" },
    });
    assert_eq!((&heads["shards"][0]["head"], &heads["shards"][1]), (&Value::Null, &expected));
    let (_, list) = cli_at(rw, "shards --long --limit 1").json().await;
    assert_eq!(
        (&list["shards"], &list["details"][0]["bytes"], &list["more"]),
        (&json!(["a"]), &json!(5), &json!(true))
    );
    assert_eq!(cli_at(rw, "scan a --last 1").json().await.1["entries"], json!([expected["entry"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_entries_may_exceed_one_response() {
    let flags = [("entry-bytes-max", "4MiB"), ("ring-bytes", "16MiB"), ("segment-bytes", "16MiB")];
    let cluster = Cluster::start(&flags, &[]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    let entries = [b"a".to_vec(), b"b".to_vec(), vec![b'c'; 4 << 20], vec![b'd'; 4 << 20]];
    for data in &entries {
        committed(&client, Commit::new().append(&shard, data.clone())).await;
    }
    let tail = client.tail(&shard, 3, Consistency::Strong).await.unwrap();
    assert_eq!((tail.entries.len(), tail.entries[0].seqno, tail.more), (2, seqno(2), true));
    let (_, last) = cluster.rw.cli("scan s --last 3").json().await;
    let seqnos = last["entries"].as_array().unwrap().iter().map(|entry| entry["seqno"].as_u64().unwrap());
    assert_eq!(Vec::from_iter(seqnos), [1, 2, 3]);
}

/// Writes a log `s` with the versions from 5 on. Returns their data.
fn write_log(dir: &Path, sizes: impl Iterator<Item = usize>) -> Vec<String> {
    fs::create_dir_all(dir.join("s")).unwrap();
    let write = |(version, size)| {
        let data = format!("{version:0size$}");
        fs::write(dir.join(format!("s/{version}.json")), &data).unwrap();
        data
    };
    (5..).zip(sizes).map(write).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn import_writes_batches_within_the_limit_of_the_rw() {
    let cluster = Cluster::start(&[], &[]).await;
    let dir = cluster.dir.path().join("logs");
    // The limit is 16 KiB: one entry meets it exactly, and the last exceeds it.
    let log = write_log(&dir, [100; 300].into_iter().chain([16 << 10, 100, 100, (16 << 10) + 1]));
    let (code, report) = cluster.rw.cli(&format!("import {}", dir.display())).json().await;
    assert_eq!((code, &report["entries_added"]), (1, &json!(303)), "{report}");
    assert!(report["shards"][0]["error"].as_str().unwrap().starts_with("version 308: "), "{report}");
    assert_eq!(scan_data(&cluster.unrecorded_client().await, "s").await, log[..303]);
    let (_, wal) = cluster.rw.cli(&format!("wal check {}", cluster.rw.data_dir().display())).json().await;
    assert!(wal["records"].as_u64().unwrap() < 20, "{wal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_names_the_operation_that_failed() {
    let cluster = Cluster::start(&[], &[]).await;
    let append = json!({ "op": "append", "shard": "a", "data": "" });
    let delete = |shard| json!({ "op": "delete", "shard": shard });
    for (operations, exit, code, named) in [
        (json!([delete("b")]), 5, "unknown-shard", "operation at index 0, on shard b"),
        (json!([append, delete("b")]), 1, "invalid-argument", "operation at index 1, on shard b"),
        (json!([append, delete("a"), append]), 5, "invalid-argument", "operation at index 2"),
        (json!([append, { "op": "delete" }]), 1, "invalid-argument", "operation 1: missing field `shard`"),
    ] {
        let document = json!({ "operations": operations }).to_string();
        let (found, output) = cluster.rw.cli("commit -").input(&document).json().await;
        assert_eq!((found, &output["error"]["code"]), (exit, &json!(code)), "{output}");
        assert!(output["error"]["message"].as_str().unwrap().contains(named), "{output}");
    }
}
