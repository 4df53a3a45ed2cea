//! Finds the default commit mode with which this node starts an epoch (F21).

use headwater_failover::commit_mode::{EpochMode, implied_setting};
use headwater_failover::{addresses_to_ask, voters_may_elect};
use headwater_node::Host;
use headwater_protocol::replication::Member;
use headwater_protocol::{CommitMode, Epoch};
use headwater_wal::{DataDir, LogState, OpenError};
use tracing::warn;

use crate::config::Config;
use crate::peers::Peers;

/// The mode that this node's files and settings give.
pub(crate) fn own(config: &Config, dir: &DataDir) -> Result<EpochMode, OpenError> {
    let list = dir.member_list()?;
    let restored = dir.restored_mode()?;
    let stored = dir.quorum_commit()?.or(restored.map(|restored| restored.mode));
    let own = EpochMode::of(
        stored,
        list.annotations.commit_pinned || restored.is_some_and(|restored| restored.pinned),
        config.ro.commit_setting.or(implied_setting(&list)),
    );
    // F25. Only a running RW can know that its voters have stopped electing, so this change takes the command.
    let is_unsafe = own.mode == CommitMode::Local && voters_may_elect(&list, Epoch::NONE);
    Ok(stored.filter(|stored| is_unsafe && *stored != own.mode).map_or(own, EpochMode::pinned))
}

/// The mode of the epoch that continues `log`. A promoted node asks the members before it weakens the cluster's.
pub(crate) fn of_next_epoch(host: &Host, config: &Config, log: &LogState) -> Result<EpochMode, OpenError> {
    let dir = &log.dir;
    let own = own(config, &log.dir)?;
    let previous = log.identity.history.current().map(|start| start.node).filter(|rw| *rw != dir.node());
    let stored = dir.commit()?.filter(|stored| own.weakens(*stored));
    let Some(previous) = previous else { return Ok(own) };
    let Some(stored) = stored else { return Ok(own) };
    let members = dir.members()?;
    let others = members.others(dir.node(), &host.address).filter(|member| member.node != previous);
    let others = Vec::from_iter(others);
    let addresses = addresses_to_ask(others.iter().copied(), &host.configured_addresses);
    let responses = host.control().block_on(Peers::of(host).views(&addresses));
    let response_of = |member: &Member| {
        responses.iter().find(|peer| peer.id == member.node || peer.address == member.address)
    };
    let mut views = Vec::from_iter(others.iter().filter_map(|member| response_of(member).cloned()));
    // A silent member does not agree. But a directory of an earlier release opens alone as it did.
    if implied_setting(&dir.member_list()?).is_none() {
        views.resize_with(others.len(), Default::default);
    }
    let next = own.after_promotion(stored, &views);
    // Once the epoch is on disk, a restart no longer counts as a promotion. So the decision must be stored first.
    if next != own {
        dir.pin_commit()?;
    }
    Ok(next)
}

/// Logs what may surprise the operator about `mode`.
pub(crate) fn warn_about(config: &Config, mode: CommitMode) {
    if let Some(setting) = config.ro.commit_setting.filter(|setting| *setting != mode) {
        warn!(%setting, %mode, "the cluster's commit mode overrides the setting; use `headwater commit-mode`");
    }
    if mode == CommitMode::Local && config.etcd_endpoints().next().is_some() {
        warn!(
            "with the commit mode local, a failover can lose writes; run `headwater commit-mode flushed:1`"
        );
    }
}
