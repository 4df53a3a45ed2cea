//! A TCP proxy that adds latency, for hosts without `netem`.
//!
//! Each chunk is forwarded half a round trip after it was read, while later chunks are already being read.
//! The proxy has its own thread, so the caller's load does not queue ahead of it. It sleeps on `timerfd`s,
//! which have no timer slack; Tokio's timers round up to a millisecond.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

const CHUNK_BYTES: usize = 16 << 10;
/// Chunks in transit per connection and direction. Beyond this, TCP's flow control blocks the sender.
const CHUNKS_MAX: usize = 1024;

/// A running proxy. Dropping it closes its listener and connections.
pub struct DelayProxy {
    address: String,
    route: Arc<Route>,
    _stop: oneshot::Sender<()>,
}

struct Route {
    upstream: String,
    one_way: Duration,
    marker: Option<String>,
    /// 0 means unlimited.
    bytes_per_s: AtomicU64,
}

impl DelayProxy {
    /// Listens on a loopback port, and adds `round_trip` to every connection to `upstream`.
    pub fn start(upstream: &str, round_trip: Duration) -> io::Result<DelayProxy> {
        DelayProxy::spawn(upstream, round_trip, None)
    }

    /// Delays only connections whose first chunk from the client contains `marker`, such as an HTTP header
    /// that names the sender. Other connections are forwarded at once.
    pub fn selective(upstream: &str, round_trip: Duration, marker: &str) -> io::Result<DelayProxy> {
        DelayProxy::spawn(upstream, round_trip, Some(marker.into()))
    }

    fn spawn(upstream: &str, round_trip: Duration, marker: Option<String>) -> io::Result<DelayProxy> {
        let route = Arc::new(Route {
            upstream: upstream.into(),
            one_way: round_trip / 2,
            marker,
            bytes_per_s: 0.into(),
        });
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?.to_string();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let (stop, stopped) = oneshot::channel();
        runtime.spawn(accept(listener, route.clone()));
        std::thread::Builder::new().name("delay-proxy".into()).spawn(move || runtime.block_on(stopped))?;
        Ok(DelayProxy { address, route, _stop: stop })
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Limits each direction of each connection separately. `None` removes the limit.
    pub fn limit_bandwidth(&self, bytes_per_s: Option<u64>) {
        self.route.bytes_per_s.store(bytes_per_s.map_or(0, |limit| limit.max(1)), Ordering::Relaxed);
    }
}

/// An error closes the listener or connection that it occurred on, which the clients report.
async fn accept(listener: std::net::TcpListener, route: Arc<Route>) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        tokio::spawn(relay(listener.accept().await?.0, route.clone()));
    }
}

async fn relay(mut client: TcpStream, route: Arc<Route>) -> io::Result<()> {
    let mut delay = route.one_way;
    if let Some(marker) = &route.marker {
        let mut first = vec![0; CHUNK_BYTES];
        let bytes = client.peek(&mut first).await?;
        if !String::from_utf8_lossy(&first[..bytes]).contains(marker) {
            delay = Duration::ZERO;
        }
    }
    let mut server = TcpStream::connect(&route.upstream).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(
        forward(from_client, to_server, delay, &route.bytes_per_s),
        forward(from_server, to_client, delay, &route.bytes_per_s),
    )?;
    Ok(())
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
    bytes_per_s: &AtomicU64,
) -> io::Result<()> {
    let mut timer = Timer::new()?;
    let mut buffer = vec![0; CHUNK_BYTES];
    // An empty chunk is the end of the stream.
    let mut in_transit = VecDeque::<(Instant, Vec<u8>)>::new();
    let (mut is_open, mut transmitted) = (true, Instant::now());
    loop {
        tokio::select! {
            biased;
            due = timer.until(in_transit.front().map(|(due, _)| *due)) => {
                due?;
                match in_transit.pop_front() {
                    Some((_, chunk)) if !chunk.is_empty() => to.write_all(&chunk).await?,
                    _ => return to.shutdown().await,
                }
            }
            bytes = from.read(&mut buffer), if is_open && in_transit.len() < CHUNKS_MAX => {
                let bytes = bytes?;
                is_open = bytes > 0;
                let nanos = (bytes as u64 * 1_000_000_000).checked_div(bytes_per_s.load(Ordering::Relaxed));
                transmitted = transmitted.max(Instant::now()) + Duration::from_nanos(nanos.unwrap_or(0));
                in_transit.push_back((transmitted + delay, buffer[..bytes].to_vec()));
            }
        }
    }
}

struct Timer {
    fd: AsyncFd<OwnedFd>,
    armed_for: Option<Instant>,
}

impl Timer {
    #[allow(
        deprecated,
        reason = "the replacement is unsafe, and an `OwnedFd` that is never replaced is sound"
    )]
    fn new() -> io::Result<Timer> {
        let fd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        Ok(Timer { fd: AsyncFd::with_interest(fd, Interest::READABLE)?, armed_for: None })
    }

    /// Waits until `due`, or forever. Cancel-safe.
    async fn until(&mut self, due: Option<Instant>) -> io::Result<()> {
        let Some(due) = due else { return std::future::pending().await };
        loop {
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            if self.armed_for.replace(due) != Some(due) {
                let it_value = Timespec::try_from(left).map_err(io::Error::other)?;
                let once = Itimerspec { it_interval: Timespec::default(), it_value };
                timerfd_settime(&self.fd, TimerfdTimerFlags::empty(), &once)?;
            }
            // Arming resets the expiration count, so the descriptor is never read.
            self.fd.readable().await?.clear_ready();
        }
    }
}
