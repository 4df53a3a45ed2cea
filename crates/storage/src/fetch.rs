//! Downloads the layers of an LSN range, each from the first source that has a valid one.

use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_archive::{Archive, ArchivedLayer};
use headwater_node::Host;
use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::Lineage;
use headwater_security::Identity;
use headwater_wal::FileError;
use headwater_wal::layers::{LayerName, Staging, cover};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::connection::{Connection, Offer};

const PART_BYTES: u64 = 1 << 20;
/// How often a download checks whether it is cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(20);
/// How long listing the archive may delay the sources after it.
const LISTING_MAX: Duration = Duration::from_secs(10);
/// With shared storage, a download that has taken this long checks whether the archive now has the rest.
const RELIST: Duration = Duration::from_secs(30);

/// Why layers were not fetched. The complete ones stay, so a retry resumes.
#[derive(Debug, Error)]
pub enum FetchError {
    /// They cannot be stored.
    #[error(transparent)]
    File(#[from] FileError),
    /// No source has provided one of them.
    #[error("{0}")]
    Unavailable(String),
    /// The caller no longer needs them.
    #[error("the download of history files was cancelled")]
    Cancelled,
}

pub(crate) fn unavailable(why: impl Display) -> FetchError {
    FetchError::Unavailable(why.to_string())
}

/// How a node reaches other nodes and its archive.
#[derive(Clone)]
pub struct Access {
    identity: Identity,
    archive: Option<Archive>,
    runtime: Handle,
}

impl Access {
    /// The access of this process.
    pub fn new(host: &Host, archive: Option<Archive>) -> Access {
        Access { identity: host.identity.clone(), archive, runtime: host.runtime.handle().clone() }
    }
}

/// Where layers may be.
#[derive(Clone, Debug)]
pub enum Source {
    /// The node at this address.
    Node(String),
    /// The archive. It is skipped if there is none.
    Archive,
}

/// What an attempt has learned about a source.
enum State {
    Unknown,
    Connected(Arc<Connection>),
    Listed(Vec<ArchivedLayer>),
    /// It is not contacted again, so that its timeout does not delay every file.
    Down(String),
}

/// One attempt to fetch layers for one log. Only the calling thread creates files in the staging directory.
pub struct Fetcher<'a> {
    job: Job<'a>,
    sources: Vec<(Source, State)>,
    /// The address of the node whose losses are accepted.
    rw: Option<String>,
}

