//! Replaces corrupt and missing layers with those of other members, or else of the archive (H7).

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use headwater_archive::Archive;
use headwater_node::{Host, Stop};
use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::Lineage;
use headwater_wal::layers::{Layer, LayerStore, Staging};
use headwater_wal::{DataDir, FileError};
use tracing::{error, info, warn};

use crate::fetch::unavailable;
use crate::{Access, FetchError, Fetcher, LogPrefix, Source};

const STACK_BYTES: usize = 1 << 20;
/// The pause between two checks, which need no I/O. It doubles after each attempt that repairs nothing.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The repair thread of one role. Once this is dropped, it writes no file, so the log may be recovered or quarantined.
pub struct Repair {
    stop: Stop,
    thread: Option<JoinHandle<()>>,
}

impl Repair {
    /// Starts the thread if there is a store. `log` returns what this node has committed, applied and flushed.
    pub fn spawn(
        host: &Host,
        dir: &Arc<DataDir>,
        store: Option<Arc<LayerStore>>,
        archive: Option<Archive>,
        log: impl Fn() -> Option<LogPrefix> + Send + 'static,
    ) -> Result<Repair, FileError> {
        let stop = Stop::default();
        let Some(store) = store else { return Ok(Repair { stop, thread: None }) };
        let worker = Worker {
            access: Access::new(host, archive),
            address: host.address.clone(),
            dir: dir.clone(),
            staging: Staging::at(store.dir().with_extension("repair")),
            store,
            log: Box::new(log),
            stop: stop.clone(),
        };
        let thread = thread::Builder::new().name("history-repair".into()).stack_size(STACK_BYTES);
        let thread =
            thread.spawn(move || worker.run()).map_err(FileError::of("start a thread for", dir.path()))?;
        Ok(Repair { stop, thread: Some(thread) })
    }
}

impl Drop for Repair {
    fn drop(&mut self) {
        self.stop.stop();
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            if thread.join().is_err() {
                error!("a history thread panicked");
            }
        }
    }
}

struct Worker {
    access: Access,
    /// This node's advertised address.
    address: String,
    dir: Arc<DataDir>,
    store: Arc<LayerStore>,
    /// Keeps the fetched layers between attempts, for example until the log reaches their horizons.
    staging: Staging,
    log: Box<dyn Fn() -> Option<LogPrefix> + Send>,
    stop: Stop,
}

impl Worker {
    fn run(&self) {
        let (mut pause, mut may_have_files) = (PAUSE_MIN, true);
        while !self.stop.is_stopped() {
            if self.next_corrupt(Lsn::ZERO).is_some() {
                pause = if self.attempt() { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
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

    fn next_corrupt(&self, after: Lsn) -> Option<Arc<Layer>> {
        self.store.layers().iter().find(|layer| layer.name.to > after && layer.is_corrupt()).cloned()
    }

    /// Tries each corrupt layer once. Returns whether any was repaired.
    fn attempt(&self) -> bool {
        let Some(LogPrefix { lineage, .. }) = (self.log)() else { return false };
        let (members, is_stopped) = (self.dir.members().unwrap_or_default(), || self.stop.is_stopped());
        let nodes =
            members.others(self.dir.node(), &self.address).map(|member| Source::Node(member.address.clone()));
        let mut fetcher =
            Fetcher::new(&self.access, lineage.clone(), nodes.chain([Source::Archive]), &is_stopped);
        let (mut at, mut has_repaired, mut failure) = (Lsn::ZERO, false, None);
        while let Some(layer) = self.next_corrupt(at).filter(|_| !is_stopped()) {
            match self.repair(&mut fetcher, &lineage, &layer) {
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
            warn!(%error, "cannot repair a history file; retrying");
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
        info!(%from, %to, "history file repaired");
        self.staging.retain(|name| name.to <= from || to < name.to)?;
        Ok(to)
    }
}
