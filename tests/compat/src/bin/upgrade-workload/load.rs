//! The only writer of a shard. It reads each write back from every node and from an embedded replica, and so detects lost
//! writes and stale reads.

use std::path::Path;
use std::time::Duration;

use headwater_client::{
    Cas, Client, ClientError, Consistency, Entry, Head, Options, ReadFrom, Seqno, ShardName,
};
use headwater_embedded::{Choice, Replica, ReplicaOptions};

use crate::{Fallible, options};

/// Short, so that writes continue while a node restarts.
const READ_DEADLINE: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_millis(2);

fn entry(shard: &ShardName, seqno: Seqno) -> Entry {
    Entry { seqno, data: format!("{shard}:{seqno};").repeat(64).into() }
}

/// A client whose reads no other node can serve.
async fn reader_of(node: &str) -> Result<Client, ClientError> {
    let only_this_node = options(&[node.to_owned()]);
    Client::connect(Options { read_from: ReadFrom::Named, forward_to_rw: false, ..only_this_node }).await
}

async fn open_replica(nodes: &[String], transport: &str) -> Fallible<Replica> {
    let mut settings = ReplicaOptions::default();
    settings.transport = match transport {
        "auto" => Choice::Auto,
        "tcp" => Choice::Tcp,
        _ => return Err("the transport must be auto or tcp".into()),
    };
    Ok(Replica::open(options(nodes), settings).await?)
}

/// Whether the read was served. Fails if it was served without the last write.
fn is_served(read: Result<Head, ClientError>, last: &Entry, reader: &str) -> Fallible<bool> {
    match read {
        Ok(head) if head.entry.as_ref() == Some(last) => Ok(true),
        Ok(head) => Err(format!("stale read on {reader}: {:?} after {}", head.entry, last.seqno).into()),
        Err(error) if error.is_transient() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Writes until `stop_file` exists. For each entry, prints its seqno and how many replicas then served it.
pub(crate) async fn run(nodes: &[String], shard: &ShardName, stop_file: &Path, transport: &str) -> Fallible {
    // The readers share no session with the writer, because a session would wait for a stale node, and so hide it.
    let writer = Client::connect(options(nodes)).await?;
    let replica = open_replica(nodes, transport).await?;
    let mut readers: Vec<Client> = Vec::new();
    for node in nodes {
        readers.push(reader_of(node).await?.with_deadline(READ_DEADLINE));
    }

    let mut last: Option<Seqno> = None;
    while !stop_file.exists() {
        tokio::time::sleep(PAUSE).await;
        let next = entry(shard, Seqno::new(last.map_or(0, |last| last.get() + 1))?);
        // The client repeats the write through any failover, so no error is tolerated.
        let outcome = writer.compare_and_set(shard, last, next.data.clone()).await?;
        if !matches!(outcome, Cas::Committed(seqno, _) if seqno == next.seqno) {
            return Err(format!("lost or repeated write: {outcome:?} after {last:?}").into());
        }
        last = Some(next.seqno);

        // A detached replica sends the read to a node, which does not count.
        let local_reads = replica.status().local_reads;
        is_served(replica.head(shard, Consistency::Strong).await, &next, "the embedded replica")?;
        let mut served = replica.status().local_reads - local_reads;
        for (node, reader) in nodes.iter().zip(&readers) {
            served += u64::from(is_served(reader.head(shard, Consistency::Strong).await, &next, node)?);
        }
        println!("{} {served}", next.seqno);
    }
    Ok(())
}

/// Checks that every node has exactly the entries that `run` wrote, up to `last`.
pub(crate) async fn verify(nodes: &[String], shard: &ShardName, last: u64) -> Fallible {
    for node in nodes {
        let reader = reader_of(node).await?;
        let mut found: u64 = 0;
        loop {
            let page = reader.scan(shard, Seqno::new(found)?, 1000, Consistency::Strong).await?;
            for stored in page.entries {
                if stored != entry(shard, Seqno::new(found)?) {
                    return Err(format!("lost write: entry {found} of {shard} differs on {node}").into());
                }
                found += 1;
            }
            if !page.more {
                break;
            }
        }
        if found != last + 1 {
            return Err(
                format!("{node} has {found} entries of {shard}, but {} were written", last + 1).into()
            );
        }
    }
    Ok(())
}
