//! The demo's embedded replica: checks that its strong reads are current, and compares their latency with the ROs'.
//!
//! This runs after the workload, because a reader that never waits would take a core from it.

use std::error::Error;
use std::sync::Arc;
use std::time::Instant;

use headwater_client::{Client, ClientError, Connection, Consistency::Strong, Head, Options};
use headwater_embedded::{Replica, ReplicaOptions};
use headwater_harness::bench::load::{self, Summary, Work};
use headwater_harness::cluster::LocalCluster;
use serde::Serialize;

use super::DEADLINE;
use super::workload::{Ledger, Writer};
use crate::output::Output;
use crate::units;

/// The index of the workload's shard that the replica keeps.
const SHARD: usize = 0;
/// The writes that are read back.
const WRITES: u64 = 20;
/// The timed reads on each replica.
const READS: u64 = 500;

/// The results. `help/demo.txt` describes the fields.
#[derive(Serialize)]
pub(crate) struct Embedded {
    transport: String,
    writes: u64,
    writes_seen: u64,
    local_reads: u64,
    remote_reads: u64,
    strong: Summary,
    ros: Vec<RoLatency>,
}

#[derive(Serialize)]
struct RoLatency {
    name: String,
    strong: Summary,
}

/// Opens a replica and exercises it. Stale reads and wrong entries are recorded in `ledger`.
pub(super) async fn run(
    nodes: &LocalCluster,
    client: &Client,
    ros: &[Connection],
    ledger: &Arc<Ledger>,
) -> Result<(Replica, Embedded), Box<dyn Error>> {
    let shard = ledger.name(SHARD);
    let options =
        Options { nodes: vec![nodes.rw().node.address().into()], deadline: DEADLINE, ..Options::default() };
    let mut keep = ReplicaOptions::default();
    (keep.name, keep.prefixes, keep.newest) = ("demo".into(), vec![shard.as_str().into()], Some(1));
    let replica = Replica::open(options, keep).await?;

    // Another client writes, so the replica's session does not know which LSN to wait for.
    let mut writer = Writer::resume(client.session(), ledger.clone(), SHARD);
    let mut writes_seen = 0;
    for _ in 0..WRITES {
        writer.step().await?;
        let head = replica.head(shard, Strong).await?;
        writes_seen += u64::from(ledger.check_embedded_head(SHARD, head.entry.as_ref()));
    }

    let strong = latency(|| replica.head(shard, Strong)).await?;
    let mut latencies = Vec::new();
    for (member, ro) in nodes.ros().iter().zip(ros) {
        let strong = latency(|| ro.head(shard, Strong, DEADLINE)).await?;
        latencies.push(RoLatency { name: member.node.name().into(), strong });
    }
    let status = replica.status();
    let results = Embedded {
        transport: status.transport,
        writes: WRITES,
        writes_seen,
        local_reads: status.local_reads,
        remote_reads: status.remote_reads,
        strong,
        ros: latencies,
    };
    Ok((replica, results))
}

async fn latency<F>(read: impl Fn() -> F) -> Result<Summary, ClientError>
where
    F: Future<Output = Result<Head, ClientError>>,
{
    let (mut times, began) = (load::times(), Instant::now());
    for _ in 0..READS {
        let sent = Instant::now();
        read().await?;
        times.record(sent.elapsed().as_nanos() as u64).expect("the histogram resizes itself");
    }
    Ok(Summary::of(&times, began.elapsed()))
}

impl Embedded {
    /// The latency table, and what the replica's reads saw.
    pub(super) fn text(&self, out: Output) -> String {
        let header = ["strong head: one reader, no writer", "p50", "p99"];
        let mut table = out.table(header, &header[1..]);
        let ros = self.ros.iter().map(|ro| (ro.name.clone(), ro.strong));
        for (name, strong) in ros.chain([(format!("embedded replica ({})", self.transport), self.strong)]) {
            table.add_row([name, format!("{:.1} µs", strong.p50_us), format!("{:.1} µs", strong.p99_us)]);
        }
        format!(
            "{table}\nembedded replica: its strong reads saw {} of {} just-acknowledged writes;\n\
             it served {} reads from this process's memory, and sent {} to a node",
            self.writes_seen,
            self.writes,
            units::count(self.local_reads),
            units::count(self.remote_reads),
        )
    }
}
