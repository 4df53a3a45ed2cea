//! Checks that nodes and commands say why verbs is not used.

use headwater_protocol::status::NodeStatus;
use headwater_tests::cluster::{Cluster, Node, eventually};
use headwater_tests::kit::{NodeExt, Process, cli, http_get};

use super::host::Host;
use super::network::{RO_ADDRESS, RW_ADDRESS};
use super::{is_by, links};

/// A reason to fall back to tcp.
#[derive(Clone, Copy)]
pub(super) struct Cause {
    /// Its label in `headwater_rdma_fallback`.
    label: &'static str,
    /// The words by which a message names the remedy.
    remedy: &'static str,
}

pub(super) const MTU: Cause = Cause { label: "mtu", remedy: "MTU" };
pub(super) const UNREACHABLE: Cause = Cause { label: "unreachable", remedy: "UDP 4791" };
pub(super) const LOCKED_MEMORY: Cause = Cause { label: "locked_memory", remedy: "locked memory" };
pub(super) const ADDRESS: Cause = Cause { label: "address", remedy: "IP address that the other can reach" };

impl Cause {
    /// Waits until `ro` is on tcp, and its status, its metric, its log and the RW's status show this cause.
    pub(super) async fn until_shown(self, rw: &Node, ro: &Node) {
        let is_named =
            |why: &str| why.split_once("no verbs: ").is_some_and(|(_, why)| why.contains(self.remedy));
        let what = format!("the status names the remedy {:?}", self.remedy);
        let on_ro =
            |status: &NodeStatus| is_by("tcp")(status) && status.upstream.iter().any(|rw| is_named(&rw.why));
        ro.until(&what, on_ro).await;
        rw.until(&what, |status| status.replicas.iter().any(|it| it.name == ro.name() && is_named(&it.why)))
            .await;
        until_fallbacks(ro, &[self.label]).await;
        ro.logged("cannot use RDMA").await;
    }
}

/// Waits until `ro` is on verbs, and reports no cause.
pub(super) async fn until_on_verbs(ro: &Node) {
    let why = ro.until("it is on verbs", is_by("verbs")).await.upstream.unwrap().why;
    assert!(!why.contains("no verbs"), "{why}");
    until_fallbacks(ro, &[]).await;
}

/// Waits until `headwater_rdma_fallback` is 1 for exactly these causes.
async fn until_fallbacks(ro: &Node, expected: &[&str]) {
    let address = ro.http_address().await;
    let is_expected = async || {
        let (_, metrics) = http_get(&address, "/metrics", "").await;
        let samples =
            Vec::from_iter(metrics.lines().filter(|line| line.starts_with("headwater_rdma_fallback{")));
        assert!(!samples.is_empty(), "{metrics}");
        let raised = samples.iter().filter(|sample| !sample.ends_with(" 0"));
        let causes = raised.map(|sample| sample.split_once("cause=\"").unwrap().1.split('"').next().unwrap());
        causes.eq(expected.iter().copied()).then_some(())
    };
    eventually(&format!("the causes in the metric are {expected:?}"), is_expected).await;
}

/// Everything that insists on verbs: an RO with `transport = verbs`, `doctor` and `check-rdma`. They run at the same
/// time, because each may wait for a timeout.
pub(super) struct Diagnosis {
    ro: Node,
    doctor: Process,
    check: Process,
    _listener: Process,
}

impl Diagnosis {
    pub(super) fn start(cluster: &Cluster, host: &Host) -> Diagnosis {
        let mut ro = host.ro(cluster, "explicit", "verbs");
        ro.spawn();
        let doctor = host.spawn_cli(&format!("--deadline 60s --nodes {} doctor", cluster.rw.address()));
        let mut listener = cli("check-rdma --json --listen 127.0.0.1:0 --rdma").arg(RW_ADDRESS).spawn();
        let line = listener.stderr_line();
        let address = line.strip_prefix("headwater: listening on ").expect(&line);
        let check = host.spawn_cli(&format!("check-rdma {address} --rdma {RO_ADDRESS} --duration 20ms"));
        Diagnosis { ro, doctor, check, _listener: listener }
    }

    /// Asserts that each of them fails, and names the remedy.
    pub(super) async fn assert_names(self, Cause { remedy, .. }: Cause) {
        let Diagnosis { ro, doctor, check, _listener } = self;
        let is_retry =
            |line: &str| line.contains("not attached to the RW; retrying") && line.contains(remedy);
        let what = format!("with transport = verbs, the RO names the remedy {remedy:?}");
        eventually(&what, async || ro.log().lines().any(is_retry).then_some(())).await;
        ro.until(&what, |status| status.upstream.iter().any(|rw| !rw.connected && rw.why.contains(remedy)))
            .await;
        assert!(links(&ro).is_empty());
        drop(ro);

        let report = tokio::task::block_in_place(|| doctor.finish()).json();
        let mut checks = report["checks"].as_array().unwrap().iter();
        let link = checks.find(|check| check["check"].as_str().unwrap().ends_with(" by verbs")).unwrap();
        assert!(link["verdict"] == "warn" && link.to_string().contains(remedy), "{link}");

        let report = tokio::task::block_in_place(|| check.finish()).expect_code(1).json();
        let mut failures =
            report["checks"].as_array().unwrap().iter().filter(|check| check["verdict"] == "fail");
        assert!(failures.any(|check| check.to_string().contains(remedy)), "{report}");
    }
}
