//! What a process has whatever its node's role is: threads for sessions, an address, and when it is to stop.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZero;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::status;
use headwater_security::{Certificate, Guard, Identity, SecurityError, Users};
use parking_lot::Mutex;
use sd_notify::NotifyState;
use tokio::runtime::Runtime;
use tracing::{info, warn};

use crate::config::{Anonymous, Common, ConfigError};
use crate::server::held_port::HeldPort;
use crate::server::{Listener, Server, ServerError, remove_ready_file, write_ready_file};
use crate::{Current, Doors, Places, Service, Stop, Timer, terminated};

/// Room for what is looked at by recursion: a statement's syntax tree takes up to 3 MiB in a debug build. It is memory only once it is used.
const STACK_BYTES: usize = 8 << 20;
/// How long the sessions' threads may take to end.
const END_MAX: Duration = Duration::from_secs(1);

/// The process that a node lives in. A role serves by it until it ends; the next one serves at the same address.
pub struct Host {
    /// What it was told.
    pub common: Common,
    /// Where sessions run.
    pub runtime: Runtime,
    /// What others are told to connect to.
    pub address: String,
    /// Where others than native clients are told to connect to.
    pub doors: status::Doors,
    /// The node as it is now, for these.
    pub current: Current,
    /// Room for whoever comes in, by whatever door.
    pub places: Places,
    /// What whoever comes in is asked for, by whatever door.
    pub guard: Guard,
    /// Who this node is to others, and whom it takes for one.
    pub identity: Identity,
    /// The process was asked to stop.
    pub stop: Stop,
    /// Since when it runs.
    pub timer: Timer,
    listen: SocketAddr,
    held_port: Mutex<Option<HeldPort>>,
}

impl Host {
    /// Starts the sessions' threads, finds out where to listen, and heeds SIGTERM and SIGINT from here on.
    ///
    /// The address is bound first of all, and not listened on: to fail on it after a long recovery would be a waste. The other doors are open
    /// from here on.
    pub fn start(mut common: Common) -> Result<(Host, Server, Doors), ServerError> {
        if common.rdma == "auto" && (common.tls_cert.is_some() || common.tls_ca.is_some()) {
            info!(
                "RDMA is not used, as it would not encrypt; name a device in `rdma` to use it all the same"
            );
            common.rdma = "off".into();
        }
        let failed = |doing| move |source: io::Error| ServerError::Threads { doing, source };
        let timer = Timer::start();
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            // One core is the log's: its threads flush, ship or apply, and whoever they wait for keeps all sessions waiting.
            .worker_threads((cores - 1).max(1))
            .enable_all()
            .thread_name("sessions")
            .thread_stack_size(STACK_BYTES)
            .build()
            .map_err(failed("cannot start the sessions' threads"))?;
        let server = runtime.block_on(Server::bind(&common.listen))?;
        let listen = server.address();
        let (guard, identity) = (guard_of(&common)?, identity_of(&common)?);
        check_reach(&common, &guard, listen.ip())?;
        let address = common.advertise.clone().unwrap_or_else(|| listen.to_string());
        if address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
            return Err(ConfigError(format!(
                "advertise: others would be told that this node is at {address}, where each finds itself: say by which address they reach it"
            ))
            .into());
        }
        let doors = runtime.block_on(Doors::open(&common, &guard, listen))?;
        let stop = Stop::default();
        let signalled =
            runtime.block_on(async { terminated() }).map_err(failed("cannot wait for signals"))?;
        let stopping = stop.clone();
        runtime.spawn(async move {
            signalled.await;
            stopping.stop();
        });
        let (current, addresses) = (Current::default(), doors.addresses());
        let places = Places::new(common.connections_max, current.clone());
        Ok((
            Host {
                common,
                runtime,
                address,
                doors: addresses,
                current,
                places,
                guard,
                identity,
                stop,
                timer,
                listen,
                held_port: Mutex::default(),
            },
            server,
            doors,
        ))
    }

    /// Removes the ready file that an earlier process has left: whoever waits for it waits for this one. To be called once it is certain that no other
    /// process is this node.
    pub fn remove_ready_file(&self) -> Result<(), ServerError> {
        self.common.ready_file.as_deref().map_or(Ok(()), remove_ready_file)
    }

    /// Ends the sessions' threads. What blocks on a disk or a network that does not answer ends with the process.
    pub fn end(self) {
        self.runtime.shutdown_timeout(END_MAX);
    }

    /// What ends a role: when the process is to stop, or earlier if somebody stops it.
    pub fn role_stop(&self) -> Stop {
        let (role, process) = (Stop::default(), self.stop.clone());
        let ends = role.clone();
        self.runtime.spawn(async move {
            tokio::select! {
                () = process.stopped() => ends.stop(),
                () = ends.stopped() => {}
            }
        });
        role
    }

    /// Where the node is reached on its own host, whatever others have to go by.
    pub fn near(&self) -> SocketAddr {
        let ip = match self.listen.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        SocketAddr::new(ip, self.listen.port())
    }

    /// Binds the address again, for the next role.
    pub fn bind(&self) -> Result<Server, ServerError> {
        if self.held_port.lock().is_some() {
            return Ok(Server::unbound(self.listen));
        }
        self.runtime.block_on(Server::bind(&self.listen.to_string()))
    }

    /// Opens the port before the first role serves, so that a promotion does not take this node for down (F4).
    pub async fn hold_port(&self) -> Result<(), ServerError> {
        let no_role = Stop::default();
        no_role.stop();
        self.listen(Server::unbound(self.listen), &no_role).await.map(drop)
    }

    /// The listener for `role`. Its port stays open after the role ends.
    async fn listen(&self, server: Server, role: &Stop) -> Result<Listener, ServerError> {
        if server.address() != self.listen {
            return server.listen();
        }
        let held = self.held_port.lock().take();
        let reclaimed = match held {
            Some(held) => held.reclaim().await,
            None => None,
        };
        let listener = reclaimed.map_or_else(|| server.listen(), Ok)?;
        let failed = |source| ServerError::Listen { address: self.listen.to_string(), source };
        *self.held_port.lock() =
            Some(HeldPort::spawn(&listener, role.clone(), self.stop.clone()).map_err(failed)?);
        Ok(listener)
    }

    /// Serves until `ended`, then answers what is in flight.
    pub fn serve<S: Service>(
        &self,
        server: Server,
        service: Arc<S>,
        entry_bytes_max: usize,
        ended: &Stop,
    ) -> Result<(), ServerError> {
        self.runtime.block_on(async {
            let listener = self.listen(server, ended).await?;
            if let Some(path) = &self.common.ready_file {
                write_ready_file(path, &self.address)?;
            }
            // A service manager waits for it, where there is one.
            if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
                warn!(%error, "the service manager cannot be told that this node serves");
            }
            info!(address = %self.address, "serving");
            self.current.begin(service.clone());
            let (places, guard) = (self.places.clone(), self.guard.clone());
            listener.run(service, &self.common, places, guard, entry_bytes_max, ended.clone()).await;
            self.current.end();
            Ok(())
        })
    }
}

