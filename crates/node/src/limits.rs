use std::net::SocketAddr;
use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use crate::Current;

/// Open files that are left to the log, the regions, the ROs and their links, and to the places that doors keep for themselves.
const FILES_KEPT: u64 = 256;

/// Room for connections, by whatever door they come: each is an open file.
#[derive(Clone)]
pub struct Places {
    free: Arc<Semaphore>,
    current: Current,
}

/// Room for one connection, as long as it is held.
pub type Place = OwnedSemaphorePermit;

impl Places {
    /// As many as are configured, or as the process may open files for. Who finds none is counted by `current`.
    pub(crate) fn new(configured: usize, current: Current) -> Places {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let possible = usize::try_from(files.saturating_sub(FILES_KEPT)).unwrap_or(usize::MAX).max(1);
        if possible < configured {
            warn!(
                configured,
                possible, files, "fewer connections than configured: the process may open no more files"
            );
        }
        let places = possible.min(configured).min(Semaphore::MAX_PERMITS);
        Places { free: Arc::new(Semaphore::new(places)), current }
    }

    /// One of them, or of those that a door has kept; none if all are taken.
    pub(crate) fn take(&self, kept: &Arc<Semaphore>) -> Option<Place> {
        let free = self.free.clone().try_acquire_owned();
        free.or_else(|_| kept.clone().try_acquire_owned()).ok()
    }

    /// Whether it is one of these, and not one that a door has kept.
    pub(crate) fn include(&self, place: &Place) -> bool {
        Arc::ptr_eq(place.semaphore(), &self.free)
    }

    /// Counts somebody for whom there is none.
    pub(crate) fn turn_away(&self, peer: SocketAddr) {
        warn!(%peer, "too many connections: one is turned away");
        self.current.turned_away();
    }
}

/// Takes as many open files as the process may have: a connection is one.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        warn!(%error, "cannot raise the limit of open files");
    }
}
