//! Fixtures, command lines and addresses.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use headwater_harness::cluster::{Cluster, Node, program};
use headwater_protocol::status::ReadLeaseState;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// For clusters that never change their RW: no lease expires on a busy machine.
pub(crate) const LONG_LEASE: (&str, &str) = ("lease", "10s");

/// An RW and an RO that holds a read lease, long enough that a busy machine does not suspend it.
pub(crate) async fn cluster_with_lease_holder() -> Cluster {
    let flags =
        [LONG_LEASE, ("read-lease", "on"), ("read-lease-duration", "10s"), ("http-listen", "127.0.0.1:0")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    cluster.ros[0].until_read_lease(ReadLeaseState::Held).await;
    cluster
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

/// Unpacks a fixture into a new directory.
pub(crate) fn unpack(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    unpack_into(dir.path(), name);
    dir
}

fn unpack_into(dir: &Path, name: &str) {
    succeed(Command::new("tar").arg("-xzf").arg(fixture(name)).current_dir(dir));
}

/// Unpacks the data that release 42e1fe9 wrote:
///
/// - `rw`, `ro1`, `ro2` and `archive`: a cluster that was killed after a switchover to `ro1`.
/// - `ro3`: an RO that joined a restored copy of that cluster by fetching a checkpoint, so it has a `log.origin`.
/// - `expected.json`: the settings and every entry.
pub(crate) fn unpack_format_1() -> TempDir {
    let dir = unpack("format-1.tar.gz");
    unpack_into(dir.path(), "format-1-joined.tar.gz");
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

/// Runs a [`cli`] command that must succeed, and returns its report.
pub(crate) fn json(dir: &Path, node: &Node, args: &str) -> Value {
    serde_json::from_slice(&succeed(&mut cli(dir, node.address(), args))).unwrap()
}
