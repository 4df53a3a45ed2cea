//! The simulated network: TCP between hosts, with latency and partitions.
//!
//! A host is 127.0.0.`n`. Each end of a connection is a real socket whose peer is the simulator, so Linux
//! provides readiness and buffering. The simulator takes sent data at once, and writes it to the
//! destination's socket at its arrival time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};

use fastrand::Rng;
use libc::{c_int, epoll_event, pollfd};

use super::links::Links;
use super::scheduler::{ProcessState, World};
use super::{clock, raw};

/// The maximum bytes in flight in one direction. Beyond that, the sender blocks.
const IN_FLIGHT_MAX: usize = 1 << 20;
/// The connect timeout, in ns.
const CONNECT_MAX: u64 = 20_000_000_000;
/// How long unacknowledged data is retransmitted, in ns, unless the program sets its own timeout.
const SILENCE_MAX: u64 = 60_000_000_000;
/// The start of the ephemeral port range.
const PORTS_FROM: u16 = 40_000;

/// The sockets, connections and packets of all hosts.
pub(crate) struct Network {
    /// The open file descriptors of all processes, so that a process's exit can close its own.
    files: BTreeMap<c_int, File>,
    sockets: Vec<Socket>,
    connections: Vec<Connection>,
    arrivals: BinaryHeap<Reverse<(u64, u64, Arrival)>>,
    order: u64,
    port: u16,
    /// Scratch space for reading from a wire.
    buffer: Vec<u8>,
    pub(crate) links: Links,
    pub(crate) contacts: BTreeSet<Contact>,
    /// The packet latency in ns: the minimum, and the maximum random addition. A retransmission adds more.
    latency: (u64, u64),
    /// Whether an occasional packet is lost and retransmitted.
    pub(crate) loses_packets: bool,
}

/// An attempt of one host to connect to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Contact {
    pub(crate) from: usize,
    pub(crate) to: usize,
}

#[derive(Clone, Copy)]
struct File {
    process: usize,
    socket: Option<usize>,
}

struct Socket {
    local: SocketAddrV4,
    state: SocketState,
    /// The established connections that wait for `accept`.
    backlog: VecDeque<usize>,
    /// The epoll registrations that are deferred while the socket is connecting.
    watched_by: Vec<(c_int, epoll_event)>,
    silence_max: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SocketState {
    New,
    Listening,
    Connecting {
        to: SocketAddrV4,
        until: u64,
    },
    Failed(c_int),
    /// The index of the connection, and the side: 0 for the client, 1 for the server.
    Connected(usize, usize),
}

struct Connection {
    sides: [Side; 2],
}

impl Connection {
    /// Releases the file descriptors once both directions have ended.
    fn close_if_finished(&mut self) {
        if self.sides.iter().all(|side| side.wire >= 0 && side.has_ended && side.in_flight.is_empty()) {
            for side in &mut self.sides {
                raw::close(std::mem::replace(&mut side.wire, -1));
            }
        }
    }
}

struct Side {
    address: SocketAddrV4,
    host: usize,
    /// The simulator's end of the program's socket; -1 once the connection is finished.
    wire: c_int,
    /// The data that this side has sent and that is not delivered yet, with its arrival times.
    in_flight: VecDeque<(u64, Parcel)>,
    bytes: usize,
    has_ended: bool,
    silence_max: u64,
}

#[derive(Debug)]
enum Parcel {
    Bytes(Vec<u8>),
    End,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Arrival {
    /// A connection attempt, by file descriptor and socket index.
    Attempt(c_int, usize),
    /// The arrival of data, by connection and sending side.
    Parcel(usize, usize),
    /// The expiry of the retransmission timeout, by connection and side.
    Silence(usize, usize),
}

fn host_of(address: Ipv4Addr) -> usize {
    usize::from(address.octets()[3]) - 1
}

/// The address of a host.
pub(crate) fn address_of(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 1 + host as u8)
}

impl Network {
    pub(crate) fn new(chance: &mut Rng) -> Network {
        let latency = [(5_000, 20_000), (50_000, 100_000), (200_000, 2_000_000)][chance.usize(..3)];
        Network {
            files: BTreeMap::new(),
            sockets: Vec::new(),
            connections: Vec::new(),
            arrivals: BinaryHeap::new(),
            order: 0,
            port: PORTS_FROM,
            buffer: vec![0; 64 << 10],
            links: Links::default(),
            contacts: BTreeSet::new(),
            latency,
            loses_packets: true,
        }
    }

