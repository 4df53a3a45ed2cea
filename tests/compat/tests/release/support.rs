//! Fixtures, processes and addresses.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use headwater_harness::cluster::{Cluster, Node, PATIENCE, eventually, program};
use headwater_protocol::status::ReadLeaseState;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// For clusters that never change their RW: no lease expires on a busy machine.
pub(crate) const LONG_LEASE: (&str, &str) = ("lease", "10s");

/// For new clusters that a released node must be able to join.
pub(crate) const FORMAT_2: (&str, &str) = ("log-format-max", "2");

/// An RW and an RO that holds a read lease, long enough that a busy machine does not suspend it.
pub(crate) async fn cluster_with_lease_holder() -> Cluster {
    let flags =
        [LONG_LEASE, ("read-lease", "on"), ("read-lease-duration", "10s"), ("http-listen", "127.0.0.1:0")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    until_read_lease(&cluster.ros[0], ReadLeaseState::Held).await;
    cluster
}

pub(crate) async fn until_read_lease(ro: &Node, state: ReadLeaseState) {
    let connection = ro.connect().await;
    eventually(&format!("the read lease is {}", state.name()), async || {
        connection.report(PATIENCE).await.unwrap().read_lease.filter(|lease| lease.state == state)
    })
    .await;
}

pub(crate) fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

/// The lines of a fixture, without comments and blank lines.
pub(crate) fn fixture_lines(name: &str) -> Vec<String> {
    let text = fs::read_to_string(fixture(name)).unwrap();
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(String::from).collect()
}

/// The rest of the fixture's line that starts with `key`.
pub(crate) fn fixture_value(name: &str, key: &str) -> String {
    let value = |line: &String| Some(line.strip_prefix(key)?.strip_prefix(' ')?.trim().to_owned());
    fixture_lines(name).iter().find_map(value).unwrap_or_else(|| panic!("{name} has no line for {key}"))
}

/// Unpacks the data that release 42e1fe9 wrote:
///
/// - `rw`, `ro1`, `ro2` and `archive`: a cluster that was killed after a switchover to `ro1`.
/// - `ro3`: an RO that joined a restored copy of that cluster by fetching a checkpoint, so it has a `log.origin`.
/// - `expected.json`: the settings and every entry.
pub(crate) fn unpack() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for name in ["format-1.tar.gz", "format-1-joined.tar.gz"] {
        succeed(Command::new("tar").arg("-xzf").arg(fixture(name)).current_dir(&dir));
    }
    dir
}

pub(crate) fn read_json(path: PathBuf) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// An address that refuses connections. No other process can bind it while the socket exists.
pub(crate) fn closed_address() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

/// Prepares a command line to run in `dir`, without inherited settings. `~` is a space within an argument.
pub(crate) fn command(dir: &Path, line: &str) -> Command {
    let mut words = line.split_whitespace().map(|word| word.replace('~', " "));
    let mut command = Command::new(program(&words.next().unwrap()));
    command.args(words).current_dir(dir).stdin(Stdio::null());
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HEADWATER_"))
    {
        command.env_remove(name);
    }
    command
}

/// Prepares a `headwater --json` command that connects to `nodes`.
pub(crate) fn cli(dir: &Path, nodes: &str, args: &str) -> Command {
    command(dir, &format!("headwater --json --deadline 60s --nodes {nodes} {args}"))
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn succeed(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

/// A background process, terminated on drop.
pub(crate) struct Process {
    pub(crate) child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Process {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        Process { stdout: BufReader::new(child.stdout.take().unwrap()), child }
    }

    /// The next line of JSON, or `None` at the end of the output.
    pub(crate) fn next_json(&mut self) -> Option<Value> {
        let line = (&mut self.stdout).lines().next()?.unwrap();
        Some(serde_json::from_str(&line).expect(&line))
    }

    pub(crate) fn terminate(&mut self) {
        if self.child.try_wait().unwrap().is_none() {
            kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        }
    }

    pub(crate) fn exit_code(&mut self) -> i32 {
        self.child.wait().unwrap().code().expect("the process was killed by a signal")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.terminate();
        let _ = self.child.wait();
    }
}
