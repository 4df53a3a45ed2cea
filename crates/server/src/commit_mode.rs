//! Finds the default commit mode with which this node starts an epoch (F21, F28).

use headwater_failover::commit_mode::{EpochMode, auto_mode, predates_stored_mode};
use headwater_failover::startup::distrusts_commit;
use headwater_failover::{addresses_to_ask, voters_may_elect};
use headwater_node::Host;
use headwater_protocol::replication::Member;
use headwater_protocol::{CommitChoice, CommitMode, Epoch};
use headwater_wal::{DataDir, LogState, OpenError, StoredMode};
use tracing::warn;

use crate::config::Config;
use crate::peers::Peers;
use crate::startup;

/// The mode that this node's files give.
fn stored(dir: &DataDir) -> Result<EpochMode, OpenError> {
    let Some(mode) = dir.commit()? else {
        let restored = dir.restored_mode()?.unwrap_or(StoredMode::AUTO);
        return Ok(EpochMode {
            mode: restored.mode,
            pinned: restored.pinned,
            is_auto: restored == StoredMode::AUTO,
        });
    };
    Ok(EpochMode::stored(mode, &dir.member_list()?.annotations))
}

/// The mode that this node's files and settings give.
pub(crate) fn own(config: &Config, dir: &DataDir) -> Result<EpochMode, OpenError> {
    let list = dir.member_list()?;
    let mut stored = stored(dir)?;
    stored.mode = dir.quorum_commit()?.unwrap_or(stored.mode);
    let own = if config.commit_setting.is_none() && !stored.pinned && predates_stored_mode(&list) {
        EpochMode::chosen(CommitChoice::Auto, 1)
    } else {
        stored.with_setting(config.commit_setting, list.members.nodes.len())
    };
    // F25. Only a running RW can know that its voters have stopped electing, so this change takes the command.
    let is_unsafe = own.mode == CommitMode::Local && voters_may_elect(&list, Epoch::NONE);
    Ok(if is_unsafe && stored.mode != own.mode { stored.pin() } else { own })
}

/// The mode with which a cluster starts under `auto`. It waits for an RO from its first write if `peers` names another voter.
/// The RW raises it further once those have joined.
fn initial_auto_mode(host: &Host, config: &Config) -> CommitMode {
    auto_mode(startup::count_expected_voters(host, &config.ro).min(2))
}

/// F17. Replaces the `local` of a copied directory, if its cluster may have left that mode since. With
/// `is_outgrown`, a voter that the copy does not know has called.
pub(crate) fn distrust_copy(
    host: &Host,
    config: &Config,
    dir: &DataDir,
    is_outgrown: bool,
) -> Result<(), OpenError> {
    if dir.doubt()? != Some(Epoch::MAX) {
        return Ok(());
    }
    let configured = match config.commit_setting.unwrap_or(stored(dir)?.choice()) {
        CommitChoice::Auto if is_outgrown => auto_mode(2),
        // A copy that has discarded its members' addresses is apart from them (F24).
        CommitChoice::Auto if addresses_to_ask(dir.members()?.nodes.iter(), &[]).len() > 1 => auto_mode(2),
        CommitChoice::Auto => initial_auto_mode(host, config),
        CommitChoice::Fixed(mode) => mode,
    };
    if distrusts_commit(dir.doubt()?, dir.commit()?, configured) {
        dir.assume_commit(configured);
    }
    Ok(())
}

/// The mode of the epoch that continues `log`. A promoted node asks the members before it weakens the cluster's.
pub(crate) fn of_next_epoch(host: &Host, config: &Config, log: &LogState) -> Result<EpochMode, OpenError> {
    let dir = &log.dir;
    let own = own(config, &log.dir)?;
    let members = dir.members()?;
    if own.is_auto && members.nodes.iter().all(|member| member.node == dir.node()) {
        // Its `peers` may name voters that it has removed. If it does not count, a crash has interrupted that removal.
        let is_alone =
            dir.commit()? == Some(CommitMode::Local) || members.nodes.iter().any(|own| !own.counts);
        let mode = if is_alone { auto_mode(1) } else { initial_auto_mode(host, config) };
        return Ok(EpochMode { mode, ..own });
    }
    let previous = log.identity.history.current().map(|start| start.node).filter(|rw| *rw != dir.node());
    let Some(previous) = previous else { return Ok(own) };
    let stored = stored(dir)?;
    if dir.commit()?.is_none() || !own.weakens(stored.mode) {
        return Ok(own);
    }
    let others = members.others(dir.node(), &host.address).filter(|member| member.node != previous);
    let others = Vec::from_iter(others);
    let addresses = addresses_to_ask(others.iter().copied(), &host.configured_addresses);
    let responses = host.control().block_on(Peers::of(host).views(&addresses));
    let response_of = |member: &Member| {
        responses.iter().find(|peer| peer.id == member.node || peer.address == member.address)
    };
    let mut views = Vec::from_iter(others.iter().filter_map(|member| response_of(member).cloned()));
    // A silent member does not agree. But a directory of an earlier release opens alone as it did.
    if !predates_stored_mode(&dir.member_list()?) {
        views.resize_with(others.len(), Default::default);
    }
    let next = own.after_promotion(stored, &views);
    // Once the epoch is on disk, a restart no longer counts as a promotion. So the decision must be stored first.
    if next != own {
        dir.pin_commit()?;
    }
    Ok(next)
}

/// Logs what may surprise the operator about `commit`.
pub(crate) fn warn_about(config: &Config, commit: EpochMode) {
    let mode = commit.choice();
    if let Some(setting) = config.commit_setting.filter(|setting| *setting != mode) {
        warn!(%setting, %mode, "the cluster's commit mode overrides the setting; use `headwater commit-mode`");
    }
    if mode == CommitChoice::Fixed(CommitMode::Local) && config.etcd_endpoints().next().is_some() {
        warn!("with the commit mode local, a failover can lose writes; run `headwater commit-mode auto`");
    }
}
