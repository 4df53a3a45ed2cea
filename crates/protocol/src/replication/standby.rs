//! The extensions of the [replication handshake](crate::replication) for standby links (S6).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::regions::progress;

/// The region that each side of a standby link exports for the proof. The peer writes.
pub const PROOF_REGION: u32 = 5;

/// The progress word in which a replica reports its [`RdmaFallback`](crate::rdma_fallback::RdmaFallback); 0 for none.
pub const RDMA_FALLBACK: usize = progress::DEMAND + 1;

/// How long the RW keeps a proven link for its attach. The RO first flushes what it received on its previous link.
pub const STANDBY_MAX: Duration = Duration::from_secs(60);

/// A handshake message with the fields for standby links. Releases without standby links ignore them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WithStandby<T> {
    /// The message's other fields.
    #[serde(flatten)]
    pub value: T,
    /// With `welcome`: absent if the RW is not meant to use RDMA, because it has no device or the setting is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fabric: Option<Fabric>,
    /// With `welcome`: the RW has standby links. With `probe`: requests one instead of a probe link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// With `attach`: the token of the standby link to use, instead of a new link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Uuid>,
}

impl<T> From<T> for WithStandby<T> {
    fn from(value: T) -> WithStandby<T> {
        WithStandby { value, fabric: None, standby: false, link: None }
    }
}

/// What an RW says about its RDMA ports.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fabric {
    /// The MTU in bytes at each address that it offers.
    pub mtus: BTreeMap<IpAddr, u32>,
}
