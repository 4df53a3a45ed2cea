//! A TCP proxy that injects network faults between nodes: it stalls, throttles, closes or refuses connections.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};

use crate::ports::free_port;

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

/// A fault on the connections of one process. See [`Proxy::block`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Block {
    /// Like [`Mode::Cut`].
    Cut,
    /// Like [`Mode::Held`].
    Held,
    /// Holds the data that the process sends.
    HeldToUpstream,
    /// Holds the data that the process would receive.
    HeldFromUpstream,
}

/// What a proxy does to its connections.
#[derive(Clone)]
struct Rules {
    mode: Mode,
    /// By process id. `None` matches every process.
    blocks: Vec<(Option<u32>, Block)>,
}

impl Rules {
    fn new(mode: Mode) -> Rules {
        let blocks = match mode {
            Mode::HeldOf(pid) => vec![(Some(pid), Block::Held)],
            Mode::CutOf(pid) => vec![(Some(pid), Block::Cut)],
            // With `Refused`, `serve` closes the connections together with the listener.
            Mode::Held | Mode::Refused => vec![(None, Block::Held)],
            Mode::Cut => vec![(None, Block::Cut)],
            _ => Vec::new(),
        };
        Rules { mode, blocks }
    }

    fn has(&self, any_of: &[Block]) -> bool {
        self.blocks.iter().any(|(_, block)| any_of.contains(block))
    }
}

/// A running proxy. Dropping it closes its listener and connections.
pub struct Proxy {
    address: String,
    rules: Arc<watch::Sender<Rules>>,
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
        let rules = Arc::new(watch::Sender::new(Rules::new(Mode::Open)));
        let accepted = Arc::new(AtomicUsize::new(0));
        let task = tokio::spawn(serve(
            listener,
            address.clone(),
            upstream.to_owned(),
            rules.clone(),
            accepted.clone(),
        ));
        Proxy { address, rules, accepted, task }
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets the mode, for both existing and new connections. Ends every [`Block`].
    pub fn set(&self, mode: Mode) {
        self.rules.send_replace(Rules::new(mode));
    }

    /// Adds a fault on the existing and new connections of the local process `pid`, until the next [`Proxy::set`].
    pub fn block(&self, pid: u32, block: Block) {
        self.rules.send_modify(|rules| rules.blocks.push((Some(pid), block)));
    }

    /// Like [`Proxy::block`], for every process. It also covers a connection that is closed before its owner is known.
    pub fn block_all(&self, block: Block) {
        self.rules.send_modify(|rules| rules.blocks.push((None, block)));
    }

    /// The current mode.
    pub fn mode(&self) -> Mode {
        self.rules.borrow().mode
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
    rules: Arc<watch::Sender<Rules>>,
    accepted: Arc<AtomicUsize>,
) {
    let mut changes = rules.subscribe();
    loop {
        let refused = async { changes.wait_for(|rules| rules.mode == Mode::Refused).await.is_ok() };
        tokio::select! {
            () = accept(&listener, &upstream, &rules, &accepted) => return,
            refused = refused => if !refused { return },
        }
        drop(listener);
        if changes.wait_for(|rules| rules.mode != Mode::Refused).await.is_err() {
            return;
        }
        listener = TcpListener::bind(&address).await.expect("the port is still free");
    }
}

/// Takes connections and carries them; dropped, it closes all of them.
async fn accept(
    listener: &TcpListener,
    upstream: &str,
    rules: &watch::Sender<Rules>,
    accepted: &AtomicUsize,
) {
    let mut connections = JoinSet::new();
    while let Ok((downstream, _)) = listener.accept().await {
        let number = accepted.fetch_add(1, Ordering::Relaxed);
        connections.spawn(forward(downstream, upstream.to_owned(), number, rules.subscribe()));
        while connections.try_join_next().is_some() {}
    }
}

/// Carries one connection until either side ends it or the network is cut.
async fn forward(downstream: TcpStream, upstream: String, number: usize, rules: watch::Receiver<Rules>) {
    let (Ok(from), Ok(to)) = (downstream.peer_addr(), downstream.local_addr()) else { return };
    let owner = Owner { ports: [from.port(), to.port()], known: Mutex::default() };
    let up_held = |rules: &Rules, _: u64| rules.has(&[Block::Cut, Block::Held, Block::HeldToUpstream]);
    let down_held = |rules: &Rules, carried: u64| {
        let is_held = match rules.mode {
            Mode::HeldFromUpstream(held) => held == number,
            Mode::HeldAfter(bytes) => carried >= bytes,
            _ => false,
        };
        is_held || rules.has(&[Block::Cut, Block::Held, Block::HeldFromUpstream])
    };
    let mut cut = rules.clone();
    let carry = async {
        let mut passing = rules.clone();
        owner.wait_for(&mut passing, |rules| !up_held(rules, 0)).await;
        let upstream = TcpStream::connect(&upstream).await?;
        downstream.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let (from_downstream, to_downstream) = downstream.into_split();
        let (from_upstream, to_upstream) = upstream.into_split();
        tokio::select! {
            end = pump(from_downstream, to_upstream, &owner, rules.clone(), up_held, false) => end,
            end = pump(from_upstream, to_downstream, &owner, rules.clone(), down_held, true) => end,
        }
    };
    let is_cut = |rules: &Rules| rules.has(&[Block::Cut]);
    tokio::select! {
        // How a connection ends is its nodes' business.
        _ = carry => {}
        () = owner.wait_for(&mut cut, is_cut) => {}
    }
}

/// Finds out whether a blocked process has opened a connection.
struct Owner {
    /// At its end of the connection and at ours: several connections, also some that are over, may have the same port at one end.
    ports: [u16; 2],
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    socket: Option<String>,
    is_owner: BTreeMap<u32, bool>,
}

impl Owner {
    /// Waits until the rules that apply to this connection meet `condition`, or the proxy is dropped.
    async fn wait_for(&self, rules: &mut watch::Receiver<Rules>, condition: impl Fn(&Rules) -> bool) {
        loop {
            let mut own = rules.borrow_and_update().clone();
            for (pid, block) in std::mem::take(&mut own.blocks) {
                if self.is(pid).await {
                    own.blocks.push((pid, block));
                }
            }
            if condition(&own) || rules.changed().await.is_err() {
                return;
            }
        }
    }

