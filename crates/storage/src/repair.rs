//! Replaces corrupt and missing layers with those of other members, or else of the archive (H7).

use std::sync::Arc;
use std::time::Duration;

use headwater_archive::Archive;
use headwater_node::Host;
use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::Lineage;
use headwater_wal::DataDir;
use headwater_wal::layers::{Layer, LayerStore, Staging};
use headwater_wal::upkeep::{Job, Outcome, Schedule, StopSignal, plan};
use tracing::{info, warn};

use crate::fetch::unavailable;
use crate::upkeep::Log;
use crate::{Access, FetchError, Fetcher, LogPrefix, Source};

/// The pause between two checks, which need no I/O.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses after attempts that repair nothing.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// An attempt gives up on offloaded layers after this many failures, because all of them can be missing.
const FAILURES_MAX: u32 = 2;

/// The job of the thread `history-repair`.
pub(crate) struct Repairing {
    access: Access,
    /// This node's advertised address.
    address: String,
    dir: Arc<DataDir>,
    store: Arc<LayerStore>,
    /// Keeps the fetched layers between attempts, for example until the log reaches their horizons.
    staging: Staging,
    log: Log,
    stop: StopSignal,
    may_have_staged: bool,
    /// The next attempt skips the offloaded layers up to here, so that each gets its turn.
    resume_at: Lsn,
}

impl Job for Repairing {
    type Error = FetchError;

    fn schedule(&self) -> Schedule {
        Schedule { retry_min: RETRY_MIN, retry_max: RETRY_MAX, ..Schedule::every(POLL_INTERVAL) }
    }

    fn round(&mut self, _: u32) -> Outcome<FetchError> {
        if self.next_corrupt(Lsn::ZERO, Lsn::ZERO).is_some() {
            self.may_have_staged = true;
            return self.attempt();
        }
        self.may_have_staged = self.may_have_staged && self.staging.discard().is_err();
        Outcome::Done
    }

    /// The status counts the corrupt layers instead.
    fn show(&self, _: Option<&FetchError>) {}

    fn log(&self, error: &FetchError) {
        warn!(%error, "cannot repair a history file; retrying");
    }
}

impl Repairing {
    pub(crate) fn new(
        host: &Host,
        dir: &Arc<DataDir>,
        store: Arc<LayerStore>,
        archive: Option<Archive>,
        log: Log,
        stop: StopSignal,
    ) -> Repairing {
        Repairing {
            access: Access::new(host, archive),
            address: host.address.clone(),
            dir: dir.clone(),
            staging: Staging::at(store.dir().with_extension("repair")),
            store,
            log,
            stop,
            may_have_staged: true,
            resume_at: Lsn::ZERO,
        }
    }

    fn next_corrupt(&self, after: Lsn, stubs_after: Lsn) -> Option<Arc<Layer>> {
        let has_room = self.store.has_room();
        let is_due = |layer: &&Arc<Layer>| {
            layer.name.to > after
                && (!layer.is_offloaded() || layer.name.to > stubs_after)
                && plan::repair(&plan::Repair {
                    is_corrupt: layer.is_corrupt(),
                    is_on_disk: layer.bytes > 0,
                    has_room,
                })
        };
        self.store.layers().iter().find(is_due).cloned()
    }

    /// Tries each corrupt file once, and the offloaded layers after `resume_at`. It fails only if it repairs none.
    fn attempt(&mut self) -> Outcome<FetchError> {
        let Some(LogPrefix { lineage, .. }) = (self.log)() else { return Outcome::Idle };
        let members = self.dir.members().unwrap_or_default();
        let is_stopped = || self.stop.is_stopped();
        let nodes =
            members.others(self.dir.node(), &self.address).map(|member| Source::Node(member.address.clone()));
        let nodes = Vec::from_iter(nodes);
        // For an offloaded layer, the offloading thread has already tried the archive.
        let mut fetchers = [Some(Source::Archive), None].map(|archive| {
            Fetcher::new(&self.access, lineage.clone(), nodes.iter().cloned().chain(archive), &is_stopped)
        });
        let mut at = Lsn::ZERO;
        let mut has_repaired = false;
        let mut failure = None;
        let mut failures = 0;
        let mut stubs_after = std::mem::take(&mut self.resume_at);
        while let Some(layer) = self.next_corrupt(at, stubs_after).filter(|_| !is_stopped()) {
            if layer.is_offloaded() && failures == FAILURES_MAX {
                // A5: what was fetched for them must not pile up.
                let _ = self.staging.discard();
                self.resume_at = at;
                stubs_after = Lsn::new(u64::MAX);
                continue;
            }
            let fetcher = &mut fetchers[usize::from(layer.is_offloaded())];
            match self
                .repair(fetcher, &lineage, &layer)
                .inspect_err(|_| failures += u32::from(layer.is_offloaded()))
            {
                Ok(end) => {
                    at = end;
                    has_repaired = true;
                }
                Err(error @ FetchError::Unavailable(_)) => {
                    at = layer.name.to;
                    failure.get_or_insert(error);
                }
                Err(FetchError::Cancelled) => break,
                Err(error) => {
                    // The log may need their space, or one of them is corrupt. A later attempt retries this.
                    let _ = self.staging.discard();
                    at = layer.name.to;
                    failure = Some(error);
                }
            }
        }
        match failure {
            _ if has_repaired => Outcome::Done,
            Some(error) => Outcome::Failed(error),
            None => Outcome::Idle,
        }
    }

    /// Replaces `layer` or its first part, and returns the end of that.
    fn repair(
        &self,
        fetcher: &mut Fetcher<'_>,
        lineage: &Lineage,
        layer: &Arc<Layer>,
    ) -> Result<Lsn, FetchError> {
        let mut fetch = |end| {
            fetcher.fetch(&self.staging, layer.name.from..end)?;
            self.staging.layers(layer.name.from..end).map_err(FetchError::File)
        };
        let first_end =
            fetch(layer.name.from.advance(8))?.first().map_or(layer.name.to, |first| first.name.to);
        let layer = self.store.split_missing(layer, first_end)?;
        let from = layer.name.from;
        let to = layer.name.to;
        let fetched = fetch(layer.name.to)?;
        // H3, H5. The files lack what was removed before their horizons, and recovery treats those as committed.
        let horizon = fetched.iter().map(|file| file.name.horizon).max().unwrap_or(to);
        if !(self.log)().is_some_and(|log| log.contains(lineage, horizon)) {
            return Err(unavailable(format!("the replacement needs this node's log to reach LSN {horizon}")));
        }
        self.store.repair(&layer, &fetched, &|| self.stop.is_stopped())?;
        info!(%from, %to, "history file repaired");
        self.staging.retain(|name| name.to <= from || to < name.to)?;
        Ok(to)
    }
}