    pub(crate) fn next_arrival(&self) -> Option<u64> {
        self.arrivals.peek().map(|Reverse((time, ..))| *time)
    }

    fn schedule(&mut self, time: u64, arrival: Arrival) {
        self.order += 1;
        self.arrivals.push(Reverse((time, self.order, arrival)));
    }

    fn next_port(&mut self) -> u16 {
        self.port = self.port.checked_add(1).unwrap_or(PORTS_FROM);
        self.port
    }

    /// The entry to pass to the real `poll`. It ignores a connecting socket, whose state Linux does not know.
    pub(crate) fn as_polled(&self, mut file: pollfd) -> pollfd {
        if self
            .socket(file.fd)
            .is_some_and(|s| matches!(self.sockets[s].state, SocketState::Connecting { .. }))
        {
            file.fd = -1;
        }
        file
    }

    /// The socket index of a file descriptor, if it is a simulated TCP socket.
    fn socket(&self, fd: c_int) -> Option<usize> {
        self.files.get(&fd)?.socket
    }
}

impl World {
    /// Records that the running process has opened `fd`.
    pub(crate) fn opened(&mut self, fd: isize) -> isize {
        if let Ok(fd) = c_int::try_from(fd)
            && fd >= 0
        {
            let process = self.process();
            self.network.files.insert(fd, File { process, socket: None });
        }
        fd
    }

    /// Records that `to` is a duplicate of the file descriptor `from`.
    pub(crate) fn duplicated(&mut self, from: c_int, to: isize) -> isize {
        self.opened(to);
        let socket = self.network.socket(from);
        if let Some(file) = self.network.files.get_mut(&(to as c_int)) {
            file.socket = socket;
        }
        to
    }

    /// Closes all file descriptors of a process, as its exit would.
    pub(crate) fn close_files(&mut self, process: usize) {
        let files = &self.network.files;
        let open: Vec<c_int> =
            files.iter().filter(|(_, file)| file.process == process).map(|(fd, _)| *fd).collect();
        for fd in open {
            self.close(fd);
        }
    }

    pub(crate) fn close(&mut self, fd: c_int) -> isize {
        let socket = self.network.socket(fd);
        self.network.files.remove(&fd);
        let closed = raw::close(fd);
        self.files_changed = true;
        if let Some(socket) = socket
            && let SocketState::Connected(connection, side) = self.network.sockets[socket].state
        {
            self.collect(connection, side);
        }
        closed
    }

    /// See [`Network::as_polled`].
    pub(crate) fn as_polled(&self, file: pollfd) -> pollfd {
        self.network.as_polled(file)
    }

    pub(crate) fn is_network_socket(&self, fd: c_int) -> bool {
        self.network.socket(fd).is_some()
    }

    /// A new TCP socket.
    pub(crate) fn network_socket(&mut self, waits: bool) -> isize {
        let fd = raw::stream_socket(waits) as isize;
        self.opened(fd);
        let process = self.process();
        let host = self.processes[process].host;
        self.network.sockets.push(Socket {
            local: SocketAddrV4::new(address_of(host), 0),
            state: SocketState::New,
            backlog: VecDeque::new(),
            watched_by: Vec::new(),
            silence_max: SILENCE_MAX,
        });
        let socket = self.network.sockets.len() - 1;
        if let Some(file) = self.network.files.get_mut(&(fd as c_int)) {
            file.socket = Some(socket);
        }
        fd
    }

    /// The open sockets. A process that has ended has none.
    fn open_sockets(&self) -> impl Iterator<Item = (c_int, &Socket)> {
        let files = self.network.files.iter();
        files.filter_map(|(fd, file)| Some((*fd, &self.network.sockets[file.socket?])))
    }

    pub(crate) fn bind(&mut self, fd: c_int, mut address: SocketAddrV4) -> isize {
        let Some(socket) = self.network.socket(fd) else { return -libc::ENOTSOCK as isize };
        if address.port() == 0 {
            address.set_port(self.network.next_port());
        }
        // As with SO_REUSEADDR, which nodes set: only a listener makes an address exclusive.
        if self
            .open_sockets()
            .any(|(_, other)| other.local == address && other.state == SocketState::Listening)
        {
            return -libc::EADDRINUSE as isize;
        }
        self.network.sockets[socket].local = address;
        0
    }

