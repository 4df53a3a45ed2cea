//! Describes the RO's log to its storage threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_archive::Archive;
use headwater_node::Host;
use headwater_protocol::Lsn;
use headwater_storage::{LogPrefix, Role, Running};
use headwater_wal::checkpoint::Metadata;
use headwater_wal::layers::Progress;
use headwater_wal::{FileError, OpenError, RecentLog};

use crate::state::State;

/// How long a checkpoint waits for the applied records to be flushed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

struct RoLog {
    state: Arc<State>,
    /// With an archive, it retains extra log: if promoted, this node uploads what the previous RW had not archived.
    keep_bytes: Option<u64>,
}

pub(crate) fn start(host: &Host, state: &Arc<State>, archive: Option<Archive>) -> Result<Running, OpenError> {
    let keep_bytes = host.common.archive().map(|_| host.common.log_keep_bytes.as_u64());
    state.storage.start(
        host,
        state.dir.as_ref(),
        archive,
        Arc::new(RoLog { state: state.clone(), keep_bytes }),
    )
}

/// The log positions that eviction and checkpoints need.
pub(crate) fn progress(state: &State) -> Progress {
    let (applied, on_disk) = state.applied_and_flushed();
    // `applied_and_flushed` lags for a moment when a link ends. During a rebuild, both sources lag the state.
    let applied = applied.lsn.max(state.positions.applied.get());
    let consistency_point = Lsn::new(state.positions.consistency_point.load(Ordering::Acquire));
    Progress::new(applied, applied.max(consistency_point), on_disk.max(consistency_point))
}

impl Role for RoLog {
    fn is_rw(&self) -> bool {
        false
    }

    fn recent(&self) -> &RecentLog {
        &self.state.recent
    }

    fn progress(&self) -> Option<Progress> {
        Some(progress(&self.state))
    }

    fn newest(&self) -> Lsn {
        progress(&self.state).newest
    }

    fn durable_log(&self) -> Option<LogPrefix> {
        let (applied, on_disk) = self.state.applied_and_flushed();
        Some(LogPrefix::new(applied.lsn.min(on_disk), self.state.identity.lock().clone()?))
    }

    /// The last applied record, once it is flushed. `None` without a log, before the consistency point, or if the flush
    /// takes too long.
    fn checkpoint_start(&self) -> Option<Metadata> {
        let state = &self.state;
        let identity = state.identity.lock().clone()?;
        let (applied, _) = state.applied_and_flushed();
        let until = Instant::now() + FLUSH_TIMEOUT;
        while state.applied_and_flushed().1 < applied.lsn {
            if Instant::now() > until || state.role_stop.is_stopped() {
                return None;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        state.positions.is_consistent_at(applied.lsn).then(|| identity.metadata(applied))
    }

    fn delete_log(&self, before: Lsn) -> Result<(), FileError> {
        // Copied, because sessions take this lock, and must not wait for the disk.
        let identity = self.state.identity.lock().clone();
        let Some((identity, dir)) = identity.zip(self.state.dir.as_ref()) else { return Ok(()) };
        // W12: the log for a possible promotion must not keep this node from following the RW.
        let keep_bytes =
            self.keep_bytes.filter(|_| !dir.health().budget().is_some_and(|disk| disk.exhausted));
        let retained = keep_bytes.map(|keep| identity.history.back(self.state.positions.applied.get(), keep));
        let retained = retained.map(|retained| retained.max(dir.erasure_boundary().unwrap_or_default()));
        dir.delete_segments(identity.segment_bytes, retained.map_or(before, |retained| retained.min(before)))
    }
}
