//! The configuration that `headwater init` writes, on a private network, and what an operator does to its nodes.
//!
//! It has three voters and a non-voter, `flushed 1`, etcd, TLS, users, an archive, evicted history and a client that
//! keeps writing. The hosts are 10.0.0.1 to 10.0.0.9. Nodes are referred to by their index in [`Site::nodes`].

use std::path::Path;
use std::time::SystemTime;
use std::{env, mem};

use headwater_security::Identity;
use headwater_tests::cluster::report_skipped;
use serde_json::Value;

use super::data::Data;
use super::node::Node;
use super::section::Section;
use crate::manual::deploy::move_system_paths;
use crate::manual::terminal::Terminal;

pub(super) const ARCHIVE: &str = "/mnt/backup/headwater";
pub(super) const ALL: [usize; 4] = [0, 1, 2, 3];
/// The voters elect the next RW by themselves.
pub(super) const VOTERS_ELECT: [(&str, &str); 1] = [("etcd", "off")];
/// Only an operator promotes a node.
pub(super) const WITHOUT_ETCD: [(&str, &str); 2] = [("etcd", "off"), ("election_timeout", "off")];

/// The operator's defaults. The deadline allows for a loaded machine.
const ADMIN: &str = r#"
secret_file = "/etc/headwater/secret"
tls_ca = "/etc/headwater/ca.pem"
deadline = "50s"
"#;

/// The command that runs an ignored test of this program, which is how Rust code reaches a site's network.
pub(super) fn child(test: &str) -> String {
    let program = env::current_exe().unwrap();
    format!("'{}' --ignored --nocapture --exact manual::procedures::{test}", program.display())
}

/// The credentials for a child process on the site's network.
pub(super) fn user_identity() -> Identity {
    let files = Path::new("etc/headwater");
    let identity = Identity::default().user_from_file("ann", &files.join("ann.secret")).unwrap();
    identity.trusting(&files.join("ca.pem")).unwrap()
}

pub(super) struct Site {
    pub(super) terminal: Terminal,
    pub(super) nodes: Vec<Node>,
    /// What the cluster must contain.
    pub(super) data: Data,
    /// The user that writes. Its secret is in /etc/headwater.
    pub(super) user: &'static str,
}

