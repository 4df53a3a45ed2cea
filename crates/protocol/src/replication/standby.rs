//! The parts of the [replication handshake](crate::replication) that concern standby links (S6).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::regions::progress;

/// The region that each side of a standby link exports for the proof. The peer writes.
pub const PROOF_REGION: u32 = 5;

/// The progress word in which a replica reports its [`RdmaFallback`](crate::rdma_fallback::RdmaFallback); 0 for none.
pub const RDMA_FALLBACK: usize = progress::DEMAND + 1;

/// How long the RW keeps a proven link for its attach. The RO first flushes what it received on its previous link.
pub const STANDBY_MAX: Duration = Duration::from_secs(60);

/// What an RW says about its RDMA ports.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fabric {
    /// The MTU in bytes at each address that it offers.
    pub mtus: BTreeMap<IpAddr, u32>,
}