    pub(crate) fn listen(&mut self, fd: c_int) -> isize {
        let Some(socket) = self.network.socket(fd) else { return -libc::ENOTSOCK as isize };
        let socket = &mut self.network.sockets[socket];
        socket.state = SocketState::Listening;
        raw::listen(fd, &socket.local.to_string())
    }

    /// Starts to connect. [`World::connected`] reports the result.
    pub(crate) fn connect(&mut self, fd: c_int, to: SocketAddrV4) -> isize {
        let Some(socket) = self.network.socket(fd) else { return -libc::ENOTSOCK as isize };
        self.network.contacts.insert(Contact { from: clock::host(), to: host_of(*to.ip()) });
        let port = self.network.next_port();
        let until = clock::now() + CONNECT_MAX;
        let at = clock::now() + self.latency();
        self.network.schedule(at, Arrival::Attempt(fd, socket));
        let socket = &mut self.network.sockets[socket];
        if socket.local.port() == 0 {
            socket.local.set_port(port);
        }
        socket.state = SocketState::Connecting { to, until };
        -libc::EINPROGRESS as isize
    }

    /// The result of `connect`: `None` while it is pending, 0 on success, or an error number. Like
    /// `SO_ERROR`, it reports an error only once.
    pub(crate) fn connected(&mut self, fd: c_int) -> Option<c_int> {
        let socket = self.network.socket(fd)?;
        match self.network.sockets[socket].state {
            SocketState::Connecting { .. } => None,
            SocketState::Failed(error) => {
                self.network.sockets[socket].state = SocketState::New;
                Some(error)
            }
            _ => Some(0),
        }
    }

    /// Defers an epoll registration if the socket is connecting, and returns whether it did.
    pub(crate) fn defer_epoll_add(&mut self, epoll: c_int, fd: c_int, event: epoll_event) -> bool {
        let Some(socket) = self.network.socket(fd) else { return false };
        let socket = &mut self.network.sockets[socket];
        let connecting = matches!(socket.state, SocketState::Connecting { .. });
        if connecting {
            socket.watched_by.push((epoll, event));
        }
        connecting
    }

    /// Cancels a deferred epoll registration, and returns whether there was one.
    pub(crate) fn cancel_epoll_add(&mut self, epoll: c_int, fd: c_int) -> bool {
        let Some(socket) = self.network.socket(fd) else { return false };
        let watched_by = &mut self.network.sockets[socket].watched_by;
        let before = watched_by.len();
        watched_by.retain(|(by, _)| *by != epoll);
        watched_by.len() < before
    }

    /// Assigns the next connection in the backlog of `listener` to `fd`, which the real kernel has just
    /// accepted. Returns the peer's address.
    pub(crate) fn accepted(&mut self, listener: c_int, fd: c_int) -> Option<SocketAddrV4> {
        let socket = self.network.socket(listener)?;
        let connection = self.network.sockets[socket].backlog.pop_front()?;
        let process = self.process();
        let side = &self.network.connections[connection].sides;
        let (local, peer) = (side[1].address, side[0].address);
        self.network.sockets.push(Socket {
            local,
            state: SocketState::Connected(connection, 1),
            backlog: VecDeque::new(),
            watched_by: Vec::new(),
            silence_max: SILENCE_MAX,
        });
        let socket = Some(self.network.sockets.len() - 1);
        self.network.files.insert(fd, File { process, socket });
        Some(peer)
    }

    /// A socket's local address, and its peer's if it is connected.
    pub(crate) fn addresses(&self, fd: c_int) -> Option<(SocketAddrV4, Option<SocketAddrV4>)> {
        let socket = &self.network.sockets[self.network.socket(fd)?];
        let peer = match socket.state {
            SocketState::Connected(connection, side) => {
                Some(self.network.connections[connection].sides[1 - side].address)
            }
            _ => None,
        };
        Some((socket.local, peer))
    }

