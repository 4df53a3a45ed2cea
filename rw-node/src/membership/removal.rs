//! Removes a permanently lost member, so that promotions and new ROs no longer wait for it.
//!
//! An acknowledged write may exist only on that member and the RW. Removal therefore waits until enough
//! other ROs have the complete log to satisfy the default commit mode.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::Error;
use headwater_protocol::replication::Member;
use tracing::info;

use crate::service::Rw;
use crate::write::condition::{position_word, ros};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Rw {
    /// Removes the member with that name, address or id, and waits until all attached ROs have the new list. A rejected
    /// request leaves the list unchanged.
    pub(crate) async fn remove_named_member(
        self: &Arc<Self>,
        node: &str,
        deadline: Instant,
    ) -> Result<(), Error> {
        let refused = |why: String| Err(Error::InvalidArgument(why));
        let members = &self.attacher.members;
        let is_meant = |member: &&Member| {
            member.name == node || member.address == node || member.node.to_string() == node
        };
        let list = members.list();
        let found: Vec<_> = list.nodes.iter().filter(is_meant).collect();
        let member = match found[..] {
            [] => return refused(format!("no member has the name, address or id {node}")),
            [member] => member,
            _ => {
                let ids: Vec<_> = found.iter().map(|member| member.node.to_string()).collect();
                return refused(format!(
                    "several members match {node}; specify one by its id: {}",
                    ids.join(", ")
                ));
            }
        };
        if member.node == self.attacher.welcome.node {
            return refused(format!("{} is the RW; run `headwater switchover` first", member.name));
        }
        self.remove_member(member, deadline).await?;
        self.await_distribution(&format!("{} was removed", member.name), deadline).await
    }

    /// Waits until all attached members have the list that records the `change`.
    pub(crate) async fn await_distribution(&self, change: &str, deadline: Instant) -> Result<(), Error> {
        while !self.attacher.members.outdated().is_empty() {
            if Instant::now() >= deadline || self.stop.is_stopped() {
                let why = format!("{change}, but not all attached ROs have the new member list yet");
                return Err(Error::Unknown(why));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes `member`, without waiting for the ROs to receive the new list.
    pub(crate) async fn remove_member(
        self: &Arc<Self>,
        member: &Member,
        deadline: Instant,
    ) -> Result<(), Error> {
        let refused = |why: String| Err(Error::InvalidArgument(why));
        let (name, id) = (&member.name, member.node);
        let attached = || refused(format!("{name} is attached; stop it before removing it"));
        if !self.attacher.members.begin_removal(id) {
            return attached();
        }
        let mode = self.committer.default_mode();
        if let Some(word) = position_word(mode) {
            // Not just the commit LSN: a batch may be committing on the strength of that member's last report.
            let end = self.wal.appended();
            while !self.replicas.have_reached(usize::from(mode.replicas()), word, end) {
                if self.stop.is_stopped() {
                    return Err(Error::Stopping);
                }
                if Instant::now() >= deadline {
                    let needed = ros(mode.replicas());
                    return refused(format!(
                        "{name} may have writes that no other RO has: to remove it, {needed} must be attached and have the complete log"
                    ));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        let rw = self.clone();
        let removed = tokio::task::spawn_blocking(move || rw.attacher.members.finish_removal(id)).await;
        match removed.map_err(|error| error.to_string()).and_then(|done| done.map_err(|e| e.to_string())) {
            Ok(true) => {
                info!(
                    %name, address = member.address, node = %id,
                    "member removed"
                );
                Ok(())
            }
            Ok(false) => attached(),
            Err(error) => refused(format!("cannot persist the member list: {error}")),
        }
    }
}
