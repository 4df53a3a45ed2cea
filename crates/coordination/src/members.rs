//! The keys by which live nodes announce themselves.

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use headwater_protocol::Epoch;
use headwater_protocol::status::ElectionFloor;
use tokio::sync::watch;
use tracing::warn;

use crate::etcd::Task;
use crate::record::Keys;
use crate::{Affiliation, Coordinator, Error, Member};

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
    ///
    /// Meanwhile [`Coordinator::failure`] also reports whether etcd would reject this node's acquisition of the
    /// leader key.
    pub fn announce(&self, member: Member) -> Announcement {
        let (member, wanted) = watch::channel(member);
        let announcer = Announcer { coordinator: self.clone(), lease: None, written: None };
        Announcement { member, _task: Task(tokio::spawn(announcer.run(wanted))) }
    }

    /// The nodes that are live, or were less than a TTL ago, ordered by id.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        self.snapshot().await?.members()
    }

    /// The [members](Coordinator::members), the floor that the winner of an election must reach, and the highest
    /// recorded epoch.
    pub async fn electorate(&self) -> Result<(Vec<Member>, Option<ElectionFloor>, Option<Epoch>), Error> {
        let snapshot = self.snapshot().await?;
        Ok((snapshot.members()?, snapshot.floor()?, snapshot.last()?.map(|last| last.epoch)))
    }
}

struct Announcer {
    coordinator: Coordinator,
    lease: Option<i64>,
    /// The key and the value that were written under `lease`.
    written: Option<(String, String)>,
}

impl Announcer {
    async fn run(mut self, mut wanted: watch::Receiver<Member>) {
        // A joining node has no cluster id yet, so it cannot choose its key.
        let _ = self.coordinator.affiliation.subscribe().wait_for(|own| *own != Affiliation::Joining).await;
        let etcd = self.coordinator.etcd.clone();
        let mut backoff = etcd.backoff();
        loop {
            let member = wanted.borrow_and_update().clone();
            let wait = match self.refresh(&member).await {
                Ok(keys) => {
                    // A rejection is logged, and kept for `Coordinator::failure` until after the next refresh.
                    let _ = etcd.txn(dry_run(&keys)).await;
                    backoff.reset();
                    etcd.refresh()
                }
                // `Endpoint` logs unavailability, and `Coordinator::watch` logs malformed values.
                Err(Error::Unavailable { .. } | Error::Malformed { .. }) => backoff.delay(),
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

    /// Renews or replaces the lease, and returns the cluster's keys. Writes the node's key only if it is missing or
    /// has changed here: comparing with etcd's value would make two nodes with one id overwrite each other forever.
    async fn refresh(&mut self, member: &Member) -> Result<Keys, Error> {
        let (coordinator, etcd) = (&self.coordinator, &self.coordinator.etcd);
        if let Some(lease) = self.lease
            && etcd.keep_alive(lease).await?.is_none()
        {
            (self.lease, self.written) = (None, None);
        }
        let snapshot = coordinator.snapshot().await?;
        let (key, json) =
            (format!("{}{}", snapshot.keys().nodes, member.node), coordinator.to_json(member, &[])?);
        if self.written.take_if(|(before, _)| *before != key).is_some() {
            // The previous key expires with its lease.
            self.lease = None;
        }
        let lease = match self.lease {
            Some(lease) => lease,
            None => *self.lease.insert(etcd.grant().await?.1),
        };
        if snapshot.get(&key).is_none() || self.written.as_ref().is_none_or(|(_, before)| *before != json) {
            let put = TxnOp::put(key.as_str(), json.as_str(), Some(PutOptions::new().with_lease(lease)));
            etcd.txn(Txn::new().and_then([put])).await?;
            self.written = Some((key, json));
        }
        Ok(snapshot.keys().clone())
    }
}

/// The writes of an acquisition, under a condition that never holds. etcd checks the permissions and its quota for
/// both branches of a transaction, but creates no revision.
fn dry_run(keys: &Keys) -> Txn {
    let never = Compare::version(keys.rw.as_str(), CompareOp::Less, 0);
    Txn::new()
        .when([never])
        .and_then([&keys.rw, &keys.last_holder].map(|key| TxnOp::put(key.as_str(), "", None)))
}