    /// Sets the socket's retransmission timeout.
    pub(crate) fn set_silence_max(&mut self, fd: c_int, ns: u64) {
        let Some(socket) = self.network.socket(fd) else { return };
        let socket = &mut self.network.sockets[socket];
        socket.silence_max = ns;
        if let SocketState::Connected(connection, side) = socket.state {
            self.network.connections[connection].sides[side].silence_max = ns;
        }
    }

    fn latency(&mut self) -> u64 {
        let (least, more) = self.network.latency;
        // Occasionally a packet is lost and retransmitted.
        let lost = if self.network.loses_packets && self.chance.u32(..2000) == 0 { 200_000_000 } else { 0 };
        least + self.chance.u64(..more) + lost
    }

    /// Call after a program has written to its socket or shut it down. Puts the sent data in flight.
    pub(crate) fn sent(&mut self, fd: c_int) {
        self.files_changed = true;
        if let Some(socket) = self.network.socket(fd)
            && let SocketState::Connected(connection, side) = self.network.sockets[socket].state
        {
            self.collect(connection, side);
        }
    }

    /// Call after a program has read from its socket. Resumes a delivery that waited for buffer space.
    pub(crate) fn received(&mut self, fd: c_int) {
        if let Some(socket) = self.network.socket(fd)
            && let SocketState::Connected(connection, side) = self.network.sockets[socket].state
            && self.network.connections[connection].sides[1 - side]
                .in_flight
                .front()
                .is_some_and(|(at, _)| *at <= clock::now())
        {
            self.network.schedule(clock::now(), Arrival::Parcel(connection, 1 - side));
        }
    }

    fn collect(&mut self, connection: usize, from: usize) {
        loop {
            let side = &self.network.connections[connection].sides[from];
            if side.has_ended || side.bytes >= IN_FLIGHT_MAX {
                return;
            }
            let buffer = &mut self.network.buffer;
            let received = raw::receive(side.wire, buffer);
            if received == -libc::EAGAIN as isize {
                return;
            }
            let parcel =
                if received > 0 { Parcel::Bytes(buffer[..received as usize].to_vec()) } else { Parcel::End };
            let at = clock::now() + self.latency();
            let side = &mut self.network.connections[connection].sides[from];
            let at = side.in_flight.back().map_or(at, |(before, _)| at.max(*before));
            side.has_ended = received <= 0;
            side.bytes += received.max(0) as usize;
            side.in_flight.push_back((at, parcel));
            self.network.schedule(at, Arrival::Parcel(connection, from));
        }
    }

    /// Processes all network events that are due.
    pub(crate) fn deliver(&mut self) {
        while self.network.next_arrival().is_some_and(|time| time <= clock::now()) {
            let Some(Reverse((_, _, arrival))) = self.network.arrivals.pop() else { return };
            match arrival {
                Arrival::Attempt(fd, socket) => self.attempt(fd, socket),
                Arrival::Parcel(connection, from) => self.arrive(connection, from),
                Arrival::Silence(connection, side) => self.time_out(connection, side),
            }
        }
    }

    fn attempt(&mut self, fd: c_int, socket: usize) {
        let SocketState::Connecting { to, until } = self.network.sockets[socket].state else { return };
        if self.network.socket(fd) != Some(socket) {
            return;
        }
        let (from, now) = (self.network.sockets[socket].local, clock::now());
        let (client, server) = (host_of(*from.ip()), host_of(*to.ip()));
        let is_refused = self.network.links.refuses(client, server);
        let is_cut = !is_refused && self.network.links.passes(client, server) != [true; 2];
        if is_cut && now < until {
            // Retry every second, like a SYN retransmission.
            self.network.schedule((now + 1_000_000_000).min(until), Arrival::Attempt(fd, socket));
            return;
        }
        let listener =
            self.open_sockets().find(|(_, other)| other.state == SocketState::Listening && other.local == to);
        let listener = listener.and_then(|(fd, _)| self.network.socket(fd));
        let state = match listener {
            _ if is_cut => SocketState::Failed(libc::ETIMEDOUT),
            Some(listener) if !is_refused => self.establish(fd, socket, listener),
            _ => SocketState::Failed(libc::ECONNREFUSED),
        };
        let socket = &mut self.network.sockets[socket];
        socket.state = state;
        for (epoll, event) in std::mem::take(&mut socket.watched_by) {
            raw::epoll_add(epoll, fd, event);
        }
        self.files_changed = true;
    }

