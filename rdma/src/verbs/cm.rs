//! Owned wrappers for the connection manager's objects: an id and its event channel.
//!
//! Every event is acknowledged as soon as it is copied, because destroying or migrating an id waits for that.
#![allow(unsafe_code)]

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr::{self, NonNull};
use std::time::Duration;

use rdma_sys::*;
use rustix::fs::OFlags;
use socket2::SockAddr;

use super::fork;
use super::timeouts::RETRIES;

/// The maximum private data of a connection request, on both InfiniBand and RoCE.
pub(super) const PRIVATE_BYTES: usize = 56;

/// Options of rdma_cma.h, which the bindings leave out.
const OPTION_ID: i32 = 0;
const OPTION_ID_TOS: i32 = 0;
const OPTION_ID_AFONLY: i32 = 2;
const OPTION_ID_ACK_TIMEOUT: i32 = 3;
const OPTION_IB: i32 = 1;
const OPTION_IB_PATH: i32 = 1;

/// An owned, non-blocking event channel. The pointer is valid until drop.
struct Channel(NonNull<rdma_event_channel>);

// SAFETY: librdmacm does not tie a channel to the thread that created it.
unsafe impl Send for Channel {}
// SAFETY: librdmacm's calls are thread-safe, and Rust code reads only `fd`, which never changes.
unsafe impl Sync for Channel {}

impl Channel {
    fn new() -> io::Result<Channel> {
        // SAFETY: the call has no preconditions, and `non_null` checks its result.
        let channel = Channel(non_null(unsafe { rdma_create_event_channel() })?);
        rustix::fs::fcntl_setfl(&channel, OFlags::NONBLOCK)?;
        Ok(channel)
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the pointer is valid until drop, and the library does not modify the struct after creating it.
        let fd = unsafe { self.0.as_ref() }.fd;
        // SAFETY: only `drop` closes the descriptor, and the result borrows `self`.
        unsafe { BorrowedFd::borrow_raw(fd) }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        // SAFETY: `self` owns the channel, and no id uses it: an `Id` is destroyed before its channel, and `Id::adopt`
        // migrates or destroys the id of each connection request.
        unsafe { rdma_destroy_event_channel(self.0.as_ptr()) }
    }
}

/// An rdma_cm event.
pub(super) enum Event {
    /// The address was resolved to a local device.
    AddressResolved,
    RouteResolved,
    Request(Incoming),
    Established,
    Disconnected,
    DeviceRemoved,
    /// A bond has failed over, so the address may belong to another device now.
    AddressChanged,
    /// Resolving, connecting or adopting a request's id failed.
    Failed(io::Error),
    /// An event that callers ignore.
    Other,
}

/// A peer's connection request. Dropping the id rejects it.
pub(super) struct Incoming {
    pub(super) id: Id,
    pub(super) private: [u8; PRIVATE_BYTES],
    /// The depths that the peer proposes, from this side's point of view.
    pub(super) depth: ReadDepth,
}

/// How many reads one connection can have in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadDepth {
    /// The peer's reads of this side: `responder_resources`.
    pub(super) theirs: u8,
    /// This side's reads of the peer: `initiator_depth`.
    pub(super) ours: u8,
}

/// One end of a connection, or a listener. It owns the `rdma_cm_id`, which is valid until drop.
pub(super) struct Id {
    id: NonNull<rdma_cm_id>,
    // Destroyed after the id.
    channel: Channel,
}

// SAFETY: librdmacm does not tie an id to the thread that created it.
unsafe impl Send for Id {}
// SAFETY: the fields that Rust code reads (device, port, address, path and queue pair) are written during setup, which
// one thread completes before it shares the id. Only `qp` changes later, when the `QueuePair` is dropped. librdmacm
// uses it without a lock, so that drop must not overlap `disconnect`, or an `event` that reports a rejection.
unsafe impl Sync for Id {}

