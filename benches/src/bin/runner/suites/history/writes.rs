//! The write rate, and the latency of writes while a history file is written.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use benches::load::{self, Kind, Schedule, Summary, Work};
use benches::system::Failure;
use serde_json::{Value, json};

use super::data::{Store, Writer};
use super::{Args, files};
use crate::Result;
use crate::clients::without_errors;
use crate::engine::{Run, case};

const CLIENTS: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A writer, and the latest result of [`files::is_writing`].
#[derive(Clone)]
struct Classifying(Writer, Arc<[AtomicBool; 2]>);

impl Work for Classifying {
    type Error = Failure;

    /// The generator has two histograms. The one for reads takes the writes beside a history file.
    async fn step(&mut self) -> std::result::Result<Kind, Failure> {
        let kind = match self.1.each_ref().map(|flag| flag.load(Relaxed)) {
            [_, true] => Kind::Chore,
            [true, false] => Kind::Read,
            [false, false] => Kind::Write,
        };
        self.0.write().await.map(|()| kind)
    }
}

pub(super) async fn measure(run: &mut Run, args: &Args, store: &mut Store) -> Result {
    let (rounds, rate, mut baseline) = (args.rounds.get(), Some(args.write_rate.get() as f64), None);
    let mut cases = vec![
        case("paced writes", "this build", rounds, (false, rate)),
        case("writes", "this build", rounds, (false, None)),
    ];
    if let Some(programs) = &args.baseline {
        baseline = Some(Store::launch(args, Some(programs), &[]).await?);
        cases.push(case("writes", "baseline", rounds, (true, None)));
        cases.push(case("paced writes", "baseline", 1, (true, rate)));
    }
    run.rounds(&cases, async |&(is_baseline, rate), _| {
        let store = baseline.as_mut().filter(|_| is_baseline).unwrap_or(&mut *store);
        let figures = round(store, Schedule { warmup: Duration::ZERO, measured: args.seconds, rate }).await;
        store.settle().await.and(without_errors(figures))
    })
    .await
}

pub(super) async fn round(store: &Store, schedule: Schedule) -> Value {
    let client = Classifying(store.writer.clone(), Arc::default());
    let (flags, dir) = (Arc::downgrade(&client.1), store.cluster.rw().data_dir());
    thread::spawn(move || {
        while let Some(flags) = flags.upgrade() {
            flags.iter().zip(files::is_writing(&dir)).for_each(|(flag, value)| flag.store(value, Relaxed));
            thread::sleep(POLL_INTERVAL);
        }
    });
    let (before, began) = (store.writer.count(), Instant::now());
    let done = load::run(vec![client; CLIENTS], schedule).await;
    let p99 = |writes: Summary| (writes.count >= 100).then_some(writes.p99_us);
    json!({
        "writes": { "per_s": (store.writer.count() - before) as f64 / began.elapsed().as_secs_f64() },
        "beside_file_p99_us": p99(done.reads()), "otherwise_p99_us": p99(done.writes()),
        "beside_file": done.reads(), "otherwise": done.writes(), "first_error": done.first_error,
    })
}
