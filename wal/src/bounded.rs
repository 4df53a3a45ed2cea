//! Recovers a node's state within a memory bound.
//!
//! Recovery passes through earlier states, and a fuzzy checkpoint has each shard at another time. Both can be larger
//! than the final state. A second attempt therefore loads no data for the entries that the log removes later.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::Arc;

use headwater_protocol::{Lsn, ShardName};
use headwater_shard_log::{Change, ColdStore, ShardLog, entries_memory, metas_memory};
use rustix::io::Errno;

use crate::checkpoint::{self, Budget, Metadata};
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError};
use crate::layers::{LayerStore, Limits};
use crate::record::Record;
use crate::recovered::{Recovered, replay_each};
use crate::segment;

/// During replay, memory usage grows by at least this much between two evictions, unless it is near the bound.
const EVICTED_BYTES_MIN: u64 = 4 << 20;

/// The state as far as the log is known to be committed, the rest of the log, and the consistency point.
pub type RecoveredState = (ShardLog, Recovered, Lsn);

/// A state and its store, which is empty if the state evicts nothing.
type StateAndStore = (ShardLog, Arc<LayerStore>);

impl Record {
    /// The memory of the entries that it adds, if they keep their metadata.
    #[inline]
    pub fn entries_memory(&self) -> u64 {
        match self.plain() {
            Record::Change(Change::Append { data, .. }) => {
                entries_memory(1, data.len() as u64) + metas_memory(1)
            }
            Record::Change(_)
            | Record::EpochStart(..)
            | Record::Close
            | Record::Format
            | Record::Format4
            | Record::Erasure
            | Record::WithReceipt(_) => 0,
            Record::Commit(steps) => {
                let adding = steps.iter().filter(|step| step.kind.adds());
                adding.map(|step| entries_memory(1, step.data.len() as u64) + metas_memory(1)).sum()
            }
        }
    }
}

impl DataDir {
    /// Loads the checkpoint and replays the log, like [`DataDir::recover_log`]. With `limits`, the state has a
    /// [`LayerStore`], and evicted entries stay on disk.
    /// Calls `observe` with the [usage](ShardLog::memory_bytes) as it changes.
    ///
    /// Above `lean_above` it starts again without the entries that the log removes later; 0 does so from the start.
    /// That reads the log twice, but leaves no holes in the heap.
    ///
    /// Fails with an I/O error of the kind `OutOfMemory` if the usage would exceed `bytes_max`.
    pub fn recover_evicting(
        &self,
        cluster: &str,
        limits: Option<Limits>,
        lean_above: u64,
        bytes_max: u64,
        observe: &dyn Fn(u64),
    ) -> Result<Option<RecoveredState>, OpenError> {
        if lean_above > 0 {
            let budget = Budget { bytes_max: lean_above.min(bytes_max), observe, ..Budget::unlimited() };
            match self.recover_state(cluster, limits, bytes_max, &budget) {
                Err(OpenError::Io(error)) if error.source.kind() == ErrorKind::OutOfMemory => {
                    tracing::info!("recovery exceeds the memory limit; retrying without removed entries");
                    observe(0);
                }
                recovered => return recovered,
            }
        }
        self.recover_state(
            cluster,
            limits,
            bytes_max,
            &Budget { bytes_max, observe, cuts: self.cuts(cluster)?, only_counts: false },
        )
    }

