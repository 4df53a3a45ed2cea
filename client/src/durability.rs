//! Changes the cluster's commit mode, and acknowledges lost writes.

use std::time::Duration;

use headwater_protocol::annotations::WriteLoss;
use headwater_protocol::order::Order;
use headwater_protocol::replication::Member;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{CommitChoice, CommitMode, Error};
use tokio::time::{Instant, sleep};

use crate::{Client, ClientError, operation};

/// How long the next epoch may take to start, unless the client's deadline is longer. It waits for 1.25 leases of up to 60 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A cluster's default commit mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterCommitMode {
    /// The mode in effect.
    pub mode: CommitMode,
    /// Whether it follows the number of voters.
    pub is_auto: bool,
    /// The mode before the call.
    pub previous: CommitMode,
}

impl ClusterCommitMode {
    fn of(rw: &NodeStatus) -> ClusterCommitMode {
        let mode = rw.commit.unwrap_or_default();
        ClusterCommitMode { mode, is_auto: rw.failover.annotations.commit_auto == Some(true), previous: mode }
    }
}

impl Client {
    /// The cluster's default commit mode.
    pub async fn cluster_commit_mode(&self) -> Result<CommitMode, ClientError> {
        Ok(self.describe_cluster_commit_mode().await?.mode)
    }

    /// Changes the cluster's default commit mode, and returns the previous one. From then on, the nodes' `commit` settings
    /// do not apply. It needs the role `admin`, and is safe to repeat.
    ///
    /// Writes and strong reads pause for about 1.25 leases. Any mode but `local` is refused while a member is absent, and
    /// `local` while the absent ones could elect an RW.
    pub async fn set_cluster_commit_mode(&self, mode: CommitMode) -> Result<CommitMode, ClientError> {
        Ok(self.choose_cluster_commit_mode(CommitChoice::Fixed(mode), false).await?.previous)
    }

    /// Like [`Client::set_cluster_commit_mode`], but can also let the mode follow the voters again.
    ///
    /// With `force`, `local` is accepted although the absent members could elect an RW. If they do, writes are lost.
    pub async fn choose_cluster_commit_mode(
        &self,
        choice: CommitChoice,
        force: bool,
    ) -> Result<ClusterCommitMode, ClientError> {
        if let Some(mode) = choice.fixed() {
            mode.checked().map_err(|error| ClientError::InvalidArgument(error.to_string()))?;
        }
        let (address, before) = self.rw_report().await?;
        self.administer(&address, &Order::SetCommitMode { mode: choice, force }).await?;
        let has_choice = |rw: &NodeStatus| {
            let commit = ClusterCommitMode::of(rw);
            choice.fixed().map_or(commit.is_auto, |mode| !commit.is_auto && commit.mode == mode)
        };
        let rw = self.until_reconfigured(&before, has_choice, is_established).await?;
        Ok(ClusterCommitMode { previous: before.commit.unwrap_or_default(), ..ClusterCommitMode::of(&rw) })
    }

    /// The cluster's default commit mode, and whether it follows the voters.
    pub async fn describe_cluster_commit_mode(&self) -> Result<ClusterCommitMode, ClientError> {
        Ok(ClusterCommitMode::of(&self.rw_report().await?.1))
    }

    /// Waits for the result of a command that may end the epoch of the RW `before`. Returns the RW's status once it
    /// `has_change`, and that `is_complete` among the responding nodes.
    pub(crate) async fn until_reconfigured(
        &self,
        before: &NodeStatus,
        has_change: impl Fn(&NodeStatus) -> bool,
        is_complete: impl Fn(&NodeStatus, &[NodeStatus]) -> bool,
    ) -> Result<NodeStatus, ClientError> {
        let unknown =
            |why: &str| Error::Unknown(format!("{why}; check `headwater status`, and repeat the command"));
        let expires = self.expiry().max(Instant::now() + CHANGE_TIMEOUT);
        while Instant::now() < expires {
            let nodes = Vec::from_iter(self.status().await.into_iter().filter_map(|(_, report)| report.ok()));
            match nodes.iter().filter(|node| node.role == Role::Rw).max_by_key(|rw| rw.epoch) {
                Some(rw) if has_change(rw) && is_complete(rw, &nodes) => return Ok(rw.clone()),
                Some(rw) if !has_change(rw) && rw.epoch > before.epoch => {
                    return Err(unknown("a failover or a restart interrupted the change").into());
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
        Err(unknown("not all members have the change yet").into())
    }

    /// Ends the problem `writes-lost`, and returns the losses that it reported. It needs the role `admin`.
    pub async fn acknowledge_loss(&self) -> Result<Vec<WriteLoss>, ClientError> {
        let (address, rw) = self.rw_report().await?;
        if let Some(latest) = rw.write_losses.last() {
            self.administer(&address, &Order::AcknowledgeLoss { epoch: latest.epoch }).await?;
        }
        Ok(rw.write_losses)
    }

    async fn administer(&self, address: &str, command: &Order) -> Result<(), ClientError> {
        let expires = self.expiry();
        let left = || expires.saturating_duration_since(Instant::now());
        self.open_checked(address, left()).await?.0.perform(operation::order(command), left()).await.map(drop)
    }
}

/// Whether `rw` commits in its mode, and each member among the responding `nodes` would continue with it.
pub(crate) fn is_established(rw: &NodeStatus, nodes: &[NodeStatus]) -> bool {
    let is_local = rw.commit == Some(CommitMode::Local);
    let knows_mode =
        |member: &Member| nodes.iter().all(|node| node.node != member.node || node.commit == rw.commit);
    let committed = rw.failover.committed;
    (is_local || committed.is_some_and(|at| at.epoch == rw.epoch)) && rw.members.nodes.iter().all(knows_mode)
}
