//! Decides which upkeep is due. These functions do no I/O and read no clock.
//!
//! U1: a decision depends only on what the job observes now, and on what its last run acted on. No job waits for a signal
//! from another, so none can be missed. What a job then does with individual layers is in `layers/policy.rs`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::status::DiskStatus;

/// If the newest checkpoint is corrupt, recovery uses the previous one and the log after it.
pub(crate) const CHECKPOINTS_KEPT: usize = 2;

/// What the checkpointer observes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checkpoints {
    pub(crate) is_rw: bool,
    /// Where a checkpoint would start now.
    pub(crate) start: Lsn,
    /// The number of checkpoints in the directory.
    pub(crate) count: usize,
    /// Where the newest one starts; zero if there is none.
    pub(crate) newest: Lsn,
    /// Where the oldest one that is kept starts; zero if there are too few. The log before it can be deleted.
    pub(crate) oldest_kept: Lsn,
    pub(crate) newest_bytes: u64,
    /// The log after the newest checkpoint.
    pub(crate) log_bytes: u64,
    /// The setting `checkpoint_bytes`.
    pub(crate) log_bytes_max: u64,
    /// A replica, the archiver or a scrub needs a checkpoint that starts here or later.
    pub(crate) requested: Lsn,
    /// Whether the directory has a quarantined checkpoint.
    pub(crate) has_quarantined: bool,
    /// Whether the disk budget wants both checkpoints replaced (W12).
    pub(crate) frees_space: bool,
    /// An erasure waits for the deletion of the log up to here (X3).
    pub(crate) erasure_boundary: Option<Lsn>,
}

/// Why a checkpoint is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    LogSize,
    Requested,
    Quarantine,
    DiskSpace,
    Erasure,
}

/// What the checkpointer does in one round, besides deleting obsolete files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct CheckpointJobs {
    pub(crate) write: Option<Reason>,
    /// The RW logs a record. The log is deleted only behind two checkpoints, and these cannot start at the same LSN.
    pub(crate) advance_log: bool,
    /// X3: an RO whose log stands still gets no second checkpoint. It keeps the newest alone, as after a rebuild.
    pub(crate) keep_only_newest: bool,
}

pub(crate) fn checkpoints(seen: &Checkpoints) -> CheckpointJobs {
    let has_advanced = seen.start > seen.newest;
    let erasure = seen.erasure_boundary.filter(|boundary| seen.oldest_kept < *boundary);
    let reasons = [
        // Waiting for as much log as the last checkpoint's size keeps the checkpoints' traffic within that of the log.
        (Reason::LogSize, seen.log_bytes >= seen.log_bytes_max.max(seen.newest_bytes)),
        (Reason::Requested, seen.newest < seen.requested && seen.requested <= seen.start),
        // U3.
        (Reason::Quarantine, seen.has_quarantined && seen.count < CHECKPOINTS_KEPT),
        (Reason::DiskSpace, seen.frees_space),
        (Reason::Erasure, erasure.is_some_and(|boundary| seen.start >= boundary)),
    ];
    let is_stuck = !seen.is_rw && seen.start == seen.newest;
    CheckpointJobs {
        write: reasons.into_iter().find_map(|(reason, holds)| (holds && has_advanced).then_some(reason)),
        advance_log: erasure.is_some() || (seen.frees_space && !has_advanced),
        keep_only_newest: is_stuck && seen.erasure_boundary.is_some_and(|boundary| seen.newest >= boundary),
    }
}

/// What decides how much memory can be evicted. An append makes its shard's previous head evictable. A repaired layer, an
/// archive that is back and a new log format each make heads evictable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct CensusInputs {
    pub(crate) memory_bytes: u64,
    pub(crate) written_layer_bytes: u64,
    pub(crate) is_archive_failing: bool,
    pub(crate) log_format: u32,
}

/// What eviction observes. Writers compare the usage with the last census themselves, and wake the thread (H6).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Eviction {
    pub(crate) inputs: CensusInputs,
    /// The memory that could not be evicted at the last census.
    pub(crate) kept_bytes: u64,
    pub(crate) last_inputs: CensusInputs,
    /// How long the last periodic census took, and how long ago it began.
    pub(crate) last_took: Duration,
    pub(crate) since_last: Duration,
}

