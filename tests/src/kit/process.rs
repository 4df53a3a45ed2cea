//! Runs a program other than a node, and collects its output.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::cluster::PATIENCE;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The result of a program that has exited.
#[derive(Debug)]
pub struct Output {
    /// Its exit code.
    pub code: i32,
    /// Its standard output, without the lines that [`Process::line`] has returned.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Output {
    /// Runs a command to its end. Panics if a signal kills it, or if its output is not UTF-8.
    #[track_caller]
    pub fn of(command: &mut Command) -> Output {
        Process::spawn(command.stdin(Stdio::null())).finish()
    }

    /// Asserts the exit code.
    #[track_caller]
    pub fn expect_code(self, code: i32) -> Output {
        assert_eq!(self.code, code, "{self:?}");
        self
    }

    /// Parses the standard output as one JSON document.
    #[track_caller]
    pub fn json(&self) -> Value {
        match serde_json::from_str(&self.stdout) {
            Ok(json) => json,
            Err(error) => panic!("the output is not one JSON document: {error}: {self:?}"),
        }
    }

    /// Parses each line of the standard output as JSON.
    pub fn json_lines(&self) -> Vec<Value> {
        self.stdout.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }
}

/// A running program. Dropping it kills the program. During a panic, that also prints its standard error.
pub struct Process {
    child: Child,
    /// A pipe, so a program whose output is not read blocks, as it would in a shell.
    stdout: Option<BufReader<ChildStdout>>,
    stderr: NamedTempFile,
    stderr_lines_read: usize,
}

impl Process {
    /// Starts a command whose standard output the test reads with [`Process::line`] or [`Process::finish`].
    pub fn spawn(command: &mut Command) -> Process {
        Process::spawn_with_stdout(command, Stdio::piped())
    }

    /// Starts a command whose standard output goes elsewhere, such as to a file.
    pub fn spawn_with_stdout(command: &mut Command, stdout: impl Into<Stdio>) -> Process {
        let stderr = NamedTempFile::new().unwrap();
        let spawned = command.stdout(stdout).stderr(stderr.reopen().unwrap()).spawn();
        let mut child = spawned.unwrap_or_else(|error| {
            panic!(
                "cannot run {command:?}: {error}; `scripts/install-deps` installs the tools that tests need"
            )
        });
        Process { stdout: child.stdout.take().map(BufReader::new), child, stderr, stderr_lines_read: 0 }
    }

    /// The process's id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The next line of the standard output, or `None` at its end.
    pub fn line(&mut self) -> Option<String> {
        self.stdout.as_mut().expect("the standard output is a pipe").lines().next().map(Result::unwrap)
    }

    /// Like [`Process::line`], parsed as JSON.
    pub fn json_line(&mut self) -> Option<Value> {
        self.line().map(|line| serde_json::from_str(&line).expect(&line))
    }

    /// Waits until the standard output has begun, and leaves it for [`Process::line`] or [`Process::finish`].
    pub fn wait_for_output(&mut self) {
        let pipe = self.stdout.as_mut().expect("the standard output is a pipe");
        assert!(!pipe.fill_buf().unwrap().is_empty(), "the program printed nothing");
    }

    /// Closes the reading end of the standard output, as `head` does when it has enough lines.
    pub fn close_stdout(&mut self) {
        self.stdout = None;
    }

    /// The standard error so far.
    pub fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }

    /// Waits for the next line of the standard error.
    #[track_caller]
    pub fn stderr_line(&mut self) -> String {
        let line = poll(|| {
            let text = self.stderr();
            let line = text.split_inclusive('\n').nth(self.stderr_lines_read)?;
            line.strip_suffix('\n').map(String::from)
        });
        self.stderr_lines_read += 1;
        line.expect("the program prints another line to its standard error")
    }

    /// Sends a signal. The program must not have been waited for.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Kills it with `SIGKILL`, and waits until it has exited.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Whether it has exited.
    pub fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until it exits, without reading its output. Panics if a signal kills it.
    #[track_caller]
    pub fn exit_code(&mut self) -> i32 {
        let status = self.child.wait().unwrap();
        status.code().unwrap_or_else(|| panic!("the program ended with {status}"))
    }

    /// Reads the rest of its output, and waits until it exits.
    #[track_caller]
    pub fn finish(mut self) -> Output {
        let mut stdout = String::new();
        if let Some(pipe) = &mut self.stdout {
            pipe.read_to_string(&mut stdout).unwrap();
        }
        Output { code: self.exit_code(), stdout, stderr: self.stderr() }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A failed test has not stopped a program such as `headwater demo`, which must stop its own children.
            if !self.has_exited() {
                self.signal(Signal::TERM);
                self.signal(Signal::CONT);
                self.close_stdout();
                poll(|| self.has_exited().then_some(()));
            }
            let stderr = fs::read(&self.stderr).unwrap_or_default();
            eprintln!(
                "--- the standard error of process {}\n{}",
                self.pid(),
                String::from_utf8_lossy(&stderr)
            );
        }
        self.kill();
    }
}

/// Blocks until `check` returns a value, for at most [`PATIENCE`].
fn poll<T>(mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        if let Some(found) = check() {
            return Some(found);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    None
}