struct Job<'a> {
    access: &'a Access,
    lineage: Lineage,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> Fetcher<'a> {
    /// Tries `sources` in order. Calls fail soon after `is_cancelled` returns true, even if a source hangs.
    pub fn new(
        access: &'a Access,
        lineage: Lineage,
        sources: impl IntoIterator<Item = Source>,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Fetcher<'a> {
        let sources = sources.into_iter().map(|source| (source, State::Unknown)).collect();
        Fetcher { job: Job { access, lineage, is_cancelled }, sources, rw: None }
    }

    /// Leaves a gap where the source at `rw` has lost its layer and no other source provides one. The store treats such
    /// a gap as a missing file (H7).
    #[must_use]
    pub fn accepting_losses_of(self, rw: &str) -> Fetcher<'a> {
        Fetcher { rw: Some(rw.into()), ..self }
    }

    /// The current end of a node's layers. Fails unless the node has exactly the epochs of this log.
    pub fn end_at(&self, address: &str) -> Result<Lsn, FetchError> {
        match self.job.connect(address) {
            Ok(connection) if connection.lineage == self.job.lineage => Ok(connection.end),
            Ok(_) => Err(unavailable(format!("{address} is now in another epoch"))),
            Err(error) => Err(unavailable(format!("{address}: {error}"))),
        }
    }

    /// Makes `staging` cover `range`, with only layers that are valid for the log.
    pub fn fetch(&mut self, staging: &Staging, range: Range<Lsn>) -> Result<(), FetchError> {
        staging.prepare(&self.job.lineage)?;
        staging.set_stubs(&[])?;
        self.fill_gaps(staging, range, Duration::MAX).map(drop)
    }

    /// Like [`Fetcher::fetch`], but with stubs for the layers that the archive has (A4).
    pub fn link(&mut self, staging: &Staging, range: Range<Lsn>) -> Result<(), FetchError> {
        staging.prepare(&self.job.lineage)?;
        // A new node takes the later layers too, so that it need not write any while it catches up.
        let linked = range.start..if range.start == Lsn::ZERO { Lsn::new(u64::MAX) } else { range.end };
        let mut listing_max = LISTING_MAX;
        while !staging.gaps(range.clone())?.is_empty() {
            match self.job.shared_layers(range.start, listing_max) {
                Err(error @ FetchError::Unavailable(_)) => {
                    warn!(%error, "cannot use the archive as shared storage; copying history files");
                    // The archive may just be large.
                    listing_max = (listing_max * 3).min(LISTING_MAX * 30);
                }
                layers => staging.set_stubs(&cover(layers?, linked.clone()).0)?,
            }
            if self.fill_gaps(staging, range.clone(), RELIST)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if it stops early, after a download that ends past the time `limit`.
    fn fill_gaps(
        &mut self,
        staging: &Staging,
        range: Range<Lsn>,
        limit: Duration,
    ) -> Result<bool, FetchError> {
        let (mut at, began) = (range.start, Instant::now());
        for gap in staging.gaps(range)? {
            at = at.max(gap.start);
            while at < gap.end {
                at = match self.fetch_one(staging, at)? {
                    Offer::Layer(_) if began.elapsed() >= limit => return Ok(false),
                    Offer::Layer(name) => name.to,
                    Offer::Lost(to) => to.min(gap.end),
                };
            }
        }
        Ok(true)
    }

    fn fetch_one(&mut self, staging: &Staging, after: Lsn) -> Result<Offer<LayerName>, FetchError> {
        let (job, count, mut lost_to) = (&self.job, self.sources.len(), None);
        let mut message = format!("no node or archive has provided the history after LSN {after}");
        for (index, (source, state)) in self.sources.iter_mut().enumerate() {
            let (source, fetched) = match (&*source, &job.access.archive) {
                (Source::Node(address), _) => {
                    (address.as_str(), job.try_node(address, state, staging, after))
                }
                (Source::Archive, Some(archive)) => {
                    let listing_max = if index + 1 < count { LISTING_MAX } else { Duration::MAX };
                    (
                        "archive",
                        job.try_archive(archive, listing_max, state, staging, after).map(Offer::Layer),
                    )
                }
                (Source::Archive, None) => continue,
            };
            match fetched {
                Err(FetchError::Unavailable(why)) => message += &format!("; {source}: {why}"),
                Err(error) => return Err(error),
                Ok(Offer::Lost(to)) => {
                    message += &format!("; {source}: the history file is corrupt or missing");
                    lost_to = lost_to.or((self.rw.as_deref() == Some(source)).then_some(to));
                }
                Ok(Offer::Layer(file)) => {
                    debug!(%file, source, "history file fetched");
                    return Ok(Offer::Layer(file));
                }
            }
        }
        let Some(to) = lost_to else { return Err(FetchError::Unavailable(message)) };
        warn!(%to, why = message, "continuing without history that the RW has lost");
        Ok(Offer::Lost(to))
    }
}

impl Job<'_> {
    /// The archived layers from `start` on that a prune keeps. They are unverified, so none may overlap, and thereby
    /// replace, the node's own files (A1).
    fn shared_layers(&self, start: Lsn, listing_max: Duration) -> Result<Vec<LayerName>, FetchError> {
        let archive = self.access.archive.as_ref().ok_or_else(|| unavailable("no archive is set"))?;
        let listed = self.wait(async { timeout(listing_max, archive.catalog()).await })?;
        let catalog = listed.map_err(|_| unavailable("listing timed out"))?.map_err(unavailable)?;
        if !catalog.follows(&self.lineage.history) {
            return Err(unavailable("it is empty, or belongs to another log"));
        }
        let [current, _] = catalog.split(&self.lineage.history, |name| name.from >= start);
        Ok(current)
    }

    fn try_node(
        &self,
        address: &str,
        state: &mut State,
        staging: &Staging,
        after: Lsn,
    ) -> Result<Offer<LayerName>, FetchError> {
        match state {
            State::Down(why) => return Err(unavailable(why)),
            State::Connected(connection) => match self.download(connection, staging, after) {
                // The node closes an idle connection, and sends no layer that is newer than the connection.
                Err(FetchError::Unavailable(_)) => {}
                downloaded => return downloaded.inspect_err(|_| *state = State::Unknown),
            },
            _ => {}
        }
        *state = State::Unknown;
        let connection =
            self.connect(address).inspect_err(|error| *state = State::Down(error.to_string()))?;
        self.download(&connection, staging, after).inspect(|_| *state = State::Connected(connection))
    }

    fn connect(&self, address: &str) -> Result<Arc<Connection>, FetchError> {
        let (address, identity) = (address.to_owned(), self.access.identity.clone());
        self.blocking(move || Connection::open(&address, &identity).map(Arc::new))
    }

    fn download(
        &self,
        connection: &Arc<Connection>,
        staging: &Staging,
        after: Lsn,
    ) -> Result<Offer<LayerName>, FetchError> {
        let shared = connection.clone();
        let (name, bytes) = match self.blocking(move || shared.request(after))? {
            Offer::Layer(layer) => layer,
            Offer::Lost(to) => return Ok(Offer::Lost(to)),
        };
        if !self.lineage.shares(&connection.lineage, name.horizon) {
            return Err(unavailable("the history file belongs to another log"));
        }
        staging.check_room(bytes)?;
        let parts = (0..bytes).step_by(PART_BYTES as usize).map(|at| {
            let shared = connection.clone();
            self.blocking(move || shared.read(PART_BYTES.min(bytes - at)))
        });
        if staging.add(name, parts)? { Ok(Offer::Layer(name)) } else { Err(unavailable("checksum mismatch")) }
    }

    fn try_archive(
        &self,
        archive: &Archive,
        listing_max: Duration,
        state: &mut State,
        staging: &Staging,
        after: Lsn,
    ) -> Result<LayerName, FetchError> {
        loop {
            let layers = match state {
                State::Down(why) => return Err(unavailable(why)),
                State::Listed(layers) => layers,
                _ => {
                    *state = match self
                        .wait(async { timeout(listing_max, archive.layers(&self.lineage.history)).await })?
                    {
                        Ok(listed) => listed.map_or_else(archive_down, State::Listed),
                        Err(_) => archive_down("listing timed out"),
                    };
                    continue;
                }
            };
            let candidates = (0..layers.len()).filter(|index| layers[*index].name.range().contains(&after));
            let best = candidates.max_by_key(|index| {
                (layers[*index].name.to, layers[*index].name.erasure, layers[*index].name.horizon)
            });
            let layer =
                layers.swap_remove(best.ok_or_else(|| unavailable("no valid history file has that LSN"))?);
            staging.check_room(layer.bytes)?;
            match self.wait(archive.fetch_layer(&layer, staging.dir()))? {
                Ok(_) => return Ok(layer.name),
                Err(error) if error.is_corrupt_layer() => {
                    warn!(%error, "corrupt history file in the archive")
                }
                Err(error) => *state = archive_down(error),
            }
        }
    }

    /// Runs network I/O on another thread. After a cancellation, it just runs into its timeout.
    fn blocking<T: Send + 'static>(
        &self,
        io: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, FetchError> {
        self.wait(async { tokio::task::spawn_blocking(io).await? })?.map_err(unavailable)
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T, FetchError> {
        let mut future = Box::pin(future);
        self.access.runtime.block_on(async {
            while !(self.is_cancelled)() {
                if let Ok(output) = timeout(CANCEL_POLL, &mut future).await {
                    return Ok(output);
                }
            }
            Err(FetchError::Cancelled)
        })
    }
}

fn archive_down(error: impl Display) -> State {
    warn!(%error, "cannot fetch history files from the archive");
    State::Down(error.to_string())
}
