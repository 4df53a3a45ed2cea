//! Runs each scenario beside the probe, at a tenth of its size and at its size.

use std::time::{Duration, Instant};

use benches::system::{Dirs, Headwater};
use futures_util::FutureExt;
use futures_util::future::{try_join, try_join_all};
use headwater_harness::cluster::Member;
use headwater_protocol::Lsn;
use headwater_tests::batch::{Batch, BatchClient, Endpoint, Pauses};
use serde_json::{Value, json};

use super::probe;
use super::scenarios::{self, Input, SCENARIOS, Scenario};
use crate::Result;
use crate::engine::{Run, case};
use crate::report::{self, Column, Column::*, Table};
use crate::results::{Figure::*, *};
use crate::servers::{Servers, Setup};
use crate::targets::{Target, at_most};

/// A short scenario is repeated for this long, but at most [`ROUNDS_MAX`] times.
const SCENARIO_TIME: Duration = Duration::from_millis(500);
const ROUNDS_MAX: usize = 9;
const IDLE_TIME: Duration = Duration::from_millis(200);

const LONGEST: Figure = InUnits("/reads/max_us", 1e3);
const GROWTH: Figure = Computed(|row| row.get("/cpu_us") / row.of("tenth").median("/cpu_us").unwrap_or(0.0));
const COLUMNS: &[Column] = &[
    Median("size", Field("/size")),
    Text("runs", |row| row.samples().count().to_string()),
    Median("run ms", Field("/run_ms")),
    Median("p50 ms", InUnits(READ_P50, 1e3)),
    Median("p99 ms", InUnits(READ_P99, 1e3)),
    Max("max ms", LONGEST),
    Median("typical max ms", LONGEST),
    Median("CPU ms", InUnits("/cpu_us", 1e3)),
    Median("growth", GROWTH),
];
const TARGETS: &[Target] = &[
    at_most(10.0, "typical max, ms").on(".*", "full", LONGEST),
    at_most(20.0, "growth").on(".*", "full", GROWTH),
];

pub(super) fn measure(run: Run, servers: &Servers, setup: Setup, only: &[String], rounds: usize) -> Result {
    if let Some(word) = only.iter().find(|word| !SCENARIOS.iter().any(|s| s.name.contains(*word))) {
        return Err(format!("--only {word:?} matches no scenario").into());
    }
    let selected = SCENARIOS.iter().filter(|s| only.is_empty() || only.iter().any(|w| s.name.contains(w)));
    let mut failed = Vec::new();
    let results = run.execute(Some(1), async |run| {
        // A slow request should be measured, not rejected.
        let setup = Setup { flags: &[("deadline", "60s")], ..setup };
        let mut cluster = servers.launch(setup, Dirs::shared(&std::env::temp_dir())).await?;
        let (loaded, mut requests) = (write(&cluster, scenarios::data()).await?, 0);
        let idle = async |_: &(), _| {
            probe::beside(cluster.node(setup.ros), tokio::time::sleep(IDLE_TIME).map(Ok)).await
        };
        run.rounds(&[case("idle", "full", ROUNDS_MAX, ())], idle).await?;
        for (scenario, name, divisor) in selected.flat_map(|s| [(s, "tenth", 10), (s, "full", 1)]) {
            let cases = [case(scenario.name, name, rounds.max(ROUNDS_MAX), scenario.size / divisor)];
            let began = Instant::now();
            let done = run.rounds(&cases, async |&size, round| {
                if round >= rounds && began.elapsed() >= SCENARIO_TIME {
                    return Ok(Value::Null);
                }
                let numbers = requests..requests + scenario.clients;
                requests = numbers.end;
                let inputs = numbers.map(|n| Input { size, unique: format!("w{n}"), loaded }).collect();
                Ok(merged(json!({ "size": size }), &repeat(&cluster, scenario, inputs).await?))
            });
            if let Err(error) = done.await {
                failed.push(error.to_string());
                if let Some(node) = (0..=setup.ros).find(|&node| !cluster.node_mut(node).is_running()) {
                    return Err(format!("{error}; a node has exited:\n{}", cluster.node(node).log()).into());
                }
            }
        }
        Ok(())
    })?;
    let node = if setup.ros > 0 { format!("an RO on {}", setup.transport) } else { "a lone RW".into() };
    report::print(&results, &[Table(&format!("Strong head reads on {node}"), ".*", &[COLUMNS])], TARGETS)?;
    if failed.is_empty() { Ok(()) } else { Err(format!("failed scenarios:\n{}", failed.join("\n")).into()) }
}

async fn connect(member: &Member, batch: &Batch) -> Result<BatchClient> {
    let address = match batch.endpoint() {
        Endpoint::Sql => member.listeners.pg.as_deref().ok_or("the node has no SQL endpoint")?,
        _ => member.node.address(),
    };
    Ok(BatchClient::connect(batch.endpoint(), address).await.map_err(|e| e.to_string())?)
}

/// Sends a batch, and checks that an item of the response ends with `last`. The response may go on, as a watch does.
async fn send(client: &mut BatchClient, batch: &Batch, last: &str) -> Result {
    let mut is_complete = last.is_empty();
    let visit = |item: &[u8]| is_complete |= item.ends_with(last.as_bytes());
    client.run(batch, Pauses::default(), visit).await.map_err(|e| e.to_string())?;
    if is_complete { Ok(()) } else { Err(format!("the response lacks {last:?}").into()) }
}

/// Sends the batches to the RW, waits until the RO has applied them, and returns the commit LSN.
async fn write(cluster: &Headwater, batches: impl IntoIterator<Item = Batch>) -> Result<Lsn> {
    for batch in batches {
        send(&mut connect(&cluster.nodes()[0], &batch).await?, &batch, "").await?;
    }
    Ok(cluster.caught_up().await)
}

/// One run of a scenario, with a client for each input. The probe reads from the RO if there is one.
async fn repeat(cluster: &Headwater, scenario: &Scenario, inputs: Vec<Input>) -> Result<Value> {
    let (rw, target) = (&cluster.nodes()[0], &cluster.nodes()[cluster.ros().count()]);
    // The previous run's watches count toward the node's limit until it has closed their connection.
    target.node.until("the clients have left", |status| status.connections <= 1).await;
    let mut requests = Vec::from_iter(inputs.iter().map(scenario.request));
    let (mut clients, mut others) = (Vec::new(), Vec::new());
    for request in &mut requests {
        write(cluster, request.setup.take()).await?;
        clients.push(connect(if scenario.writes { rw } else { target }, &request.batch).await?);
        if let Some(batch) = request.beside.take() {
            others.push((connect(target, &batch).await?, batch));
        }
    }
    let work = async {
        let beside = others.iter_mut().map(|(client, batch)| send(client, batch, ""));
        let sent = clients.into_iter().zip(&requests);
        let sent =
            sent.map(async |(mut client, request)| send(&mut client, &request.batch, &request.last).await);
        try_join(try_join_all(beside), try_join_all(sent)).await?;
        // An RO's work on a write ends when it has applied it.
        if scenario.writes && cluster.nodes().len() > 1 {
            cluster.caught_up().await;
        }
        Ok(())
    };
    probe::beside(&target.node, work).await
}
