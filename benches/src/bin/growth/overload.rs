//! Backpressure (W6): open-loop clients offer more writes than the cluster can commit.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use benches::figures::table;
use bytes::Bytes;
use futures_util::future::join_all;
use hdrhistogram::Histogram;
use headwater_client::{Cas, ClientError, Connection};
use headwater_harness::bench::load::{self, Arrivals, Kind, Pace, Schedule, Starts, Summary, Work};
use headwater_harness::bench::workers::payload;
use headwater_protocol::{Error, Seqno, ShardName};
use serde::Serialize;

use crate::cluster::{Cluster, apart, connections};
use crate::{Failure, Run};

/// What is offered to find the most that is answered, by what is answered to clients that wait.
const SEARCHED: [f64; 4] = [0.8, 1.0, 1.25, 1.5];
/// Of the most that is answered, one after the other.
const SHARES: [f64; 6] = [0.1, 0.5, 1.0, 2.0, 3.0, 0.1];
/// What is looked at by itself after the load's fall.
const WINDOW: Duration = Duration::from_millis(250);
/// After so long nobody waits for an answer any more.
const LATE: Duration = Duration::from_secs(1);
/// What could not be sent so soon after it was due is not sent: the load would not be the one that was meant.
const UNSENT: Duration = Duration::from_millis(20);
const CONNECTIONS: usize = 64;
/// Clients that wait for each answer: as many as an RW has in flight by default. With fewer the time of a flush bounds them, not what the nodes can do.
const CLOSED: usize = 8192;
/// Requests in flight at most: twice as many as an RW takes by default.
const OPEN: usize = 16_384;
const ENTRY_BYTES: usize = 1024;
/// Entries after which a shard is truncated. Data that grew would make each step slower than the one before: memory that was never touched costs
/// a virtual machine much.
const KEPT: u64 = 8;

/// Writes a shard of its own.
struct Client {
    connection: Connection,
    shard: ShardName,
    head: Option<Seqno>,
    /// The next step removes what is before the head.
    truncates: bool,
    data: Bytes,
}

impl Client {
    fn all(connections: &[Connection], many: usize) -> Result<Vec<Client>, Failure> {
        let client = |i: usize| {
            let shard = ShardName::new(&format!("shard/{i}")).map_err(|e| e.to_string())?;
            let connection = connections[i % connections.len()].clone();
            Ok(Client { connection, shard, head: None, truncates: false, data: payload(ENTRY_BYTES) })
        };
        (0..many).map(client).collect()
    }
}

impl Work for Client {
    type Error = ClientError;

