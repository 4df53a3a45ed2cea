//! A TCP proxy that injects network faults between nodes: it stalls, throttles, closes or refuses connections.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::cluster::free_port;

/// The state of the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// All traffic passes.
    Open,
    /// A black hole: nothing passes, and nothing is refused. Held data is delivered when the proxy reopens.
    Held,
    /// Holds data from the upstream on the connection with this index, counted from 0. Other traffic passes.
    HeldFromUpstream(usize),
    /// Holds data from the upstream after about this many bytes on each connection. Other traffic passes.
    HeldAfter(u64),
    /// Limits data from the upstream to this many bytes per second on each connection. Other traffic is not delayed.
    SlowFromUpstream(u32),
    /// Closes all connections, and new ones as soon as they are accepted.
    Cut,
    /// Closes the listener and all connections, like a running host whose node is down.
    Refused,
    /// Like [`Mode::Held`], for the connections of the local process with this id.
    HeldOf(u32),
    /// Like [`Mode::Cut`], for the connections of the local process with this id.
    CutOf(u32),
}

/// A running proxy. Dropping it closes its listener and connections.
pub struct Proxy {
    address: String,
    mode: Arc<watch::Sender<Mode>>,
    accepted: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Proxy {
    /// Listens on a free loopback port, and forwards each connection to `upstream`.
    pub async fn start(upstream: &str) -> Proxy {
        let address = format!("127.0.0.1:{}", free_port());
        let listener = TcpListener::bind(&address).await.expect("the port was free");
        let mode = Arc::new(watch::Sender::new(Mode::Open));
        let accepted = Arc::new(AtomicUsize::new(0));
        let task = tokio::spawn(serve(
            listener,
            address.clone(),
            upstream.to_owned(),
            mode.clone(),
            accepted.clone(),
        ));
        Proxy { address, mode, accepted, task }
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets the mode, for both existing and new connections.
    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    /// The current mode.
    pub fn mode(&self) -> Mode {
        *self.mode.borrow()
    }

    /// Connections accepted so far.
    pub fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }
}

async fn serve(
    mut listener: TcpListener,
    address: String,
    upstream: String,
    mode: Arc<watch::Sender<Mode>>,
    accepted: Arc<AtomicUsize>,
) {
    let mut changes = mode.subscribe();
    loop {
        let refused = async { changes.wait_for(|mode| *mode == Mode::Refused).await.is_ok() };
        tokio::select! {
            () = accept(&listener, &upstream, &mode, &accepted) => return,
            refused = refused => if !refused { return },
        }
        drop(listener);
        if changes.wait_for(|mode| *mode != Mode::Refused).await.is_err() {
            return;
        }
        listener = TcpListener::bind(&address).await.expect("the port is still free");
    }
}

/// Takes connections and carries them; dropped, it closes all of them.
async fn accept(listener: &TcpListener, upstream: &str, mode: &watch::Sender<Mode>, accepted: &AtomicUsize) {
    let mut connections = JoinSet::new();
    while let Ok((downstream, _)) = listener.accept().await {
        let number = accepted.fetch_add(1, Ordering::Relaxed);
        connections.spawn(forward(downstream, upstream.to_owned(), number, mode.subscribe()));
        while connections.try_join_next().is_some() {}
    }
}

/// Carries one connection until either side ends it or the network is cut.
async fn forward(downstream: TcpStream, upstream: String, number: usize, mode: watch::Receiver<Mode>) {
    let (Ok(from), Ok(to)) = (downstream.peer_addr(), downstream.local_addr()) else { return };
    let owner = Arc::new(Owner { ports: [from.port(), to.port()], pid: OnceLock::new() });
    let up_held = {
        let owner = owner.clone();
        move |mode: Mode, _: u64| match mode {
            Mode::Held => true,
            Mode::HeldOf(pid) => owner.is(pid),
            _ => false,
        }
    };
    let down_held = {
        let up_held = up_held.clone();
        move |mode: Mode, carried: u64| match mode {
            Mode::HeldFromUpstream(held) => held == number,
            Mode::HeldAfter(bytes) => carried >= bytes,
            _ => up_held(mode, carried),
        }
    };
    let mut cut = mode.clone();
    let carry = async {
        let mut passing = mode.clone();
        let _ = passing.wait_for(|mode| !up_held(*mode, 0)).await;
        let upstream = TcpStream::connect(&upstream).await?;
        downstream.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let (from_downstream, to_downstream) = downstream.into_split();
        let (from_upstream, to_upstream) = upstream.into_split();
        tokio::select! {
            end = pump(from_downstream, to_upstream, mode.clone(), up_held.clone(), false) => end,
            end = pump(from_upstream, to_downstream, mode.clone(), down_held, true) => end,
        }
    };
    let is_cut = |mode: &Mode| match *mode {
        Mode::Cut => true,
        Mode::CutOf(pid) => owner.is(pid),
        _ => false,
    };
    tokio::select! {
        // How a connection ends is its nodes' business.
        _ = carry => {}
        _ = cut.wait_for(is_cut) => {}
    }
}

/// Whose connection it is, found out when it is asked for: the kernel knows.
struct Owner {
    /// At its end of the connection and at ours: several connections, also some that are over, may have the same port at one end.
    ports: [u16; 2],
    pid: OnceLock<Option<u32>>,
}

impl Owner {
    fn is(&self, pid: u32) -> bool {
        // One that has ended in the meantime is nobody's.
        *self.pid.get_or_init(|| socket_on(self.ports).and_then(|socket| process_with(&socket))) == Some(pid)
    }
}

/// The IPv4 socket between these ports, the local one first, as `/proc/<process>/fd` names it.
fn socket_on(ports: [u16; 2]) -> Option<String> {
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().skip(1).find_map(|line| {
        let mut columns = line.split_whitespace();
        let mut port = |nth| u16::from_str_radix(columns.nth(nth)?.rsplit_once(':')?.1, 16).ok();
        let found = [port(1)?, port(0)?];
        let inode = columns.nth(6)?;
        (found == ports).then(|| format!("socket:[{inode}]"))
    })
}

/// The process that has that socket open, among those that may be looked at.
fn process_with(socket: &str) -> Option<u32> {
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    ids.find(|id| {
        let files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        files.flat_map(|file| fs::read_link(file.path())).any(|target| target == Path::new(socket))
    })
}

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut mode: watch::Receiver<Mode>,
    is_held: impl Fn(Mode, u64) -> bool,
    is_down: bool,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    let mut carried = 0;
    loop {
        let read = from.read(&mut buffer).await;
        // A black hole also hides a reset and the end of the stream.
        let _ = mode.wait_for(|mode| !is_held(*mode, carried)).await;
        let read = read?;
        if read == 0 {
            return Ok(());
        }
        let slow = match *mode.borrow() {
            Mode::SlowFromUpstream(rate) if is_down => Some(rate),
            _ => None,
        };
        match slow {
            None => to.write_all(&buffer[..read]).await?,
            // In so small pieces that nobody takes the connection for dead.
            Some(rate) => {
                for piece in buffer[..read].chunks(rate as usize / 50) {
                    to.write_all(piece).await?;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        carried += read as u64;
    }
}
