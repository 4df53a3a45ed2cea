//! JSON fields and exit codes of the `headwater` commands. `status` is in `monitoring`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use headwater_harness::cluster::{Cluster, Node, in_new_network, program};
use headwater_harness::history::{Call, Case};
use headwater_protocol::ShardName;
use headwater_tests::kit::Process;
use rustix::process::Signal;

use crate::pins::{self, Facts, fields};
use crate::support::{LONG_LEASE, cli, closed_address, command, succeed, unpack_format_1};

const PINS: &str = "commands.txt";

/// Checks the remaining output and the exit code of a command.
fn finish(section: &str, mut process: Process) {
    let documents: Vec<_> = std::iter::from_fn(|| process.json_line()).collect();
    let mut facts: Facts = documents.iter().flat_map(fields).collect();
    facts.insert(format!("exit: {}", process.exit_code()));
    for error in documents.iter().filter_map(|document| document.get("error")) {
        println!("{section}: {error}");
        assert_eq!(error["exit"], process.exit_code());
    }
    pins::check(PINS, section, &facts);
}

fn online(dir: &Path, node: &Node, args: &str) {
    finish(args, Process::spawn(&mut cli(dir, node.address(), args)));
}

fn offline(dir: &Path, args: &str) {
    finish(args, Process::spawn(&mut command(dir, &format!("headwater --json {args}"))));
}

#[tokio::test]
async fn reads_and_writes() {
    let cluster = Cluster::start(&[], &[]).await;
    let (dir, rw) = (cluster.dir.path(), &cluster.rw);
    fs::write(dir.join("binary"), [0xff]).unwrap();
    for (shard, file) in [("new", "0.json"), ("s", "0.json"), ("gap", "0.json"), ("gap", "2.json")] {
        fs::create_dir_all(dir.join("logs").join(shard)).unwrap();
        fs::write(dir.join("logs").join(shard).join(file), "text").unwrap();
    }
    for args in [
        "cas s --expected none text",
        "cas s --expected 7 text",
        "cas missing --expected 7 text",
        "head s",
        "head missing",
        "import logs",
        "append s --file binary",
        "scan s",
        "shards",
        "truncate s 1",
        "truncate s 9",
        "truncate missing 1",
        "append s --file missing",
        "append a/b text",
    ] {
        online(dir, rw, args);
    }
    // A file size limit makes the export of one shard fail.
    succeed(cli(dir, rw.address(), "append large").arg("x".repeat(10_000)));
    let export = cli(dir, rw.address(), "export out");
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$@\"", "sh"]).env_clear().current_dir(dir);
    finish("export out", Process::spawn(limited.arg(export.get_program()).args(export.get_args())));
    let mut watch = Process::spawn(&mut cli(dir, rw.address(), "watch new --start 0"));
    pins::check(PINS, "watch", &fields(&watch.json_line().unwrap()));
}

#[tokio::test]
async fn commits_and_deletion() {
    let cluster = Cluster::start(&[], &[]).await;
    let (dir, rw) = (cluster.dir.path(), &cluster.rw);
    let commit = r#"{"conditions": [{"if": "head", "shard": "a", "head": null}], "operations": [
        {"op": "append", "shard": "a", "data": "x"}, {"op": "append", "shard": "b", "data": "x"},
        {"op": "truncate", "shard": "b", "cut": 0}]}"#;
    for file in ["first.json", "again.json"] {
        fs::write(dir.join(file), commit).unwrap();
    }
    for args in [
        "commit first.json",
        "commit again.json",
        "append a text --producer p --sequence 1",
        "delete b --expected 7",
        "delete b",
        "append b text",
        "heads a b missing",
        "shards --deleted",
        "recreate b text",
        "feed",
        "retention set r --max-entries 1 --max-bytes 1KiB --max-age 1d",
        "retention list",
        "retention set r/a --keep-all",
        "retention remove r/a",
        "retention remove missing",
    ] {
        online(dir, rw, args);
    }
    let mut watch = Process::spawn(&mut cli(dir, rw.address(), "watch --prefix b --existing"));
    let facts = (0..2).flat_map(|_| fields(&watch.json_line().unwrap())).collect();
    pins::check(PINS, "watch --prefix", &facts);
}

