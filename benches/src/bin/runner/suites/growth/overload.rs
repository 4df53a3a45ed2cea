//! Backpressure (W6): open-loop clients offer more writes than the cluster can commit.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use headwater_client::{Cas, ClientError, Connection};
use headwater_harness::bench::load::{self, Arrivals, Kind, Pace, Summary, Work};
use headwater_harness::bench::workers::payload;
use headwater_protocol::{Error, Seqno, ShardName};
use serde_json::json;

use crate::clients::lasting;
use crate::engine::Run;
use crate::report::{Column, Column::*};
use crate::results::{Figure, Figure::*, Sample};
use crate::servers::cluster;
use crate::{Result, process};

/// The offered rates that find the peak, relative to the closed-loop rate.
const SEARCHED: [f64; 4] = [0.8, 1.0, 1.25, 1.5];
/// The offered rates of the steps, relative to the peak.
const SHARES: [f64; 6] = [0.1, 0.5, 1.0, 2.0, 3.0, 0.1];
/// The resolution of the recovery time.
const WINDOW: Duration = Duration::from_millis(250);
/// The deadline of each request.
const LATE: Duration = Duration::from_secs(1);
/// A request that cannot be sent this soon after its due time is dropped, so that it does not load a later step.
const UNSENT: Duration = Duration::from_millis(20);
const CONNECTIONS: usize = 64;
/// Closed-loop clients: the RW's default limit of writes in flight. With fewer, the flush latency bounds the rate.
const CLOSED: usize = 8192;
/// The most open-loop requests in flight.
const OPEN: usize = 2 * CLOSED;
const ENTRY_BYTES: usize = 1024;
/// Entries after which a shard is truncated. Growing data would slow later steps with page faults.
const KEPT: u64 = 8;

/// Well above 1, the run underestimated the peak and did not overload the cluster.
pub(super) const GOODPUT: Figure =
    Computed(|row| row.get("/answered/per_s") / row.at("overload").of("shm").get("/most_per_s"));
pub(super) const COLUMNS: &[Column] = &[
    Median("closed loop, CaS/s", Field("/waiting/per_s")),
    Median("open-loop peak, CaS/s", Field("/most_per_s")),
    Median("p99 before, ms", Field("/unloaded_ms")),
    Text("p99 per 250 ms after the load drops, ms", |row| {
        row.samples().map(|s| s.figures["after_ms"].to_string()).collect()
    }),
];
pub(super) const STEP_COLUMNS: &[Column] = &[
    Median("offered/s", Field("/offered_per_s")),
    Median("completed/s", Field("/answered/per_s")),
    Median("completed / peak", GOODPUT),
    Median("p50 ms", InUnits("/answered/p50_us", 1e3)),
    Median("p99 ms", InUnits("/answered/p99_us", 1e3)),
    Median("rejected/s", Field("/refused_per_s")),
    Median("late/s", Field("/late_per_s")),
    Median("not sent/s", Field("/unsent_per_s")),
];

/// Writes a shard of its own.
struct Client {
    connection: Connection,
    shard: ShardName,
    head: Option<Seqno>,
    /// The next step removes what is before the head.
    truncates: bool,
    data: Bytes,
}

fn clients(connections: &[Connection], count: usize) -> Vec<Client> {
    let data = payload(ENTRY_BYTES);
    let client =
        |(shard, connection)| Client { connection, shard, head: None, truncates: false, data: data.clone() };
    (0..count).map(benches::shard).zip(connections.iter().cloned().cycle()).map(client).collect()
}

impl Work for Client {
    type Error = ClientError;

    async fn step(&mut self) -> std::result::Result<Kind, ClientError> {
        if let Some(head) = self.head.filter(|_| std::mem::take(&mut self.truncates)) {
            self.connection.truncate(&self.shard, head, LATE).await?;
            return Ok(Kind::Write);
        }
        let written = self.connection.compare_and_set(&self.shard, self.head, self.data.clone(), LATE);
        // After a late response, the next write finds another head.
        self.head = match written.await? {
            Cas::Committed(seqno, _) => {
                self.truncates = seqno.get() % KEPT == KEPT - 1;
                Some(seqno)
            }
            Cas::Mismatch { head, .. } => head,
        };
        Ok(Kind::Write)
    }
}

/// The outcomes of the requests that were due in one [`WINDOW`].
#[derive(Clone)]
struct Window {
    /// Times from the due time to the response, in ns.
    completed: Histogram<u64>,
    rejected: u64,
    late: u64,
    unsent: u64,
}

fn completed(windows: &[Window]) -> Summary {
    let times = windows.iter().fold(load::times(), |sum, window| sum + &window.completed);
    Summary::of(&times, WINDOW * windows.len() as u32)
}

