//! How long after a new RW's first acknowledged write each kind of client works again.

use std::path::Path;
use std::time::{Duration, Instant};

use benches::shard;
use headwater_client::{Client, Options, Promotion};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_tests::etcd::Etcd;
use serde_json::{Map, Value};
use tokio::time::{sleep, timeout};

use super::applications::{Application, addresses};
use super::failover::launch;
use crate::Result;
use crate::engine::{Run, case};
use crate::servers::cluster;

/// How often each RO is offered a write.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Event {
    Switchover,
    Kill,
    Freeze,
}

pub(super) async fn measure(run: &mut Run, python: Option<&Path>, rounds: usize) -> Result {
    let cases = [Event::Switchover, Event::Kill, Event::Freeze]
        .map(|event| case("clients", format!("{event:?}"), rounds, event));
    run.rounds(&cases, async |&event, round| {
        let mut figures = Map::new();
        for forwards in [false, true] {
            figures.extend(timeout(PATIENCE, delays(event, forwards, python, round)).await??);
        }
        Ok(Value::Object(figures))
    })
    .await
}

/// Replaces the RW of a new cluster. With `forwards`, its only client is a SQL pool on all nodes.
async fn delays(
    event: Event,
    forwards: bool,
    python: Option<&Path>,
    round: usize,
) -> Result<Map<String, Value>> {
    let etcd = Etcd::start().await;
    let cluster = cluster(2, "tcp")?.set(if forwards { "pg-forward-writes" } else { "http-api" }, "on");
    let mut cluster = launch(cluster, &etcd, "flushed 1", round).await?;
    let members = || cluster.nodes().iter();
    let nodes = addresses(&cluster);
    // Nothing can end a SQL session on a frozen node.
    let sql =
        members().skip(usize::from(event == Event::Freeze)).filter_map(|member| member.listeners.pg.clone());
    let mut applications = Vec::new();
    if forwards {
        applications.push(("forwarded_sql_s", Application::sql_pool(sql.collect())));
    } else {
        let http = members().skip(1).filter_map(|member| member.listeners.http.clone());
        applications.push(("http_s", Application::http(http.collect())));
        applications.push(("rust_s", Application::rust(nodes.clone()).await?));
        applications
            .extend((event != Event::Freeze).then(|| ("sql_s", Application::sql_pool(sql.collect()))));
        if let Some(python) = python {
            applications.push(("python_s", Application::python(python, &nodes)?));
        }
    }
    for (_, application) in &mut applications {
        application.succeeds_after(Instant::now()).await?;
    }
    let mut switchover = None;
    match event {
        Event::Switchover => {
            let operator = Client::connect(Options { nodes, ..Options::default() }).await?;
            let promotion = Promotion { in_order: true, ..Promotion::default() };
            switchover = Some(async move { operator.promote(&promotion).await });
        }
        Event::Kill => cluster.node_mut(0).kill(),
        Event::Freeze => cluster.node(0).pause(),
    }
    let new_rw = async {
        tokio::select! {
            at = first_write(cluster.node(1)) => at,
            at = first_write(cluster.node(2)) => at,
        }
    };
    let (new_rw, promoted) = tokio::join!(new_rw, futures_util::future::OptionFuture::from(switchover));
    promoted.transpose()?;
    let mut figures = Map::new();
    for (name, application) in &mut applications {
        figures.insert((*name).into(), application.succeeds_after(new_rw).await?.as_secs_f64().into());
    }
    Ok(figures)
}

/// When the node first acknowledges a write.
async fn first_write(node: &Node) -> Instant {
    loop {
        if let Ok(connection) = headwater_client::Connection::open(node.address(), PATIENCE).await
            && connection.compare_and_set(&shard(2), None, "probe".into(), PATIENCE).await.is_ok()
        {
            return Instant::now();
        }
        sleep(PROBE_INTERVAL).await;
    }
}