#[tokio::test]
async fn request_ids_erasure_and_administration() {
    let cluster = Cluster::start(&[], &[]).await;
    for args in [
        "put s text --request-id r",
        "put s other --request-id r",
        "retention set t --tombstone-age 1d",
        "retention confirm-clock",
        "erase --wait",
        "erase",
        "commit-mode",
        "acknowledge-loss",
    ] {
        online(cluster.dir.path(), &cluster.rw, args);
    }
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let before = cluster.rw.status().await.positions.appended;
    // The command waits for the next RW until its deadline.
    let args = "--json --deadline 20s cas s --expected none text --commit flushed~1";
    let line = format!("headwater --nodes {} {args}", cluster.rw.address());
    let write = Process::spawn(&mut crate::support::command(cluster.dir.path(), &line));
    cluster.rw.until("the write waits for an RO", |status| status.positions.appended > before).await;
    cluster.rw.kill();
    finish("cas, RW killed before the commit", write);
}

#[tokio::test]
async fn membership() {
    // One cluster for each change of the RW, so that neither depends on how the other ended.
    for args in ["switchover --to ro0", "promote"] {
        let cluster = Cluster::start_of_equals(&[("lease", "1s")], &["tcp"]).await;
        online(cluster.dir.path(), &cluster.rw, args);
    }
    let mut cluster = Cluster::start_of_equals(&[("lease", "1s")], &["tcp"]).await;
    cluster.ros[0].kill();
    cluster.rw.until("the RO is detached", |status| status.replicas.is_empty()).await;
    online(cluster.dir.path(), &cluster.rw, "forget ro0");
    online(cluster.dir.path(), &cluster.rw, "promote --to missing");
}

#[tokio::test]
async fn benchmarks() {
    let cluster = Cluster::start(&[LONG_LEASE], &["shm"]).await;
    let read = format!("--shards 1 --clients 1 --while-writing same --node {}", cluster.ros[0].address());
    for (name, args) in [
        ("bench cas", "--shards 1 --commit local --rate 50"),
        ("bench read", read.as_str()),
        ("bench mixed", "--clients 1"),
    ] {
        let args = format!("{name} {args} --seconds 0.1 --warmup 0");
        finish(name, Process::spawn(&mut cli(cluster.dir.path(), cluster.rw.address(), &args)));
    }
}

#[test]
fn wal_and_archive() {
    let dir = unpack_format_1();
    let dir = dir.path();
    // A torn tail in ro1, and a corrupt record in ro2.
    for (segment, offset) in
        [("ro1/00000000000000655360.wal", 4096 + 39_784), ("ro2/00000000000000065536.wal", 8192)]
    {
        File::options()
            .write(true)
            .open(dir.join(segment))
            .unwrap()
            .write_all_at(&[0xaa; 8], offset)
            .unwrap();
    }
    fs::create_dir(dir.join("empty")).unwrap();
    for args in [
        "wal check rw",
        "wal check ro1",
        "wal check ro2",
        "wal check empty",
        "wal dump rw",
        "restore archive",
        "restore archive --to restored",
        "restore empty --to nothing",
        "restore archive --to timed --time 2100-01-01T01:00:00.5+01:00",
        "restore archive --to salvaged --salvage",
        "archive verify archive",
        "archive prune archive --keep 0s",
    ] {
        offline(dir, args);
    }
}

#[test]
fn tools() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    offline(dir, "user ann --role reader");
    // In its own network namespace, because a node may be running on this host.
    if let Some(mut head) = in_new_network(program("headwater")) {
        finish("head without-nodes", Process::spawn(head.args(["--json", "head", "without-nodes"])));
    }
    // The unreachable node makes the verdict the same on every machine.
    let (_reserved, closed) = closed_address();
    finish("doctor", Process::spawn(&mut command(dir, &format!("headwater --json doctor --nodes {closed}"))));
    for line in ["headwater completions bash", "rw-node --man", "ro-node --man"] {
        assert!(!succeed(&mut command(dir, line)).is_empty(), "{line}");
    }
    succeed(&mut command(dir, "headwater man ."));
    assert!(dir.join("headwater.1").is_file());
}

#[test]
fn demo() {
    let dir = tempfile::tempdir().unwrap();
    offline(dir.path(), "demo --seconds 0");
    let mut demo = Process::spawn(&mut command(dir.path(), "headwater --json demo --hold --seconds 3600"));
    pins::check(PINS, "demo --hold", &fields(&demo.json_line().unwrap()));
    demo.signal(Signal::TERM);
    finish("demo, interrupted", demo);
}

#[test]
fn chaos() {
    offline(tempfile::tempdir().unwrap().path(), "chaos --seconds 0 --seed 1");
}

/// `chaos` reports a `case` only when the cluster is incorrect, so this serializes one directly.
#[test]
fn chaos_case() {
    let call = Call { who: "".into(), from: 0.0, to: Some(1.0), asked: "".into(), told: "".into() };
    let case = Case { shard: ShardName::new("s").unwrap(), rule: "", why: "".into(), calls: vec![call] };
    pins::check(PINS, "chaos, case", &fields(&serde_json::to_value(case).unwrap()));
}
