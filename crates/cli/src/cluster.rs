//! The flags that select a cluster, and the connection to it.

mod node_file;
mod settings;

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, ValueEnum};
use headwater_client::{Client, ClientError, Options, ReadFrom};
use headwater_protocol::{CommitMode, Consistency, Seqno, ShardName};
use headwater_security::Identity;
use headwater_settings::{DEFAULT_PORT, duration, number};
use serde::Deserialize;

use crate::failure::Failure;
pub(crate) use node_file::NodeFile;
use settings::Settings;

/// Connection options.
#[derive(Args, Debug)]
pub(crate) struct ClusterArgs {
    #[arg(long, global = true, value_name = "HOST[:PORT],…")]
    #[arg(help = "Seed addresses; one responding node is enough to discover the rest \
        [env: HEADWATER_NODES] [default: 127.0.0.1:7600]")]
    nodes: Vec<String>,
    /// User to authenticate as, with the secret from HEADWATER_SECRET or --secret-file [env: HEADWATER_USER]
    #[arg(long, global = true, value_name = "NAME")]
    user: Option<String>,
    /// File with the user's secret or, without --user, the cluster secret [env: HEADWATER_SECRET_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Certificate authorities of the nodes (PEM); enables TLS [env: HEADWATER_TLS_CA]
    #[arg(long, global = true, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// TOML file with defaults for nodes, user, secret_file, tls_ca, deadline, consistency and from; or a node's file
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Time limit per operation, including retries [default: 5s]
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    deadline: Option<Duration>,
    /// Loaded once, because `config` may be a pipe.
    #[arg(skip)]
    settings: OnceLock<Settings>,
}

/// Read options.
#[derive(Args, Debug)]
pub(crate) struct ReadArgs {
    /// Consistency level: strong, eventual, at-least:LSN or bounded:TIME [default: strong]
    #[arg(long)]
    consistency: Option<Consistency>,
    /// Nodes that serve the read [default: replicas]
    #[arg(long = "from", value_name = "NODES", ignore_case = true)]
    readers: Option<Readers>,
}

/// Write options.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct CommitArgs {
    /// Commit mode: local, or received:N, flushed:N or applied:N to wait for N ROs [default: the RW's]
    #[arg(long = "commit", value_name = "MODE")]
    pub(crate) commit: Option<CommitMode>,
}

/// The options of a command that sends one write.
#[derive(Args, Clone, Debug)]
pub(crate) struct WriteArgs {
    #[command(flatten)]
    commit: CommitArgs,
    /// Unique id for this write; repeating the command with it returns the first result
    #[arg(long, value_name = "ID")]
    pub(crate) request_id: Option<String>,
}

impl WriteArgs {
    /// Connects a client whose write has these options.
    pub(crate) async fn client(&self, cluster: &ClusterArgs, read_from: ReadFrom) -> Result<Client, Failure> {
        let client = cluster.client(read_from).await?.with_commit(self.commit.commit);
        Ok(self.request_id.iter().fold(client, |client, id| client.with_request_id(id)))
    }
}

/// The nodes that serve reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Readers {
    /// The ROs, with the RW as a fallback
    Replicas,
    /// The RW
    Rw,
}

impl ClusterArgs {
    fn settings(&self) -> Result<&Settings, Failure> {
        if let Some(settings) = self.settings.get() {
            return Ok(settings);
        }
        let settings = Settings::load(self, std::env::vars_os())?;
        Ok(self.settings.get_or_init(|| settings))
    }

    /// The configured nodes, or else the local node.
    pub(crate) fn nodes(&self) -> Result<Vec<String>, Failure> {
        let nodes = self.nodes_if_any()?;
        Ok(if nodes.is_empty() { vec![format!("127.0.0.1:{DEFAULT_PORT}")] } else { nodes })
    }

    /// Warnings for variables that the user may expect to replace the local node.
    pub(crate) fn ineffective_variables(&self) -> Vec<String> {
        let is_local = self.nodes_if_any().is_ok_and(|nodes| nodes.is_empty());
        let set = std::env::vars_os().filter(|(_, value)| is_local && !value.is_empty());
        set.filter_map(|(name, _)| settings::ineffective(name.to_str()?)).collect()
    }

    /// The configured nodes; may be empty.
    pub(crate) fn nodes_if_any(&self) -> Result<Vec<String>, Failure> {
        Ok(self.settings()?.nodes()?)
    }

    /// The credentials and certificate authorities.
    pub(crate) fn identity(&self) -> Result<Identity, Failure> {
        self.settings()?.identity()
    }

    /// The time limit per operation.
    pub(crate) fn deadline(&self) -> Result<Duration, Failure> {
        self.deadline.map_or_else(|| Ok(self.settings()?.deadline()?), Ok)
    }

    /// The read level: `flag`, or else the configured one.
    pub(crate) fn consistency(&self, flag: Option<Consistency>) -> Result<Consistency, Failure> {
        flag.map_or_else(|| Ok(self.settings()?.consistency()?), Ok)
    }

    /// A client, and the consistency of its reads.
    pub(crate) async fn connect(&self, read: &ReadArgs) -> Result<(Client, Consistency), Failure> {
        let settings = self.settings()?;
        let consistency = self.consistency(read.consistency)?;
        let read_from = match read.readers.map_or_else(|| settings.readers(), Ok)? {
            Readers::Replicas => ReadFrom::Replicas,
            Readers::Rw => ReadFrom::Rw,
        };
        Ok((self.client(read_from).await?, consistency))
    }

    /// A client of the configured cluster.
    pub(crate) async fn client(&self, read_from: ReadFrom) -> Result<Client, Failure> {
        let connected = connect(self.nodes()?, self.identity()?, self.deadline()?, read_from).await;
        connected.map_err(|failure| self.suggest_nodes(failure))
    }

    /// Omitting `--nodes` is a usage error if there is no local node.
    fn suggest_nodes(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Client { source: source @ ClientError::Unreachable { .. }, .. }
                if self.nodes_if_any().is_ok_and(|nodes| nodes.is_empty()) =>
            {
                Failure::Usage(format!(
                    "{source}. That is the default address: start a node there, or pass --nodes or set HEADWATER_NODES"
                ))
            }
            failure => failure,
        }
    }
}

/// A client of the cluster that `nodes` belong to.
pub(crate) async fn connect(
    nodes: Vec<String>,
    identity: Identity,
    deadline: Duration,
    read_from: ReadFrom,
) -> Result<Client, Failure> {
    let options = Options { nodes: nodes.clone(), identity, deadline, read_from, forward_to_rw: true };
    Client::connect(options).await.map_err(|error| {
        let names_all = nodes.iter().all(|node| error.to_string().contains(node));
        let of = if names_all {
            "connection failed".into()
        } else {
            format!("connecting to {}", nodes.join(", "))
        };
        Failure::of(of)(error)
    })
}

/// For clap: a shard's name.
pub(crate) fn shard_name(text: &str) -> Result<ShardName, String> {
    ShardName::new(text).map_err(|e| e.to_string())
}

/// For clap: a seqno.
pub(crate) fn seqno(text: &str) -> Result<Seqno, String> {
    let number = number(text).map_err(|_| format!("a seqno is a number from 0 to {}", Seqno::MAX))?;
    Seqno::new(number).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests;
