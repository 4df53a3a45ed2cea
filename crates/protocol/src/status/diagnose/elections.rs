//! What would keep automatic failover from working, although an RW still serves.

use crate::CommitMode;
use crate::election::ElectionMethod;
use crate::status::{HealthStatus, NodeStatus, Role};

/// Why this node would not see its RW replaced, although the cluster is meant to fail over.
pub(super) fn obstacle(report: &NodeStatus) -> Option<String> {
    let mode = report.commit?;
    if report.role == Role::Rw && report.failover.annotations.commit_auto == Some(true) {
        return pending_mode(report, mode);
    }
    obstacle_to_setting(report, mode)
}

/// F28. Describes a cluster that has several voters, and still commits on the RW alone.
fn pending_mode(rw: &NodeStatus, mode: CommitMode) -> Option<String> {
    if mode != CommitMode::Local || rw.members.nodes.len() < 2 {
        return None;
    }
    let mut why = "the commit mode stays `local` until every voter has caught up".to_owned();
    if let Some(tolerance) = rw.tolerance.as_ref().filter(|tolerance| !tolerance.absent.is_empty()) {
        why += &format!(
            "; start the absent members, or run {}",
            super::forget_commands(tolerance.absent.iter())
        );
    }
    Some(why)
}

/// F25. Why the setting `election_timeout` has no effect on a node without etcd.
fn obstacle_to_setting(report: &NodeStatus, mode: CommitMode) -> Option<String> {
    if report.health.election_method != Some(ElectionMethod::Voters) {
        return None;
    }
    let replicas = usize::from(mode.replicas());
    let voters = report.members.nodes.len();
    let permit = report.failover.annotations.election_permit;
    let is_permitted = permit.is_some_and(|permit| {
        permit.epoch == report.members.epoch && permit.method == ElectionMethod::Voters
    });
    let is_attached = report.upstream.as_ref().is_some_and(|upstream| upstream.connected);
    let why = match report.role {
        Role::Rw if mode == CommitMode::Local => {
            "the commit mode is `local`; run `headwater commit-mode auto`".to_owned()
        }
        // The next RW must commit without this one.
        Role::Rw if voters < replicas + 2 => {
            format!("`{mode}` needs {} voters for that, and the cluster has {voters}; add ROs", replicas + 2)
        }
        Role::Ro if report.keeps_log && is_attached && replicas > 0 && !is_permitted => {
            "the RW has turned it off, or uses etcd; give all voters the same settings".to_owned()
        }
        _ => return None,
    };
    Some(format!("`election_timeout` cannot replace a lost RW, because {why}"))
}

/// Describes an etcd that has lost members. If requests to it fail, their error says more.
pub(super) fn missing_etcd_members(health: &HealthStatus) -> Option<String> {
    let members = health.etcd_members.as_ref().filter(|it| it.down > 0 && health.etcd_error.is_none())?;
    Some(format!(
        "{} of etcd's {} members are up, and {} more can fail; restart or replace the member at {}",
        members.total.saturating_sub(members.down),
        members.total,
        members.tolerance(),
        members.silent_endpoints.join(" and ")
    ))
}
