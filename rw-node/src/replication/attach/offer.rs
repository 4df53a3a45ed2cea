//! The RDMA addresses that a handshake offers.

use headwater_protocol::replication::Welcome;
use headwater_protocol::replication::standby::Fabric;
use headwater_rdma::verbs::{Unavailable, inventory, mtu_of};

use super::Attacher;

impl Attacher {
    /// Adds what this RW has to say about its RDMA ports.
    pub(super) fn with_fabric(&self, welcome: Welcome) -> Box<Welcome> {
        let fabric = self.is_rdma_enabled.then(inventory).and_then(|inventory| match inventory {
            Ok(inventory) => {
                let mtu =
                    |address: &std::net::SocketAddr| Some((address.ip(), mtu_of(&inventory, address.ip())?));
                Some(Fabric { mtus: welcome.verbs.iter().filter_map(mtu).collect() })
            }
            Err(unavailable) => matches!(*unavailable, Unavailable::NoActivePort(_)).then(Fabric::default),
        });
        Box::new(Welcome { fabric, ..welcome })
    }
}