/// Offers writes at each rate in turn, for `per_step` windows each.
async fn offer(connections: &[Connection], rates: &[f64], per_step: usize) -> Result<Vec<Window>> {
    let empty = Window { completed: load::times(), rejected: 0, late: 0, unsent: 0 };
    let windows = Arc::new(Mutex::new(vec![empty; per_step * rates.len()]));
    let (clients, shared, first) = (clients(connections, OPEN), windows.clone(), Instant::now());
    let note = move |due: Instant, update: &dyn Fn(&mut Window)| {
        let index = (due - first).div_duration_f64(WINDOW) as usize;
        shared.lock().expect("no update panics").get_mut(index).into_iter().for_each(update);
    };
    let paces = rates.iter().map(|&rate| Pace { rate, lasts: WINDOW * per_step as u32 }).collect();
    let unsent = note.clone();
    let arrivals = Arrivals::start(first, paces, UNSENT, move |due| unsent(due, &|w| w.unsent += 1));
    let tasks = clients.into_iter().map(|mut client| {
        let (starts, note) = (arrivals.starts(), note.clone());
        tokio::spawn(async move {
            while let Some(due) = starts.next().await {
                match (client.step().await, due.elapsed()) {
                    (Ok(_), took) if took <= LATE => note(due, &|w| w.completed += took.as_nanos() as u64),
                    (Err(ClientError::Refused(Error::Overloaded(_))), _) => note(due, &|w| w.rejected += 1),
                    // The node itself reports a write that it cannot complete in time (W8).
                    (
                        Ok(_) | Err(ClientError::Timeout { .. } | ClientError::Refused(Error::Unknown(_))),
                        _,
                    ) => {
                        note(due, &|w| w.late += 1);
                    }
                    (Err(error), _) => return Err(format!("a write failed unexpectedly: {error}").into()),
                }
            }
            Ok(())
        })
    });
    let done: Result = try_join_all(tasks).await?.into_iter().collect();
    arrivals.stop().await;
    done.map(|()| windows.lock().expect("no update panics").clone())
}

pub(super) async fn measure(run: &mut Run, quick: bool) -> Result {
    let (per_step, cpus) = (if quick { 12 } else { 32 }, process::cpus()?);
    if cpus.len() < 2 {
        return Err("cannot isolate the nodes from the load generator; use at least two CPUs".into());
    }
    let cluster = cluster(1, "shm")?.launch().await?;
    cluster.nodes().iter().try_for_each(|member| process::pin(member.node.pid(), &cpus[..1]))?;
    process::pin(std::process::id(), &cpus[1..])?;
    let (connections, step) =
        (super::connections(cluster.rw(), CONNECTIONS).await?, WINDOW * per_step as u32);
    let closed = load::run(clients(&connections, CLOSED), lasting(step)).await.writes();
    let searched = offer(&connections, &SEARCHED.map(|share| share * closed.per_s), per_step).await?;
    let peak = searched.chunks(per_step).map(|windows| completed(windows).per_s).fold(0.0, f64::max);
    let windows = offer(&connections, &SHARES.map(|share| share * peak), per_step).await?;
    process::pin(std::process::id(), &cpus)?;

    let mut steps = Vec::new();
    for (windows, share) in windows.chunks(per_step).zip(SHARES) {
        let per_s =
            |count: fn(&Window) -> u64| windows.iter().map(count).sum::<u64>() as f64 / step.as_secs_f64();
        let figures = json!({
            "share": share, "offered_per_s": (share * peak).round(), "answered": completed(windows),
            "refused_per_s": per_s(|w| w.rejected), "late_per_s": per_s(|w| w.late),
            "unsent_per_s": per_s(|w| w.unsent),
        });
        steps.push(figures.clone());
        run.record(Sample::new(
            "overload step",
            &format!("{}: {} %", steps.len(), share * 100.0),
            0,
            figures,
        ))?;
    }
    let p99_ms = Vec::from_iter(windows.chunks(1).map(|window| completed(window).p99_us.round() / 1e3));
    // All clients have started by the second half of the first step.
    let unloaded = p99_ms[per_step / 2..per_step].iter().copied().fold(0.0, f64::max);
    let after = &p99_ms[p99_ms.len() - per_step..];
    let recovered = after.iter().position(|&p99| p99 <= unloaded).map(|n| n as f64 * WINDOW.as_secs_f64());
    let figures = json!({
        "waiting": closed, "most_per_s": peak, "steps": steps, "unloaded_ms": unloaded, "after_ms": after,
        "back_after_s": recovered, "degraded_s": recovered.unwrap_or(step.as_secs_f64()),
    });
    run.record(Sample::new("overload", "shm", 0, figures))
}
