//! The process state that outlives a role: the runtimes, the listeners and the shutdown signal.

pub(crate) mod address;
pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod security;
pub(crate) mod service_manager;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZero;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::status;
use headwater_security::{Guard, Identity};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tracing::{info, warn};

use crate::config::Common;
use crate::memory::Memory;
use crate::native::held_port::{HeldPort, Intermission};
use crate::native::session::Limits;
use crate::server::{Listener, Server, ServerError, remove_ready_file, write_ready_file};
use crate::threads::{SMALL_STACK_BYTES, session_threads, start_runtime, start_sessions};
use crate::{ConnectionPermits, Current, Endpoints, Forward, Service, Stop, Timer, terminated};

/// How long all runtimes together may take to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's process. Its roles serve one after another at the same address.
pub struct Host {
    /// The settings.
    pub common: Common,
    /// The runtime for client sessions.
    pub runtime: Runtime,
    /// The advertised address.
    pub address: String,
    /// The advertised addresses of the PostgreSQL and HTTP listeners.
    pub doors: status::Doors,
    /// The current role, for those listeners.
    pub current: Current,
    /// The connection permits, shared by all listeners.
    pub places: ConnectionPermits,
    /// Authentication and TLS for incoming connections.
    pub guard: Guard,
    /// Credentials and certificate authorities for outgoing connections.
    pub identity: Identity,
    /// The shutdown signal.
    pub stop: Stop,
    /// The uptime.
    pub timer: Timer,
    pub(crate) certificates: certificates::Certificates,
    control: Runtime,
    listener: Runtime,
    memory: Memory,
    /// The addresses in the settings `peers` and `rw`. The node looks there for members whose address is unknown (F24).
    pub configured_addresses: Vec<String>,
    /// Makes the roles that start later accept forwarded writes.
    pub forwarder: Option<Arc<dyn Forward>>,
    /// The values of the settings that all voters should share, which the roles report.
    pub voter_settings: BTreeMap<String, String>,
    /// Whether the program, and not [`Host::serve`], tells the service manager that the start is complete.
    pub defers_readiness: bool,
    listen: SocketAddr,
    held_port: Mutex<Option<HeldPort>>,
    /// Lets an RW that starts another epoch keep new clients waiting.
    pub intermission: Intermission,
}

impl Host {
    /// Starts the runtimes, opens the PostgreSQL and HTTP listeners, and handles SIGTERM and SIGINT.
    ///
    /// Binds the native address without listening yet, so that a bad address fails before a long recovery.
    pub fn start(mut common: Common) -> Result<(Host, Server, Endpoints), ServerError> {
        // Installing an RDMA device must not disable encryption.
        if common.rdma == "auto" && (common.tls_cert.is_some() || common.tls_ca.is_some()) {
            info!("RDMA disabled because it bypasses TLS; set `rdma` to a device to enable it");
            common.rdma = "off".into();
        }
        let failed = |doing| move |source: io::Error| ServerError::Threads { doing, source };
        let timer = Timer::start();
        let threads = common.session_threads.map_or_else(session_threads, NonZero::get);
        let runtime = start_sessions(threads).map_err(failed("cannot start the session threads"))?;
        let control = start_runtime("control", 1, SMALL_STACK_BYTES)
            .map_err(failed("cannot start the control thread"))?;
        let listener = start_runtime("listener", 1, SMALL_STACK_BYTES)
            .map_err(failed("cannot start the listener thread"))?;
        let server = listener.block_on(Server::bind(&common.listen))?;
        let listen = server.address();
        let (guard, identity) = security::open(&common)?;
        security::check_exposure(&common, &guard, "listen", listen.ip())?;
        let address = address::advertised(&common, &guard, listen)?;
        for error in guard.certificate_errors(&address, &identity) {
            warn!(%error, "clients will reject this node's TLS certificate");
        }
        // Binding on this runtime does not tie connections to it: a socket belongs to the runtime that accepts it.
        let endpoints = listener.block_on(Endpoints::open(&common, &guard, listen, &address))?;
        if let Some(users) = guard.users.clone().filter(|_| common.users.is_some()) {
            listener.spawn(security::revoke_outdated(users));
        }
        let stop = Stop::default();
        let signalled =
            control.block_on(async { terminated() }).map_err(failed("cannot install signal handlers"))?;
        let stopping = stop.clone();
        control.spawn(async move {
            signalled.await;
            stopping.stop();
        });
        let (current, addresses) = (Current::default(), endpoints.addresses());
        let permits = ConnectionPermits::new(common.connections_max, current.clone());
        Ok((
            Host {
                common,
                runtime,
                address,
                doors: addresses,
                current,
                places: permits,
                guard,
                identity,
                stop,
                timer,
                certificates: Default::default(),
                control,
                listener,
                memory: Memory::default(),
                configured_addresses: Vec::new(),
                forwarder: None,
                voter_settings: BTreeMap::new(),
                defers_readiness: false,
                listen,
                held_port: Mutex::default(),
                intermission: Intermission::default(),
            },
            server,
            endpoints,
        ))
    }

    /// The runtime for leases, elections, membership and signals. It has one thread.
    ///
    /// Invariant: nothing that a client sends runs here, so no load delays a lease renewal. A socket or timer is driven
    /// by the runtime that created it, so these tasks must create their own.
    pub fn control(&self) -> &Runtime {
        &self.control
    }

    /// The runtime for HTTP, and for native connections until their first read, write or watch. It has one thread.
    ///
    /// Probes, status requests, control commands and attaching ROs thus wait for no session. It is separate from
    /// [`Host::control`] because any peer can keep it busy, for example with TLS handshakes.
    pub fn listener(&self) -> &Runtime {
        &self.listener
    }

