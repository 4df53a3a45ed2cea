//! The shipped files leave a node access to RDMA. These tests read the files; they run no container or service.

use super::shipped::{KUBERNETES, UNITS, block, value};

const OVERLAY: &str = include_str!("../../../../deploy/kubernetes-rdma/kustomization.yaml");
const CONTAINERFILE: &str = include_str!("../../../../deploy/container/Containerfile");

#[test]
fn the_units_allow_devices_netlink_and_locked_memory() {
    // Each hides /dev/infiniband or the host's interfaces, or can deny a system call that RDMA needs.
    let harmful =
        "ProtectClock PrivateDevices DevicePolicy DeviceAllow PrivateNetwork RootDirectory SystemCallFilter";
    for unit in UNITS {
        let setting =
            |key: &str| unit.lines().rev().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        for key in harmful.split(' ') {
            assert_eq!(setting(key), None, "{key}");
        }
        assert!(setting("RestrictAddressFamilies").unwrap().split(' ').any(|family| family == "AF_NETLINK"));
        assert_eq!(setting("LimitMEMLOCK"), Some("infinity"));
        // In place of ProtectClock: setting the clock needs a capability.
        assert_eq!(setting("CapabilityBoundingSet"), Some(""));
    }
}

#[test]
fn the_image_has_this_version_as_its_tag_and_the_rdma_libraries() {
    let image = concat!("headwater:", env!("CARGO_PKG_VERSION"));
    assert_eq!(value(KUBERNETES, "image"), image);
    assert!(CONTAINERFILE.contains(&format!("-t {image} ")));
    let (build, runtime) = CONTAINERFILE.rsplit_once("\nFROM ").unwrap();
    assert!(build.contains("--features verbs"));
    for package in ["libibverbs1", "ibverbs-providers", "librdmacm1"] {
        assert!(runtime.split_whitespace().any(|word| word == package), "{package}");
    }
}

#[test]
fn the_kubernetes_overlay_gives_the_nodes_a_device_a_network_and_locked_memory() {
    let (_, nodes) = KUBERNETES.split_once("kind: StatefulSet").unwrap();
    let (_, patch) = OVERLAY.split_once("kind: StatefulSet").unwrap();
    // A patch for a container of another name would add a second container.
    for key in ["name", "- name"] {
        assert_eq!(value(patch, key), value(nodes, key));
    }
    assert!(block(patch, "limits:").trim().starts_with("rdma/"));
    assert!(block(patch, "annotations:").contains("k8s.v1.cni.cncf.io/networks"));
    // An added capability is effective only for root.
    assert_eq!(value(patch, "capabilities"), "{add: [IPC_LOCK]}");
    assert_eq!([value(patch, "runAsUser"), value(patch, "runAsNonRoot")], ["0", "false"]);
}
