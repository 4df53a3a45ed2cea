//! Runs the `headwater` command.

use std::ffi::{OsStr, OsString};
use std::io::{Seek, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Output, Process};
use crate::cluster::{PATIENCE, program};

/// Longer than a few steps that each take their whole deadline.
const RUN_TIMEOUT: Duration = PATIENCE.saturating_mul(4);

/// A command's arguments: a string of words, or a list if an argument is empty or contains a space.
pub trait Args {
    /// The separate arguments.
    fn split(self) -> Vec<OsString>;
}

impl Args for &str {
    fn split(self) -> Vec<OsString> {
        self.split_whitespace().map(OsString::from).collect()
    }
}

impl Args for &String {
    fn split(self) -> Vec<OsString> {
        Args::split(self.as_str())
    }
}

impl Args for &[&str] {
    fn split(self) -> Vec<OsString> {
        self.iter().map(OsString::from).collect()
    }
}

impl<const N: usize> Args for &[&str; N] {
    fn split(self) -> Vec<OsString> {
        Args::split(self.as_slice())
    }
}

impl Args for &Vec<&str> {
    fn split(self) -> Vec<OsString> {
        Args::split(self.as_slice())
    }
}

/// A `headwater` command that has not started yet.
#[must_use = "the command does not run until `run`, `json` or `spawn` is called"]
pub struct Cli {
    /// Has the global flags, which precede `args`.
    command: Command,
    args: Vec<OsString>,
}

/// Prepares `headwater ARGS` with its default settings. It inherits no `HEADWATER_` variable.
pub fn cli(args: impl Args) -> Cli {
    let mut command = Command::new(program("headwater"));
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("HEADWATER_") {
            command.env_remove(variable);
        }
    }
    command.stdin(Stdio::null());
    Cli { command, args: args.split() }
}

/// Prepares a command for these comma-separated addresses, with a deadline that a busy machine does not exceed.
pub fn cli_at(nodes: &str, args: impl Args) -> Cli {
    let mut cli = cli(args).nodes(nodes);
    cli.command.arg("--deadline").arg(format!("{}s", PATIENCE.as_secs()));
    cli
}

impl Cli {
    /// Sets `--nodes`.
    pub fn nodes(mut self, nodes: &str) -> Cli {
        self.command.args(["--nodes", nodes]);
        self
    }

    /// Sets `--json`.
    pub fn with_json(mut self) -> Cli {
        self.command.arg("--json");
        self
    }

    /// Adds one argument, such as a path.
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Cli {
        self.args.push(arg.as_ref().into());
        self
    }

    /// Adds arguments.
    pub fn args(mut self, args: impl Args) -> Cli {
        self.args.extend(args.split());
        self
    }

    /// Sets the working directory.
    pub fn dir(mut self, dir: impl AsRef<Path>) -> Cli {
        self.command.current_dir(dir);
        self
    }

    /// Sets environment variables.
    pub fn variables(mut self, variables: &[(&str, impl AsRef<OsStr>)]) -> Cli {
        self.command.envs(variables.iter().map(|(name, value)| (name, value)));
        self
    }

    /// Sets the standard input. By default, it is empty.
    pub fn input(mut self, text: &str) -> Cli {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.rewind().unwrap();
        self.command.stdin(file);
        self
    }

    /// The complete command, for a test that redirects its output.
    pub fn into_command(mut self) -> Command {
        self.command.args(self.args);
        self.command
    }

    /// Starts it in the background.
    pub fn spawn(self) -> Process {
        Process::spawn(&mut self.into_command())
    }

    /// Runs it to its end, and blocks this thread meanwhile.
    #[track_caller]
    pub fn run_blocking(self) -> Output {
        self.spawn().finish()
    }

    /// Runs it to its end, while the test's other futures continue. Kills it and panics if it hangs.
    pub async fn run(self) -> Output {
        let args = self.args.clone();
        let process = self.spawn();
        let pid = Pid::from_raw(process.pid() as i32).unwrap();
        let finished = tokio::task::spawn_blocking(|| process.finish());
        let Ok(output) = tokio::time::timeout(RUN_TIMEOUT, finished).await else {
            let _ = kill_process(pid, Signal::KILL);
            panic!("{args:?} did not exit within {RUN_TIMEOUT:?}");
        };
        output.unwrap()
    }

    /// Runs it with `--json`. Returns its exit code and its report.
    pub async fn json(self) -> (i32, Value) {
        let output = self.with_json().run().await;
        // A failing test shows this.
        eprint!("{}", output.stderr);
        (output.code, output.json())
    }

    /// Runs it with `--json`, asserts its exit code, and returns its report.
    pub async fn expect_json(self, code: i32) -> Value {
        let args = self.args.clone();
        let output = self.with_json().run().await;
        assert_eq!(output.code, code, "{args:?}: {output:?}");
        output.json()
    }
}
