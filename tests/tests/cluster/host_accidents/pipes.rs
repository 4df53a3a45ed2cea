//! The reader of a program's output stalls or goes away.

use std::fs::{self, File};
use std::future::ready;
use std::io::{Read, Write};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Command};

use headwater_protocol::Consistency;
use headwater_tests::cluster::{Cluster, PATIENCE, eventually, program};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{ClusterExt, NodeExt, http_get, shard};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// A named pipe, so that its reader can leave and return.
struct Pipe(TempDir);

impl Pipe {
    fn new() -> Pipe {
        let pipe = Pipe(tempfile::tempdir().unwrap());
        mkfifoat(CWD, pipe.path(), Mode::RWXU).unwrap();
        pipe
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("pipe")
    }

    fn open(&self, flags: OFlags) -> File {
        open(self.path(), flags | OFlags::CLOEXEC, Mode::empty()).unwrap().into()
    }

    /// Fills the pipe, and returns a non-blocking reader.
    fn fill(&self) -> File {
        let mut end = self.open(OFlags::RDWR | OFlags::NONBLOCK);
        while end.write(&[b'\n'; 4096]).is_ok() {}
        end
    }

    /// Starts a cluster whose RW logs to this pipe.
    async fn start_cluster(&self) -> Cluster {
        let mut cluster = Cluster::stopped(&[]);
        let log = cluster.dir.path().join("rw.log");
        symlink(self.path(), &log).unwrap();
        cluster.rw.set_flags(&[HTTP]).spawn();
        // A failing test reads this path, and must not block on it.
        fs::remove_file(log).unwrap();
        cluster.rw.ready().await;
        cluster
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_log_pipe_blocks_neither_replication_nor_sigterm() {
    let pipe = Pipe::new();
    let _reader = pipe.fill();
    let mut cluster = pipe.start_cluster().await;
    cluster.add_ro("tcp").await;
    let shard = shard("s");
    cluster.rw.client(PATIENCE).await.append(&shard, "entry".into()).await.unwrap();
    let head = cluster.ros[0].connect().await.head(&shard, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "entry");
    cluster.rw.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_dropped_without_a_reader_are_counted_and_reported() {
    let pipe = Pipe::new();
    let reader = pipe.fill();
    let mut cluster = pipe.start_cluster().await;
    let address = cluster.rw.http_address().await;
    let dropped = async || -> u64 {
        let (_, metrics) = http_get(&address, "/metrics", "").await;
        let count = metrics.lines().find_map(|line| line.strip_prefix("headwater_log_lines_dropped_total "));
        count.unwrap().parse().unwrap()
    };
    assert_eq!(dropped().await, 0);
    drop(reader);
    eventually("dropped lines are counted", async || (dropped().await > 0).then_some(())).await;

    let (mut reader, mut log) = (pipe.open(OFlags::RDONLY | OFlags::NONBLOCK), String::new());
    cluster.add_ro("tcp").await;
    eventually("dropped lines are reported", || {
        // Ends with `WouldBlock` once the pipe is empty.
        let _ = reader.read_to_string(&mut log);
        ready(log.contains("log lines dropped").then_some(()))
    })
    .await;
}

/// Starts a program with its standard output and standard error on `pipe`, and its temporary files beside it.
fn spawn(pipe: &Pipe, name: &str, args: &[&str]) -> Child {
    let mut command = Command::new(program(name));
    command.args(args).env("TMPDIR", pipe.0.path());
    command.stdout(pipe.open(OFlags::WRONLY)).stderr(pipe.open(OFlags::WRONLY)).spawn().unwrap()
}

async fn exit_code(mut child: Child) -> Option<i32> {
    eventually("the program exits", || ready(child.try_wait().unwrap())).await.code()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_start_exits_despite_a_full_pipe() {
    let pipe = Pipe::new();
    let _reader = pipe.fill();
    assert_eq!(
        exit_code(spawn(&pipe, "rw-node", &["--listen", "127.0.0.1:0", "--data-dir", "none"])).await,
        Some(1)
    );
}

async fn assert_sigterm_ends(args: &[&str]) {
    let pipe = Pipe::new();
    let _reader = pipe.fill();
    let child = spawn(&pipe, "headwater", args);
    let files = || fs::read_dir(pipe.0.path()).unwrap().count();
    eventually("it has created its directory", || ready((files() > 1).then_some(()))).await;
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert_eq!(exit_code(child).await, Some(130));
    assert_eq!(files(), 1, "it has cleaned up");
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_ends_the_demo_despite_a_full_pipe() {
    assert_sigterm_ends(&["--json", "demo", "--hold", "--seconds", "30"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_ends_chaos_despite_a_full_pipe() {
    assert_sigterm_ends(&["chaos", "--seed", "1", "--seconds", "30"]).await;
}
