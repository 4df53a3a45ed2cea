//! `headwater dev`: keeps a local cluster running.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use headwater_harness::{ClusterEvent, PersistentCluster};
use headwater_protocol::status::NodeStatus;
use headwater_settings::DEFAULT_PORT;
use humantime::format_duration;
use serde_json::json;

use crate::arguments::number_in;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::init::{PORT_MAX, RECOMMENDED};
use crate::output::Output;
use crate::signals::Signals;

/// The file with the process id of the RW. It is absent while no RW is known to run.
const RW_PID: &str = "rw.pid";
const SETTINGS: &str = "node.toml";

/// Arguments of `dev`.
#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Directory for the nodes' data, logs and settings
    #[arg(long, value_name = "DIR", default_value = "headwater-dev")]
    dir: PathBuf,
    /// Port of the first node; the others take the next two
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT, value_parser = number_in(1..=PORT_MAX - 2))]
    port: u16,
}

/// Runs the cluster until a signal arrives or a node fails.
pub(crate) async fn run(out: Output, args: &DevArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let _lock = open_directory(&args.dir)?;
    let ports = [args.port, args.port + 1, args.port + 2];
    let mut cluster = PersistentCluster::spawn(&args.dir, &args.dir.join(SETTINGS), &ports)?;
    let ended = tokio::select! {
        failure = supervise(out, &args.dir, &mut cluster) => failure,
        () = signals.next() => Ok(Exit::Done),
    };
    drop(cluster);
    record_rw(&args.dir, None)?;
    ended
}

/// Creates the directory and its settings file unless they exist. Returns the directory's lock.
fn open_directory(dir: &Path) -> Result<File, Failure> {
    fs::create_dir_all(dir).map_err(Failure::file("create", dir))?;
    let lock = File::open(dir).map_err(Failure::file("open", dir))?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => Failure::Failed(format!(
            "another `headwater dev` uses {}; stop it, or pass --dir and --port",
            dir.display()
        )),
        TryLockError::Error(error) => Failure::file("lock", dir)(error),
    })?;
    let settings = dir.join(SETTINGS);
    if !settings.exists() {
        let text =
            format!("# The settings of all three nodes. `rw-node --help` lists the others.\n\n{RECOMMENDED}");
        replace(&settings, &text)?;
    }
    record_rw(dir, None)?;
    Ok(lock)
}

/// Prints the cluster's events. Returns only a failure.
async fn supervise(out: Output, dir: &Path, cluster: &mut PersistentCluster) -> Result<Exit, Failure> {
    loop {
        let event = cluster.next_event().await?;
        record_rw(dir, cluster.rw_pid())?;
        match event {
            ClusterEvent::Ready(nodes) => {
                let addresses = |node: &NodeStatus| json!({ "name": node.name, "native": node.address, "pg": node.doors.pg, "http": node.doors.http });
                let value = json!({ "event": "ready", "nodes": Vec::from_iter(nodes.iter().map(addresses)) });
                out.emit(&value, || introduction(out, dir, &nodes))?;
            }
            ClusterEvent::NewRw { node, pid } => {
                let value = json!({ "event": "new-rw", "node": node, "pid": pid });
                out.emit(&value, || format!("{node} is the RW (process {pid})"))?;
            }
            ClusterEvent::Exited { node, status, restart_in } => {
                let value = json!({ "event": "exited", "node": node });
                out.emit(&value, || {
                    format!("{node} exited ({status}); restarting it in {}", format_duration(restart_in))
                })?;
            }
            ClusterEvent::Restarted(node) => {
                out.emit(&json!({ "event": "restarted", "node": node }), || format!("{node} restarted"))?;
            }
        }
    }
}

fn introduction(out: Output, dir: &Path, nodes: &[NodeStatus]) -> String {
    let mut table = out.table(["node", "native", "PostgreSQL", "HTTP and status page"], &[]);
    for node in nodes {
        let pg = node.doors.pg.clone().unwrap_or_else(|| "-".into());
        let http =
            node.doors.http.as_ref().map_or_else(|| "-".into(), |address| format!("http://{address}/"));
        table.add_row([node.name.clone(), node.address.clone(), pg, http]);
    }
    let addresses = Vec::from_iter(nodes.iter().map(|node| node.address.as_str())).join(",");
    let dir = dir.display();
    format!(
        "{table}\nIn another terminal: export HEADWATER_NODES={addresses}\n\
         Ctrl-C stops the cluster. Its data, logs and settings stay in {dir}."
    )
}

fn record_rw(dir: &Path, pid: Option<u32>) -> Result<(), Failure> {
    let path = dir.join(RW_PID);
    match pid {
        Some(pid) => replace(&path, &format!("{pid}\n")),
        None => match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Failure::file("remove", &path)(error))
            }
            _ => Ok(()),
        },
    }
}

/// A reader never sees a part of `text`.
fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let draft = path.with_extension("new");
    fs::write(&draft, text).and_then(|()| fs::rename(&draft, path)).map_err(Failure::file("write", path))
}