/// Periodic censuses are at least this multiple of their duration apart, and at least [`CENSUS_PAUSE_MIN`].
const CENSUS_PAUSE_FACTOR: u32 = 100;
const CENSUS_PAUSE_MIN: Duration = Duration::from_secs(1);

/// Whether to scan all shards for evictable memory, because the last result may be outdated.
pub(crate) fn census(seen: &Eviction) -> bool {
    let pause = CENSUS_PAUSE_MIN.max(seen.last_took * CENSUS_PAUSE_FACTOR);
    seen.kept_bytes > 0 && seen.inputs != seen.last_inputs && seen.since_last >= pause
}

/// The part of the disk budget that changes what compaction does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum DiskLevel {
    #[default]
    Ample,
    Low,
    Exhausted,
}

impl DiskLevel {
    pub(crate) fn of(budget: DiskStatus) -> DiskLevel {
        match budget {
            DiskStatus { exhausted: true, .. } => DiskLevel::Exhausted,
            DiskStatus { low: true, .. } => DiskLevel::Low,
            _ => DiskLevel::Ample,
        }
    }
}

/// What the result of a survey depends on. A survey reads the indexes of all layers, to find those worth rewriting.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SurveyInputs {
    /// The number of removals of evicted entries.
    pub(crate) removals: u64,
    pub(crate) last_deletion: Lsn,
    pub(crate) disk: DiskLevel,
    /// The ids of the corrupt layers.
    pub(crate) corrupt: BTreeSet<u64>,
}

/// A survey that left nothing to do.
#[derive(Clone, Debug)]
pub(crate) struct Settled {
    /// The values that it acted on. Earlier ones would hide a change that it saw, and that has been reversed since (U1).
    pub(crate) inputs: SurveyInputs,
    pub(crate) layers: usize,
}

/// What compaction observes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Compaction {
    pub(crate) inputs: SurveyInputs,
    pub(crate) layers: usize,
    /// Whether the state has applied the log up to the layers' horizon.
    pub(crate) is_consistent: bool,
    pub(crate) is_erasing: bool,
    /// Whether clustering has waited for disk space, which is now free.
    pub(crate) can_resume_clustering: bool,
    /// The last survey, if it left nothing to do.
    pub(crate) settled: Option<Settled>,
    /// How long the last survey took, and how long ago its rewrites ended.
    pub(crate) last_took: Duration,
    pub(crate) since_last: Duration,
}

/// What compaction does in one round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CompactionJobs {
    pub(crate) survey: bool,
    /// Whether it has freed what it can for now, once that survey has ended. False while a survey waits for its pause.
    pub(crate) is_clean: bool,
}

/// The pause after a survey is this multiple of its duration, up to a limit.
const SURVEY_PAUSE_FACTOR: u32 = 20;
const SURVEY_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The limit while appends or an erasure wait for the next survey.
const URGENT_PAUSE_MAX: Duration = Duration::from_secs(10);
/// New layers alone make a survey due once they are an eighth of all, or this many.
const NEW_LAYERS_MAX: usize = 32;

pub(crate) fn survey_pause(took: Duration) -> Duration {
    (took * SURVEY_PAUSE_FACTOR).min(SURVEY_PAUSE_MAX)
}

pub(crate) fn compaction(seen: &Compaction) -> CompactionJobs {
    let has_changed = seen.settled.as_ref().is_none_or(|last| {
        last.inputs != seen.inputs || seen.layers > last.layers + NEW_LAYERS_MAX.min(last.layers / 8)
    });
    let is_due = has_changed || seen.can_resume_clustering;
    let is_urgent = seen.inputs.disk == DiskLevel::Exhausted || seen.is_erasing;
    let pause_max = if is_urgent { URGENT_PAUSE_MAX } else { SURVEY_PAUSE_MAX };
    let has_paused = seen.since_last >= survey_pause(seen.last_took).min(pause_max);
    CompactionJobs {
        survey: (seen.is_erasing || (is_due && seen.layers > 0)) && has_paused && seen.is_consistent,
        is_clean: has_paused || !is_due,
    }
}

