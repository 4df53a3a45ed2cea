//! Removes a permanently lost member, so that promotions and new ROs no longer wait for it.
//!
//! An acknowledged write may exist only on that member and the RW. Removal therefore waits until enough
//! other ROs have the complete log to satisfy the default commit mode. Where too few remain for that, the next
//! epoch starts without the member (F28).

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::check_down;
use headwater_failover::commit_mode::EpochMode;
use headwater_failover::membership::{Removal, plan_removal};
use headwater_protocol::Error;
use headwater_protocol::replication::Member;
use tokio::time::timeout;
use tracing::info;

use crate::config::EpochPlan;
use crate::service::Rw;
use crate::write::condition::{position_word, ros};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Rw {
    /// Removes the member with that name, address or id, and waits until all attached ROs have the new list. A rejected
    /// request leaves the list unchanged.
    pub(crate) async fn remove_named_member(
        self: &Arc<Self>,
        node: &str,
        is_forced: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        let refused = |why: String| Err(Error::InvalidArgument(why));
        let members = &self.attacher.members;
        let list = members.list();
        let found: Vec<_> = list.nodes.iter().filter(|member| member.is_named(node)).collect();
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
        self.remove_member(member, is_forced, deadline).await?;
        self.await_distribution(&format!("{} was removed", member.name), deadline).await
    }

    /// Waits until all attached members have the list that records the `change`.
    pub(crate) async fn await_distribution(&self, change: &str, deadline: Instant) -> Result<(), Error> {
        // If this node starts another epoch, its ROs get the list when they attach again.
        while !self.attacher.members.outdated().is_empty() && self.next_epoch().is_none() {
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
        is_forced: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        let refused = |why: String| Err(Error::InvalidArgument(why));
        let (name, id) = (&member.name, member.node);
        let attached = || refused(format!("{name} is attached; stop it before removing it"));
        if !self.attacher.members.begin_removal(id) {
            return attached();
        }
        let members = self.attacher.members.list().nodes.len();
        let attached_voters = (members - 1).saturating_sub(self.tolerance().absent.len());
        match plan_removal(self.commit, members, attached_voters, is_forced) {
            Removal::AfterCatchUp => {}
            Removal::InNextEpoch(commit) => return self.continue_without(member, commit),
            Removal::IfDown(commit) => {
                self.check_stopped_voting(member, deadline).await?;
                // Another voter may have joined during the check.
                if self.replicas.has(id) || self.attacher.members.list().nodes.len() != members {
                    return refused("the members have changed; repeat the command".into());
                }
                return self.continue_without(member, commit);
            }
        }
        let mode = self.commit.mode;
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
                        "{name} may have writes that no other RO has: to remove it, {needed} must be attached and have the complete log. If the absent members are lost, pass --force"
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

    /// Fails unless `member` has stopped, or has returned as a non-voter (F20).
    async fn check_stopped_voting(&self, member: &Member, deadline: Instant) -> Result<(), Error> {
        if self.replicas.has_non_voter(member.node) {
            return Ok(());
        }
        // Half of the time, so that the client gets this error and no timeout.
        let limit = deadline.saturating_duration_since(Instant::now()) / 2;
        let checked = timeout(limit, check_down(&member.address)).await;
        checked.unwrap_or_else(|_| Err("the connection timed out".into())).map_err(|why| {
            Error::InvalidArgument(format!(
                "{} is the last other voter, and may be alive ({why}): a promotion there would lose this RW's later \
                 writes. Make sure that it is down, then pass --force",
                member.name
            ))
        })
    }

    /// Ends this epoch, and starts the next one without `member`.
    fn continue_without(&self, member: &Member, commit: EpochMode) -> Result<(), Error> {
        let refused = |why| Error::InvalidArgument(format!("cannot remove {}: {why}", member.name));
        self.check_next_epoch().map_err(refused)?;
        self.end_epoch(EpochPlan { commit, without: Some(member.node) })?;
        info!(name = member.name, address = member.address, node = %member.node, "removing a member in the next epoch");
        Ok(())
    }
}
