//! `headwater watch --prefix` and its cursor file.

use std::fs;

use headwater_tests::kit::{ClusterExt, NodeExt, Process, committed, shard as name};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::*;

/// A running `headwater watch`.
struct Watcher(Process);

impl Watcher {
    fn start(cluster: &Cluster, args: &str) -> Watcher {
        let watch = cluster.rw.cli("watch --prefix p --cursor cursor.json").args(args);
        Watcher(watch.with_json().dir(&cluster.dir).spawn())
    }

    fn line(&mut self) -> Value {
        self.0.json_line().unwrap()
    }

    fn terminate(&mut self) {
        self.0.signal(Signal::TERM);
        assert_eq!(self.0.exit_code(), 130);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_resumes_from_its_cursor_file() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("p1");
    client.append(&shard, "before".into()).await.unwrap();
    // As an earlier `--existing` leaves it if it reaches no node. It must not override this command's start.
    let file = cluster.dir.path().join("cursor.json");
    fs::write(&file, serde_json::to_vec(&PrefixCursor::new("p")).unwrap()).unwrap();
    // Killed as soon as it has started.
    let mut killed = Watcher::start(&cluster, "");
    assert_eq!(killed.line()["event"], "complete");
    killed.0.kill();

    // As an editor may save it.
    fs::write(&file, format!("\u{feff}{}", fs::read_to_string(&file).unwrap())).unwrap();
    let (_, lsn) = client.append(&shard, "one".into()).await.unwrap();
    let time = &cluster.rw.cli("head p1").json().await.1["entry"]["time"];
    let mut watcher = Watcher::start(&cluster, "");
    assert_eq!(
        watcher.line(),
        json!({ "event": "entry", "shard": "p1", "seqno": 1, "lsn": lsn, "step": 0, "time": time, "bytes": 3, "data": "one" })
    );
    watcher.terminate();

    committed(&client, Commit::new().append(&shard, "two").delete(&shard)).await;
    let mut watcher = Watcher::start(&cluster, "");
    assert_eq!(watcher.line()["error"]["code"], "gap");
    assert_eq!(watcher.0.exit_code(), 1);
    let mut watcher = Watcher::start(&cluster, "--skip-gaps");
    let gap = json!({ "event": "gap", "shard": "p1", "first": 2, "last": 2, "maybe_unwritten": false });
    assert_eq!(
        [watcher.line(), watcher.line()],
        [gap, json!({ "event": "deleted", "shard": "p1", "head": 2 })]
    );
    watcher.terminate();

    let other_prefix = format!("watch --prefix q --cursor {}", file.display());
    assert_eq!(cluster.rw.cli(&other_prefix).json().await.0, 2);
    fs::write(&file, "notes").unwrap();
    assert_eq!(cluster.rw.cli(&other_prefix).json().await.0, 2);
    assert_eq!(fs::read_to_string(file).unwrap(), "notes");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_a_stalled_reader_did_not_get_is_printed_again() {
    let cluster = Cluster::start(&[("entry-bytes-max", "1MiB"), ("ring-bytes", "4MiB")], &[]).await;
    // More than a pipe holds.
    cluster.unrecorded_client().await.append(&name("p1"), vec![b'x'; 512 << 10].into()).await.unwrap();
    let mut watcher = Watcher::start(&cluster, "--existing");
    // The line has begun to arrive, and nothing reads the rest.
    watcher.0.wait_for_output();
    watcher.terminate();
    assert_eq!(Watcher::start(&cluster, "--existing").line()["seqno"], 0);
}
