//! The client whose head reads are timed, and the node's CPU time.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use benches::system::{Connection, Failure, Reads};
use tokio::sync::oneshot;

/// The shard that the probe reads.
pub(crate) const SHARD: &str = "probe";
/// The pause between two reads. A stall can be this much longer than the delay that it causes.
const PAUSE: Duration = Duration::from_micros(500);

/// Reads a head repeatedly, on its own thread, so that the heavy clients' work does not delay it.
pub(crate) struct Probe {
    stopped: Arc<AtomicBool>,
    thread: JoinHandle<Result<Vec<Duration>, Failure>>,
}

impl Probe {
    /// Returns once the probe has connected, or has failed to.
    pub(crate) async fn start(address: &str) -> Probe {
        let (stopped, (connected, ready)) = (Arc::new(AtomicBool::new(false)), oneshot::channel());
        let (address, stop) = (address.to_owned(), stopped.clone());
        let read = async move {
            let connection = Connection::to_node(&address, Reads::Primary).await?;
            let _ = connected.send(());
            let mut latencies = Vec::new();
            while latencies.is_empty() || !stop.load(Relaxed) {
                let began = Instant::now();
                connection.head(SHARD).await?.ok_or("the probe's shard is missing")?;
                latencies.push(began.elapsed());
                thread::sleep(PAUSE);
            }
            Ok(latencies)
        };
        let thread = thread::spawn(move || crate::runtime()?.block_on(read));
        let _ = ready.await;
        Probe { stopped, thread }
    }

    /// Waits for the read in flight, and returns the latencies of all reads. There is at least one.
    pub(crate) fn stop(self) -> Result<Vec<Duration>, Failure> {
        self.stopped.store(true, Relaxed);
        self.thread.join().map_err(|_| "the probe panicked")?.map_err(|e| format!("a head read failed: {e}"))
    }
}

/// The CPU time of each thread of a process, in ns. The process's own counter only has ticks of 10 ms.
pub(crate) struct CpuTimes(HashMap<OsString, u64>);

impl CpuTimes {
    pub(crate) fn of(pid: u32) -> Result<CpuTimes, Failure> {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let times = threads.filter_map(|thread| {
            let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name(), text.split(' ').next()?.parse().ok()?))
        });
        let times: HashMap<_, _> = times.collect();
        if times.is_empty() {
            return Err(format!("cannot read /proc/{pid}/task/*/schedstat"));
        }
        Ok(CpuTimes(times))
    }

    /// The CPU time since `earlier`, without that of threads that have exited.
    pub(crate) fn since(&self, earlier: &CpuTimes) -> Duration {
        let spent = self.0.iter().map(|(id, now)| now.saturating_sub(*earlier.0.get(id).unwrap_or(&0)));
        Duration::from_nanos(spent.sum())
    }
}
