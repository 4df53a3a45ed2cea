//! Descriptions of RDMA devices.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv6Addr};

use thiserror::Error;

/// An RDMA device of this host.
#[derive(Clone, Debug)]
pub struct Device {
    /// Its kernel name, such as `mlx5_0` or `rxe0`.
    pub name: String,
    /// Its ports, starting with port 1.
    pub ports: Vec<Port>,
}

/// A port of a device.
#[derive(Clone, Debug)]
pub struct Port {
    /// The port number, starting at 1.
    pub number: u8,
    /// Whether it is usable, as opposed to down, initializing or armed.
    pub active: bool,
    /// True for InfiniBand, false for Ethernet (RoCE or iWARP).
    pub infiniband: bool,
    /// The maximum packet size in bytes.
    pub mtu: u32,
    /// Its addresses (GIDs), in table order.
    pub gids: Vec<Gid>,
}

/// An address of a port.
#[derive(Clone, Copy, Debug)]
pub struct Gid {
    /// Its index in the port's GID table.
    pub index: u32,
    /// Its 16 bytes.
    pub bytes: [u8; 16],
    /// Its packet format.
    pub kind: GidKind,
}

/// The packet format of a [`Gid`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GidKind {
    /// Native InfiniBand.
    InfiniBand,
    /// Ethernet frames, which are not routable.
    RoceV1,
    /// UDP packets, which rdma_cm prefers.
    RoceV2,
}

impl Gid {
    /// The corresponding IP address, for a RoCE v2 GID. [`discover`](super::discover) finds the addresses of
    /// every kind of port.
    pub fn ip(&self) -> Option<IpAddr> {
        (self.kind == GidKind::RoceV2).then(|| Ipv6Addr::from(self.bytes).to_canonical())
    }
}

impl fmt::Display for Gid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            GidKind::InfiniBand => write!(f, "{} (InfiniBand)", Ipv6Addr::from(self.bytes)),
            GidKind::RoceV1 => write!(f, "{} (RoCE v1)", Ipv6Addr::from(self.bytes)),
            GidKind::RoceV2 => write!(f, "{} (RoCE v2)", Ipv6Addr::from(self.bytes).to_canonical()),
        }
    }
}

/// Why RDMA is unavailable on this host.
#[derive(Debug, Error)]
pub enum Unavailable {
    /// The program was built without RDMA.
    #[error("this program was built without the feature `verbs`")]
    NotBuilt,
    /// A C library is missing; install rdma-core.
    #[error("{0} is not installed: install rdma-core, or libibverbs1, ibverbs-providers and librdmacm1")]
    Library(&'static str),
    /// The kernel has no RDMA support: load `ib_uverbs`, or use a kernel that has it.
    #[error("the kernel has no RDMA support: load the module ib_uverbs")]
    Kernel,
    /// The kernel has RDMA, but not its connection manager: load `rdma_ucm`.
    #[error("the RDMA connection manager is unavailable: {0}; check the module rdma_ucm")]
    ConnectionManager(io::Error),
    /// There is no device.
    #[error("there is no RDMA device")]
    NoDevice,
    /// There are devices, but none has an active port.
    #[error("no RDMA device has an active port: {}", .0.iter().map(|d| d.name.as_str()).collect::<Vec<_>>().join(", "))]
    NoActivePort(Vec<Device>),
    /// No device has the requested name.
    #[error("there is no RDMA device {0}")]
    NoSuchDevice(String),
    /// The device has no address that rdma_cm can use: assign one to its network interface.
    #[error(
        "the RDMA device {0} has no usable IP address: assign one to its network interface (on InfiniBand, \
         to its IPoIB interface); an EFA or usNIC device cannot be used"
    )]
    NoAddress(String),
    /// A device could not be listed, opened or queried.
    #[error("cannot {doing} the RDMA device {device}: {source}")]
    Device {
        /// The operation that failed.
        doing: &'static str,
        /// The device.
        device: String,
        /// The operating system's error.
        source: io::Error,
    },
}