    fn establish(&mut self, fd: c_int, socket: usize, listener: usize) -> SocketState {
        let (from, to) = (self.network.sockets[socket].local, self.network.sockets[listener].local);
        // The simulator's sockets: `near` is connected to the client, and `far` to the listener.
        let near = raw::meet(fd);
        let far = raw::stream_socket(false);
        if raw::connect(far, &to.to_string()) < 0 {
            raw::close(near);
            raw::close(far);
            return SocketState::Failed(libc::ECONNREFUSED);
        }
        let side = |address: SocketAddrV4, wire, silence_max| Side {
            address,
            host: host_of(*address.ip()),
            wire,
            in_flight: VecDeque::new(),
            bytes: 0,
            has_ended: false,
            silence_max,
        };
        let near = side(from, near, self.network.sockets[socket].silence_max);
        self.network.connections.push(Connection { sides: [near, side(to, far, SILENCE_MAX)] });
        let connection = self.network.connections.len() - 1;
        self.network.sockets[listener].backlog.push_back(connection);
        SocketState::Connected(connection, 0)
    }

    fn arrive(&mut self, connection: usize, from: usize) {
        let sides = &self.network.connections[connection].sides;
        let (silence_max, to) = (sides[from].silence_max, sides[1 - from].wire);
        if !self.network.links.passes(sides[0].host, sides[1].host)[from] {
            // `change_links` reschedules the delivery when the link is repaired.
            self.network.schedule(clock::now() + silence_max, Arrival::Silence(connection, from));
            return;
        }
        let side = &mut self.network.connections[connection].sides[from];
        while let Some((at, parcel)) = side.in_flight.front_mut() {
            if *at > clock::now() {
                break;
            }
            self.files_changed = true;
            match parcel {
                Parcel::Bytes(bytes) => {
                    let sent = raw::send(to, bytes);
                    if sent == -libc::EAGAIN as isize {
                        // `received` resumes the delivery once the reader has freed buffer space.
                        break;
                    }
                    let gone = if sent < 0 { bytes.len() } else { sent as usize };
                    side.bytes -= gone;
                    bytes.drain(..gone);
                    if sent < 0 {
                        // The receiver has closed its socket, so close the sender's connection too.
                        raw::shutdown(side.wire, libc::SHUT_RDWR);
                    }
                    if !bytes.is_empty() {
                        continue;
                    }
                }
                Parcel::End => raw::shutdown(to, libc::SHUT_WR),
            }
            side.in_flight.pop_front();
        }
        self.collect(connection, from);
        self.network.connections[connection].close_if_finished();
    }

    /// Handles a retransmission timeout: closes one side of a connection if its link is still broken.
    fn time_out(&mut self, connection: usize, side: usize) {
        let sides = &mut self.network.connections[connection].sides;
        let hosts = (sides[0].host, sides[1].host);
        if self.network.links.passes(hosts.0, hosts.1) != [true; 2] {
            raw::shutdown(self.network.connections[connection].sides[side].wire, libc::SHUT_RDWR);
            self.files_changed = true;
        }
    }

    /// Changes the links. On each affected connection, resumes delivery or starts the retransmission timeout.
    pub(crate) fn change_links(&mut self, change: impl FnOnce(&mut Links)) {
        let before = self.network.links.clone();
        change(&mut self.network.links);
        for connection in 0..self.network.connections.len() {
            let sides = &self.network.connections[connection].sides;
            let (client, server) = (sides[0].host, sides[1].host);
            let passes = self.network.links.passes(client, server);
            if sides[0].wire < 0 || passes == before.passes(client, server) {
                continue;
            }
            let mut timeouts = [sides[0].silence_max, sides[1].silence_max];
            if self.network.links.refuses(client, server) {
                timeouts[0] = 0;
            }
            for side in 0..2 {
                if passes[side] {
                    self.network.schedule(clock::now(), Arrival::Parcel(connection, side));
                }
                if passes != [true; 2] {
                    self.network.schedule(clock::now() + timeouts[side], Arrival::Silence(connection, side));
                }
            }
        }
    }

    /// Whether a process is running or paused.
    pub(crate) fn is_alive(&self, process: usize) -> bool {
        !matches!(self.processes[process].state, ProcessState::Ended(_))
    }
}