    async fn step(&mut self) -> Result<Kind, ClientError> {
        if let Some(head) = self.head.filter(|_| std::mem::take(&mut self.truncates)) {
            self.connection.truncate(&self.shard, head, LATE).await?;
            return Ok(Kind::Write);
        }
        let written = self.connection.compare_and_set(&self.shard, self.head, self.data.clone(), LATE);
        // Where the answer to a write came too late, the next finds another head.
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

/// What became of what was due in some time.
#[derive(Clone)]
struct Outcome {
    /// Times from when it was due to the answer, ns.
    answered: Histogram<u64>,
    refused: u64,
    late: u64,
    unsent: u64,
}

impl Outcome {
    fn new() -> Outcome {
        Outcome { answered: load::times(), refused: 0, late: 0, unsent: 0 }
    }

    fn add(&mut self, other: &Outcome) {
        self.answered += &other.answered;
        self.refused += other.refused;
        self.late += other.late;
        self.unsent += other.unsent;
    }
}

/// By when it was due, a [`WINDOW`] each.
struct Outcomes {
    first: Instant,
    windows: Mutex<Vec<Outcome>>,
    failure: Mutex<Option<String>>,
}

impl Outcomes {
    fn note(&self, due: Instant, note: impl FnOnce(&mut Outcome)) {
        let window = (due - self.first).as_nanos() / WINDOW.as_nanos();
        let mut windows = self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(window) = windows.get_mut(window as usize) {
            note(window);
        }
    }
}

async fn ask(mut client: Client, starts: Arc<Starts>, outcomes: Arc<Outcomes>) {
    while let Some(due) = starts.next().await {
        let answer = client.step().await;
        let took = due.elapsed();
        outcomes.note(due, |outcome| match answer {
            Ok(_) if took <= LATE => {
                outcome.answered.record(took.as_nanos() as u64).expect("it grows with what it records");
            }
            Err(ClientError::Refused(Error::Overloaded(_))) => outcome.refused += 1,
            // The node says itself when its answer cannot come in time (W8).
            Ok(_) | Err(ClientError::Timeout { .. } | ClientError::Refused(Error::Unknown(_))) => {
                outcome.late += 1;
            }
            Err(error) => {
                outcome.late += 1;
                let mut failure = outcomes.failure.lock().unwrap_or_else(PoisonError::into_inner);
                failure.get_or_insert_with(|| error.to_string());
            }
        });
    }
}

/// One share of the most.
#[derive(Serialize, Debug)]
struct Step {
    share: f64,
    offered_per_s: f64,
    answered: Summary,
    refused_per_s: f64,
    late_per_s: f64,
    unsent_per_s: f64,
}

#[derive(Serialize, Debug)]
struct Overload {
    /// With [`CLOSED`] clients that wait for each answer.
    waiting: Summary,
    /// Answered a second, whatever was offered.
    most_per_s: f64,
    steps: Vec<Step>,
    /// p99 of each quarter of a second after the fall, ms.
    after_ms: Vec<f64>,
    /// From the fall on until p99 is what it was before, s; none if it did not come back.
    back_after_s: Option<f64>,
}

/// Offers writes at these paces, one after the other; what became of them, in windows.
async fn offer(
    connections: &[Connection],
    paces: Vec<Pace>,
    per_step: usize,
) -> Result<Vec<Outcome>, Failure> {
    let first = Instant::now();
    let windows = Mutex::new(vec![Outcome::new(); per_step * paces.len()]);
    let outcomes = Arc::new(Outcomes { first, windows, failure: Mutex::default() });
    let noted = outcomes.clone();
    let gives_up = move |due| noted.note(due, |outcome| outcome.unsent += 1);
    let arrivals = Arrivals::start(first, paces, UNSENT, gives_up);
    let clients = Client::all(connections, OPEN)?.into_iter();
    let clients = clients.map(|client| tokio::spawn(ask(client, arrivals.starts(), outcomes.clone())));
    for ended in join_all(clients).await {
        ended.map_err(|e| e.to_string())?;
    }
    arrivals.stop().await;
    if let Some(failure) = &*outcomes.failure.lock().unwrap_or_else(PoisonError::into_inner) {
        return Err(format!("a write failed with an unexpected error: {failure}"));
    }
    let windows = outcomes.windows.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ok(windows)
}

pub(crate) async fn measure(run: &mut Run) -> Result<(), Failure> {
    if !run.begins("overload") {
        return Ok(());
    }
    let lasts = Duration::from_secs(if run.args.quick { 3 } else { 8 });
    let cluster = Cluster::start(1, "shm").await?;
    let _isolation = apart(&[&cluster.rw, &cluster.ros[0]])?;
    let connections = connections(&cluster.rw, CONNECTIONS).await?;
    let schedule = Schedule { warmup: lasts / 4, measured: lasts, rate: None };
    let waiting = load::run(Client::all(&connections, CLOSED)?, schedule).await.writes();

    let per_step = (lasts.as_nanos() / WINDOW.as_nanos()) as usize;
    let pace = |rate: f64| Pace { rate, lasts };
    let searched = SEARCHED.iter().map(|times| pace(times * waiting.per_s)).collect();
    let found = offer(&connections, searched, per_step).await?;
    let answered =
        |windows: &[Outcome]| windows.iter().map(|window| window.answered.len()).sum::<u64>() as f64;
    let most_per_s = found.chunks(per_step).map(answered).fold(0.0, f64::max) / lasts.as_secs_f64();

    let paces = SHARES.iter().map(|share| pace(share * most_per_s)).collect();
    let windows = offer(&connections, paces, per_step).await?;
    let steps = windows.chunks(per_step).zip(SHARES).map(|(windows, share)| {
        let mut all = Outcome::new();
        windows.iter().for_each(|window| all.add(window));
        let per_s = |count: u64| (count as f64 / lasts.as_secs_f64()).round();
        Step {
            share,
            offered_per_s: (share * most_per_s).round(),
            answered: Summary::of(&all.answered, lasts),
            refused_per_s: per_s(all.refused),
            late_per_s: per_s(all.late),
            unsent_per_s: per_s(all.unsent),
        }
    });
    let p99_ms = |window: &Outcome| Summary::of(&window.answered, WINDOW).p99_us / 1000.0;
    // Of the first step's second half: 16,384 clients have begun by then.
    let unloaded = windows[per_step / 2..per_step].iter().map(p99_ms).fold(0.0, f64::max);
    let after_ms: Vec<f64> = windows[windows.len() - per_step..].iter().map(p99_ms).collect();
    let back = after_ms.iter().position(|p99| *p99 <= unloaded);
    let back_after_s = back.map(|windows| windows as f64 * WINDOW.as_secs_f64());
    let overload = Overload { waiting, most_per_s, steps: steps.collect(), after_ms, back_after_s };
    run.keep("overload", &overload)?;
    overload.show(unloaded);
    Ok(())
}

impl Overload {
    fn show(&self, unloaded_ms: f64) {
        println!(
            "\n### Overload\n\nclosed loop, {CLOSED} clients: {} CaS/s; open-loop peak: {:.0} CaS/s\n",
            self.waiting.per_s, self.most_per_s
        );
        let mut table = table(
            1,
            [
                "offered / peak",
                "offered/s",
                "completed/s",
                "completed / peak",
                "p50 ms",
                "p99 ms",
                "rejected/s",
                "late/s",
                "not sent/s",
            ],
        );
        for step in &self.steps {
            table.add_row([
                format!("{:.0} %", step.share * 100.0),
                format!("{:.0}", step.offered_per_s),
                format!("{:.0}", step.answered.per_s),
                format!("{:.2}", step.answered.per_s / self.most_per_s),
                format!("{:.1}", step.answered.p50_us / 1000.0),
                format!("{:.1}", step.answered.p99_us / 1000.0),
                format!("{:.0}", step.refused_per_s),
                format!("{:.0}", step.late_per_s),
                format!("{:.0}", step.unsent_per_s),
            ]);
        }
        println!("{table}");
        let after: Vec<_> = self.after_ms.iter().map(|p99| format!("{p99:.1}")).collect();
        println!("\np99 per 250 ms after the load drops, ms: {}", after.join(", "));
        match self.back_after_s {
            Some(after) => {
                println!("p99 recovered to {unloaded_ms:.1} ms after {after} s (aim: at most 2 s)")
            }
            None => println!("p99 did not recover to {unloaded_ms:.1} ms (aim: at most 2 s)"),
        }
        let at_three_times =
            self.steps.iter().filter(|step| step.share == 3.0).map(|step| step.answered.per_s);
        let goodput = at_three_times.sum::<f64>() / self.most_per_s;
        println!("goodput at 300 % / peak: {goodput:.2} (aim: at least 0.9)");
        if goodput > 1.1 {
            println!("Goodput exceeded the estimated peak, so this run did not overload the cluster.");
        }
    }
}
