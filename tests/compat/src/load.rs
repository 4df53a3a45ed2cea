//! The workload of `scripts/rolling-upgrade`: the only writer of a shard, which detects lost writes and stale reads.

use std::path::Path;
use std::time::Duration;

use headwater_client::{
    Cas, Client, ClientError, Connection, Consistency, Entry, ErrorKind, Seqno, ShardName,
};

use crate::{Outcome, TIMEOUT};

/// Short, so that writes continue while a node restarts.
const READ_TIMEOUT: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_millis(2);

fn entry(shard: &ShardName, seqno: Seqno) -> Entry {
    Entry { seqno, data: format!("{shard}:{seqno};").repeat(64).into() }
}

/// Writes until `stop_file` exists. For each committed entry, prints its seqno and how many nodes then served it.
pub(crate) async fn run(client: &Client, nodes: &[String], shard: &ShardName, stop_file: &Path) -> Outcome {
    let mut connections = vec![None; nodes.len()];
    let mut last: Option<Seqno> = None;
    while !stop_file.exists() {
        tokio::time::sleep(PAUSE).await;
        let next = entry(shard, Seqno::new(last.map_or(0, |last| last.get() + 1))?);
        match client.compare_and_set(shard, last, next.data.clone()).await {
            Ok(Cas::Committed(seqno, _)) if seqno == next.seqno => {}
            // An earlier attempt with an unknown outcome committed.
            Ok(Cas::Mismatch { head, lsn: _ }) if head == Some(next.seqno) => {}
            Ok(other) => return Err(format!("lost write: {last:?} was committed, but got {other:?}").into()),
            Err(error) if error.is_transient() || error.kind() == ErrorKind::Indeterminate => continue,
            Err(error) => return Err(error.into()),
        }
        last = Some(next.seqno);
        let mut served = 0;
        for (node, connection) in nodes.iter().zip(&mut connections) {
            match head(node, connection, shard).await {
                Ok(head) if head.as_ref() == Some(&next) => served += 1,
                Ok(head) => return Err(format!("stale read on {node}: {head:?} after {last:?}").into()),
                Err(error) if error.is_transient() => *connection = None,
                Err(error) => return Err(error.into()),
            }
        }
        println!("{} {served}", next.seqno);
    }
    Ok(())
}

/// Reads without a `Client`, whose session and failover could hide a stale node.
async fn head(
    node: &str,
    cached: &mut Option<Connection>,
    shard: &ShardName,
) -> Result<Option<Entry>, ClientError> {
    let connection = match cached {
        Some(connection) => connection,
        None => cached.insert(Connection::open(node, READ_TIMEOUT).await?),
    };
    Ok(connection.head(shard, Consistency::Strong, READ_TIMEOUT).await?.entry)
}

/// Checks that every node has every entry that `run` wrote, up to `last`.
pub(crate) async fn verify(nodes: &[String], shard: &ShardName, last: u64) -> Outcome {
    for node in nodes {
        let connection = Connection::open(node, TIMEOUT).await?;
        for seqno in 0..=last {
            let seqno = Seqno::new(seqno)?;
            let scan = connection.scan(shard, seqno, 1, Consistency::Strong, TIMEOUT).await?;
            if scan.entries != [entry(shard, seqno)] {
                return Err(
                    format!("lost write: entry {seqno} of {shard} is missing or differs on {node}").into()
                );
            }
        }
    }
    Ok(())
}
