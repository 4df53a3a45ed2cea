//! Accepts RDMA connections from ROs. Each handshake adapts the listener to the host's current devices and addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::thread::JoinHandle;

use headwater_rdma::verbs::{Inventory, Listener, Request, Unavailable};
use headwater_rdma::{LinkError, verbs};
use parking_lot::{Condvar, Mutex};
use tracing::{info, warn};

/// The setting `rdma`: where to listen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Rdma {
    /// On every device.
    Auto,
    Off,
    /// On one device, given by name or address.
    Device(String),
}

impl From<&str> for Rdma {
    fn from(setting: &str) -> Rdma {
        match setting {
            "auto" => Rdma::Auto,
            "off" => Rdma::Off,
            device => Rdma::Device(device.into()),
        }
    }
}

/// Where to listen, and what to offer.
#[derive(PartialEq, Eq, Debug)]
struct Plan<'a> {
    bind: IpAddr,
    /// The only device on which to accept requests, if any.
    device: Option<&'a str>,
    offered: Vec<IpAddr>,
}

impl Rdma {
    fn plan(&self, inventory: &Inventory) -> Result<Plan<'_>, Unavailable> {
        let (device, addresses) = match self {
            Rdma::Device(device) => match device.parse::<IpAddr>() {
                Ok(ip) if !ip.is_unspecified() => {
                    // A loopback address is never listed, but rdma_cm can bind it.
                    if !ip.is_loopback() && !inventory.usable().iter().any(|address| address.ip == ip) {
                        return Err(Unavailable::NoSuchDevice(format!("with the address {ip}")));
                    }
                    return Ok(Plan { bind: ip, device: None, offered: vec![ip] });
                }
                Ok(ip) => {
                    let offered = inventory.addresses()?.iter().map(|address| address.ip).collect();
                    return Ok(Plan { bind: ip, device: None, offered });
                }
                Err(_) => (Some(&**device), inventory.addresses_of(device)?),
            },
            Rdma::Auto | Rdma::Off => (None, inventory.addresses()?),
        };
        let offered = Vec::from_iter(addresses.iter().map(|address| address.ip));
        // A wildcard outlasts a change of address. `::` only where needed, because on iWARP it may not include IPv4.
        let has_ipv6 = offered.iter().any(IpAddr::is_ipv6);
        let bind = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        Ok(Plan { bind, device, offered })
    }
}

/// The RDMA endpoint and its accept thread.
pub(crate) struct RdmaListener {
    rdma: Rdma,
    state: Arc<State>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct State {
    endpoint: Mutex<Endpoint>,
    /// Signals that the endpoint has opened or shut down.
    changed: Condvar,
}

enum Endpoint {
    Open {
        listener: Arc<Listener>,
        address: SocketAddr,
        /// The [`Plan::bind`] for which it was opened.
        planned: IpAddr,
    },
    /// Why it is not open.
    Closed(String),
    Shut,
}

impl RdmaListener {
    /// Listens now, or at the first handshake that finds a device. The accept thread calls `on_request` for each
    /// connection request.
    pub(crate) fn open(
        rdma: Rdma,
        on_request: impl Fn(Request) + Send + 'static,
    ) -> std::io::Result<RdmaListener> {
        let state = Arc::new(State {
            endpoint: Mutex::new(Endpoint::Closed(String::new())),
            changed: Condvar::new(),
        });
        let mut listener = RdmaListener { rdma, state: state.clone(), thread: Mutex::default() };
        if listener.rdma != Rdma::Off {
            // Logs at start-up whether RDMA is available.
            listener.offer();
            let run = move || state.accept_all(&on_request);
            *listener.thread.get_mut() =
                Some(std::thread::Builder::new().name("rdma-listener".into()).spawn(run)?);
        }
        Ok(listener)
    }

    /// The addresses to offer to an RO, or the reason why there are none. The endpoint listens at each of them.
    pub(crate) fn offer(&self) -> (Vec<SocketAddr>, String) {
        if self.rdma == Rdma::Off {
            return (Vec::new(), "its `rdma` setting is off".into());
        }
        let plan = verbs::inventory().and_then(|inventory| Ok(self.rdma.plan(&inventory)?));
        let mut endpoint = self.state.endpoint.lock();
        match plan.map_err(|unavailable| unavailable.to_string()).and_then(|plan| endpoint.follow(&plan)) {
            Ok(addresses) => {
                self.state.changed.notify_all();
                (addresses, String::new())
            }
            Err(why) => {
                // An open endpoint stays open: other handshakes may have offered it, and the failure may be brief.
                if !matches!(*endpoint, Endpoint::Open { .. }) {
                    endpoint.close(why.clone());
                }
                (Vec::new(), why)
            }
        }
    }

    /// Closes the listener permanently, and joins its thread.
    pub(crate) fn shut_down(&self) {
        self.state.endpoint.lock().replace(Endpoint::Shut);
        self.state.changed.notify_all();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            warn!("the RDMA listener panicked");
        }
    }
}

/// Warns if an RO chose another type of service than `ours`. The RO's applies, because it opens the link.
pub(crate) fn check_tos(request: &Request, ours: Option<u8>) {
    if let Some(rdma_tos) = ours
        && let Some(requested) = request.type_of_service()
        && requested != rdma_tos
    {
        warn!(
            requested,
            rdma_tos, "RDMA link uses another type of service; set the same `rdma_tos` on every node"
        );
    }
}