fn guard_of(common: &Common) -> Result<Guard, ConfigError> {
    let unusable = |error: SecurityError| ConfigError(error.to_string());
    let users = match (&common.users, &common.secret_file) {
        (list, Some(secret)) => {
            Some(Users::open(list.as_ref().map(Path::new), Path::new(secret)).map_err(unusable)?)
        }
        (Some(_), None) => {
            return Err(ConfigError("users: the nodes must know each other, too: give secret_file".into()));
        }
        (None, None) => None,
    };
    let certificate = match (&common.tls_cert, &common.tls_key) {
        (Some(chain), Some(key)) => {
            Some(Certificate::open(Path::new(chain), Path::new(key)).map_err(unusable)?)
        }
        (None, None) => None,
        _ => return Err(ConfigError("tls_cert and tls_key: both or none".into())),
    };
    Ok(Guard { users: users.map(Arc::new), certificate })
}

fn identity_of(common: &Common) -> Result<Identity, ConfigError> {
    let unusable = |error: SecurityError| ConfigError(error.to_string());
    let mut identity = Identity::default();
    if let Some(secret) = &common.secret_file {
        identity = identity.node(Path::new(secret)).map_err(unusable)?;
    }
    if let Some(authorities) = &common.tls_ca {
        identity = identity.trusting(Path::new(authorities)).map_err(unusable)?;
    }
    Ok(identity)
}

/// A node that strangers may reach must know whom it lets in.
pub(crate) fn check_reach(common: &Common, guard: &Guard, listens: IpAddr) -> Result<(), ConfigError> {
    if listens.is_loopback() {
        return Ok(());
    }
    match (&guard.users, common.anonymous) {
        (None, Anonymous::Local) => {
            return Err(ConfigError(format!(
                "it would listen on {listens} and let anybody do anything: give secret_file, or say that this is meant by anonymous = \"on\""
            )));
        }
        (None, Anonymous::On) => {
            warn!(%listens, "UNSAFE: whoever reaches this node may do anything: it asks nobody who he is");
        }
        (Some(_), _) if guard.certificate.is_none() => {
            warn!(%listens, "what goes over the network is not encrypted: give tls_cert and tls_key");
        }
        (Some(_), _) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listening(listen: &str) -> Common {
        let anonymous = Anonymous::On;
        Common { pg_listen: "off".into(), http_listen: "off".into(), anonymous, ..Common::new("n", listen) }
    }

    #[test]
    fn others_are_told_no_address_at_which_each_finds_itself() {
        for common in [
            listening("0.0.0.0:0"),
            Common { advertise: Some("[::]:7600".into()), ..listening("127.0.0.1:0") },
        ] {
            let refused = Host::start(common).err().unwrap().to_string();
            assert!(refused.contains("advertise"), "{refused}");
        }
        let told = Common { advertise: Some("node.example:7600".into()), ..listening("0.0.0.0:0") };
        let (host, server, _) = Host::start(told).unwrap();
        assert_eq!(host.near(), SocketAddr::new(Ipv4Addr::LOCALHOST.into(), server.address().port()));
    }

    #[test]
    fn the_ready_file_of_the_process_before_is_removed_once_that_is_certain_to_be_gone() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ready");
        std::fs::write(&file, "127.0.0.1:7600\n").unwrap();
        let common = Common { ready_file: Some(file.clone()), ..listening("127.0.0.1:0") };
        let (host, ..) = Host::start(common).unwrap();
        assert!(file.exists());
        host.remove_ready_file().unwrap();
        assert!(!file.exists());
        host.remove_ready_file().unwrap();
    }
}
