//! A client's connections and embedded replica. A forked child opens its own at their first use.

use std::sync::{Arc, OnceLock, Weak};

use headwater_client::{Client, Options};
use headwater_embedded::{OpenError, Replica, ReplicaOptions};
use parking_lot::Mutex;
use pyo3::prelude::*;
use tokio::sync::SetOnce;

use crate::errors::{ClosedError, Failure};
use crate::process::Process;

/// The arguments of one `connect`.
///
/// Invariant: its locks, and those of its identity, are taken only with the GIL or before it is shared. None is
/// therefore held during a fork.
struct Settings {
    options: Options,
    replica: Option<ReplicaOptions>,
    /// The default name of a replica in the process that connected.
    default_name: String,
    /// The connections that a forked process opened last.
    reopened: Mutex<Weak<Connections>>,
}

/// What the clients from one `connect` share within a process.
struct Connections {
    process: &'static Process,
    settings: Arc<Settings>,
    options: Options,
    client: Client,
    /// The latest attempt to open the replica.
    replica: Mutex<Option<Opened>>,
}

type Opened = Arc<SetOnce<Result<Replica, OpenError>>>;

impl Connections {
    /// Starts to open the replica, unless it is open or opening. A task does that, so no caller can stall or cancel it.
    fn open_replica(&self, wanted: &ReplicaOptions) -> Opened {
        let mut latest = self.replica.lock();
        if let Some(opened) = latest.as_ref().filter(|opened| opened.get().is_none_or(Result::is_ok)) {
            return opened.clone();
        }
        let mut wanted = wanted.clone();
        if wanted.name == self.settings.default_name {
            wanted.name = ReplicaOptions::default().name;
        }
        let open = Replica::open_on(Some(self.client.clone()), self.options.clone(), wanted);
        let opened = Opened::default();
        let result = opened.clone();
        self.process.runtime.spawn(async move { drop(result.set(open.await)) });
        latest.insert(opened).clone()
    }
}

/// A client, and the embedded replica that shares its session.
pub(crate) struct Backend {
    pub(crate) client: Client,
    replica: OnceLock<Replica>,
    connections: Arc<Connections>,
}

fn unshared(options: &Options) -> Options {
    Options { identity: options.identity.unshared(), ..options.clone() }
}

impl Backend {
    pub(crate) async fn connect(
        process: &'static Process,
        options: Options,
        replica: Option<ReplicaOptions>,
    ) -> Result<Backend, Failure> {
        let settings = Arc::new(Settings {
            options: unshared(&options),
            replica,
            default_name: ReplicaOptions::default().name,
            reopened: Mutex::default(),
        });
        let (client, replica) = match settings.replica.clone() {
            Some(replica) => {
                let replica = Replica::open(options.clone(), replica).await?;
                (replica.client()?.clone(), Mutex::new(Some(Arc::new(Ok(replica).into()))))
            }
            None => (Client::connect(options.clone()).await?, Mutex::default()),
        };
        Ok(Backend::new(
            client.clone(),
            Arc::new(Connections { process, settings, options, client, replica }),
        ))
    }

    fn new(client: Client, connections: Arc<Connections>) -> Backend {
        Backend { client, replica: OnceLock::new(), connections }
    }

    /// The backend of a client that was derived from this one's.
    pub(crate) fn with_client(&self, client: Client) -> Backend {
        Backend::new(client, self.connections.clone())
    }

    pub(crate) fn process(&self) -> &'static Process {
        self.connections.process
    }

    pub(crate) fn is_embedded(&self) -> bool {
        self.connections.settings.replica.is_some()
    }

    /// The embedded replica, if the client has one. In a forked child, the first call opens it.
    pub(crate) async fn replica(&self) -> Result<Option<&Replica>, Failure> {
        let (None, Some(wanted)) = (self.replica.get(), &self.connections.settings.replica) else {
            return Ok(self.replica.get());
        };
        let opened = self.connections.open_replica(wanted);
        let shared = opened.wait().await.as_ref().map_err(OpenError::clone)?;
        Ok(Some(self.replica.get_or_init(|| shared.with_client(|_| self.client.clone()))))
    }

    /// The same session and options in a forked child. It connects lazily, and generates other request ids.
    fn reopen(&self, process: &'static Process) -> Backend {
        let settings = &self.connections.settings;
        let mut reopened = settings.reopened.lock();
        let connections = reopened.upgrade().filter(|open| open.process.is_current()).unwrap_or_else(|| {
            let (settings, options) = (settings.clone(), unshared(&settings.options));
            let client = Client::of(options.clone());
            Arc::new(Connections { process, settings, options, client, replica: Mutex::default() })
        });
        *reopened = Arc::downgrade(&connections);
        Backend::new(self.client.with_connections_of(&connections.client), connections)
    }
}

/// A client's backend until it is closed. It never drops an inherited one, which would disturb the parent's sockets.
pub(crate) struct Slot(Mutex<Option<Arc<Backend>>>);

impl Slot {
    pub(crate) fn new(backend: Backend) -> Slot {
        Slot(Mutex::new(Some(Arc::new(backend))))
    }

    /// The backend for this process.
    pub(crate) fn get(&self, py: Python<'_>) -> PyResult<Arc<Backend>> {
        let mut slot = self.0.lock();
        let backend = slot.as_mut().ok_or_else(|| ClosedError::new_err("the client is closed"))?;
        if !backend.process().is_current() {
            let own = Arc::new(backend.reopen(Process::current(py)?));
            std::mem::forget(std::mem::replace(backend, own));
        }
        Ok(backend.clone())
    }

    /// Closes it. `None` if it was closed, or not used since a fork.
    pub(crate) fn take(&self) -> Option<Arc<Backend>> {
        let mut backend = self.0.lock().take();
        std::mem::forget(backend.take_if(|backend| !backend.process().is_current()));
        backend
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.take();
    }
}