    fn recover_state(
        &self,
        cluster: &str,
        limits: Option<Limits>,
        memory_bytes: u64,
        budget: &Budget<'_>,
    ) -> Result<Option<RecoveredState>, OpenError> {
        let new_log = || {
            let store = limits.map(|limits| LayerStore::open(self.path(), limits)).transpose()?;
            let log = store.clone().map_or_else(ShardLog::new, |store| ShardLog::with_store(store));
            log.receipts().fit(memory_bytes);
            Ok((log, store.unwrap_or_default()))
        };
        let ((mut log, store), checkpoint) = self.load_checkpoint_within(budget, &new_log)?;
        // Replay adds entries that the layers already have, so they can be evicted at once. An eviction visits all
        // shards, so it runs only when the memory usage exceeds `evict_at`.
        let mut evict_at = if store.end() == Lsn::ZERO { u64::MAX } else { 0 };
        let (origin, whole) = checkpoint.unzip();
        // Preserves an out-of-memory error, which `replay_each` would report as a corrupt log.
        let mut fits = Ok(());
        let recovered = self.recover_batches(cluster, origin.as_ref(), |batch| {
            log.prefetch(batch.iter().flat_map(|received| received.record.shards()));
            replay_each(batch, |mut record, lsn, time_ms| {
                budget.drop_needless_data(&mut record, lsn);
                let applier = log.record(lsn, Some(time_ms)).replaying();
                record.apply_with(applier).map_err(|violation| violation.to_string())?;
                if log.memory_bytes() > evict_at {
                    log.evict(store.end());
                    store.evict_stored_heads(&log);
                    let used = log.memory_bytes();
                    evict_at = used
                        + (used / 4)
                            .max(EVICTED_BYTES_MIN)
                            .min(budget.bytes_max.saturating_sub(used) / 2)
                            .max(used / 64);
                }
                fits = budget.check(log.memory_bytes(), self.path());
                fits.as_ref().copied().map_err(ToString::to_string)
            })
        });
        fits?;
        let Some(recovered) = recovered? else {
            if store.end() == Lsn::ZERO {
                return Ok(None);
            }
            // There are layers but no log. Refuse to start, because a new log would reuse the layers' LSNs.
            let what = format!(
                "{} has history files, but their log is missing; restore it, or remove them",
                store.dir().display()
            );
            return Err(OpenError::Replay { lsn: store.end(), what });
        };
        if store.end() > Lsn::ZERO {
            log.evict(store.end());
        }
        store.clean_up()?;
        let tail: u64 = recovered.tail.iter().map(|received| received.record.entries_memory()).sum();
        budget.check(log.memory_bytes() + tail, self.path())?;
        Ok(Some((log, recovered, whole.unwrap_or_default().max(store.horizon()))))
    }

    /// Loads the newest valid checkpoint into a new state, which is empty if there is none. Also returns the
    /// checkpoint's metadata and consistency point.
    ///
    /// A corrupt checkpoint is quarantined, so that it is neither served nor relied on, provided that an
    /// older one or the complete log can replace it. Otherwise its error is returned.
    pub(crate) fn load_checkpoint_within(
        &self,
        budget: &Budget<'_>,
        new_log: &dyn Fn() -> Result<StateAndStore, FileError>,
    ) -> Result<(StateAndStore, Option<(Metadata, Lsn)>), OpenError> {
        let mut loaded = None;
        let mut corrupt = Vec::new();
        for (_, path) in checkpoint::list(self.path())? {
            let log = new_log()?;
            match checkpoint::load_within(&path, &log.0, budget, checkpoint::Missing::Fails) {
                Ok((metadata, info)) => {
                    loaded = Some((log, Some((metadata, info.whole))));
                    break;
                }
                // `EIO` can mean a bad sector, so it counts as corruption. Other I/O errors do not.
                Err(OpenError::Io(error))
                    if error.source.raw_os_error() != Some(Errno::IO.raw_os_error()) =>
                {
                    return Err(error.into());
                }
                Err(error) => corrupt.push((path, error)),
            }
        }
        let has_fallback = loaded.is_some()
            || self.origin()? == Lsn::ZERO
                && segment::list(self.path())?.first().is_some_and(|file| file.header.first == Lsn::ZERO);
        for (path, error) in corrupt {
            if !has_fallback {
                return Err(error);
            }
            checkpoint::quarantine(&path, &error)?;
        }
        loaded.map_or_else(|| Ok((new_log()?, None)), Ok)
    }

    /// Collects the removals among the committed records after the newest readable checkpoint.
    fn cuts(&self, cluster: &str) -> Result<HashMap<ShardName, (u64, Lsn)>, OpenError> {
        let checkpoints = checkpoint::list(self.path())?;
        let origin = checkpoints.iter().find_map(|(_, path)| Some(checkpoint::inspect(path).ok()?.0));
        let mut cuts = HashMap::new();
        self.recover_log(cluster, origin.as_ref(), &mut |record, lsn| {
            match record {
                Record::Change(Change::Truncate { shard, cut }) => cuts.extend([(shard, (cut.get(), lsn))]),
                Record::Change(_)
                | Record::EpochStart(..)
                | Record::Close
                | Record::Format
                | Record::Format4
                | Record::Erasure
                | Record::WithReceipt(_) => {}
                Record::Commit(steps) => {
                    let removing = steps.into_iter().filter(|step| !step.kind.adds());
                    cuts.extend(removing.map(|step| (step.shard, (step.last.get() + 1, lsn))));
                }
            }
            Ok(())
        })?;
        Ok(cuts)
    }

    /// Loads the newest valid checkpoint without the log and without a memory limit. Also returns its metadata and horizon.
    pub fn load_checkpoint(&self) -> Result<(ShardLog, Option<(Metadata, Lsn)>), OpenError> {
        let ((log, _), found) =
            self.load_checkpoint_within(&Budget::unlimited(), &|| Ok(Default::default()))?;
        Ok((log, found))
    }
}
