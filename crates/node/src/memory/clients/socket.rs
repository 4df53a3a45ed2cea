//! Caps and charges the kernel's buffers for a client's socket. They count toward a cgroup v2 limit.
#![allow(unsafe_code)]

use std::future::poll_fn;
use std::io;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Once;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};
use tracing::warn;

use super::ledger::{INCLUDED_BYTES, Use};
use super::{Account, BufferCharge, UNREAD_MAX};

/// The bounds of the cap on a socket's unsent bytes. Bytes in transit are not capped, so a long link stays full.
const UNSENT_BYTES: RangeInclusive<u64> = 16 << 10..=4 << 20;
/// What a TLS stream can hold while its socket is full.
const TLS_BYTES: u64 = 64 << 10;
/// The bounds of the time between two measurements of a backlog. It grows while the client does not read.
const INTERVAL: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(1);

/// Follows one socket's backlog. Drop it before the socket.
///
/// Invariant: the charge covers the send queue, except for about 16 KiB. While there is a backlog, it also
/// covers the receive queue, because the connection may then leave requests unread.
pub struct SocketMeter {
    socket: RawFd,
    is_encrypted: bool,
    charge: BufferCharge,
    /// The bytes written since the last measurement.
    unmeasured: u64,
    /// The memory of the send queue at that measurement.
    queued: u64,
    progress_at: Instant,
    /// The next measurement. It is set whenever there is a charge.
    timer: Option<Pin<Box<Sleep>>>,
}

impl SocketMeter {
    /// Caps the socket's send queue, in proportion to the memory for clients.
    pub fn new(socket: &TcpStream, is_encrypted: bool, account: &Account) -> SocketMeter {
        let cap = (account.0.memory.plan().buffers / 1024).clamp(*UNSENT_BYTES.start(), *UNSENT_BYTES.end());
        // If a sandbox lacks this option, the backlog is larger but still charged.
        if let Err(error) = SockRef::from(socket).set_tcp_notsent_lowat(cap as u32) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| warn!(%error, "TCP_NOTSENT_LOWAT unavailable; send queues are not capped"));
        }
        SocketMeter {
            socket: socket.as_raw_fd(),
            is_encrypted,
            charge: account.charge(),
            unmeasured: 0,
            queued: 0,
            progress_at: Instant::now(),
            timer: None,
        }
    }

    /// Call it after each write, and then poll [`SocketMeter::stalled`] whenever the connection waits.
    #[inline]
    pub fn wrote(&mut self, bytes: usize) {
        self.unmeasured += bytes as u64;
        if self.unmeasured > INCLUDED_BYTES {
            self.measure();
        }
    }

    /// Whether [`SocketMeter::stalled`] has anything to do.
    #[inline]
    pub fn has_backlog(&self) -> bool {
        self.timer.is_some()
    }

    /// Keeps the charge current. Completes if memory is short and the client has stopped reading. Cancel-safe.
    pub fn stalled(&mut self) -> impl Future<Output = io::Error> {
        poll_fn(|cx| self.poll_stalled(cx))
    }

    /// Polls [`SocketMeter::stalled`].
    pub fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while let Some(timer) = &mut self.timer {
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
            self.measure();
            let memory = &self.charge.account.0.memory;
            if self.is_stalled() && memory.0.buffered.load(Relaxed) > memory.ledger().limit(Use::Large) {
                warn!(
                    bytes = self.queued,
                    "memory for clients exhausted; closing a connection that does not read"
                );
                return Poll::Ready(io::ErrorKind::OutOfMemory.into());
            }
        }
        Poll::Pending
    }

    fn is_stalled(&self) -> bool {
        self.has_backlog() && self.progress_at.elapsed() >= UNREAD_MAX
    }

    fn measure(&mut self) {
        let ((queued, received), has_written) = (self.queues(), self.unmeasured > 0);
        if has_written || queued < self.queued {
            self.progress_at = Instant::now();
        }
        (self.queued, self.unmeasured) = (queued, 0);
        if queued <= INCLUDED_BYTES {
            return self.set(0);
        }
        // Right after a write, the connection is about to read what it has received.
        let unread = if has_written { 0 } else { received };
        self.set(queued + unread + if self.is_encrypted { queued.min(TLS_BYTES) } else { 0 });
        let interval = || self.progress_at.elapsed().clamp(*INTERVAL.start(), *INTERVAL.end());
        self.timer.get_or_insert_with(|| Box::pin(sleep(interval())));
    }

    fn set(&mut self, bytes: u64) {
        if bytes != self.charge.bytes {
            let account = &self.charge.account.0;
            account.has_backlog.store(bytes > 0, Relaxed);
            account.memory.0.in_kernel.fetch_add(bytes.wrapping_sub(self.charge.bytes), Relaxed);
            self.charge.set(bytes);
        }
    }

    /// The memory of the send queue and of the receive queue; zeros if the kernel does not report them.
    fn queues(&self) -> (u64, u64) {
        let mut info = [0_u32; libc::SK_MEMINFO_WMEM_QUEUED as usize + 1];
        let mut bytes = size_of_val(&info) as libc::socklen_t;
        // SAFETY: both pointers are valid during the call, and the kernel writes at most `bytes` to `info`.
        let result = unsafe {
            libc::getsockopt(
                self.socket,
                libc::SOL_SOCKET,
                libc::SO_MEMINFO,
                info.as_mut_ptr().cast(),
                &raw mut bytes,
            )
        };
        if result != 0 {
            static WARNED: Once = Once::new();
            let error = io::Error::last_os_error();
            WARNED.call_once(|| warn!(%error, "SO_MEMINFO unavailable; socket buffers are not charged"));
        }
        (
            info[libc::SK_MEMINFO_WMEM_QUEUED as usize].into(),
            info[libc::SK_MEMINFO_RMEM_ALLOC as usize].into(),
        )
    }
}

impl Drop for SocketMeter {
    fn drop(&mut self) {
        // A closed socket keeps its send queue for minutes, without a charge. A reset frees it at once.
        if self.charge.bytes > 0
            && self.charge.account.is_short()
            && self.progress_at.elapsed() >= super::GRACE
        {
            let reset = libc::linger { l_onoff: 1, l_linger: 0 };
            let (value, bytes) = ((&raw const reset).cast(), size_of_val(&reset) as libc::socklen_t);
            // SAFETY: `value` is valid for reading `bytes` during the call.
            unsafe { libc::setsockopt(self.socket, libc::SOL_SOCKET, libc::SO_LINGER, value, bytes) };
        }
        self.set(0);
    }
}
