use std::sync::Arc;

use etcd_client::{Client, GetOptions, PutOptions};
use tokio::sync::watch;
use tracing::warn;

use crate::etcd::{Etcd, Task};
use crate::record::{from_kv, to_json};
use crate::{Coordinator, Error, Member};

/// That a node is there. Dropped, it is forgotten when the TTL is over.
pub struct Announcement {
    member: watch::Sender<Member>,
    _task: Task,
}

impl Announcement {
    /// What is said of it from the next refresh on, a third of a TTL from now at most.
    pub fn set(&self, member: Member) {
        self.member.send_replace(member);
    }
}

impl Coordinator {
    /// Says that a node is there, as soon as etcd can be reached, and says it again until it is dropped.
    pub fn announce(&self, member: Member) -> Announcement {
        let key = format!("{}{}", self.keys.nodes, member.node);
        let (member, said) = watch::channel(member);
        Announcement { member, _task: Task(tokio::spawn(announce(self.etcd.clone(), key, said))) }
    }

    /// The nodes that are there, or were less than a TTL ago, in the order of their ids.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let nodes = self.keys.nodes.as_str();
        let ask = |client: Client| async move {
            client.kv_client().get(nodes, Some(GetOptions::new().with_prefix())).await
        };
        self.etcd.call(ask).await?.kvs().iter().map(from_kv).collect()
    }
}

async fn announce(etcd: Arc<Etcd>, key: String, said: watch::Receiver<Member>) {
    let mut backoff = etcd.backoff();
    let mut lease = None;
    loop {
        let member = said.borrow().clone();
        let wait = match put(&etcd, &key, &member, lease).await {
            Ok(put_under) => {
                lease = Some(put_under);
                backoff.reset();
                etcd.refresh()
            }
            Err(Error::Unavailable { .. }) => backoff.delay(),
            Err(error) => {
                warn!(%error, "this node cannot be announced");
                return;
            }
        };
        tokio::time::sleep(wait).await;
    }
}

/// Puts it under its lease, kept alive, or under a new one where there is none. Returns which.
async fn put(etcd: &Etcd, key: &str, member: &Member, lease: Option<i64>) -> Result<i64, Error> {
    let json = &to_json(member)?;
    let seconds = etcd.lease_seconds();
    let ask = |client: Client| async move {
        let mut alive = None;
        if let Some(lease) = lease {
            match client.lease_client().keep_alive(lease).await {
                Ok(_) => alive = Some(lease),
                // As the library puts it that etcd does not know the lease.
                Err(etcd_client::Error::LeaseKeepAliveError(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let lease = match alive {
            Some(lease) => lease,
            None => client.lease_client().grant(seconds, None).await?.id(),
        };
        let leased = PutOptions::new().with_lease(lease);
        client.kv_client().put(key, json.as_str(), Some(leased)).await?;
        Ok(lease)
    };
    etcd.call(ask).await
}
