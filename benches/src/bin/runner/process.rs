//! The CPU time, memory and CPU affinity of processes.

use std::fs;
use std::time::Duration;

use headwater_harness::cluster::Member;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

use crate::Result;

/// The CPU times of this process and of each node.
pub(crate) fn cpu_times(nodes: &[Member]) -> Vec<Duration> {
    let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("CPU time is not negative");
    [own].into_iter().chain(nodes.iter().map(|member| member.node.processor_time())).collect()
}

/// The µs per operation between two [`cpu_times`]. Null without operations.
pub(crate) fn cpu_per_operation(before: &[Duration], after: &[Duration], operations: f64) -> Value {
    let mut times = before.iter().zip(after).map(|(from, to)| (*to - *from).as_micros() as f64 / operations);
    let cpu = json!({ "generator": times.next(), "rw": times.next(), "ros": Vec::from_iter(times) });
    if operations > 0.0 { cpu } else { Value::Null }
}

pub(crate) fn threads(pid: u32) -> Result<Vec<i32>> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| format!("process {pid}: {e}"))?;
    Ok(threads.flatten().filter_map(|thread| thread.file_name().to_str()?.parse().ok()).collect())
}

/// How often the process's current threads have been given a CPU.
pub(crate) fn wake_ups(pid: u32) -> Result<u64> {
    let of_thread = |thread: i32| {
        let text = fs::read_to_string(format!("/proc/{pid}/task/{thread}/schedstat")).ok()?;
        text.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    Ok(threads(pid)?.into_iter().filter_map(of_thread).sum())
}

/// Measures a process's CPU time in ns, including that of threads that exit. `/proc` only has ticks of 10 ms.
pub(crate) struct CpuTimer(nix::time::ClockId, Duration);

impl CpuTimer {
    pub(crate) fn start(pid: u32) -> Result<CpuTimer> {
        let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.cast_signed()))
            .map_err(|e| format!("process {pid}: {e}"))?;
        Ok(CpuTimer(clock, clock.now()?.into()))
    }

    /// The µs since the start.
    pub(crate) fn micros(&self) -> Result<f64> {
        Ok((Duration::from(self.0.now()?) - self.1).as_secs_f64() * 1e6)
    }
}

/// A size in a file such as `/proc/meminfo`.
pub(crate) fn proc_bytes(path: &str, field: &str) -> Result<u64> {
    Ok(proc_count(path, field)? << 10)
}

/// A counter in a file such as `/proc/vmstat`.
pub(crate) fn proc_count(path: &str, field: &str) -> Result<u64> {
    let count = |line: &str| line.strip_prefix(field)?.split_whitespace().next()?.parse::<u64>().ok();
    Ok(fs::read_to_string(path)?.lines().find_map(count).ok_or(format!("{path} lacks {field}"))?)
}

/// The resident anonymous memory. It excludes the ring buffers, which are shared memory.
pub(crate) fn anonymous_bytes(member: &Member) -> Result<u64> {
    proc_bytes(&format!("/proc/{}/status", member.node.pid()), "RssAnon:")
}

/// The CPUs that this thread may use.
pub(crate) fn cpus() -> Result<Vec<usize>> {
    let all = sched_getaffinity(None)?;
    Ok((0..CpuSet::MAX_CPU).filter(|&cpu| all.is_set(cpu)).collect())
}

/// Pins every thread of a process. New threads and child processes inherit the affinity.
pub(crate) fn pin(pid: u32, cpus: &[usize]) -> Result {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|&cpu| set.set(cpu));
    threads(pid)?.into_iter().try_for_each(|thread| match sched_setaffinity(Pid::from_raw(thread), &set) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(e) => Err(format!("cannot set the CPU affinity: {e}").into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_per_operation_and_per_process() {
        let [before, after] = [[5, 10, 0, 1], [7, 16, 1, 4]].map(|times| times.map(Duration::from_millis));
        let expected = json!({ "generator": 20.0, "rw": 60.0, "ros": [10.0, 30.0] });
        assert_eq!(cpu_per_operation(&before, &after, 100.0), expected);
        assert_eq!(cpu_per_operation(&before, &after, 0.0), Value::Null);
    }
}
