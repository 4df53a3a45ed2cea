//! Network faults in the kernel. They apply only to a private network namespace.

use std::fs::{self, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use benches::system::{Headwater, Route, program};
use headwater_harness::cluster::{free_port, in_new_network};
use tempfile::TempDir;

use crate::Result;

/// The two ends of the link to an [`RwHost`].
const RW_ADDRESS: &str = "10.0.0.1";
const OWN_ADDRESS: &str = "10.0.0.2";

/// Proves that this process has a network namespace of its own.
pub(crate) struct PrivateNetwork(());

impl PrivateNetwork {
    /// Unless `is_entered`, restarts this program with `--guest` in a new namespace.
    pub(crate) fn enter(is_entered: bool) -> Result<PrivateNetwork> {
        if !is_entered {
            restart_in_new_network()?;
        }
        if run("ip -oneline link")?.lines().any(|link| link.contains(",UP") && !link.contains("LOOPBACK")) {
            return Err("this network namespace is not private; leave out --guest".into());
        }
        Ok(PrivateNetwork(()))
    }

    /// Drops this share of all packets, at random.
    pub(crate) fn lose_packets(&self, percent: u8) -> Result {
        run(&drop_rule("input", &format!("numgen random mod 100 '<' {percent} counter"))).map(drop)
    }

    /// The number of packets that [`PrivateNetwork::lose_packets`] has dropped.
    pub(crate) fn lost_packets(&self) -> Result<u64> {
        let rules = run("nft list ruleset")?;
        let count = rules.split_whitespace().skip_while(|&word| word != "packets").nth(1);
        Ok(count.ok_or("no rule counts packets")?.parse()?)
    }

    /// The number of TCP connections that have been accepted in this network.
    pub(crate) fn accepted_connections(&self) -> Result<u64> {
        let counters = fs::read_to_string("/proc/net/snmp")?;
        let mut rows = counters.lines().filter_map(|line| Some(line.strip_prefix("Tcp: ")?.split(' ')));
        let mut columns = rows.next().into_iter().flatten().zip(rows.next().into_iter().flatten());
        let (_, count) = columns.find(|(name, _)| *name == "PassiveOpens").ok_or("no TCP counters")?;
        Ok(count.parse()?)
    }

    /// Moves the RW of a cluster that is not launched yet to a host of its own.
    pub(crate) fn separate_rw(&self, mut cluster: Headwater) -> Result<(RwHost, Headwater)> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut host = RwHost { dir: tempfile::tempdir()?, process: command.spawn()? };
        // The namespace exists once the shell runs.
        host.process.stdout.as_mut().expect("its output is a pipe").read_exact(&mut [0])?;
        let (pid, enter) = (host.process.id(), host.enter());
        run(&format!(
            "ip link add to-rw up type veth peer name to-ros netns {pid}
             ip address add {OWN_ADDRESS}/24 dev to-rw
             {enter} ip address add {RW_ADDRESS}/24 dev to-ros
             {enter} ip link set to-ros up
             {enter} ip link set lo up"
        ))?;
        let wrapper = host.dir.path().join("rw-node");
        fs::write(&wrapper, format!("#!/bin/sh\nexec {enter} '{}' \"$@\"\n", program(None, "rw-node")?))?;
        fs::set_permissions(&wrapper, Permissions::from_mode(0o755))?;
        cluster.node_mut(0).run(program(Some(host.dir.path()), "rw-node")?);
        for index in 0..cluster.nodes().len() {
            let address = if index == 0 { RW_ADDRESS } else { OWN_ADDRESS };
            cluster.node_mut(index).listen_at(&format!("{address}:{}", free_port()));
        }
        let route = Route::Direct(cluster.rw().address().into());
        Ok((host, cluster.via(route)))
    }
}

/// A further network namespace behind a virtual cable.
pub(crate) struct RwHost {
    dir: TempDir,
    /// Keeps the namespace alive.
    process: Child,
}

impl RwHost {
    /// Silently drops every packet to and from the host.
    pub(crate) fn cut_off(&self) -> Result {
        let rules = ["input", "output"].map(|hook| format!("{} {}", self.enter(), drop_rule(hook, "")));
        run(&rules.join("\n")).map(drop)
    }

    /// Limits what the host sends. Its connections share one queue with the given `tc` discipline, and use Linux's
    /// default congestion control, which fills that queue.
    pub(crate) fn limit_bandwidth(&self, mbit_per_s: u32, queue: &str) -> Result {
        let enter = self.enter();
        run(&format!(
            "{enter} ip route add {OWN_ADDRESS} dev to-ros congctl cubic
             {enter} tc qdisc add dev to-ros root handle 1: tbf rate {mbit_per_s}mbit burst 4k latency 50ms
             {enter} tc qdisc add dev to-ros parent 1:1 {queue}"
        ))
        .map(drop)
    }

    fn enter(&self) -> String {
        format!("nsenter --net=/proc/{}/ns/net", self.process.id())
    }
}

impl Drop for RwHost {
    fn drop(&mut self) {
        // The kernel would remove the link only some time after the namespace's last process.
        let _ = run("ip link delete to-rw");
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn restart_in_new_network() -> Result<!> {
    let mut command =
        in_new_network(std::env::current_exe()?).ok_or("this part needs a network namespace")?;
    Err(command.args(std::env::args_os().skip(1)).arg("--guest").envs(std::env::vars_os()).exec().into())
}

/// The command that drops the packets which pass `hook` and meet `condition`.
fn drop_rule(hook: &str, condition: &str) -> String {
    format!(
        "nft 'add table ip faults; add chain ip faults {hook} {{ type filter hook {hook} priority 0; }};' \
         add rule ip faults {hook} {condition} drop"
    )
}

/// Runs shell commands until one fails, and returns their output.
fn run(script: &str) -> Result<String> {
    let output =
        Command::new("sh").args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin\n{script}")]).output()?;
    if !output.status.success() {
        return Err(format!("`{script}` failed: {}", String::from_utf8_lossy(&output.stderr).trim()).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
