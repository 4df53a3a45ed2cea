//! The RDMA settings and device events, through the programs.

use std::fs;

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::cli;

use super::{command, is_by};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn an_ro_connects_by_device_name_with_its_type_of_service_and_logs_device_events() {
    let cluster = Cluster::start(&[("lease", "2s"), ("rdma", "auto"), ("rdma-tos", "106")], &[]).await;
    let report = cli("doctor --json").nodes(cluster.rw.address()).run().await.stdout;
    assert_eq!(report.matches("a fetch takes").count(), 3, "one probe for each transport: {report}");
    assert!(!cluster.rw.log().contains("type of service"), "a probe is no RO's link");

    // The RW offers both devices' addresses. The first is rxe0's, so the link crosses the bridge.
    let mut ro = cluster.ro("ro", cluster.rw.address(), "verbs");
    ro.set("rdma", "rxe1").set("rdma-tos", "104").start().await;
    ro.until("it is on verbs", is_by("verbs")).await;
    cluster.rw.logged("RDMA link uses another type of service").await;
    cluster.rw.logged("requested=104 rdma_tos=106").await;

    for change in ["add", "del"] {
        assert!(command(&["ip", "address", change, "10.9.1.2/32", "dev", "port1"]).wait().unwrap().success());
    }
    ro.logged("RDMA port reconfigured device=rxe1 port=1 what=GID table").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn neither_a_broken_device_nor_bindv6only_turns_rdma_off() {
    const V6_ONLY: &str = "/proc/sys/net/ipv6/bindv6only";
    struct Restore(String, Vec<u8>);
    impl Drop for Restore {
        fn drop(&mut self) {
            let _ = command(&["umount", &self.0]).wait();
            let _ = fs::write(V6_ONLY, &self.1);
        }
    }
    let mut files = fs::read_dir("/sys/class/infiniband_verbs").unwrap().map(Result::unwrap);
    let file = files.find(|file| fs::read(file.path().join("ibdev")).is_ok_and(|name| name == b"rxe1\n"));
    let device = format!("/dev/infiniband/{}", file.unwrap().file_name().display());
    let _restore = Restore(device.clone(), fs::read(V6_ONLY).unwrap());
    assert!(command(&["mount", "--bind", "/dev/null", &device]).wait().unwrap().success());
    fs::write(V6_ONLY, "1").unwrap();

    let cluster = Cluster::start(&[("lease", "2s"), ("rdma", "auto")], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "verbs");
    ro.set("rdma", "rxe0").start().await;
    ro.until("it is on verbs", is_by("verbs")).await;
    assert_eq!(cluster.rw.log().matches("cannot open the RDMA device rxe1").count(), 1);
}
