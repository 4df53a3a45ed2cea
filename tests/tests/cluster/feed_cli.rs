//! `headwater feed`.

use std::fs;
use std::future::ready;

use headwater_client::Commit;
use headwater_tests::cluster::{Cluster, Node, eventually};
use headwater_tests::kit::flags::STATE_ONLY;
use headwater_tests::kit::{
    ClusterExt, NodeExt, Output, Process, append_to, committed, seqno, shard as name,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Starts `headwater` beside the node's data directory.
fn spawn(node: &Node, args: &str) -> Process {
    node.cli(args).dir(node.data_dir().parent().unwrap()).spawn()
}

/// The JSON lines of a command that has succeeded.
#[track_caller]
fn lines(ended: &Output) -> Vec<Value> {
    assert_eq!(ended.code, 0, "{ended:?}");
    ended.json_lines()
}

/// The flag that text output gives for resuming.
fn resume_flag(ended: &Output) -> &str {
    ended.stderr.lines().find_map(|line| line.strip_prefix("headwater: continue with ")).expect(&ended.stderr)
}

fn run(node: &Node, args: &str) -> Output {
    spawn(node, args).finish()
}

/// The changes of a feed that has nothing to report.
#[track_caller]
fn feed(node: &Node, args: &str) -> Vec<Value> {
    let ended = run(node, &format!("feed --json {args}"));
    assert_eq!(ended.stderr, "");
    lines(&ended)
}

/// The error of a feed that prints no change.
#[track_caller]
fn error(node: &Node, args: &str) -> Value {
    let ended = run(node, &format!("feed --json {args}"));
    assert_eq!((ended.code, &*ended.stdout), (1, ""), "{ended:?}");
    serde_json::from_str::<Value>(&ended.stderr).unwrap()["error"].take()
}

fn after(change: &Value) -> String {
    format!("--after {}", change["position"].as_str().unwrap())
}

/// Each change's kind, shard and seqno. A semicolon ends a commit.
fn summary(changes: &[Value]) -> String {
    let part = |change: &Value| {
        let end = if change["ends_commit"].as_bool().unwrap() { ';' } else { ',' };
        format!("{} {} {}{end}", change["kind"], change["shard"], change["seqno"]).replace('"', "")
    };
    Vec::from_iter(changes.iter().map(part)).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_come_in_commit_order_and_every_line_resumes() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let rw = &cluster.rw;
    assert!(feed(rw, "").is_empty());
    for shards in [&["z"][..], &["a"], &["m"], &["z", "a", "m"], &["gone"]] {
        append_to(&client, shards).await;
    }
    committed(&client, Commit::new().delete(&name("gone")).append(&name("a"), vec![0xff, 0])).await;
    let all = feed(rw, "");
    assert_eq!(
        summary(&all),
        "append z 0; append a 0; append m 0; append z 1, append a 1, append m 1; delete gone 0, append a 2;"
    );
    for (index, change) in all.iter().enumerate() {
        assert_eq!(feed(rw, &format!("--from rw {}", after(change))), all[index + 1..]);
    }
    let mut of_a = feed(rw, "a");
    assert_eq!(summary(&of_a), "append a 0; append a 1; append a 2;");
    for change in &mut of_a {
        change
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !["kind", "shard", "ends_commit", "position"].contains(&&**key));
    }
    assert_eq!(json!(of_a), lines(&run(rw, "scan a --json"))[0]["entries"]);

    for (limit, count) in [(1, 1), (3, 3), (4, 6), (6, 6), (8, 8)] {
        assert_eq!(feed(rw, &format!("--follow --limit {limit}")), all[..count]);
        let text = run(rw, &format!("feed --limit {limit}"));
        assert_eq!(text.stdout.lines().count(), count);
        assert_eq!(feed(rw, resume_flag(&text)), all[count..]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_starts_at_a_time_or_after_an_export() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let rw = &cluster.rw;
    let empty = lines(&run(rw, "export empty --json"))[0]["lsn"].take();
    append_to(&client, &["old"]).await;
    let export = lines(&run(rw, "export full --json")).remove(0);
    let now = run(rw, "feed --since now");
    assert_eq!((&export["entries"], &*now.stdout), (&json!(1), ""));
    append_to(&client, &["new"]).await;
    let all = feed(rw, "");
    assert_eq!(summary(&all), "append old 0; append new 0;");
    for (start, first) in [
        (&*format!("--after-lsn {empty}"), 0),
        (&format!("--after-lsn {}", export["lsn"]), 1),
        (&format!("--since {}", all[1]["time"].as_str().unwrap()), 1),
        (resume_flag(&now), 1),
        ("--since 1h", 0),
        ("--since 2200-01-01T00:00Z", 2),
    ] {
        assert_eq!(feed(rw, start), all[first..], "{start}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_follows_until_a_signal_or_a_closed_pipe() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let rw = &cluster.rw;
    append_to(&client, &["first"]).await;
    let mut feeds = ["", "--json", ""].map(|flag| spawn(rw, &format!("feed --follow {flag}")));
    assert!(feeds.iter_mut().all(|feed| feed.line().unwrap().contains("first")));
    client.append(&name("two\nlines"), "\x1b[2J".into()).await.unwrap();
    let [line, ..] = feeds.each_mut().map(|feed| feed.line().unwrap());
    assert!(
        line.split_whitespace().skip(2).eq(["append", r"$'two\nlines'", "0", "4", "B", r"\x1b[2J"]),
        "{line}"
    );

    let [text, json, mut closed] = feeds;
    closed.close_stdout();
    eventually("it exits", || ready(closed.has_exited().then_some(()))).await;
    assert_eq!(closed.exit_code(), 0);
    let [text, _] = [text, json].map(|feed| {
        feed.signal(Signal::INT);
        let ended = feed.finish();
        assert_eq!((ended.code, &*ended.stdout), (130, ""));
        ended
    });
    append_to(&client, &["last"]).await;
    assert_eq!(summary(&feed(rw, resume_flag(&text))), "append last 0;");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_leaves_a_stalled_reader_with_whole_commits() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let rw = &cluster.rw;
    // Several batches, and more than a pipe holds.
    for _ in 0..300 {
        append_to(&client, &["shard"; 13]).await;
    }
    let mut feeds = ["feed", "feed --json"].map(|args| spawn(rw, args));
    for feed in &mut feeds {
        feed.wait_for_output();
        feed.signal(Signal::INT);
    }
    let [text, json] = feeds.map(|mut feed| {
        assert_eq!(feed.exit_code(), 130);
        let ended = feed.finish();
        assert!(ended.stdout.ends_with('\n') && ended.stdout.lines().count().is_multiple_of(13));
        ended
    });
    assert_eq!(text.stderr, "headwater: interrupted\n", "its position is past the discarded lines");
    let mut changes = json.json_lines();
    changes.extend(feed(rw, &after(changes.last().unwrap())));
    assert!(changes.iter().map(|change| change["seqno"].as_u64().unwrap()).eq(0..3900));
    assert_eq!(feed(rw, "--limit 3880"), changes[..3887]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_is_always_reported() {
    let cluster = Cluster::start(&[STATE_ONLY], &[]).await;
    let client = cluster.unrecorded_client().await;
    let rw = &cluster.rw;
    append_to(&client, &["a", "a", "a", "b"]).await;
    let start = after(&feed(rw, "")[0]);
    committed(&client, Commit::new().truncate(&name("a"), seqno(2)).delete(&name("b"))).await;

    let shards = json!([{ "shard": "a", "last": 1 }, { "shard": "b", "last": 0 }]);
    let gap = json!({ "shards": shards, "shard_count": 2, "is_certain": true });
    let error = error(rw, &start);
    assert_eq!((&error["code"], &error["gap"]), (&json!("gap"), &gap));
    let skipped = run(rw, &format!("feed --json --skip-gaps {start}"));
    assert_eq!(serde_json::from_str::<Value>(&skipped.stderr).unwrap(), json!({ "gap": gap }));
    let rest = lines(&skipped);
    assert_eq!(summary(&rest), "append a 2; truncate a 1, delete b 0;");
    assert_eq!(feed(rw, &after(&rest[0])), rest[1..], "the position remembers the skipped gap");
    for (flag, code, part) in [("", 1, "Pass --skip-gaps"), ("--skip-gaps", 0, "warning")] {
        let text = run(rw, &format!("feed {start} {flag}"));
        let names_shards = text.stderr.contains("shard a up to seqno 1, shard b up to seqno 0");
        assert!(text.code == code && names_shards && text.stderr.contains(part), "{text:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_arguments_are_usage_errors() {
    let cluster = Cluster::start(&[], &[]).await;
    let now = run(&cluster.rw, "feed");
    let valid = resume_flag(&now);
    for (args, part) in [
        ("--after 272", "invalid feed position"),
        ("--after=", "invalid feed position"),
        (&valid[..valid.len() - 2], "invalid feed position"),
        (&valid.replacen('0', "1", 1), "invalid feed position"),
        (&format!("{valid} --since now"), "cannot be used with"),
        ("--after-lsn 8 --since 1h", "cannot be used with"),
        ("--since yesterday", "a duration such as 1h"),
        ("--limit 0", "a positive integer"),
    ] {
        let ended = run(&cluster.rw, &format!("feed {args}"));
        assert!(
            ended.code == 2 && ended.stdout.is_empty() && ended.stderr.contains(part),
            "{args}: {ended:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_its_prefixes_also_in_gaps() {
    let dir = tempfile::tempdir().unwrap();
    let (mut rw, path) = (Node::rw(dir.path(), "rw"), |name| dir.path().join(name));
    fs::write(path("secret"), "the cluster's own secret").unwrap();
    fs::write(path("ann"), run(&rw, "user ann --role reader --shards b/ --shards d/ --file users").stdout)
        .unwrap();
    rw.set("feed-wal", "off")
        .set("secret-file", path("secret").display())
        .set("users", path("users").display())
        .start()
        .await;
    let client = rw.unrecorded_client().await;
    let ann = "--user ann --secret-file ann";
    append_to(&client, &["d/1", "a", "b", "b/1", "c/1"]).await;
    let own = feed(&rw, ann);
    assert_eq!(summary(&own), "append d/1 0, append b/1 0;");
    assert_eq!(summary(&feed(&rw, &format!("b {ann}"))), "append b/1 0;");
    assert_eq!(error(&rw, &format!("c/ {ann}"))["code"], "denied");
    assert_eq!(error(&rw, "")["code"], "not-admitted");

    let resume = format!("{ann} {}", after(&own[0]));
    committed(&client, Commit::new().delete(&name("b")).delete(&name("c/1"))).await;
    assert_eq!(feed(&rw, &resume), own[1..]);
    committed(&client, Commit::new().delete(&name("b/1"))).await;
    let gap = json!({ "shards": [{ "shard": "b/1", "last": 0 }], "shard_count": 1, "is_certain": true });
    assert_eq!(error(&rw, &resume)["gap"], gap);

    let mut follower = spawn(&rw, &format!("feed --json --follow --skip-gaps --limit 2 {resume}"));
    assert!(follower.line().unwrap().contains("delete"));
    append_to(&client, &["a", "d/2", "e"]).await;
    assert_eq!(summary(&lines(&follower.finish())), "append d/2 0;");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_refuses_a_position_but_continues_after_its_lsn() {
    let archive = tempfile::tempdir().unwrap();
    let archive = archive.path().to_str().unwrap();
    let cluster = Cluster::start(&[("archive", archive), ("archive-every", "50ms")], &[]).await;
    let client = cluster.unrecorded_client().await;
    let rw = &cluster.rw;
    let first = append_to(&client, &["gone"]).await;
    append_to(&client, &["z"]).await;
    let start = after(&feed(rw, "")[0]);
    let end = committed(&client, Commit::new().delete(&name("gone"))).await;
    rw.until_archived(end).await;
    assert_eq!(run(rw, &format!("restore {archive} --to restored")).code, 0);
    let mut restored = Node::rw(cluster.dir.path(), "restored");
    restored.start().await;
    append_to(&restored.unrecorded_client().await, &["a"]).await;

    let error = error(&restored, &format!("{start} --skip-gaps"));
    assert_eq!(error["code"], "history-changed");
    assert!(error["message"].as_str().unwrap().contains("precedes a restore"), "{error}");
    let rest = feed(&restored, &format!("--after-lsn {first}"));
    assert_eq!(summary(&rest), "append z 0; delete gone 0; append a 0;");
    assert_eq!(feed(&restored, &after(&rest[0])), rest[1..]);
    assert_eq!(feed(&restored, &format!("--after-lsn {end}")), rest[2..]);
}
