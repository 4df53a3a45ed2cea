//! Runs scrubbing, repair and offloading for as long as a role lasts.

use std::sync::Arc;

use headwater_archive::Archive;
use headwater_node::Host;
use headwater_wal::layers::LayerStore;
use headwater_wal::upkeep::Workers;
use headwater_wal::{DataDir, FileError, Scrubber};
use tokio::runtime::Runtime;

use crate::LogPrefix;
use crate::offload::Offloading;
use crate::repair::Repairing;

/// Returns what this node has committed, applied and flushed.
pub(crate) type Log = Arc<dyn Fn() -> Option<LogPrefix> + Send + Sync>;

/// The threads of one role. Once this is dropped, they write no file, so the log may be recovered or quarantined.
#[derive(Default)]
pub struct Upkeep {
    threads: Workers,
    requests: Option<Runtime>,
}

impl Upkeep {
    /// Starts the threads if there is a store. `log` returns what this node has committed, applied and flushed.
    pub fn spawn(
        host: &Host,
        dir: &Arc<DataDir>,
        store: Option<Arc<LayerStore>>,
        archive: Option<Archive>,
        is_rw: bool,
        log: impl Fn() -> Option<LogPrefix> + Send + Sync + 'static,
    ) -> Result<Upkeep, FileError> {
        let mut upkeep = Upkeep::default();
        let log: Log = Arc::new(log);
        let Some(store) = store else { return Ok(upkeep) };
        let start = || {
            if let Some(place) = host.common.archive().filter(|_| store.is_shared()) {
                let (requests, job) = Offloading::attach(host, place, store.clone(), is_rw, log.clone())?;
                upkeep.requests = Some(requests);
                upkeep.threads.start("history-offload", job)?;
            }
            let every = host.common.scrub_every;
            let scrubbed = (dir.clone(), store.clone(), log.clone());
            upkeep.threads.start_with("scrub", move |is_stopped| {
                let (dir, store, log) = scrubbed;
                // Downloads cost money, and all nodes share the objects, so only the RW reads them.
                let log = || log().map(|log| (log.identity, log.end));
                Scrubber::new(&dir, &store, is_stopped).run(every, is_rw, &log);
            })?;
            let job = Repairing::new(host, dir, store, archive, log, upkeep.threads.signal());
            upkeep.threads.start("history-repair", job).map(|_| upkeep)
        };
        start().map_err(FileError::of("start a thread for", dir.path()))
    }

    /// Fails all reads of the archive, so that no thread of the role still waits for it (A6).
    pub fn cancel(&mut self) {
        self.threads.cancel();
        if let Some(requests) = self.requests.take() {
            requests.shutdown_background();
        }
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        // Before the field joins the threads.
        self.cancel();
    }
}