impl Site {
    /// Starts a cluster whose nodes also have `settings`. `None` if the test is skipped.
    pub(super) async fn open(settings: &[(&str, &str)]) -> Option<Site> {
        let Some(terminal) = Terminal::open().await else {
            report_skipped("this user cannot create namespaces");
            return None;
        };
        let mut site = Site {
            terminal,
            nodes: Node::cluster("data", 7600, settings),
            data: Data::default(),
            user: "ann",
        };
        site.write_file("admin.toml", ADMIN).await;
        site.initialize().await;
        site.run(r#"headwater() { command headwater --config ~/admin.toml "$@"; }"#).await;
        site.run(&format!("mkdir -p {ARCHIVE}")).await;
        site.run("headwater user checker --role reader --file /etc/headwater/users.toml >checker.secret")
            .await;
        if site.nodes[0].uses_etcd() {
            site.terminal.start_etcd("").await;
        }
        site.start(&ALL).await;
        site.update_addresses().await;
        site.until_healthy().await;
        site.until_written().await;
        site.evict_history().await;
        Some(site)
    }

    /// Has `headwater init` write a directory for each of the nine hosts. A node has the settings, the certificate and
    /// the key of its host. To keep procedures short, all nodes share the other files, in /etc/headwater.
    async fn initialize(&mut self) {
        let etcd = "--etcd 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379";
        self.run(&format!("headwater init 10.0.0.1 10.0.0.2 10.0.0.3 --archive {ARCHIVE} {etcd}")).await;
        self.run("headwater init --add-reader 10.0.0.4").await;
        self.run("printf '10.0.0.%s\\n' {5..9} | xargs -n 1 headwater init --add-voter >/dev/null").await;
        self.run("mkdir -p /etc/headwater && cp cluster/{secret,users.toml,ca.pem} /etc/headwater").await;
        let own_files = r"sed -Ei 's#/etc/.*/(node\.(pem|key))#'$host'/\1#' $host/node.toml";
        self.run(&format!("for host in ~/cluster/10.*; do {own_files}; done")).await;
        self.run(&move_system_paths(".", "cluster/*/node.toml")).await;
        let user = "headwater user ann --role writer --shards orders/ --file /etc/headwater/users.toml";
        self.run(&format!("{user} >/etc/headwater/ann.secret")).await;
    }

    /// Prints a step, with a time that relates it to the nodes' logs.
    pub(super) fn note(&self, step: &str) {
        println!("{} {step}", humantime::format_rfc3339_millis(SystemTime::now()));
    }

    /// Runs a command that must succeed. `headwater` has admin credentials.
    pub(super) async fn run(&mut self, command: &str) -> String {
        self.note(&format!("$ {command}"));
        self.terminal.succeed(command).await
    }

    /// Runs a command with `--json`.
    pub(super) async fn json(&mut self, command: &str) -> Value {
        let output = self.run(&format!("{command} --json 2>~/.errors || ! cat ~/.errors")).await;
        serde_json::from_str(&output).expect(&output)
    }

    /// Runs a command that must fail, and name `cause`.
    pub(super) async fn assert_fails(&mut self, command: &str, cause: &str) {
        self.note(&format!("$ ! {command}"));
        let (code, output) = self.terminal.run(command, "").await;
        assert!(code != 0 && output.contains(cause), "{command}: exit code {code}\n{output}");
    }

    /// Repeats a command that changes nothing, until it succeeds.
    pub(super) async fn until_succeeds(&mut self, command: &str) {
        self.note(&format!("until {command}"));
        self.terminal.until_succeeds(command).await;
    }

    pub(super) async fn write_file(&mut self, path: &str, text: &str) {
        let (code, output) = self.terminal.run(&format!("cat >~/.new && mv ~/.new {path}"), text).await;
        assert_eq!(code, 0, "{output}");
    }

    /// Overrides a setting on every node, from its next start.
    pub(super) fn set_everywhere(&mut self, key: &str, value: &str) {
        self.nodes.iter_mut().for_each(|node| _ = node.set(key, value));
    }

    /// Starts nodes together, and waits only until they listen.
    pub(super) async fn start(&mut self, nodes: &[usize]) {
        let commands = Vec::from_iter(nodes.iter().map(|&node| self.nodes[node].command()));
        self.note(&format!("start {nodes:?}"));
        let started = self.terminal.launch(&Vec::from_iter(commands.iter().map(String::as_str))).await;
        for (&node, (pid, _)) in nodes.iter().zip(started) {
            assert!(self.nodes[node].pid.replace(pid).is_none(), "node {node} was running");
        }
    }

    pub(super) async fn signal(&mut self, node: usize, signal: &str) {
        let pid = self.nodes[node].pid.clone().unwrap();
        self.run(&format!("kill -s {signal} {pid} # node {node}")).await;
    }

    /// Sends a signal, and expects a graceful shutdown.
    pub(super) async fn stop_with(&mut self, node: usize, signal: &str) {
        self.signal(node, signal).await;
        self.terminal.succeed(&format!("wait {}", self.nodes[node].pid.take().unwrap())).await;
    }

    pub(super) async fn stop(&mut self, node: usize) {
        self.stop_with(node, "SIGTERM").await;
    }

    /// Stops the ROs, and then the RW, so that there is no failover.
    pub(super) async fn stop_all(&mut self) {
        let rw = self.rw().await;
        for node in self.running().into_iter().filter(|node| *node != rw).chain([rw]) {
            self.stop(node).await;
        }
    }

    pub(super) async fn kill(&mut self, node: usize) {
        self.signal(node, "SIGKILL").await;
        self.terminal.succeed(&format!("! wait {}", self.nodes[node].pid.take().unwrap())).await;
    }

    /// Restarts a node, and waits until it serves.
    pub(super) async fn restart(&mut self, node: usize) {
        self.stop(node).await;
        self.start(&[node]).await;
        self.until_ready(node).await;
    }

    /// Restarts every node, the RW last.
    pub(super) async fn restart_each(&mut self) {
        let rw = self.rw().await;
        for node in self.running().into_iter().filter(|node| *node != rw).chain([rw]) {
            self.restart(node).await;
        }
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&node| self.nodes[node].pid.is_some()).collect()
    }

