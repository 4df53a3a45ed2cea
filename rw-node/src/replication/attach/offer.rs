//! The RDMA addresses that a handshake offers.

use headwater_protocol::replication::standby::{Fabric, WithStandby};
use headwater_protocol::replication::{ToRo, Welcome};
use headwater_rdma::verbs::{Unavailable, inventory, mtu_of};

use super::Attacher;

impl Attacher {
    /// The message for `welcome`, with what this RW has to say about its RDMA ports.
    pub(super) fn welcome_message(&self, welcome: Welcome) -> WithStandby<ToRo> {
        let fabric = self.is_rdma_enabled.then(inventory).and_then(|inventory| match inventory {
            Ok(inventory) => {
                let mtu =
                    |address: &std::net::SocketAddr| Some((address.ip(), mtu_of(&inventory, address.ip())?));
                Some(Fabric { mtus: welcome.verbs.iter().filter_map(mtu).collect() })
            }
            Err(unavailable) => matches!(*unavailable, Unavailable::NoActivePort(_)).then(Fabric::default),
        });
        WithStandby { fabric, standby: true, ..ToRo::Welcome(Box::new(welcome)).into() }
    }
}
