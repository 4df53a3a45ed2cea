//! Runs scrubbing, repair and offloading for as long as a role lasts.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use headwater_archive::Archive;
use headwater_node::internal::host_settings;
use headwater_node::{Host, Stop};
use headwater_wal::layers::LayerStore;
use headwater_wal::{DataDir, FileError, Scrubber};
use tokio::runtime::Runtime;
use tracing::error;

use crate::{LogPrefix, offload, repair};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_layer_copy::upkeep";

const STACK_BYTES: usize = 1 << 20;

/// Returns what this node has committed, applied and flushed.
pub(crate) type Log = Arc<dyn Fn() -> Option<LogPrefix> + Send + Sync>;

/// The threads of one role. Once this is dropped, they write no file, so the log may be recovered or quarantined.
#[derive(Default)]
pub struct Upkeep {
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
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
        let (mut upkeep, log): (_, Log) = (Upkeep::default(), Arc::new(log));
        let Some(store) = store else { return Ok(upkeep) };
        let start = || {
            if let Some(place) = host.common.archive().filter(|_| store.is_shared()) {
                let (requests, run) = offload::attach(host, place, store.clone(), is_rw, log.clone())?;
                upkeep.requests = Some(requests);
                upkeep.start("history-offload", run)?;
            }
            let every = host_settings(host).scrub_every;
            let scrubbed = (dir.clone(), store.clone(), log.clone());
            upkeep.start("scrub", move |stop| {
                let (dir, store, log) = scrubbed;
                // Downloads cost money, and all nodes share the objects, so only the RW reads them.
                let log = || log().map(|log| (log.identity, log.end));
                Scrubber::new(&dir, &store, &|| stop.is_stopped()).run(every, is_rw, &log);
            })?;
            let worker = repair::Worker::new(host, dir, store, archive, log, upkeep.stop.clone());
            upkeep.start("history-repair", move |_| worker.run()).map(|()| upkeep)
        };
        start().map_err(FileError::of("start a thread for", dir.path()))
    }

    /// Fails all reads of the archive, so that no thread of the role still waits for it (A6).
    pub fn cancel(&mut self) {
        self.stop.stop();
        if let Some(requests) = self.requests.take() {
            requests.shutdown_background();
        }
    }

    fn start(&mut self, name: &str, run: impl FnOnce(Stop) + Send + 'static) -> io::Result<()> {
        let (stop, builder) =
            (self.stop.clone(), thread::Builder::new().name(name.into()).stack_size(STACK_BYTES));
        builder.spawn(move || run(stop)).map(|thread| self.threads.push(thread))
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        self.cancel();
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            if thread.join().is_err() {
                error!(target: LOG_TARGET, "a history thread panicked");
            }
        }
    }
}