/// When the jobs that free disk space last did all that they could.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cleanup {
    pub(crate) checkpoints: Option<Instant>,
    /// Whether the state can have layers. Otherwise no compaction runs.
    pub(crate) has_layers: bool,
    pub(crate) compaction: Option<Instant>,
}

impl Cleanup {
    /// W12: whether an RO that took a segment from its headroom at `taken` may take the next.
    pub(crate) fn is_after(&self, taken: Instant) -> bool {
        self.checkpoints > Some(taken) && (!self.has_layers || self.compaction > Some(taken))
    }
}

/// Each offloaded layer is downloaded in one of this many passes of the scrubber.
const ARCHIVE_PASSES: u64 = 30;

/// Whether the scrubber's pass with this number verifies the offloaded layer with this checksum.
pub(crate) fn scrubs_offloaded(pass: u64, checksum: u64) -> bool {
    checksum % ARCHIVE_PASSES == pass % ARCHIVE_PASSES
}

/// What repair observes of one layer.
#[derive(Clone, Copy, Debug)]
pub struct Repair {
    /// Whether the layer is corrupt or missing.
    pub is_corrupt: bool,
    /// Whether it has a local file, whose space the replacement takes over.
    pub is_on_disk: bool,
    /// Whether the local layers are near enough to their limit for one more.
    pub has_room: bool,
}

/// Whether to fetch a replacement. A5: all of a long history can be missing, and would not fit on the disk.
pub fn repair(seen: &Repair) -> bool {
    seen.is_corrupt && (seen.has_room || seen.is_on_disk)
}

/// What a pass of offloading depends on, apart from the archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OffloadInputs {
    /// How far the local layers exceed their limit.
    pub excess_bytes: u64,
    /// The number of corrupt layers.
    pub corrupt: usize,
    /// A digest of the stubs' names.
    pub stubs: u64,
}

/// What offloading observes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offloading {
    /// The layers now.
    pub inputs: OffloadInputs,
    /// The layers before the last pass.
    pub last_inputs: OffloadInputs,
    /// Whether the archive is known to hang.
    pub is_stalled: bool,
    /// Whether a read of the archive has failed, and none has succeeded in its place.
    pub has_failed_read: bool,
    /// The number of consecutive passes that have failed.
    pub failures: u32,
    /// How long the last listing of the archive took.
    pub listing_took: Duration,
    /// The pause after the last pass, as planned so far.
    pub pause: Duration,
}

/// The interval at which offloading observes the layers, which needs no I/O.
pub const OFFLOAD_POLL: Duration = Duration::from_millis(250);
const OFFLOAD_RETRY_MIN: Duration = Duration::from_secs(1);
/// After each pass, the pause doubles up to this many upload intervals, but not beyond [`OFFLOAD_PAUSE_MAX`].
const INTERVALS_PER_PAUSE: u32 = 6;
const OFFLOAD_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause between the last pass of offloading and the next. A change shortens it, but a large archive is listed less often.
pub fn offload_pause(seen: &Offloading) -> Duration {
    let is_healthy = seen.failures == 0;
    if seen.inputs == seen.last_inputs && !seen.is_stalled && !(seen.has_failed_read && is_healthy) {
        return seen.pause;
    }
    let pause_min = if is_healthy { OFFLOAD_POLL } else { OFFLOAD_RETRY_MIN };
    seen.pause.min((seen.listing_took * 4).max(pause_min))
}

/// The longest pause of offloading, if the RW uploads at the interval `archive_every`.
pub fn offload_pause_max(archive_every: Duration) -> Duration {
    archive_every.saturating_mul(INTERVALS_PER_PAUSE).clamp(OFFLOAD_RETRY_MIN, OFFLOAD_PAUSE_MAX)
}

/// The pause after a pass that followed one of `previous`. Only a listing shows what the RW has uploaded, so passes never end.
pub fn pause_after_offload(previous: Duration, is_first_failure: bool, pause_max: Duration) -> Duration {
    if is_first_failure { OFFLOAD_RETRY_MIN } else { (previous * 2).clamp(OFFLOAD_POLL, pause_max) }
}

#[cfg(test)]
mod tests;
