//! The CPU time and memory that a load costs.

use std::time::Duration;

use benches::system::{Failure, System};
use headwater_harness::bench::load::{self, Measured, Schedule, Work};
use headwater_harness::cluster::{Member, PATIENCE};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

/// The results of a load.
pub(crate) struct Outcome {
    pub(crate) measured: Measured,
    /// `None` if no operation completed.
    pub(crate) cpu: Option<Cpu>,
}

/// User and kernel CPU time per completed read or write, in µs. The servers of other systems are not measured.
#[derive(Clone, Serialize, PartialEq, Debug)]
pub(crate) struct Cpu {
    pub(crate) rw: Option<f64>,
    pub(crate) ros: Vec<f64>,
    pub(crate) generator: f64,
}

impl Cpu {
    /// Each sample holds the CPU times of the generator, the RW and the ROs, in this order.
    fn between(before: &[Duration], after: &[Duration], operations: u64) -> Option<Cpu> {
        let micros = |(before, after): (&Duration, &Duration)| {
            (*after - *before).as_micros() as f64 / operations as f64
        };
        let mut times = before.iter().zip(after).map(micros);
        let (generator, rw) = (times.next()?, times.next());
        (operations > 0).then(|| Cpu { generator, rw, ros: times.collect() })
    }
}

fn cpu_times(system: &System) -> Vec<Duration> {
    let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("CPU time is not negative");
    [own].into_iter().chain(system.nodes().iter().map(|member| member.node.processor_time())).collect()
}

/// Runs the workers, and measures CPU time over the same period as their latencies.
pub(crate) async fn run<W: Work>(system: &System, workers: Vec<W>, schedule: Schedule) -> Outcome {
    let after_warmup = async {
        tokio::time::sleep(schedule.warmup).await;
        cpu_times(system)
    };
    let (measured, before) = tokio::join!(load::run(workers, schedule), after_warmup);
    let cpu = Cpu::between(&before, &cpu_times(system), measured.reads.len() + measured.writes.len());
    Outcome { measured, cpu }
}

/// One node's memory, before a load and right after it.
#[derive(Clone, Copy, Serialize, Debug)]
pub(crate) struct Memory {
    /// Resident anonymous memory (`RssAnon`) of the empty node.
    pub(crate) empty_bytes: u64,
    /// Resident anonymous memory after the load. It excludes the ring buffer, which is shared memory of a fixed size.
    pub(crate) anonymous_bytes: u64,
    /// All resident memory after the load (`VmRSS`).
    pub(crate) resident_bytes: u64,
    /// The data of the entries that reads see, without any overhead.
    pub(crate) live_bytes: u64,
}

impl Memory {
    /// Measures a node after a load. `empty_bytes` is its [`anonymous_bytes`] before the load.
    pub(crate) async fn of(member: &Member, empty_bytes: u64) -> Result<Memory, Failure> {
        let status = async { member.node.open(PATIENCE).await?.report(PATIENCE).await }.await;
        let live_bytes = status.map_err(|e| e.to_string())?.status.data_bytes;
        let (anonymous_bytes, resident_bytes) = (anonymous_bytes(member)?, member.node.memory_bytes());
        Ok(Memory { empty_bytes, anonymous_bytes, resident_bytes, live_bytes })
    }

    /// The growth of anonymous memory per byte of live data.
    pub(crate) fn over_live_data(&self) -> f64 {
        self.anonymous_bytes.saturating_sub(self.empty_bytes) as f64 / self.live_bytes as f64
    }
}

/// The node's resident anonymous memory.
pub(crate) fn anonymous_bytes(member: &Member) -> Result<u64, Failure> {
    let path = format!("/proc/{}/status", member.node.pid());
    let status = std::fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB")?.parse().ok());
    kib.map(|kib: u64| kib << 10).ok_or_else(|| format!("{path} has no RssAnon"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_per_operation_and_per_process() {
        let (before, after) =
            ([5, 10, 0, 1].map(Duration::from_millis), [7, 16, 1, 4].map(Duration::from_millis));
        let cluster = Cpu { generator: 20.0, rw: Some(60.0), ros: vec![10.0, 30.0] };
        assert_eq!(Cpu::between(&before, &after, 100), Some(cluster));
        let other_system = Cpu { generator: 20.0, rw: None, ros: Vec::new() };
        assert_eq!(Cpu::between(&before[..1], &after[..1], 100), Some(other_system));
        assert_eq!(Cpu::between(&before, &after, 0), None);
    }
}
