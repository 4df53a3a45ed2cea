//! The application that runs during `scripts/rolling-upgrade`, once with the release's clients and once with this tree's.
//!
//! Invariant: it uses only names that the released manual documents, so the same source builds in both trees. If a change
//! breaks this program, it breaks users' programs too.

mod administration;
mod load;
mod operations;

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use headwater_client::{Client, Options, ShardName};

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

/// Longer than any failover.
const DEADLINE: Duration = Duration::from_secs(60);
const USAGE: &str =
    "usage: upgrade-workload NODES NAME (operations | load STOP_FILE TRANSPORT | verify LAST_SEQNO)";

fn options(nodes: &[String]) -> Options {
    Options { nodes: nodes.to_vec(), deadline: DEADLINE, ..Options::default() }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Fallible {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [nodes, name, command @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let nodes: Vec<String> = nodes.split(',').map(String::from).collect();
    let shard = ShardName::new(name)?;
    match command {
        ["operations"] => operations::run(&Client::connect(options(&nodes)).await?, &nodes, name).await,
        ["load", stop_file, transport] => load::run(&nodes, &shard, Path::new(stop_file), transport).await,
        ["verify", last] => load::verify(&nodes, &shard, last.parse()?).await,
        _ => Err(USAGE.into()),
    }
}
