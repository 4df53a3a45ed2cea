//! Reaches one node by each of its interfaces.

use std::path::PathBuf;

use headwater_client::{Client, Connection, Options};
use headwater_protocol::status::{HistoryStatus, ProblemKind};
use headwater_protocol::{Consistency, Lsn};

use super::flags::Flag;
use super::{Args, Cli, Http, cli_at, connect_sql, files_in, options_at, reader_at};
use crate::cluster::{Node, PATIENCE, connect, program};
use crate::s3::S3;
use crate::snapshot::{Snapshot, snapshot};

/// What tests do with a [`Node`], beyond the harness's own methods.
pub trait NodeExt {
    /// Sets flags, for the next start.
    fn set_flags(&mut self, flags: &[Flag]) -> &mut Node;

    /// Makes it use the S3 server at this address, from the next start on.
    fn use_s3(&mut self, address: &str) -> &mut Node;

    /// Runs it as the program `name` under `ulimit -FLAG`, from the next start on.
    fn limit_memory(&mut self, name: &str, flag: char, mib: u64) -> &mut Node;

    /// Kills it, starts it again, and waits until it serves.
    async fn restart(&mut self);

    /// Shuts it down with `SIGTERM`, and asserts that it exits with 0.
    async fn shut_down(&mut self);

    /// Prepares a `headwater` command for this node; see [`cli_at`].
    fn cli(&self, args: impl Args) -> Cli;

    /// The address of its HTTP listener.
    async fn http_address(&self) -> String;

    /// A connection to its HTTP data API.
    async fn http(&self) -> Http;

    /// The address of its PostgreSQL listener.
    async fn pg_address(&self) -> String;

    /// An SQL session of the user `postgres`, without a password.
    async fn sql(&self) -> tokio_postgres::Client;

    /// The files in its data directory that have this extension, such as `wal`, in order.
    fn files(&self, extension: &str) -> Vec<PathBuf>;

    /// Client options that name this node, with the credentials of a cluster node.
    fn options(&self) -> Options;

    /// A client with the whole API, outside the recorded history. It finds the other nodes through this one.
    async fn unrecorded_client(&self) -> Client;

    /// A client that reads only from this node, outside the recorded history.
    async fn reader(&self) -> Client;

    /// A connection without retries, outside the recorded history.
    async fn direct(&self) -> Connection;

    /// All entries that it serves to strong reads.
    async fn state(&self) -> Snapshot;

    /// The status of its history files.
    async fn history_status(&self) -> HistoryStatus;

    /// Whether its status reports this problem now.
    async fn has_problem(&self, kind: ProblemKind) -> bool;

    /// Waits until its status reports this problem.
    async fn until_problem(&self, kind: ProblemKind);

    /// Waits until this RW has archived the log up to `lsn`.
    async fn until_archived(&self, lsn: Lsn);
}

impl NodeExt for Node {
    fn set_flags(&mut self, flags: &[Flag]) -> &mut Node {
        for (flag, value) in flags {
            self.set(flag, value);
        }
        self
    }

    fn use_s3(&mut self, address: &str) -> &mut Node {
        for (name, value) in S3::variables(address) {
            self.set_variable(name, value);
        }
        self
    }

    fn limit_memory(&mut self, name: &str, flag: char, mib: u64) -> &mut Node {
        self.run(concat!(env!("CARGO_MANIFEST_DIR"), "/src/kit/limited"))
            .set_variable("PROGRAM", program(name))
            .set_variable("ULIMIT", format!("-{flag} {}", mib << 10))
    }

    async fn restart(&mut self) {
        self.kill();
        self.start().await;
    }

    async fn shut_down(&mut self) {
        self.terminate();
        let status = self.exited().await;
        assert!(status.success(), "{} ended with {status}", self.name());
    }

    fn cli(&self, args: impl Args) -> Cli {
        cli_at(self.address(), args)
    }

    async fn http_address(&self) -> String {
        self.status().await.doors.http.expect("the HTTP listener is enabled")
    }

    async fn http(&self) -> Http {
        Http::at(&self.http_address().await).await
    }

    async fn pg_address(&self) -> String {
        self.status().await.doors.pg.expect("the PostgreSQL listener is enabled")
    }

    async fn sql(&self) -> tokio_postgres::Client {
        let url = format!("postgres://postgres@{}/postgres", self.pg_address().await);
        connect_sql(&url.parse().unwrap()).await.unwrap()
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        files_in(&self.data_dir(), extension)
    }

    fn options(&self) -> Options {
        Options { identity: self.identity(), ..options_at(self.address()) }
    }

    async fn unrecorded_client(&self) -> Client {
        connect(self.options()).await
    }

    async fn reader(&self) -> Client {
        reader_at(self.address()).await
    }

    async fn direct(&self) -> Connection {
        Connection::open(self.address(), PATIENCE).await.unwrap()
    }

    async fn state(&self) -> Snapshot {
        snapshot(&self.connect().await, Consistency::Strong, PATIENCE).await.unwrap()
    }

    async fn history_status(&self) -> HistoryStatus {
        self.status().await.history.expect("the node has a data directory")
    }

    async fn has_problem(&self, kind: ProblemKind) -> bool {
        self.status().await.problems().iter().any(|problem| problem.kind == kind)
    }

    async fn until_problem(&self, kind: ProblemKind) {
        let what = format!("it reports {}", kind.name());
        self.until(&what, |report| report.problems().iter().any(|problem| problem.kind == kind)).await;
    }

    async fn until_archived(&self, lsn: Lsn) {
        self.until("the log is archived", |status| status.positions.archived >= Some(lsn)).await;
    }
}

/// `mib` plus the stacks of the session threads, which an rlimit counts and whose number depends on the host.
pub fn with_stacks(mib: u64) -> u64 {
    mib + 8 * (std::thread::available_parallelism().unwrap().get() as u64 + 1).max(3)
}
