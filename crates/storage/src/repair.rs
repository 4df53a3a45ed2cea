//! Replaces corrupt and missing layers with those of other members, or else of the archive (H7).

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use headwater_archive::Archive;
use headwater_node::{Host, Stop};
use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::Lineage;
use headwater_wal::DataDir;
use headwater_wal::layers::{Layer, LayerStore, Staging};
use tracing::{info, warn};

use crate::fetch::unavailable;
use crate::upkeep::Log;
use crate::{Access, FetchError, Fetcher, LogPrefix, Source};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_layer_copy::repair";

/// The pause between two checks, which need no I/O. It doubles after each attempt that repairs nothing.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// An attempt gives up on offloaded layers after this many failures, because all of them can be missing.
const FAILURES_MAX: u32 = 2;

pub(crate) struct Worker {
    access: Access,
    /// This node's advertised address.
    address: String,
    dir: Arc<DataDir>,
    store: Arc<LayerStore>,
    /// Keeps the fetched layers between attempts, for example until the log reaches their horizons.
    staging: Staging,
    log: Log,
    stop: Stop,
}

impl Worker {
    pub(crate) fn new(
        host: &Host,
        dir: &Arc<DataDir>,
        store: Arc<LayerStore>,
        archive: Option<Archive>,
        log: Log,
        stop: Stop,
    ) -> Worker {
        let (access, staging) =
            (Access::new(host, archive), Staging::at(store.dir().with_extension("repair")));
        Worker { access, address: host.address.clone(), dir: dir.clone(), store, staging, log, stop }
    }

    pub(crate) fn run(&self) {
        let (mut pause, mut may_have_files, mut resume_at) = (PAUSE_MIN, true, Lsn::ZERO);
        while !self.stop.is_stopped() {
            if self.next_corrupt(Lsn::ZERO, Lsn::ZERO).is_some() {
                pause = if self.attempt(&mut resume_at) { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
                may_have_files = true;
            } else if may_have_files {
                (pause, may_have_files) = (PAUSE_MIN, self.staging.discard().is_err());
            }
            // Waiting for a download or a lock may have consumed the wake-up.
            if !self.stop.is_stopped() {
                thread::park_timeout(pause);
            }
        }
    }

    fn next_corrupt(&self, after: Lsn, stubs_after: Lsn) -> Option<Arc<Layer>> {
        // A5: all of a long history can be missing from the archive or from the directory.
        let has_room = self.store.has_room();
        let is_due = |layer: &&Arc<Layer>| {
            layer.name.to > after
                && (!layer.is_offloaded() || layer.name.to > stubs_after)
                && layer.is_corrupt()
                && (has_room || layer.bytes > 0)
        };
        self.store.layers().iter().find(is_due).cloned()
    }

    /// Tries each corrupt file once, and the offloaded layers after `resume_at`. Returns whether any was repaired.
    fn attempt(&self, resume_at: &mut Lsn) -> bool {
        let Some(LogPrefix { lineage, .. }) = (self.log)() else { return false };
        let (members, is_stopped) = (self.dir.members().unwrap_or_default(), || self.stop.is_stopped());
        let nodes =
            members.others(self.dir.node(), &self.address).map(|member| Source::Node(member.address.clone()));
        let nodes = Vec::from_iter(nodes);
        // For an offloaded layer, the offloading thread has already tried the archive.
        let mut fetchers = [Some(Source::Archive), None].map(|archive| {
            Fetcher::new(&self.access, lineage.clone(), nodes.iter().cloned().chain(archive), &is_stopped)
        });
        let (mut at, mut has_repaired, mut failure, mut failures) = (Lsn::ZERO, false, None, 0);
        let mut stubs_after = std::mem::take(resume_at);
        while let Some(layer) = self.next_corrupt(at, stubs_after).filter(|_| !is_stopped()) {
            if layer.is_offloaded() && failures == FAILURES_MAX {
                // A5: what was fetched for them must not pile up.
                let _ = self.staging.discard();
                (*resume_at, stubs_after) = (at, Lsn::new(u64::MAX));
                continue;
            }
            let fetcher = &mut fetchers[usize::from(layer.is_offloaded())];
            match self
                .repair(fetcher, &lineage, &layer)
                .inspect_err(|_| failures += u32::from(layer.is_offloaded()))
            {
                Ok(end) => (at, has_repaired) = (end, true),
                Err(error @ FetchError::Unavailable(_)) => {
                    (at, failure) = (layer.name.to, failure.or(Some(error)))
                }
                Err(FetchError::Cancelled) => break,
                Err(error) => {
                    // The log may need their space, or one of them is corrupt. A later attempt retries this.
                    let _ = self.staging.discard();
                    (at, failure) = (layer.name.to, Some(error));
                }
            }
        }
        if let Some(error) = failure {
            warn!(target: LOG_TARGET, %error, "cannot repair a history file; retrying");
        }
        has_repaired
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
        let (from, to, fetched) = (layer.name.from, layer.name.to, fetch(layer.name.to)?);
        // H3, H5. The files lack what was removed before their horizons, and recovery treats those as committed.
        let horizon = fetched.iter().map(|file| file.name.horizon).max().unwrap_or(to);
        if !(self.log)().is_some_and(|log| log.contains(lineage, horizon)) {
            return Err(unavailable(format!("the replacement needs this node's log to reach LSN {horizon}")));
        }
        self.store.repair(&layer, &fetched, &|| self.stop.is_stopped())?;
        info!(target: LOG_TARGET, %from, %to, "history file repaired");
        self.staging.retain(|name| name.to <= from || to < name.to)?;
        Ok(to)
    }
}
