//! Connections that one request to a node leaves for the next.

use std::time::{Duration, Instant};

use headwater_client::{ClientError, Connection};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

/// An older connection is not used, because its host may have failed without closing it.
const IDLE_MAX: Duration = Duration::from_secs(2);

type Opening = JoinHandle<Result<Connection, ClientError>>;

enum Kept {
    Open(Connection),
    Opening(Opening),
}

struct Entry {
    address: String,
    since: Instant,
    kept: Kept,
}

/// At most one unused connection for each address. A request takes it out, so that none waits behind another.
#[derive(Default)]
pub(super) struct KeptConnections(Mutex<Vec<Entry>>);

impl KeptConnections {
    /// Keeps a connection whose last request has succeeded.
    pub(super) fn keep(&self, connection: Connection) {
        self.insert(connection.address().to_owned(), Kept::Open(connection));
    }

    /// Keeps the connection that a task is opening.
    pub(super) fn expect(&self, address: &str, opening: Opening) {
        self.insert(address.to_owned(), Kept::Opening(opening));
    }

    fn insert(&self, address: String, kept: Kept) {
        let mut entries = self.0.lock();
        entries.retain(|entry| entry.address != address);
        entries.push(Entry { address, since: Instant::now(), kept });
    }

    /// The connection to `address`, or the failure of an attempt that was still running. `None` if it takes a new attempt.
    pub(super) async fn take(&self, address: &str) -> Option<Result<Connection, ClientError>> {
        let entry = self.0.lock().extract_if(.., |entry| entry.address == address).next()?;
        let connection = match entry.kept {
            Kept::Opening(opening) if !opening.is_finished() => return opening.await.ok(),
            Kept::Opening(opened) => opened.await.ok()?.ok()?,
            Kept::Open(connection) => connection,
        };
        (entry.since.elapsed() < IDLE_MAX && !connection.is_closed()).then_some(Ok(connection))
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
