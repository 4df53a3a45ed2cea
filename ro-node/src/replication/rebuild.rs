//! Rebuilds an RO from a checkpoint when it is empty or the RW has deleted the log it needs (S4).

mod layers;

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_archive::{Archive, ArchiveError};
use headwater_attach::{AttachError, Partial, Peer, describe_rw, discard, fetch_checkpoint};
use headwater_node::Stop;
use headwater_protocol::replication::{MemberList, Welcome};
use headwater_protocol::{EpochStart, Lsn};
use headwater_replica::{Held, TooSmall};
use headwater_storage::{Access, FetchError, Fetcher};
use headwater_wal::layers::LayerStore;
use headwater_wal::{FileError, OpenError, checkpoint};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::initial_state::DurableLog;
use crate::replication::quota::checkpoint_memory;
use crate::replication::storage::{identity_of, report_full_disk, reuse_quarantined};
use crate::state::State;

/// The timeout for listing the archive, after which the checkpoint is fetched from the RW.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a checkpoint is installed again on a full disk.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);

/// Why no checkpoint was installed.
#[derive(Debug, Error)]
pub(crate) enum RebuildError {
    #[error(transparent)]
    Attach(#[from] AttachError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Layers(#[from] FetchError),
    #[error("listing the archive timed out")]
    ListTimeout,
    #[error("the checkpoint belongs to another cluster")]
    OtherCluster,
    #[error("this node is stopping")]
    Stopping,
    #[error("cannot store the checkpoint: {0}")]
    Store(#[from] std::io::Error),
    #[error("cannot store the member list: {0}")]
    File(#[from] FileError),
    #[error("this node has since promised a later epoch")]
    Promised,
    #[error(transparent)]
    TooSmall(TooSmall),
    /// The data directory, if there is one, has adopted the checkpoint. The role must end and recover from it.
    #[error("the checkpoint does not fit beside the state")]
    Reload,
    /// The node has applied pending records whose entries the RW has lost, and must repeat the handshake.
    #[error("this node has applied more of its own log")]
    Advanced,
    #[error(
        "the RW has lost a history file, and this node's memory may have the only copy of its entries; \
         repair the file, or restart this node to drop them"
    )]
    OnlyCopy,
    /// The fetched file is invalid, and must be fetched again.
    #[error(transparent)]
    Checkpoint(OpenError),
    /// The state has an epoch that the RW lacks. Nothing has changed.
    #[error(transparent)]
    Diverged(OpenError),
    /// The checkpoint may be partly installed, so the state must be discarded.
    #[error(transparent)]
    State(OpenError),
}

/// The archive, and the runtime on which the follower thread runs its requests.
pub(crate) struct ArchiveSource {
    pub(crate) archive: Archive,
    pub(crate) runtime: Handle,
}

impl ArchiveSource {
    /// Fetches the archive's newest checkpoint of the RW's log, if there is one from after `after`.
    fn fetch(
        &self,
        dir: &Path,
        rw: &Welcome,
        after: Lsn,
        stop: &Stop,
    ) -> Result<Option<PathBuf>, RebuildError> {
        let fetched = async {
            let newest = self.archive.newest_checkpoint(&rw.history);
            let newest = timeout(LIST_TIMEOUT, newest).await.map_err(|_| RebuildError::ListTimeout)??;
            let Some(newest) = newest.filter(|newest| newest.from > after) else { return Ok(None) };
            let stopped = || stop.is_stopped();
            let mut partial = Partial::open(dir, newest.from, &stopped)?;
            info!(
                from = %newest.from, at = partial.downloaded_bytes(), bytes = newest.bytes,
                "fetching a checkpoint from the archive"
            );
            self.archive.copy_checkpoint(&newest, partial.downloaded_bytes(), &mut partial).await?;
            Ok(Some(partial.finish()?))
        };
        self.runtime.block_on(async {
            tokio::select! {
                fetched = fetched => fetched,
                () = stop.stopped() => Err(RebuildError::Stopping),
            }
        })
    }
}

/// How a verified checkpoint is installed.
struct Plan {
    about: checkpoint::Metadata,
    /// The checkpoint's own consistency point. Its layers may raise the node's further.
    consistency_point: Lsn,
    /// Whether memory suffices for the old state and the checkpoint together, which loading may need.
    fits_beside_state: bool,
    /// The layers up to this LSN must be present before the checkpoint is installed.
    layers_end: Lsn,
}

/// Fetches a checkpoint and installs it in memory and in the data directory.
pub(crate) struct Rebuilder<'a> {
    pub(crate) state: &'a State,
    pub(crate) durable: Option<&'a DurableLog>,
    pub(crate) archive: Option<&'a ArchiveSource>,
}

