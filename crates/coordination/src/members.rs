use std::sync::Arc;

use etcd_client::{Client, GetOptions, PutOptions};
use tokio::sync::watch;
use tracing::warn;

use crate::etcd::{Etcd, Task, keep_alive};
use crate::record::{from_kv, to_json};
use crate::{Coordinator, Error, Member};

/// A node's registration in etcd. Once dropped, it expires within a TTL.
pub struct Announcement {
    member: watch::Sender<Member>,
    _task: Task,
}

impl Announcement {
    /// Publishes a new value at once. Each change costs an etcd revision; an equal value costs none.
    pub fn set(&self, member: Member) {
        self.member.send_if_modified(|current| std::mem::replace(current, member) != *current);
    }
}

impl Coordinator {
    /// Writes the node's key as soon as etcd is reachable, and keeps its lease alive until the result is dropped.
    pub fn announce(&self, member: Member) -> Announcement {
        let key = format!("{}{}", self.keys.nodes, member.node);
        let (member, wanted) = watch::channel(member);
        Announcement { member, _task: Task(tokio::spawn(announce(self.etcd.clone(), key, wanted))) }
    }

    /// The nodes that are live, or were less than a TTL ago, ordered by id.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let nodes = self.keys.nodes.as_str();
        let ask = |client: Client| async move {
            client.kv_client().get(nodes, Some(GetOptions::new().with_prefix())).await
        };
        self.etcd.call(ask).await?.kvs().iter().map(from_kv).collect()
    }
}

async fn announce(etcd: Arc<Etcd>, key: String, mut wanted: watch::Receiver<Member>) {
    let mut backoff = etcd.backoff();
    let (mut lease, mut written) = (None, None);
    loop {
        let member = wanted.borrow_and_update().clone();
        written.take_if(|written| *written != member);
        let wait = match refresh(&etcd, &key, &member, lease, written.is_some()).await {
            Ok(current) => {
                (lease, written) = (Some(current), Some(member));
                backoff.reset();
                etcd.refresh()
            }
            Err(Error::Unavailable { .. }) => backoff.delay(),
            Err(error) => {
                warn!(%error, "cannot announce this node in etcd");
                return;
            }
        };
        if let Ok(Err(_dropped)) = tokio::time::timeout(wait, wanted.changed()).await {
            return;
        }
    }
}

/// Renews or replaces the lease, and returns it. Writes the key only if it is missing or not yet `written`:
/// comparing values instead would make two nodes with one id overwrite each other forever.
async fn refresh(
    etcd: &Etcd,
    key: &str,
    member: &Member,
    lease: Option<i64>,
    written: bool,
) -> Result<i64, Error> {
    let json = &to_json(member)?;
    let seconds = etcd.lease_seconds();
    let request = |client: Client| async move {
        let (lease, written) = match lease {
            Some(lease) if keep_alive(&client, lease).await? => (lease, written),
            _ => (client.lease_client().grant(seconds, None).await?.id(), false),
        };
        if !written || client.kv_client().get(key, None).await?.kvs().is_empty() {
            let leased = PutOptions::new().with_lease(lease);
            client.kv_client().put(key, json.as_str(), Some(leased)).await?;
        }
        Ok(lease)
    };
    etcd.call(request).await
}
