//! Faults of the network that `scripts/soft-roce` creates. The nodes' TCP connections use loopback, and are spared.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use headwater_tests::kit::Output;

/// The address of `rxe0`, the RW's device.
pub(super) const RW_ADDRESS: &str = "10.9.0.1";
/// The address of `rxe1`, the ROs' device.
pub(super) const RO_ADDRESS: &str = "10.9.0.2";

/// A change to the network. Dropping it undoes the change, also when a test fails.
#[must_use = "dropping it undoes the change"]
pub(super) struct Change {
    tool: &'static str,
    undo: String,
}

impl Change {
    fn apply(tool: &'static str, lines: &str, undo: &str) -> Change {
        assert!(
            Path::new("/sys/class/net/plug0").exists(),
            "this test needs the network of scripts/soft-roce"
        );
        // It exists first, so that a change that fails halfway is undone too.
        let change = Change { tool, undo: undo.into() };
        assert!(batch(tool, lines), "{tool} failed:\n{lines}");
        change
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let is_undone = batch(self.tool, &self.undo);
        assert!(is_undone || std::thread::panicking(), "{} failed:\n{}", self.tool, self.undo);
    }
}

/// Gives all lines to one `ip` or `tc`, because an emulated processor is slow to start programs.
fn batch(tool: &str, lines: &str) -> bool {
    let spawned = Command::new(tool).args(["-force", "-batch", "-"]).stdin(Stdio::piped()).spawn();
    spawned.is_ok_and(|mut child| {
        let is_sent = child.stdin.take().is_some_and(|mut input| writeln!(input, "{lines}").is_ok());
        child.wait().is_ok_and(|status| status.success()) && is_sent
    })
}

/// The switch and the ROs' port have jumbo frames, and the RW's port has not.
pub(super) fn jumbo_frames_except_on_the_rw() -> Change {
    let links = |mtu: u32| ["plug0", "plug1", "port1"].map(|link| format!("link set {link} mtu {mtu}"));
    Change::apply("ip", &links(9000).join("\n"), &links(1500).join("\n"))
}

/// The switch drops packets of the devices' full MTU, and passes the smaller ones that set up a connection.
pub(super) fn drop_large_packets() -> Change {
    // IP lengths from 1,024 to 2,047. Lowering the plugs' MTU instead can lock up Linux 6.1.
    drop_matching("match u16 0x0400 0x0400 at 2")
}

/// The switch drops RoCE packets. Addresses still resolve.
pub(super) fn drop_roce() -> Change {
    drop_matching("match ip protocol 17 0xff match ip dport 4791 0xffff")
}

fn drop_matching(selector: &str) -> Change {
    let filter = format!("ingress protocol ip u32 {selector} action drop");
    let lines = on_plugs("qdisc add", "ingress") + &on_plugs("filter add", &filter);
    Change::apply("tc", &lines, &on_plugs("qdisc del", "ingress"))
}

/// The switch loses this share of the packets in each direction, at random.
pub(super) fn lose_packets(percent: u32) -> Change {
    let netem = format!("root netem loss {percent}%");
    Change::apply("tc", &on_plugs("qdisc add", &netem), &on_plugs("qdisc del", "root"))
}

fn on_plugs(command: &str, rest: &str) -> String {
    format!("{command} dev plug0 {rest}\n{command} dev plug1 {rest}\n")
}

/// The packets that the switch's current fault has dropped.
pub(super) fn dropped_packets() -> u64 {
    let qdiscs = Output::of(Command::new("tc").args(["-statistics", "-json", "qdisc"])).expect_code(0).json();
    qdiscs.as_array().unwrap().iter().map(|qdisc| qdisc["drops"].as_u64().unwrap()).sum()
}

/// The RW's port loses its IPv4 address.
pub(super) fn remove_rw_address() -> Change {
    Change::apply("ip", &rw_address("del", RW_ADDRESS), &rw_address("add", RW_ADDRESS))
}

/// The RW's port gets this address.
pub(super) fn add_rw_address(address: &str) -> Change {
    Change::apply("ip", &rw_address("add", address), &rw_address("del", address))
}

fn rw_address(verb: &str, address: &str) -> String {
    format!("address {verb} {address}/24 dev port0")
}

/// Connections to the RW's address that bind no source, such as `doctor`'s, leave through the ROs' port. Otherwise
/// they would loop back in the RW's device, and meet no fault.
pub(super) fn route_through_the_switch() -> Change {
    let lines = format!(
        "route add {RW_ADDRESS} dev port1 src {RO_ADDRESS} table 102
         rule add pref 1 from 0.0.0.0/32 lookup 102
         rule add pref 10 lookup local
         rule del pref 0"
    );
    let undo = "rule add pref 0 lookup local\nrule del pref 10\nrule del pref 1\nroute flush table 102";
    Change::apply("ip", &lines, undo)
}
