//! Runs programs as if on other hosts, where `transport = auto` chooses between verbs and tcp.

use std::ffi::OsString;
use std::process::Command;

use headwater_tests::cluster::{Cluster, Node, program};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{Args, NodeExt, Process, cli};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/rdma/other-host");

/// A host with a boot id of its own. It shares the machine's network and RDMA devices.
pub(super) struct Host {
    variables: Vec<(&'static str, OsString)>,
}

impl Host {
    pub(super) fn new(cluster: &Cluster) -> Host {
        let id = uuid::Uuid::new_v4();
        let file = cluster.dir.path().join(format!("{id}.boot-id"));
        std::fs::write(&file, format!("{id}\n")).unwrap();
        Host { variables: vec![("BOOT_ID", file.into())] }
    }

    /// Limits each program's locked memory, as for a user without privileges.
    pub(super) fn with_memlock(mut self, soft_mib: u64, hard_mib: u64) -> Host {
        self.variables.push(("MEMLOCK", format!("{}:{}", soft_mib << 20, hard_mib << 20).into()));
        self
    }

    /// Runs `node` here as the program `name`, from its next start on.
    pub(super) fn runs(&self, node: &mut Node, name: &str) {
        node.run(SCRIPT).set_variable("PROGRAM", program(name));
        for (variable, value) in &self.variables {
            node.set_variable(variable, value);
        }
    }

    /// An RO on this host, with metrics, not started yet.
    pub(super) fn ro(&self, cluster: &Cluster, name: &str, transport: &str) -> Node {
        let mut ro = cluster.ro(name, cluster.rw.address(), transport);
        self.runs(ro.set_flags(&[HTTP]), "ro-node");
        ro
    }

    /// Starts `headwater --json ARGS` here.
    pub(super) fn spawn_cli(&self, args: impl Args) -> Process {
        let direct = cli(args).with_json().into_command();
        let mut command = Command::new(SCRIPT);
        command.args(direct.get_args()).env("PROGRAM", direct.get_program()).envs(self.variables.clone());
        for (removed, _) in direct.get_envs() {
            command.env_remove(removed);
        }
        Process::spawn(&mut command)
    }
}
