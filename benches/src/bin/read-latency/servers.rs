//! A contender's servers. Writers are next to the primary, and readers are next to the replica.

use std::path::Path;

use benches::system::{Connection, Dirs, Etcd, Failure, Isolation, Postgresql, Reads, Standby, System};

use crate::matrix::{Contender, Link};
use crate::pair::Pair;

pub(crate) enum Servers {
    Headwater(Box<Pair>),
    Peer(Box<System>),
}

impl Servers {
    pub(crate) async fn start(dir: &Path, link: Link, host: Contender) -> Result<Servers, Failure> {
        let postgresql = |standby| {
            Postgresql::with_delay(Dirs::shared(dir), Isolation::ReadCommitted, standby, link.added())
        };
        let peer = match host {
            Contender::Etcd => System::Etcd(Etcd::with_remote_follower(dir, link.added()).await?),
            Contender::PgPrimary => System::Postgresql(postgresql(Standby::None).await?),
            Contender::PgStandby => System::Postgresql(postgresql(Standby::RemoteApply).await?),
            _ => return Ok(Servers::Headwater(Pair::start(dir, link, host).await?.into())),
        };
        Ok(Servers::Peer(peer.into()))
    }

    pub(crate) async fn writer(&self) -> Result<Connection, Failure> {
        match self {
            Servers::Headwater(pair) => Connection::to_node(pair.rw.address(), Reads::Primary).await,
            Servers::Peer(system) => system.connect(Reads::Primary).await,
        }
    }

    pub(crate) async fn reader(&self, contender: Contender) -> Result<Connection, Failure> {
        match self {
            Servers::Headwater(pair) => {
                let (address, reads) = match contender {
                    Contender::Rw => (pair.route.address(), Reads::Primary),
                    Contender::Eventual | Contender::LeaseEventual => (pair.ro.address(), Reads::Eventual),
                    _ => (pair.ro.address(), Reads::Replica),
                };
                Connection::to_node(address, reads).await
            }
            Servers::Peer(system) => match (&**system, contender) {
                (System::Postgresql(primary), Contender::PgPrimary) => primary.connect_remotely().await,
                _ => system.connect(Reads::Replica).await,
            },
        }
    }
}
