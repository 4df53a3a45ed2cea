//! Observes single threads of a process, through `/proc` and `strace`.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::cluster::{eventually, report_skipped};

/// The ids of the threads with one of these names. The kernel keeps 15 bytes of a name.
pub fn named(pid: u32, names: &[&str]) -> Vec<String> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let has_name = |task: &fs::DirEntry| {
        fs::read_to_string(task.path().join("comm")).is_ok_and(|name| names.contains(&name.trim()))
    };
    tasks.filter(has_name).map(|task| task.file_name().into_string().unwrap()).collect()
}

/// A field of `/proc/THREAD/FILE`.
pub fn field(thread: &str, file: &str, name: &str) -> String {
    let text = fs::read_to_string(format!("/proc/{thread}/{file}")).unwrap();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap().trim().into()
}

/// An attached `strace`.
pub struct Trace {
    strace: Child,
    output: NamedTempFile,
}

impl Trace {
    /// `None`, and a reported skip, if this host does not allow it.
    pub async fn attach(threads: &[String], expression: &str) -> Option<Trace> {
        Trace::start(threads, &["-e", expression]).await
    }

    /// Like [`Trace::attach`], for all threads of a process, including those that it starts later.
    pub async fn attach_to_process(pid: u32, expression: &str) -> Option<Trace> {
        Trace::start(&[pid.to_string()], &["-f", "-e", expression]).await
    }

    async fn start(threads: &[String], options: &[&str]) -> Option<Trace> {
        let (output, mut command) = (NamedTempFile::new().unwrap(), Command::new("strace"));
        let stderr = NamedTempFile::new().unwrap();
        let messages = || fs::read_to_string(stderr.path()).unwrap();
        command.stderr(stderr.reopen().unwrap());
        command.args(options).args(["-p", &threads.join(","), "-o"]).arg(output.path());
        let strace =
            command.spawn().map_err(|error| report_skipped(format!("cannot start strace: {error}"))).ok()?;
        let mut trace = Trace { strace, output };
        let is_attached = eventually("strace attaches", async || match trace.strace.try_wait().unwrap() {
            Some(_) => Some(false),
            // `TracerPid` is set earlier, while the thread's system calls still pass untraced.
            None => (messages().matches(" attached").count() >= threads.len()).then_some(true),
        });
        if !is_attached.await {
            report_skipped(format!("strace may not attach to other processes: {}", messages().trim()));
            return None;
        }
        Some(trace)
    }

    /// What it has printed so far. A call appears when it begins.
    pub fn output(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap()
    }

    /// Detaches, and returns how often each system call began.
    pub fn calls(mut self) -> BTreeMap<String, usize> {
        kill_process(Pid::from_child(&self.strace), Signal::TERM).unwrap();
        self.strace.wait().unwrap();
        let mut calls = BTreeMap::new();
        for line in
            fs::read_to_string(self.output.path()).unwrap().lines().filter(|line| !line.contains("resumed>"))
        {
            if let Some(name) = line.split_once('(').and_then(|(start, _)| start.split(' ').next_back()) {
                *calls.entry(name.into()).or_default() += 1;
            }
        }
        calls
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}