impl Id {
    /// Errors: `EOPNOTSUPP` where librdmacm is missing, `ENODEV` or `ENOENT` where the kernel has no rdma_cm, and
    /// those of [`fork::claim`].
    pub(super) fn new() -> io::Result<Id> {
        fork::claim()?;
        let channel = Channel::new()?;
        let mut id = ptr::null_mut();
        // SAFETY: `id` is writable. The channel is valid, and the returned `Id` drops it only after destroying the id.
        check(unsafe {
            rdma_create_id(channel.0.as_ptr(), &mut id, ptr::null_mut(), rdma_port_space::RDMA_PS_TCP)
        })?;
        Ok(Id { id: non_null(id)?, channel })
    }

    pub(super) fn as_ptr(&self) -> *mut rdma_cm_id {
        self.id.as_ptr()
    }

    /// The context of the device to which the id is bound. It stays open as long as the id lives.
    ///
    /// Errors: `ENODEV` if it is bound to none.
    pub(super) fn context(&self) -> io::Result<NonNull<ibv_context>> {
        // SAFETY: the id is valid. The library sets `verbs` once, during setup, so no write races with this read.
        let context = unsafe { (*self.id.as_ptr()).verbs };
        NonNull::new(context).ok_or_else(|| rustix::io::Errno::NODEV.into())
    }

    /// The number of the device port it is bound to, or 0.
    pub(super) fn port(&self) -> u8 {
        // SAFETY: the id is alive, and the field is set together with the context.
        unsafe { (*self.id.as_ptr()).port_num }
    }

    pub(super) fn bind(&self, address: SocketAddr) -> io::Result<()> {
        let address = SockAddr::from(address);
        // SAFETY: the id is valid. `address` is a complete socket address of its family, and the call only reads it.
        check(unsafe { rdma_bind_addr(self.as_ptr(), address.as_ptr().cast_mut().cast()) })
    }

