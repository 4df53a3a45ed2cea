//! The heavy, slow and numerous clients: how a seed chooses them, and which outcomes are valid.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use headwater_protocol::Error;
use headwater_tests::batch::{BatchError, Pauses};
use headwater_tests::cluster::PATIENCE;
use tokio::time::{sleep, timeout};

use super::Target;
use super::jobs::{self, Job};

pub(super) const LIGHT_CLIENTS: usize = 200;
/// The clients arrive within this time.
const ARRIVAL_MS: u64 = 3000;
/// Longer than a node waits before it may shed a client.
const PAUSE_MS: std::ops::Range<u64> = 1500..3000;
/// The SQLSTATEs for overload, a lack of memory and too many connections.
const SHORTAGES: [&str; 3] = ["40001", "53200", "53300"];

#[derive(Clone)]
pub(super) struct Client {
    pub(super) job: Arc<Job>,
    target: Target,
    arrival: Duration,
    pauses: Pauses,
    /// How long it is idle after each step.
    idle: Duration,
    /// When it disconnects, whatever it is doing.
    leaves_after: Option<Duration>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Outcome {
    /// Every response was correct.
    Completed,
    /// The node was short of memory or connections. Holds the kind of error.
    Refused(String),
    /// The node closed the connection, as it does when it sheds a client that does not read.
    Disconnected,
    /// The client disconnected early.
    Left,
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} on {} with {:?}, idle for {:?}",
            self.job.name, self.target.name, self.pauses, self.idle
        )
    }
}

/// Every job at least once on each node that serves it, `extra` more heavy clients, and then the light ones.
pub(super) fn crowd(seed: u64, extra: usize, reads: &[Arc<Job>], targets: &[Target; 2]) -> Vec<Client> {
    let (mut rng, mut crowd) = (Rng::with_seed(seed), Vec::new());
    let (rw, transaction) = (&targets[0], jobs::open_transaction());
    for job in reads.iter().chain(&[jobs::script(), jobs::idle_watches()]) {
        crowd.extend(targets.iter().map(|target| Client::random(&mut rng, job.clone(), target)));
    }
    for job in [jobs::writes("first"), jobs::writes("second")].concat() {
        crowd.push(Client::random(&mut rng, job, rw));
    }
    for _ in 0..extra {
        let (job, target) = match rng.u8(..5) {
            0 => (&transaction, rw),
            _ => (&reads[rng.usize(..reads.len())], &targets[rng.usize(..2)]),
        };
        crowd.push(Client::random(&mut rng, job.clone(), target));
    }
    for job in jobs::light().iter().cycle().take(LIGHT_CLIENTS) {
        let arrival = Duration::from_millis(rng.u64(..ARRIVAL_MS));
        let idle = Duration::from_millis(ARRIVAL_MS + PAUSE_MS.end) - arrival;
        crowd.push(Client { arrival, idle, ..Client::prompt(job.clone(), &targets[rng.usize(..2)]) });
    }
    crowd
}

impl Client {
    /// A client that never pauses.
    pub(super) fn prompt(job: Arc<Job>, target: &Target) -> Client {
        let (target, pauses) = (target.clone(), Pauses::default());
        Client { job, target, arrival: Duration::ZERO, pauses, idle: Duration::ZERO, leaves_after: None }
    }

    fn random(rng: &mut Rng, job: Arc<Job>, target: &Target) -> Client {
        let mut client = Client::prompt(job, target);
        client.arrival = Duration::from_millis(rng.u64(..ARRIVAL_MS));
        let pause = Duration::from_millis(rng.u64(PAUSE_MS));
        match rng.u8(..8) {
            0 => {}
            _ if client.job.steps.len() > 1 => client.idle = pause,
            1 => client.idle = pause,
            2 | 3 => client.pauses.sending = pause,
            4 => client.pauses.reading = pause,
            _ => client.pauses.before_reading = pause,
        }
        client.leaves_after = (rng.u8(..6) == 0).then(|| pause.mul_f64(rng.f64()));
        client
    }

    /// Panics on a wrong response, on an error other than a shortage, and if the node does not respond.
    pub(super) async fn run(self) -> Outcome {
        sleep(self.arrival).await;
        match timeout(self.leaves_after.unwrap_or(2 * PATIENCE), self.send_job()).await {
            Ok(Ok(())) => Outcome::Completed,
            Ok(Err(BatchError::Native(Error::MemoryQuota(_)))) => Outcome::Refused("memory".into()),
            Ok(Err(BatchError::Native(Error::Overloaded(_)))) => Outcome::Refused("overloaded".into()),
            Ok(Err(BatchError::Sql { code, .. })) if SHORTAGES.contains(&&*code) => Outcome::Refused(code),
            Ok(Err(BatchError::Closed(_))) => Outcome::Disconnected,
            Ok(Err(error)) => panic!("{self}: {error}"),
            Err(_) if self.leaves_after.is_some() => Outcome::Left,
            Err(_) => panic!("{self}: no response"),
        }
    }

    async fn send_job(&self) -> Result<(), BatchError> {
        let mut connection = self.target.connect(self.job.steps[0].0.endpoint()).await?;
        for (step, (batch, expected)) in self.job.steps.iter().enumerate() {
            let mut items = Vec::new();
            connection
                .run(batch, self.pauses, |item| items.push(String::from_utf8_lossy(item).into_owned()))
                .await?;
            let last = items.last().map_or("", String::as_str);
            assert!(
                expected.matches(&items),
                "{self}, step {step}: {} items, the last {last:.120}",
                items.len()
            );
            sleep(self.idle).await;
        }
        Ok(())
    }
}
