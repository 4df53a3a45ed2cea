//! Reads the archive's layers for threads that may block.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use headwater_archive::{Archive, Catalog};
use headwater_protocol::History;
use headwater_wal::layers::{Layer, LayerName, Pending, Remote, UNAVAILABLE};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// A request that fails after this long shows that the archive hangs.
const STALL_MIN: Duration = Duration::from_secs(5);

/// Every call fails at once when its runtime shuts down, so a hung archive never delays the end of a role (A6).
pub(super) struct Client {
    pub(super) archive: Archive,
    runtime: Handle,
    /// The last listing, and when it began.
    catalog: Mutex<(Option<Instant>, Arc<Catalog>)>,
    /// Held during a listing. It has the end and the error of the last one that failed.
    listing: Mutex<Option<(Instant, String)>>,
    /// A layer whose read has failed.
    suspect: Arc<Mutex<Option<LayerName>>>,
    /// The error of a request that hung. Until a probe gets a response, reads fail with it instead of each waiting in turn.
    stall: Arc<Mutex<Option<String>>>,
    fetched_bytes: Arc<AtomicU64>,
}

pub(super) fn not_found() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "the archive lacks this offloaded file")
}

impl Client {
    pub(super) fn new(archive: Archive, runtime: Handle, fetched_bytes: Arc<AtomicU64>) -> Client {
        let (catalog, listing, suspect, stall) = Default::default();
        Client { archive, runtime, catalog, listing, suspect, stall, fetched_bytes }
    }

    /// A listing that began no earlier than `since`. Concurrent callers share one, and its failure.
    pub(super) fn list(&self, since: Instant) -> io::Result<Arc<Catalog>> {
        let (called, mut failure) = (Instant::now(), self.listing.lock());
        let (began, catalog) = self.catalog.lock().clone();
        if began > Some(since) {
            return Ok(catalog);
        }
        if let Some((_, why)) = failure.clone().filter(|(ended, _)| *ended > called) {
            return Err(io::Error::new(UNAVAILABLE, why));
        }
        let (archive, began) = (self.archive.clone(), Instant::now());
        let listed =
            self.start(
                async move { archive.catalog().await.map_err(|error| io::Error::new(UNAVAILABLE, error)) },
            )();
        let catalog =
            Arc::new(listed.inspect_err(|error| *failure = Some((Instant::now(), error.to_string())))?);
        *self.catalog.lock() = (Some(began), catalog.clone());
        Ok(catalog)
    }

    /// Whether the archive shows that it once had the layer of `stub`.
    pub(super) fn has_held(&self, stub: &Layer, history: &History) -> io::Result<bool> {
        let (archive, name, history) = (self.archive.clone(), stub.name, history.clone());
        let offloaded = stub.path.metadata()?.modified()?;
        self.start(async move {
            archive
                .has_held(&name, offloaded, &history)
                .await
                .map_err(|error| io::Error::new(UNAVAILABLE, error))
        })()
    }

    /// Whether a read has failed since the last successful [probe](Client::probe).
    pub(super) fn has_failed(&self) -> bool {
        self.suspect.lock().is_some()
    }

    /// Stops probing a layer that the caller retries itself.
    pub(super) fn forget_failure(&self, name: &LayerName) {
        self.suspect.lock().take_if(|suspect| suspect == name);
    }

    /// Reads one byte of the layer whose read has failed, or else of one of `stubs`. A listing needs other permissions.
    pub(super) fn probe(&self, stubs: &[LayerName]) -> io::Result<()> {
        let name = self.suspect.lock().take().or(stubs.first().copied());
        let result = self.read_byte(name);
        // A9: one layer that hangs does not show that the archive does.
        if self.check_stall().is_err()
            && let Some(other) = stubs.iter().rfind(|other| Some(**other) != name)
        {
            return result.and(self.read_byte(Some(*other)));
        }
        result
    }

    /// Ends a stall, unless the request hangs too.
    fn read_byte(&self, name: Option<LayerName>) -> io::Result<()> {
        let began = Instant::now();
        let error = name.and_then(|name| self.request(&name, 0..1)().err());
        if error.is_none() || began.elapsed() < STALL_MIN {
            *self.stall.lock() = None;
        }
        error.filter(|error| error.kind() == UNAVAILABLE).map_or(Ok(()), Err)
    }

    /// Fails while the archive is known to hang.
    pub(super) fn check_stall(&self) -> io::Result<()> {
        self.stall.lock().clone().map_or(Ok(()), |why| Err(io::Error::new(UNAVAILABLE, why)))
    }

    fn start<T: Send + 'static>(
        &self,
        work: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> Box<dyn FnOnce() -> io::Result<T> + Send> {
        let ((sender, receiver), mut task) = (mpsc::sync_channel(1), JoinSet::new());
        let (stall, began) = (self.stall.clone(), Instant::now());
        let run = async move {
            let result = work.await;
            if let Some(error) = result.as_ref().err().filter(|_| began.elapsed() > STALL_MIN) {
                *stall.lock() = Some(error.to_string());
            }
            drop(sender.send(result));
        };
        task.spawn_on(run, &self.runtime);
        Box::new(move || {
            let _cancels_when_dropped = task;
            receiver.recv().unwrap_or_else(|_| Err(io::Error::new(UNAVAILABLE, "the role is ending")))
        })
    }
}

impl Remote for Client {
    fn locate(&self, name: &LayerName, since: Instant) -> io::Result<u64> {
        self.check_stall()?;
        let size = |catalog: &Catalog| catalog.find(name).map(|layer| layer.bytes).ok_or_else(not_found);
        let known = size(&self.catalog.lock().1);
        known.or_else(|_| size(&*self.list(since)?))
    }

    fn request(&self, name: &LayerName, range: Range<u64>) -> Pending {
        let Some(layer) = self.catalog.lock().1.find(name).cloned() else {
            return Box::new(|| Err(not_found()));
        };
        let (archive, suspect, fetched) =
            (self.archive.clone(), self.suspect.clone(), self.fetched_bytes.clone());
        self.start(async move {
            let bytes = archive
                .read_layer(&layer, range)
                .await
                .inspect_err(|_| *suspect.lock() = Some(layer.name))?;
            fetched.fetch_add(bytes.len() as u64, Relaxed);
            Ok(bytes)
        })
    }
}
