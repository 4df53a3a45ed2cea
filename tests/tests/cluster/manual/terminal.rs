//! A shell on a private network, where the manual's addresses and default ports reach only the test's own nodes.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use headwater_protocol::status::{NodeStatus, Role};
use headwater_tests::cluster::{eventually, program};
use serde_json::Value;
use tempfile::TempDir;

/// System directories that the manual names. They are redirected into the working directory.
const REDIRECTED: [&str; 3] = ["/mnt/", "/etc/headwater", "/var/lib/"];

/// Dropping it ends its PID namespace, and with it every node.
pub(super) struct Terminal {
    shell: Child,
    dir: TempDir,
    /// The process id and address of each running node, in the order started.
    nodes: Vec<(String, String)>,
    /// How many nodes were started. Each has its own ready file, because it writes that again in every role.
    started: usize,
}

fn unshare(program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child", program]);
    command
}

/// Waits until `file` holds a value, and removes the file.
async fn take(file: &Path, what: &str) -> String {
    let text = eventually(what, async || fs::read_to_string(file).ok().filter(|text| !text.is_empty())).await;
    fs::remove_file(file).unwrap();
    text.trim().to_owned()
}

/// Like [`eventually`], for a check that starts programs. One takes a tenth of a second of CPU time in a debug build, so
/// checks without a pause would occupy a core.
pub(super) async fn poll_commands<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    eventually(what, async || {
        let found = check().await;
        if found.is_none() {
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        found
    })
    .await
}

impl Terminal {
    /// `None` if this user cannot create namespaces.
    pub(super) async fn open() -> Option<Terminal> {
        unshare("true").status().unwrap().success().then_some(())?;
        let dir = tempfile::tempdir().unwrap();
        let path = format!(
            "{}:{}:/usr/sbin:/sbin",
            program("headwater").parent().unwrap().display(),
            env::var("PATH").unwrap()
        );
        let mut shell = unshare("bash");
        shell.env_clear().env("PATH", path).env("HOME", dir.path()).current_dir(&dir).stdin(Stdio::piped());
        let mut terminal = Terminal { shell: shell.spawn().unwrap(), dir, nodes: Vec::new(), started: 0 };
        terminal.succeed("set -o pipefail; ip link set lo up && for i in {1..9}; do ip address add 10.0.0.$i dev lo; done").await;
        // A test's CPU time includes only the processes that were waited for, and the kernel would end these unobserved.
        // The shell has the id 1 only in its own PID namespace, which contains nothing but what it has started.
        terminal.succeed("[ $$ = 1 ] && trap '{ kill -KILL -1; wait; } 2>/dev/null' EXIT").await;
        Some(terminal)
    }

    /// Returns the exit code, and standard output and standard error together.
    pub(super) async fn run(&mut self, command: &str, input: &str) -> (u8, String) {
        let dir = self.dir.path();
        let redirect = |text: &str| {
            let redirected = text.split_inclusive([' ', '=', '"', '>']).map(|word| {
                let is_system = REDIRECTED.iter().any(|path| word.starts_with(path));
                if is_system { format!("{}{word}", dir.display()) } else { word.to_owned() }
            });
            String::from_iter(redirected)
        };
        fs::write(dir.join(".in"), redirect(input)).unwrap();
        let line = format!("{{ {}\n}} <~/.in >~/.out 2>&1; echo $? >~/.code\n", redirect(command));
        self.shell.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
        let code = take(&dir.join(".code"), command).await.parse().unwrap();
        (code, fs::read_to_string(dir.join(".out")).unwrap().replace(dir.to_str().unwrap(), ""))
    }

    pub(super) async fn succeed(&mut self, command: &str) -> String {
        let (code, output) = self.run(command, "").await;
        assert_eq!(code, 0, "{command}\n{output}");
        output
    }

    /// Starts nodes together, as if each had its own terminal, and waits until the ROs follow the RW.
    pub(super) async fn start(&mut self, commands: &[&str]) {
        self.spawn(commands).await;
        self.until_replicating().await;
    }

    /// Starts nodes, and waits only until they listen.
    pub(super) async fn spawn(&mut self, commands: &[&str]) {
        let nodes = self.launch(commands).await;
        self.nodes.extend(nodes);
    }