    /// The local address.
    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        // SAFETY: the id is valid, and the library does not change its source address once it is bound.
        let bound = unsafe { &(*self.id.as_ptr()).route.addr.src_addr_union };
        let copy = |storage: *mut _, _: *mut _| {
            // SAFETY: the union and `storage` both have the size and alignment of a `sockaddr_storage`. `storage` is a
            // local of `try_init`, so they do not overlap.
            unsafe { ptr::copy_nonoverlapping(ptr::from_ref(bound).cast(), storage, 1) };
            Ok(())
        };
        // SAFETY: `copy` initializes all of the storage, including the family. The length stays that of the storage.
        let ((), address) = unsafe { SockAddr::try_init(copy) }?;
        address.as_socket().ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }

    pub(super) fn listen(&self, backlog: usize) -> io::Result<()> {
        // SAFETY: `self` owns the id, and the call takes no other pointer.
        check(unsafe { rdma_listen(self.as_ptr(), backlog as i32) })
    }

    /// Starts to resolve `to` to a local device. An event reports the result.
    pub(super) fn resolve_address(
        &self,
        to: SocketAddr,
        from: Option<SocketAddr>,
        timeout: Duration,
    ) -> io::Result<()> {
        let (to, from) = (SockAddr::from(to), from.map(SockAddr::from));
        let from = from.as_ref().map_or(ptr::null_mut(), |from| from.as_ptr().cast_mut().cast());
        // SAFETY: the id is valid, `to` is a socket address, and `from` is one or null. Both outlive the call, which
        // only reads them.
        check(unsafe {
            rdma_resolve_addr(self.as_ptr(), from, to.as_ptr().cast_mut().cast(), millis(timeout))
        })
    }

    /// Starts to resolve the route. An event reports the result.
    pub(super) fn resolve_route(&self, timeout: Duration) -> io::Result<()> {
        // SAFETY: `self` owns the id, and the call takes no other pointer.
        check(unsafe { rdma_resolve_route(self.as_ptr(), millis(timeout)) })
    }

    /// Sets the time until the NIC retransmits to 4.096 µs · 2^`exponent`. Call it before connecting.
    pub(super) fn set_ack_timeout(&self, exponent: u8) -> io::Result<()> {
        self.set_option(OPTION_ID, OPTION_ID_ACK_TIMEOUT, &exponent)
    }

    /// Sets the type of service. The kernel reads it only when it resolves the route.
    pub(super) fn set_tos(&self, tos: u8) -> io::Result<()> {
        self.set_option(OPTION_ID, OPTION_ID_TOS, &tos)
    }

    /// Lets `::` accept IPv4 too, whatever `net.ipv6.bindv6only` says. Call it before binding.
    pub(super) fn set_dual_stack(&self) -> io::Result<()> {
        self.set_option(OPTION_ID, OPTION_ID_AFONLY, &0_i32)
    }

    /// Sets the path, in place of [`Id::resolve_route`]. An event reports the result.
    pub(super) fn set_path(&self, path: &ibv_path_data) -> io::Result<()> {
        self.set_option(OPTION_IB, OPTION_IB_PATH, path)
    }

    fn set_option<T>(&self, level: i32, option: i32, value: &T) -> io::Result<()> {
        // SAFETY: the id is alive, and the value has the given length. The call only reads it.
        check(unsafe {
            rdma_set_option(
                self.as_ptr(),
                level,
                option,
                ptr::from_ref(value).cast_mut().cast(),
                size_of::<T>(),
            )
        })
    }

    /// The path, once there is one. iWARP has none.
    pub(super) fn path(&self) -> Option<ibv_sa_path_rec> {
        // SAFETY: the id is alive, and its route is set before the event that announces it.
        let path = unsafe { (*self.as_ptr()).route.path_rec };
        // SAFETY: `path` is null or points to a record that the id owns, and `self` keeps the id alive.
        let path = unsafe { path.as_ref() }?;
        Some(ibv_sa_path_rec { ..*path })
    }

    /// Sends a connection request. An event reports the result.
    pub(super) fn connect(&self, private: &[u8; PRIVATE_BYTES], depth: ReadDepth) -> io::Result<()> {
        let mut parameters = parameters(private, depth);
        // SAFETY: the id is valid. `parameters` and the `private` data that it points to outlive the call, which copies
        // them.
        check(unsafe { rdma_connect(self.as_ptr(), &mut parameters) })
    }

    /// Accepts the peer's request. An event reports the result.
    pub(super) fn accept(&self, depth: ReadDepth) -> io::Result<()> {
        let mut parameters = parameters(&[], depth);
        // SAFETY: the id is valid, and the call copies `parameters`, whose private data is empty.
        check(unsafe { rdma_accept(self.as_ptr(), &mut parameters) })
    }

    pub(super) fn disconnect(&self) {
        // An error is expected if the peer has already disconnected.
        // SAFETY: `self` owns the id. The call also uses the id's queue pair, if any. The only caller has run
        // `Queue::close`, which has either destroyed that or keeps it until the link's state is dropped.
        let _ = unsafe { rdma_disconnect(self.as_ptr()) };
    }

    /// The next event, if there is one.
    pub(super) fn event(&self) -> io::Result<Option<Event>> {
        let mut event = ptr::null_mut();
        // SAFETY: `self` owns the channel, and `event` is writable.
        match check(unsafe { rdma_get_cm_event(self.channel.0.as_ptr(), &mut event) }) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            other => other?,
        }
        let event = non_null(event)?;
        // SAFETY: the event is valid until `rdma_ack_cm_event` below, and this reference is not used after that.
        let fields = unsafe { event.as_ref() };
        let (kind, status, id) = (fields.event, fields.status, fields.id);
        let request = (kind == rdma_cm_event_type::RDMA_CM_EVENT_CONNECT_REQUEST).then(|| {
            // SAFETY: a connection request in the TCP port space uses the union's `conn` member.
            let conn = unsafe { &fields.param.conn };
            let mut private = [0; PRIVATE_BYTES];
            let count = usize::from(conn.private_data_len).min(PRIVATE_BYTES);
            if !conn.private_data.is_null() {
                // SAFETY: the source is not null and has `private_data_len` bytes. `count` exceeds neither that nor the
                // length of `private`, a local that cannot overlap it.
                unsafe {
                    ptr::copy_nonoverlapping(conn.private_data.cast(), private.as_mut_ptr(), count);
                }
            }
            (private, ReadDepth { theirs: conn.responder_resources, ours: conn.initiator_depth })
        });
        // SAFETY: the event came from `rdma_get_cm_event`. This frees it, once; only copies are used below.
        check(unsafe { rdma_ack_cm_event(event.as_ptr()) })?;

        use rdma_cm_event_type::*;
        Ok(Some(match kind {
            RDMA_CM_EVENT_ADDR_RESOLVED => Event::AddressResolved,
            RDMA_CM_EVENT_ROUTE_RESOLVED => Event::RouteResolved,
            RDMA_CM_EVENT_ESTABLISHED => Event::Established,
            RDMA_CM_EVENT_DISCONNECTED => Event::Disconnected,
            RDMA_CM_EVENT_DEVICE_REMOVAL => Event::DeviceRemoved,
            RDMA_CM_EVENT_ADDR_CHANGE => Event::AddressChanged,
            RDMA_CM_EVENT_REJECTED => Event::Failed(io::ErrorKind::ConnectionRefused.into()),
            RDMA_CM_EVENT_ADDR_ERROR
            | RDMA_CM_EVENT_ROUTE_ERROR
            | RDMA_CM_EVENT_CONNECT_ERROR
            | RDMA_CM_EVENT_UNREACHABLE => Event::Failed(if status < 0 {
                io::Error::from_raw_os_error(-status)
            } else {
                io::ErrorKind::HostUnreachable.into()
            }),
            RDMA_CM_EVENT_CONNECT_REQUEST => match request {
                Some((private, depth)) => match Id::adopt(id) {
                    Ok(id) => Event::Request(Incoming { id, private, depth }),
                    Err(error) => Event::Failed(error),
                },
                None => Event::Other,
            },
            _ => Event::Other,
        }))
    }

    /// Takes ownership of a connection request's id, and migrates it from the listener's channel to a new one.
    fn adopt(id: *mut rdma_cm_id) -> io::Result<Id> {
        let id = non_null(id)?;
        let channel = Channel::new().inspect_err(|_| {
            // SAFETY: the request event passed ownership of the id to this function, and has been acknowledged.
            unsafe { rdma_destroy_id(id.as_ptr()) };
        })?;
        let id = Id { id, channel };
        // SAFETY: `id` owns both objects and drops the channel last. The id's only event has been acknowledged.
        check(unsafe { rdma_migrate_id(id.as_ptr(), id.channel.0.as_ptr()) })?;
        Ok(id)
    }
}