    async fn is(&self, pid: Option<u32>) -> bool {
        let Some(pid) = pid else { return true };
        let mut known = self.known.lock().await;
        if let Some(is_owner) = known.is_owner.get(&pid) {
            return *is_owner;
        }
        let (ports, socket) = (self.ports, known.socket.take());
        // On a busy machine, reading /proc takes long enough to stall every proxy on the runtime.
        let lookup = spawn_blocking(move || {
            let socket = socket.or_else(|| socket_on(ports));
            (socket.as_ref().is_some_and(|socket| has_open(pid, socket)), socket)
        });
        let (is_owner, socket) = lookup.await.unwrap_or_default();
        known.socket = socket;
        known.is_owner.insert(pid, is_owner);
        is_owner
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

fn has_open(pid: u32, socket: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.flat_map(|file| fs::read_link(file.path())).any(|target| target == Path::new(socket))
}

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    owner: &Owner,
    mut rules: watch::Receiver<Rules>,
    is_held: impl Fn(&Rules, u64) -> bool,
    is_down: bool,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    let mut carried = 0;
    loop {
        let read = from.read(&mut buffer).await;
        // A black hole also hides a reset and the end of the stream.
        owner.wait_for(&mut rules, |rules| !is_held(rules, carried)).await;
        let read = read?;
        if read == 0 {
            return Ok(());
        }
        let slow = match rules.borrow().mode {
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

#[cfg(test)]
mod tests {
    use super::*;

    async fn connected() -> (Proxy, TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::start(&listener.local_addr().unwrap().to_string()).await;
        let client = TcpStream::connect(proxy.address()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (proxy, client, server)
    }

    async fn passes(from: &mut TcpStream, to: &mut TcpStream) {
        from.write_u8(1).await.unwrap();
        assert_eq!(to.read_u8().await.unwrap(), 1);
    }

    #[tokio::test]
    async fn closing_a_connection_discards_its_held_data() {
        // `select!` polls its branches in random order.
        for mode in [Mode::Cut, Mode::Refused].repeat(10) {
            let (proxy, mut client, mut server) = connected().await;
            proxy.block_all(Block::HeldToUpstream);
            client.write_u8(2).await.unwrap();
            passes(&mut server, &mut client).await;
            proxy.set(mode);
            assert!(server.read_u8().await.is_err(), "{mode:?}");
        }
    }

    #[tokio::test]
    async fn a_one_way_block_holds_one_direction_of_one_process_until_the_mode_is_set() {
        for block in [Block::HeldToUpstream, Block::HeldFromUpstream] {
            let (proxy, client, server) = connected().await;
            let (mut sender, mut receiver) =
                if block == Block::HeldToUpstream { (client, server) } else { (server, client) };
            // No process has this id.
            proxy.block(u32::MAX, Block::Cut);
            passes(&mut sender, &mut receiver).await;

            proxy.block(std::process::id(), block);
            sender.write_u8(2).await.unwrap();
            for _ in 0..10 {
                passes(&mut receiver, &mut sender).await;
            }
            assert_eq!(receiver.try_read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            proxy.set(Mode::Open);
            assert_eq!(receiver.read_u8().await.unwrap(), 2);
        }
    }
}
