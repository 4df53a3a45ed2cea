//! What the kernel shows of devices and addresses without a device being opened.

use std::fs::{self, DirEntry};
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use super::discover::{Candidate, candidates};

const DEVICES: &str = "/sys/class/infiniband";

/// Changes with a device, a port's state, an address or an MTU. What cannot be read is left out.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Fingerprint {
    pub(super) ports: Vec<PortState>,
    /// Each address, with the MTU of its interface.
    pub(super) addresses: Vec<(Candidate, String)>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct PortState {
    directory: PathBuf,
    /// The directory's inode, which a device of the same name does not reuse.
    inode: u64,
    state: String,
}

impl Fingerprint {
    /// Costs a host without devices one directory lookup.
    pub(super) fn take() -> Fingerprint {
        let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
        let ports = entries(DEVICES.as_ref()).flat_map(|device| entries(&device.path().join("ports")));
        let ports = Vec::from_iter(ports.map(|port| PortState {
            directory: port.path(),
            inode: port.ino(),
            state: read(port.path().join("state")),
        }));
        if ports.is_empty() {
            return Fingerprint::default();
        }
        let addresses = candidates().unwrap_or_default().into_iter().map(|candidate| {
            // An alias such as `eth0:1` has no directory of its own.
            let name = candidate.interface.split(':').next().unwrap_or_default();
            let mtu = read(format!("/sys/class/net/{name}/mtu").into());
            (candidate, mtu)
        });
        Fingerprint { ports, addresses: addresses.collect() }
    }
}

/// Whether the kernel shows any RDMA device.
pub(super) fn has_devices() -> bool {
    entries(DEVICES.as_ref()).next().is_some()
}

fn entries(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().map_while(Result::ok)
}