    /// The memory budget. It has no bounds unless [`Host::set_memory`] was called.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Sets the memory budget, for the listeners and roles that start later.
    pub fn set_memory(&mut self, memory: Memory) {
        self.memory = memory;
    }

    /// Removes a stale ready file. Call it only after the data directory is locked.
    pub fn remove_ready_file(&self) -> Result<(), ServerError> {
        self.common.ready_file.as_deref().map_or(Ok(()), remove_ready_file)
    }

    /// Shuts down the runtimes. Threads blocked on I/O end with the process.
    pub fn end(self) {
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        // In this order, because a runtime's tasks may use sockets and timers that a later one drives.
        for runtime in [self.runtime, self.listener, self.control] {
            runtime.shutdown_timeout(deadline.saturating_duration_since(Instant::now()));
        }
    }

    /// A stop signal for one role. Process shutdown also triggers it.
    pub fn role_stop(&self) -> Stop {
        let (role, process) = (Stop::default(), self.stop.clone());
        let ends = role.clone();
        self.control.spawn(async move {
            tokio::select! {
                () = process.stopped() => ends.stop(),
                () = ends.stopped() => {}
            }
        });
        role
    }

    /// The address at which processes on the same host reach the node.
    pub fn near(&self) -> SocketAddr {
        let ip = match self.listen.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        SocketAddr::new(ip, self.listen.port())
    }

    /// Makes the roles that start later report the expiry of these PEM files, beside `tls_cert` and `tls_ca`.
    pub fn watch_certificates(&mut self, chain: Option<&Path>, authorities: Option<&Path>) {
        self.certificates.add(chain, authorities);
    }

    /// Whether `address` leads to this node and to no other. May resolve a host name.
    pub async fn is_at(&self, address: &str) -> bool {
        address::is_own(address, [&self.address, &self.common.listen], self.listen).await
    }

    /// Binds the address again, for the next role.
    pub fn bind(&self) -> Result<Server, ServerError> {
        if self.held_port.lock().is_some() {
            return Ok(Server::unbound(self.listen));
        }
        self.listener.block_on(Server::bind(&self.listen.to_string()))
    }

    /// Opens the port before the first role serves, so that a promotion does not consider this process dead (F4).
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
        let held = HeldPort::spawn(
            &listener,
            role.clone(),
            self.stop.clone(),
            self.intermission.clone(),
            self.listener.handle(),
        );
        *self.held_port.lock() = Some(held.map_err(failed)?);
        Ok(listener)
    }

    fn signal_readiness(&self) -> Result<(), ServerError> {
        if let Some(path) = &self.common.ready_file {
            write_ready_file(path, &self.address)?;
        }
        let message = if self.defers_readiness { "STATUS=running\n" } else { "READY=1\n" };
        service_manager::notify_service_manager(message);
        info!(address = %self.address, "serving");
        Ok(())
    }

    /// Serves until `ended`, then completes the requests in flight.
    pub fn serve<S: Service>(
        &self,
        server: Server,
        service: Arc<S>,
        entry_bytes_max: usize,
        ended: &Stop,
    ) -> Result<(), ServerError> {
        self.listener.block_on(async {
            let listener = self.listen(server, ended).await?;
            // Invariant: no listener rejects a client that has seen a readiness signal. The PostgreSQL and HTTP listeners
            // need the role for that. Native connections wait in the backlog.
            self.current.begin(service.clone(), ended.clone());
            if let Err(error) = self.signal_readiness() {
                self.current.end().await;
                return Err(error);
            }
            self.accept(listener, service, entry_bytes_max, ended).await;
            self.current.end().await;
            Ok(())
        })
    }

    /// Serves only native connections until `ended`, and signals no readiness. New connections then wait for the first role.
    pub fn serve_before_start<S: Service>(
        &self,
        service: Arc<S>,
        entry_bytes_max: usize,
        ended: &Stop,
    ) -> Result<(), ServerError> {
        self.intermission.announce(self.common.deadline);
        self.listener.block_on(async {
            let listener = self.listen(Server::unbound(self.listen), ended).await?;
            self.accept(listener, service, entry_bytes_max, ended).await;
            Ok(())
        })
    }

    async fn accept<S: Service>(
        &self,
        listener: Listener,
        service: Arc<S>,
        entry_bytes_max: usize,
        ended: &Stop,
    ) {
        let limits = Limits {
            memory: self.memory.clone(),
            forwarder: self.forwarder.clone(),
            ..Limits::new(entry_bytes_max, self.common.deadline)
        };
        let sessions = self.runtime.handle().clone();
        listener
            .run_within(service, limits, self.places.clone(), self.guard.clone(), sessions, ended.clone())
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Anonymous;

    fn listening(listen: &str) -> Common {
        let anonymous = Anonymous::On;
        Common { pg_listen: "off".into(), http_listen: "off".into(), anonymous, ..Common::new("n", listen) }
    }

    #[test]
    fn a_wildcard_address_is_never_advertised() {
        for common in [
            listening("0.0.0.0:0"),
            Common { advertise: Some("[::]:7600".into()), ..listening("127.0.0.1:0") },
        ] {
            let refused = Host::start(common).err().unwrap().to_string();
            assert!(refused.contains("advertise"), "{refused}");
        }
        let advertised = Common { advertise: Some("node.example:7600".into()), ..listening("0.0.0.0:0") };
        let (host, server, _) = Host::start(advertised).unwrap();
        assert_eq!(host.near(), SocketAddr::new(Ipv4Addr::LOCALHOST.into(), server.address().port()));
    }

    #[test]
    fn a_stale_ready_file_is_removed_on_request_and_not_at_start() {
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