    /// Copies a stopped node's data directory.
    pub(super) async fn copy_data(&mut self, node: usize, to: &str) {
        let from = self.nodes[node].data_dir();
        self.run(&format!("mkdir -p $(dirname {to}) && cp -a {from} {to}")).await;
    }

    /// Replaces a stopped node's data directory with a copy of `from`.
    pub(super) async fn replace_data(&mut self, node: usize, from: &str) {
        let to = self.nodes[node].data_dir();
        self.run(&format!("rm -r {to} && cp -a {from} {to}")).await;
    }

    /// Adds an `ro-node` with an empty data directory and the other settings of `model`. Does not start it.
    pub(super) fn add_node(&mut self, model: usize, address: &str) -> usize {
        let number = self.nodes.len() + 1;
        let mut node = self.nodes[model].clone();
        node.program = "ro-node";
        node.pid = None;
        node.set("name", &format!("node-{number}")).set("listen", address);
        node.set("data_dir", &format!("data/{number}"));
        self.nodes.push(node);
        number - 1
    }

    /// The first address that no node has had.
    pub(super) fn new_address(&self) -> String {
        let mut addresses = (1..=9).map(|host| format!("10.0.0.{host}:7600"));
        addresses.find(|address| self.nodes.iter().all(|node| node.address() != address)).unwrap()
    }

    /// Lists the running voters in every node's `peers`, and gives their addresses to the operator and the client.
    pub(super) async fn update_addresses(&mut self) {
        let peers = self.export_addresses().await;
        self.nodes.iter_mut().for_each(|node| _ = node.set("peers", &peers));
        self.restart_writer().await;
    }

    /// Directs the operator's commands to the running voters, and returns their addresses.
    pub(super) async fn export_addresses(&mut self) -> String {
        let voters = self.running().into_iter().map(|node| &self.nodes[node]).filter(|node| node.is_voter());
        let addresses = Vec::from_iter(voters.map(Node::address)).join(",");
        self.run(&format!("export HEADWATER_NODES={addresses}")).await;
        addresses
    }

    /// Starts `nodes` as a second cluster, which must have `data`, and runs `scenario` and a failover on it. The
    /// original keeps running, and the client keeps writing to the original.
    pub(super) async fn beside(
        &mut self,
        nodes: Vec<Node>,
        data: Data,
        scenario: impl AsyncFnOnce(&mut Site),
    ) {
        let original_nodes = mem::replace(&mut self.nodes, nodes);
        let original_data = mem::replace(&mut self.data, data);
        self.start(&ALL).await;
        self.export_addresses().await;
        scenario(self).await;
        self.assert_recovered().await;
        self.stop_all().await;
        self.nodes = original_nodes;
        self.data = original_data;
        self.export_addresses().await;
    }

    /// The end of every procedure: the right data and no problems, before and after one more failover.
    pub(super) async fn assert_recovered(&mut self) {
        let rw = self.until_healthy().await;
        self.assert_data().await;
        self.kill(rw).await;
        if !self.nodes[rw].has_elections() {
            self.run(Section::new("runbooks.md", "Repair replication").code("headwater promote")).await;
        }
        self.append().await;
        self.start(&[rw]).await;
        self.assert_healthy().await;
    }

    pub(super) async fn assert_healthy(&mut self) {
        self.until_healthy().await;
        self.assert_data().await;
    }
}