impl State {
    /// Passes on the requests of each listener in turn, until shutdown.
    fn accept_all(&self, on_request: &impl Fn(Request)) {
        while let Some(listener) = self.wait_for_listener() {
            match listener.accept() {
                Ok(Some(request)) => on_request(request),
                // It has been replaced.
                Ok(None) => {}
                Err(error) => {
                    let mut endpoint = self.endpoint.lock();
                    if matches!(&*endpoint, Endpoint::Open { listener: open, .. } if Arc::ptr_eq(open, &listener))
                    {
                        endpoint.close(error.to_string());
                    }
                }
            }
        }
    }

    /// `None` after shutdown.
    fn wait_for_listener(&self) -> Option<Arc<Listener>> {
        let mut endpoint = self.endpoint.lock();
        loop {
            match &*endpoint {
                Endpoint::Open { listener, .. } => return Some(listener.clone()),
                Endpoint::Closed(_) => self.changed.wait(&mut endpoint),
                Endpoint::Shut => return None,
            }
        }
    }
}

impl Endpoint {
    /// Listens as `plan` says, unless it does already. Returns the addresses to offer.
    fn follow(&mut self, plan: &Plan<'_>) -> Result<Vec<SocketAddr>, String> {
        let address = match self {
            Endpoint::Shut => return Err("the RW is stopping".into()),
            // `::` also serves a plan for IPv4. Replacing it would fail the handshakes that have offered its port.
            Endpoint::Open { address, planned, .. }
                if *planned == plan.bind || *planned == Ipv6Addr::UNSPECIFIED =>
            {
                *address
            }
            Endpoint::Open { .. } | Endpoint::Closed(_) => {
                let listener = Arc::new(listen(plan).map_err(|error| error.to_string())?);
                let address = listener.address().map_err(|error| error.to_string())?;
                info!(%address, device = plan.device, "listening for RDMA connections");
                self.replace(Endpoint::Open { listener, address, planned: plan.bind });
                address
            }
        };
        let covered = plan.offered.iter().filter(|ip| ip.is_ipv4() || address.is_ipv6());
        let offered = Vec::from_iter(covered.map(|ip| SocketAddr::new(*ip, address.port())));
        if offered.is_empty() {
            return Err("it listens for RDMA on IPv4 only, and has no such address".into());
        }
        Ok(offered)
    }

    fn close(&mut self, why: String) {
        match self {
            Endpoint::Shut => {}
            Endpoint::Closed(before) if *before == why => {}
            _ => {
                info!(%why, "RDMA unavailable; remote ROs use tcp");
                self.replace(Endpoint::Closed(why));
            }
        }
    }

    /// Invariant: a listener is stopped when it is replaced, so the accept thread never waits on an old one.
    fn replace(&mut self, next: Endpoint) {
        if let Endpoint::Open { listener, .. } = std::mem::replace(self, next) {
            listener.stop();
        }
    }
}

fn listen(plan: &Plan<'_>) -> Result<Listener, LinkError> {
    let bind = |ip| verbs::bind_listener(SocketAddr::new(ip, 0), plan.device);
    match bind(plan.bind) {
        // One device without IPv6, such as erdma, fails the wildcard for all.
        Err(error) if plan.bind == Ipv6Addr::UNSPECIFIED => {
            bind(Ipv4Addr::UNSPECIFIED.into()).map_err(|_| error)
        }
        bound => bound,
    }
}

#[cfg(test)]
mod tests {
    use headwater_rdma::verbs::{Address, Device, Port};

    use super::*;

    /// The address to bind, the device and the offered addresses, on a host whose `rxe0` has the addresses `ips`.
    fn plan(setting: &str, ips: &[&str]) -> Result<String, Unavailable> {
        let port = Port { number: 1, active: true, infiniband: false, mtu: 1024, gids: Vec::new() };
        let devices = ["rxe0", "rxe1"].map(|name| Device { name: name.into(), ports: vec![port.clone()] });
        let bound = ips.iter().map(|ip| (*ip, "rxe0")).chain([("10.1.0.1", "rxe1")]);
        let bound = bound.map(|(ip, device)| Address::new(ip.parse().unwrap(), 24, "eth", device, 1));
        let rdma = Rdma::from(setting);
        let Plan { bind, device, offered } = rdma.plan(&Inventory::new(devices.into(), bound.collect()))?;
        Ok(format!("{bind} {} {offered:?}", device.unwrap_or("any")))
    }

    #[test]
    fn a_named_device_offers_all_its_current_addresses_and_no_others() {
        assert_eq!(plan("rxe0", &["10.0.0.1"]).unwrap(), "0.0.0.0 rxe0 [10.0.0.1]");
        assert_eq!(plan("rxe0", &["fd00::2", "10.0.0.2"]).unwrap(), ":: rxe0 [10.0.0.2, fd00::2]");
        assert!(matches!(plan("rxe0", &[]), Err(Unavailable::NoAddress(_))));
        assert!(matches!(plan("rxe2", &[]), Err(Unavailable::NoSuchDevice(_))));
    }

    #[test]
    fn an_address_offers_only_itself_and_a_wildcard_every_device() {
        assert_eq!(plan("10.0.0.1", &["10.0.0.1", "10.0.0.2"]).unwrap(), "10.0.0.1 any [10.0.0.1]");
        assert!(matches!(plan("10.0.0.1", &["10.0.0.2"]), Err(Unavailable::NoSuchDevice(_))));
        for setting in ["auto", "0.0.0.0"] {
            assert_eq!(plan(setting, &["10.0.0.1"]).unwrap(), "0.0.0.0 any [10.0.0.1, 10.1.0.1]");
        }
    }
}