impl Rebuilder<'_> {
    /// Initializes an empty RO from the archive's newest checkpoint, so that the RW ships only the later log. A failed
    /// fetch is not an error: the RW then sends everything.
    pub(crate) fn begin_from_archive(
        &self,
        access: &Access,
        peer: &Peer,
        rw: &Welcome,
        held: &mut Held,
        stop: &Stop,
    ) -> Result<(), OpenError> {
        let Some(archive) = self.archive else { return Ok(()) };
        let is_obsolete = || self.is_obsolete(rw, stop);
        reuse_quarantined(self.state, rw, &is_obsolete);
        let mut fetcher = self.fetcher(access, peer, rw, &is_obsolete);
        let begun = self.in_download_dir(|dir| match archive.fetch(dir, rw, Lsn::ZERO, stop)? {
            Some(file) => self.stage_and_install(&mut fetcher, dir, &file, rw, held),
            None => Ok(()),
        });
        match begun {
            Err(RebuildError::State(error)) => Err(error),
            Err(error) => {
                warn!(%error, "cannot fetch a checkpoint from the archive; using the RW");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Installs a checkpoint in place of log that the RW has deleted. With `try_archive`, it prefers the archive's, if
    /// that is ahead of this node. No strong read is served before the consistency point, and weak reads never go back.
    pub(crate) fn rebuild(
        &self,
        access: &Access,
        peer: &Peer,
        held: &mut Held,
        try_archive: bool,
        stop: &Stop,
    ) -> Result<(), RebuildError> {
        self.state.link_info.lock().why = "fetching a checkpoint".into();
        let rw = describe_rw(peer)?;
        self.check_history(held, &rw)?;
        let is_obsolete = || self.is_obsolete(&rw, stop);
        reuse_quarantined(self.state, &rw, &is_obsolete);
        let mut fetcher = self.fetcher(access, peer, &rw, &is_obsolete);
        self.in_download_dir(|dir| {
            let archived = match self.archive.filter(|_| try_archive) {
                Some(archive) => archive.fetch(dir, &rw, held.applied.lsn, stop).unwrap_or_else(|error| {
                    warn!(
                        %error,
                        "cannot fetch a checkpoint from the archive; using the RW"
                    );
                    None
                }),
                None => None,
            };
            let file = match archived {
                Some(file) => file,
                None => {
                    // Fetch a checkpoint to learn whether layers are needed. While they download, the RW may delete the
                    // log after it, so then fetch the newest checkpoint. An unchanged one is not sent again.
                    if !self.durable.is_some_and(|durable| durable.dir.staging().dir().exists()) {
                        let file = fetch_checkpoint(peer, dir, &is_obsolete)?;
                        let plan = self.plan(dir, &file, &rw, held)?;
                        if plan.layers_end <= self.store(dir)?.end() {
                            return self.install(dir, &file, plan, &rw, held);
                        }
                    }
                    self.catch_up(&mut fetcher, dir, peer, &rw, held)?;
                    fetch_checkpoint(peer, dir, &is_obsolete)?
                }
            };
            self.stage_and_install(&mut fetcher, dir, &file, &rw, held)
        })
    }

    /// Whether a download for this RW has become obsolete.
    fn is_obsolete(&self, rw: &Welcome, stop: &Stop) -> bool {
        let control = &self.state.control;
        stop.is_stopped()
            || !control.may_follow(rw.history.epoch())
            || control.is_redirected_from(&rw.address)
    }

    /// Fails if the state has records that the RW's log lacks. A checkpoint replaces only older shards, so they would
    /// survive it. Once the RW has deleted that log, its handshake can compare only epoch numbers, which two
    /// partitioned RWs may both have used. This check compares the complete epoch entries.
    fn check_history(&self, held: &Held, rw: &Welcome) -> Result<(), RebuildError> {
        // An earlier checkpoint may have put changes past the applied LSN into the state. Check that the RW has them,
        // before the new checkpoint raises the consistency point.
        let consistency_point = Lsn::new(self.state.positions.consistency_point.load(Ordering::Acquire));
        if consistency_point > held.applied.lsn && !rw.history.has(consistency_point) {
            let what = "this node's checkpoint contains records that the RW's log lacks".into();
            return Err(RebuildError::Diverged(OpenError::Replay { lsn: consistency_point, what }));
        }
        let identity = self.state.identity.lock();
        let own = identity.iter().flat_map(|identity| &identity.history.0);
        let mut applied = own.filter(|epoch| epoch.epoch <= held.applied.epoch);
        match applied.find(|epoch| !rw.history.0.contains(epoch)) {
            Some(EpochStart { epoch, start, .. }) => Err(RebuildError::Diverged(OpenError::Replay {
                lsn: *start,
                what: format!("this node has applied an epoch {epoch} that the RW's log lacks"),
            })),
            None => Ok(()),
        }
    }

    /// Runs `fetch` in the data directory, or in a temporary directory if there is none.
    fn in_download_dir<T>(
        &self,
        fetch: impl FnOnce(&Path) -> Result<T, RebuildError>,
    ) -> Result<T, RebuildError> {
        match self.durable {
            Some(durable) => fetch(durable.dir.path()),
            None => fetch(tempfile::Builder::new().prefix("headwater-").tempdir()?.path()),
        }
    }

    /// Verifies a fetched checkpoint. Deletes one that is corrupt, too large, or of another cluster than `rw`'s.
    fn plan(&self, dir: &Path, file: &Path, rw: &Welcome, held: &Held) -> Result<Plan, RebuildError> {
        let (log, bytes_max) = (&self.state.log, self.state.memory.plan().recovery_max);
        let fits_beside_state = |needed| log.memory_bytes().saturating_add(needed) <= bytes_max;
        let plan = || {
            let (about, info) = checkpoint::verify(file).map_err(RebuildError::Checkpoint)?;
            if about.cluster_id != rw.cluster_id {
                return Err(RebuildError::OtherCluster);
            }
            let mut needed = checkpoint_memory(&info);
            if log.store().is_none() && fits_beside_state(needed) {
                needed = needed
                    .saturating_add(checkpoint::evicted_memory(file).map_err(RebuildError::Checkpoint)?);
            }
            // The estimate takes every shard for an active one.
            if log.store().is_some() && !fits_beside_state(needed) {
                needed = checkpoint::resident_memory(file).map_err(RebuildError::Checkpoint)?;
            }
            if needed > bytes_max {
                return Err(RebuildError::TooSmall(TooSmall));
            }
            let fits_beside_state = fits_beside_state(needed);
            let is_installed =
                !held.has_pending(&about.from) && (fits_beside_state || self.durable.is_some());
            let layers_end = if is_installed {
                checkpoint::layers_end(file).map_err(RebuildError::Checkpoint)?
            } else {
                Lsn::ZERO
            };
            Ok(Plan { about, consistency_point: info.whole, fits_beside_state, layers_end })
        };
        plan().or_else(|error| {
            discard(dir)?;
            Err(error)
        })
    }

    fn stage_and_install(
        &self,
        fetcher: &mut Fetcher<'_>,
        dir: &Path,
        file: &Path,
        rw: &Welcome,
        held: &mut Held,
    ) -> Result<(), RebuildError> {
        let plan = self.plan(dir, file, rw, held)?;
        if plan.layers_end > Lsn::ZERO {
            self.stage(fetcher, dir, plan.layers_end, rw, held)?;
        }
        self.install(dir, file, plan, rw, held)
    }

    /// Advances `held` to a checkpoint whose layers are in the store or staged.
    fn install(
        &self,
        dir: &Path,
        file: &Path,
        plan: Plan,
        rw: &Welcome,
        held: &mut Held,
    ) -> Result<(), RebuildError> {
        let (Plan { about, consistency_point, fits_beside_state, .. }, store) = (plan, self.store(dir)?);
        // Pausing may wait for a compaction, so do it before `replace_log` blocks responses to promises.
        let _paused = store.pause();
        if !self.state.control.replace_log(rw.history.epoch()) {
            return Err(RebuildError::Promised);
        }
        self.state.link_info.lock().rw_address.clone_from(&rw.address);
        // Persist these first. After a crash, a log without a member list would pass for a restored cluster's, which
        // can be promoted without a quorum.
        let list = MemberList { members: rw.members.clone(), ..self.state.stored_members() };
        self.state.learn_quorum(rw.commit, list)?;
        // F12. Installing a checkpoint drops the whole log, including later records that may have been acknowledged. If
        // this node has received the checkpoint's start, it instead applies its own log up to there.
        if held.has_pending(&about.from) {
            self.apply_pending(held, about.from.lsn)?;
            return Ok(discard(dir)?);
        }
        if !fits_beside_state {
            self.adopt(&store, file, &about)?;
            info!(from = %about.from.lsn, "dropping the state to load a checkpoint");
            return Err(RebuildError::Reload);
        }
        // Raises the consistency point before the first shard is replaced, so that reads know that the shards are at
        // different LSNs. It never falls, because shards that are newer than this checkpoint stay.
        self.state.positions.consistency_point.fetch_max(consistency_point.get(), Ordering::AcqRel);
        // H8. The layers are in the store before any shard refers to them. There is no way back from here.
        let file = self.adopt(&store, file, &about)?;
        self.state.positions.consistency_point.fetch_max(store.horizon().get(), Ordering::AcqRel);
        let (about, info) =
            checkpoint::load_available(&file, &self.state.log).map_err(RebuildError::State)?;
        *self.state.identity.lock() = Some(identity_of(rw));
        info!(
            from = %info.from.lsn, whole = %info.whole, shards = info.shards,
            "rebuilt from a checkpoint"
        );
        *held = Held { applied: about.from, pending: Default::default() };
        Ok(())
    }

    /// Applies the pending records up to `committed`, outside any link.
    fn apply_pending(&self, held: &mut Held, committed: Lsn) -> Result<(), RebuildError> {
        let positions = &self.state.positions;
        // The state will run ahead of the applied LSN without the pipeline's lock. Raise the consistency point first,
        // so that reads and the checkpointer can tell.
        let consistency_point =
            Lsn::new(positions.consistency_point.fetch_max(committed.get(), Ordering::AcqRel));
        held.apply_up_to(committed, &self.state.log, consistency_point).map_err(|error| {
            RebuildError::State(OpenError::Replay { lsn: committed, what: error.to_string() })
        })?;
        if committed >= consistency_point {
            positions.applied.advance(committed);
        }
        Ok(())
    }

    /// Replaces the data directory's log with the checkpoint, and returns its path. Waits for disk space if necessary.
    fn adopt(
        &self,
        store: &LayerStore,
        file: &Path,
        about: &checkpoint::Metadata,
    ) -> Result<PathBuf, RebuildError> {
        let Some(durable) = self.durable else { return Ok(file.to_owned()) };
        loop {
            match durable.dir.adopt_into(Some(store), file, about) {
                Err(OpenError::Io(error))
                    if error.is_out_of_resources() && !self.state.role_stop.is_stopped() =>
                {
                    report_full_disk(self.state, &error);
                    std::thread::park_timeout(DISK_FULL_RETRY);
                }
                adopted => return adopted.map_err(RebuildError::State),
            }
        }
    }
}

#[cfg(test)]
mod tests;