impl AsFd for Id {
    /// Readable when there is an event.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.channel.as_fd()
    }
}

impl Drop for Id {
    fn drop(&mut self) {
        // SAFETY: `self` owns the id. Its queue pair, domain and completion channel each hold an `Arc<Id>`, so they are
        // already destroyed. `event` has acknowledged every event.
        unsafe { rdma_destroy_id(self.id.as_ptr()) };
    }
}

/// The result points to `private`, which must outlive its use.
fn parameters(private: &[u8], depth: ReadDepth) -> rdma_conn_param {
    rdma_conn_param {
        private_data: private.as_ptr().cast(),
        private_data_len: private.len() as u8,
        responder_resources: depth.theirs,
        initiator_depth: depth.ours,
        flow_control: 1,
        retry_count: RETRIES,
        // Credits guarantee a receive for every doorbell, so receiver-not-ready indicates a bug.
        rnr_retry_count: 0,
        srq: 0,
        qp_num: 0,
    }
}

fn millis(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

/// Converts a librdmacm return code: 0, or -1 with `errno` set.
pub(super) fn check(code: i32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Converts the result of a C constructor: a pointer, or null with `errno` set.
pub(super) fn non_null<T>(pointer: *mut T) -> io::Result<NonNull<T>> {
    NonNull::new(pointer).ok_or_else(io::Error::last_os_error)
}