    /// Like [`Self::spawn`], but leaves the nodes to the caller. Returns the process id and address of each.
    pub(super) async fn launch(&mut self, commands: &[&str]) -> Vec<(String, String)> {
        let mut pids = Vec::new();
        let first = self.started;
        self.started += commands.len();
        for (i, command) in (first..).zip(commands) {
            pids.push(
                self.succeed(&format!("HEADWATER_READY_FILE=~/.ready{i} {command} &>>~/.log & printf $!"))
                    .await,
            );
        }
        let mut nodes = Vec::new();
        for (i, pid) in pids.into_iter().enumerate() {
            let ready_file = self.dir.path().join(format!(".ready{}", first + i));
            nodes.push((pid, take(&ready_file, commands[i]).await));
        }
        nodes
    }

    /// Runs `headwater dev` as if it had its own terminal, and waits until it names the RW. Its output is in ~/.dev.
    pub(super) async fn start_dev(&mut self, command: &str) {
        // The tests share a machine, which can pause a node for longer than the default election timeout.
        let settings = super::read("crates/cli/src/init/recommended.toml") + "election_timeout = \"30s\"\n";
        let dir = self.dir.path().join(command.split_once("--dir ").map_or("headwater-dev", |(_, dir)| dir));
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("node.toml"), settings).unwrap();
        self.succeed(&format!("{command} >~/.dev 2>>~/.log &")).await;
        self.until_succeeds("grep -q 'is the RW' ~/.dev").await;
    }

    /// Repeats a command that changes nothing, until it succeeds.
    pub(super) async fn until_succeeds(&mut self, command: &str) {
        poll_commands(command, async || (self.run(command, "").await.0 == 0).then_some(())).await;
    }

    /// Starts one etcd member, which serves on all of this network's addresses. `$etcd` is its process id.
    pub(super) async fn start_etcd(&mut self, flags: &str) {
        let urls = "--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://127.0.0.1:2379";
        self.succeed(&format!("etcd {urls} {flags} &>>~/.log & etcd=$!")).await;
        self.until_succeeds("etcdctl get key").await;
    }

    /// Crashes the running node at that index.
    pub(super) async fn kill(&mut self, index: usize) {
        let (pid, _) = self.nodes.remove(index);
        self.succeed(&format!("kill -KILL {pid} && ! wait {pid}")).await;
    }

    /// Shuts down the running node at that index.
    pub(super) async fn stop(&mut self, index: usize) {
        let (pid, _) = self.nodes.remove(index);
        self.succeed(&format!("kill {pid} && wait {pid}")).await;
    }

    /// Waits until every running RO follows the RW and has its log, and every voter has its member list.
    pub(super) async fn until_replicating(&mut self) {
        self.until("the ROs follow the RW", |nodes| {
            // The RW is about to start another epoch if its mode has not followed its voters yet.
            let is_settled =
                |rw: &&NodeStatus| rw.problems().iter().all(|it| !it.detail.contains("stays `local`"));
            nodes.iter().find(|node| node.role == Role::Rw).filter(is_settled).is_some_and(|rw| {
                nodes.iter().filter(|node| node.role == Role::Ro).all(|ro| {
                    let attached =
                        ro.upstream.as_ref().is_some_and(|link| link.connected && link.lease_ms > 0);
                    attached
                        && ro.epoch == rw.epoch
                        && ro.positions.applied >= rw.positions.visible
                        && (!ro.keeps_log || ro.members.version() == rw.members.version())
                })
            })
        })
        .await;
    }

    /// Waits until all running nodes respond, with statuses that meet `condition`.
    pub(super) async fn until(&mut self, what: &str, condition: impl Fn(&[NodeStatus]) -> bool) {
        let addresses = Vec::from_iter(self.nodes.iter().map(|(_, address)| address.as_str())).join(",");
        let secret = "$(test -f /etc/headwater/secret && echo --secret-file /etc/headwater/secret)";
        eventually(what, async || {
            let (_, output) =
                self.run(&format!("headwater --json --nodes {addresses} {secret} status"), "").await;
            let report: Value = serde_json::from_str(&output).expect(&output);
            let nodes = report["nodes"].as_array()?.iter();
            let nodes =
                Vec::from_iter(nodes.filter_map(|node| serde_json::from_value(node["status"].clone()).ok()));
            (nodes.len() == self.nodes.len() && condition(&nodes)).then_some(())
        })
        .await;
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.dir.path().join(".log")).unwrap_or_default());
            let _ = self.shell.kill();
        }
        // This closes the shell's input, so it exits.
        let _ = self.shell.wait();
    }
}
