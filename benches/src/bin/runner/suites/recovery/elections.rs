//! How long the loss of the RW's host interrupts clients with `election_timeout`, beside etcd's loss of its leader.

use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use benches::system::Headwater;
use futures_util::future::join_all;
use headwater_harness::cluster::{PATIENCE, eventually};
use headwater_tests::etcd::Etcd;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::applications::{Application, addresses};
use super::failover::{launch_as_configured, logs};
use crate::Result;
use crate::engine::{Run, case};
use crate::network::PrivateNetwork;
use crate::servers::cluster;

pub(super) const WITHOUT_ETCD: &str = "without etcd";
pub(super) const WITH_ETCD: &str = "with etcd";
/// How long the clients run before the fault, and again after all have resumed.
const OBSERVATION: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Loss {
    Frozen,
    CutOff,
}

pub(super) async fn measure(
    run: &mut Run,
    network: &PrivateNetwork,
    python: Option<&Path>,
    rounds: usize,
) -> Result {
    let cases = [(WITHOUT_ETCD, Loss::Frozen), (WITHOUT_ETCD, Loss::CutOff), (WITH_ETCD, Loss::Frozen)]
        .map(|(name, loss)| case(name, format!("{loss:?}"), rounds, (name == WITH_ETCD, loss)));
    run.rounds(&cases, async |&(uses_etcd, loss), round| {
        timeout(2 * PATIENCE, lose_host(network, uses_etcd, loss, python, round)).await?
    })
    .await
}

/// Three voters on tcp with the recommended timeout, not launched yet.
pub(super) fn voters() -> Result<Headwater> {
    Ok(cluster(2, "tcp")?.set("transport", "tcp").set("election-timeout", "1s"))
}

/// Silences the RW of a new cluster, and freezes the leader of a new etcd at the same moment.
async fn lose_host(
    network: &PrivateNetwork,
    uses_etcd: bool,
    loss: Loss,
    python: Option<&Path>,
    round: usize,
) -> Result<Value> {
    let mut etcd = Etcd::members(3);
    Etcd::start_all(&mut etcd).await;
    let (mut host, mut cluster) = (None, voters()?.set("http-api", "on"));
    if uses_etcd {
        cluster = cluster.set("etcd", &Vec::from_iter(etcd.iter().map(Etcd::endpoint)).join(","));
    }
    if loss == Loss::CutOff {
        let separated = network.separate_rw(cluster)?;
        (host, cluster) = (Some(separated.0), separated.1);
    }
    let cluster = launch_as_configured(cluster, "flushed 1", round).await?;
    let leader = eventually("etcd has a leader", async || {
        join_all(etcd.iter().map(Etcd::is_leader)).await.iter().position(|&is| is)
    })
    .await;

    let nodes = addresses(&cluster);
    let http = cluster.nodes().iter().skip(1).filter_map(|member| member.listeners.http.clone());
    let mut applications = vec![
        ("writer", Application::writer(nodes.clone()).await?),
        ("etcd", Application::etcd(etcd[(leader + 1) % etcd.len()].connect().await.kv_client())),
        ("rust", Application::rust(nodes.clone()).await?),
        ("http", Application::http(http.collect())),
    ];
    if let Some(python) = python {
        applications.push(("python", Application::python(python, &nodes)?));
    }
    observe(&mut applications).await?;

    let (epoch, began) = (cluster.rw().status().await.epoch, Instant::now());
    match &host {
        Some(host) => host.cut_off()?,
        None => cluster.rw().pause(),
    }
    etcd[leader].pause();
    let fault_at = UNIX_EPOCH.elapsed()?.as_secs_f64();
    // The first lasts until all have resumed. The second would show a further interruption.
    observe(&mut applications).await?;
    observe(&mut applications).await?;
    if cluster.node(1).status().await.epoch == epoch {
        return Err("the RW was not replaced".into());
    }

    let mut figures = json!({ "fault_at_unix_s": fault_at, "logs": logs(&cluster) });
    for (name, application) in &applications {
        figures[name] = application.figures(began);
    }
    figures["outage_s"] = figures["writer"]["pause_s"].clone();
    Ok(figures)
}

/// Lets the applications run for a while, and then until each has succeeded.
async fn observe(applications: &mut [(&str, Application)]) -> Result {
    sleep(OBSERVATION).await;
    let now = Instant::now();
    for (_, application) in applications {
        application.succeeds_after(now).await?;
    }
    Ok(())
}
