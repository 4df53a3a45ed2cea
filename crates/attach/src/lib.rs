//! Reaching an RW as an RO does: the conversation, the choice of the transport, and the link that comes of it.
//!
//! [`attach`] is what an RO does. [`probe`] makes a link that is only tried out: by it an RO finds out that a better transport has come to be,
//! and a person what works between two hosts.

mod conversation;
mod error;
mod checkpoint;
mod choose;
mod probe;

pub use checkpoint::{Partial, discard, fetch_checkpoint, look};
pub use choose::{Attached, Better, Choice, attach, layout};
pub use error::AttachError;
pub use probe::probe;

use std::net::IpAddr;

use headwater_protocol::Epoch;
use headwater_protocol::replication::Hello;
use headwater_rdma::verbs;
use headwater_security::Identity;

/// Who wants to reach which RW, and how.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The RW's address, host and port.
    pub rw: String,
    /// Who asks.
    pub hello: Hello,
    /// An RW of an earlier epoch has been deposed, and is not followed.
    pub at_least: Epoch,
    /// The RDMA devices to use: `auto`, `off`, or one by its name or one of its addresses.
    pub rdma: String,
    /// Who asks, as the RW is to be convinced, and whom he takes for it.
    pub identity: Identity,
}

impl Peer {
    /// The address of the RDMA device to use, if one was given.
    fn rdma_address(&self) -> Result<Option<IpAddr>, String> {
        match &*self.rdma {
            "auto" => Ok(None),
            "off" => Err("RDMA is disabled on this node (rdma = off)".into()),
            device => {
                let address = device.parse().or_else(|_| verbs::address_of(device));
                address.map(Some).map_err(|unavailable| unavailable.to_string())
            }
        }
    }
}
