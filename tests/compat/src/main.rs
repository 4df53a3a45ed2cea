//! A client program written against release 42e1fe9. It must compile and run against every later version.
//!
//! If a change breaks this program, fix the change. See `tests/compat/tests/release/main.rs`.

mod api;
mod load;
mod operations;

use std::path::Path;
use std::time::Duration;

use headwater_client::{Client, Identity, Options, ReadFrom, ShardName};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const TIMEOUT: Duration = Duration::from_secs(60);
const USAGE: &str = "usage: frozen-client NODES SHARD (operations | load STOP_FILE | verify LAST_SEQNO)";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let [nodes, shard, command @ ..] = &args[..] else { return Err(USAGE.into()) };
    let nodes: Vec<String> = nodes.split(',').map(String::from).collect();
    let shard = ShardName::new(shard)?;
    let client = Client::of(Options {
        nodes: nodes.clone(),
        identity: Identity::default(),
        deadline: TIMEOUT,
        read_from: ReadFrom::Replicas,
        forward_to_rw: true,
    });
    match command {
        ["operations"] => operations::run(&client, &shard).await,
        ["load", stop_file] => load::run(&client, &nodes, &shard, Path::new(stop_file)).await,
        ["verify", last] => load::verify(&nodes, &shard, last.parse()?).await,
        _ => Err(USAGE.into()),
    }
}
