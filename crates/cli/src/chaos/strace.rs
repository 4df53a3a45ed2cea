//! Delays a running node's file operations, or kills the node at one of them, by attaching `strace`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::PATIENCE;

/// The system calls that flush a file.
pub(super) const FLUSHES: &str = "fsync,fdatasync";
/// The system calls that write or flush the log.
pub(super) const WRITES_AND_FLUSHES: &str = "pwrite64,fsync,fdatasync";

/// What happens when a thread enters one of the traced system calls.
#[derive(Clone, Copy)]
pub(super) enum Injection {
    /// The thread waits this long.
    Delay(Duration),
    /// The process is killed before the thread's call with this number, counted from 1.
    KillAt(u32),
}

/// An attached `strace`. Dropping it detaches, which also ends any delay.
pub(super) struct Tracer {
    strace: Child,
    log: PathBuf,
}

impl Tracer {
    /// Traces `calls` in the threads of `pid` that are named `thread`, or else in all its present and future ones.
    /// Returns once the injection is in effect. Overwrites `log`.
    pub(super) fn attach(
        pid: u32,
        thread: Option<&str>,
        calls: &str,
        injection: Injection,
        log: &Path,
    ) -> Result<Tracer, String> {
        let action = match injection {
            Injection::Delay(delay) => format!("delay_enter={}", delay.as_micros()),
            Injection::KillAt(number) => format!("signal=KILL:when={number}"),
        };
        let mut command = Command::new("strace");
        command.args([
            "-q",
            "-y",
            "-e",
            &format!("trace={calls}"),
            "-e",
            &format!("inject={calls}:{action}"),
        ]);
        match thread {
            None => command.args(["-f", "-p", &pid.to_string()]),
            Some(name) => {
                let threads = threads(pid, thread);
                if threads.is_empty() {
                    return Err(format!("process {pid} has no thread named {name}"));
                }
                command.args(threads.iter().map(|(id, _)| format!("-p{id}")))
            }
        };
        let output =
            File::create(log).map_err(|error| format!("cannot create {}: {error}", log.display()))?;
        let strace = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output).spawn();
        let strace = strace.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => "strace is not in PATH".into(),
            _ => format!("cannot start strace: {error}"),
        })?;
        let mut tracer = Tracer { strace, log: log.into() };
        let began = Instant::now();
        loop {
            // Before the threads are checked, because strace also exits once it has killed the process.
            let has_exited = !matches!(tracer.strace.try_wait(), Ok(None));
            let is_untraced =
                |status: &str| status.contains("TracerPid:\t0\n") && !status.contains("State:\tZ");
            if !threads(pid, thread).iter().any(|(_, status)| is_untraced(status)) {
                return Ok(tracer);
            }
            if has_exited || began.elapsed() > PATIENCE {
                return match tracer.fatal_call() {
                    Some(_) => Ok(tracer),
                    None => Err(format!("strace cannot attach: {}", tracer.output().trim())),
                };
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Checks that `strace` is installed, and may attach to a child of this process.
    pub(super) fn probe(log: &Path) -> Result<(), String> {
        let child = Command::new("/bin/sh").stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        let mut child = child.map_err(|error| format!("cannot start /bin/sh: {error}"))?;
        let attached = Tracer::attach(child.id(), None, FLUSHES, Injection::KillAt(1), log).map(drop);
        // Waiting closes its input.
        child.wait().map_err(|error| format!("cannot wait for /bin/sh: {error}"))?;
        attached
    }

    /// Fails if `strace` has exited, and so injects nothing any more.
    pub(super) fn check_attached(&mut self) -> Result<(), String> {
        match self.strace.try_wait() {
            Ok(None) => Ok(()),
            _ => Err(format!("strace exited during the fault; see {}", self.log.display())),
        }
    }

    /// Waits until `strace` has logged the end of the process, which must have ended. Returns the fatal call.
    pub(super) fn finish(mut self) -> Option<String> {
        self.strace.wait().ok()?;
        self.fatal_call()
    }

    /// The system call at which the process was killed, if it was.
    fn fatal_call(&self) -> Option<String> {
        last_call_before_kill(&self.output()).map(str::to_owned)
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        if matches!(self.strace.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.strace), Signal::TERM);
            let _ = self.strace.wait();
        }
    }
}

/// The id and the kernel's status text of each thread of `pid`, or of those with this name.
fn threads(pid: u32, name: Option<&str>) -> Vec<(String, String)> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let thread = |task: fs::DirEntry| {
        Some((task.file_name().into_string().ok()?, fs::read_to_string(task.path().join("status")).ok()?))
    };
    let is_named = |status: &str| name.is_none_or(|name| status.starts_with(&format!("Name:\t{name}\n")));
    tasks.filter_map(thread).filter(|(_, status)| is_named(status)).collect()
}

fn last_call_before_kill(output: &str) -> Option<&str> {
    let (before, _) = output.split_once("+++ killed by SIGKILL")?;
    let line = before.lines().rfind(|line| line.contains('(') && !line.contains(" resumed>"))?;
    let call =
        line.strip_prefix("[pid").and_then(|line| line.split_once("] ")).map_or(line, |(_, call)| call);
    Some(call.trim_end_matches("= ?").trim_end_matches("<unfinished ...>").trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fatal_call_is_the_last_one_that_began_before_the_kill() {
        let calls = "[pid    71] fsync(5</n1/a>) = 0\n[pid    72] fsync(6</n1/b>)   = ?\n";
        assert_eq!(last_call_before_kill(calls), None);
        let killed = format!("{calls}[pid    73] +++ killed by SIGKILL +++\n+++ killed by SIGKILL +++\n");
        assert_eq!(last_call_before_kill(&killed), Some("fsync(6</n1/b>)"));
    }
}
