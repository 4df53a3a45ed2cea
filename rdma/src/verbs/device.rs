//! What libibverbs reports about devices: their list, attributes and asynchronous events.
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::ptr::NonNull;

use parking_lot::Mutex;
use rdma_sys::*;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::cm::{Id, check, non_null};
use super::device_info::{Device, Gid, GidKind, Port, Unavailable};
use super::fork;

/// This host's devices, at least one of which has an active port. One that cannot be opened is skipped.
///
/// Once a process has listed or used devices, its forked children cannot.
///
/// Errors: [`Unavailable`], for the first missing prerequisite.
pub fn devices() -> Result<Vec<Device>, Unavailable> {
    fork::claim_devices()?;
    let list = List::get()?;
    if let Err(error) = Id::new() {
        return Err(match Errno::from_io_error(&error) {
            Some(Errno::OPNOTSUPP) => Unavailable::Library("librdmacm.so.1"),
            _ => Unavailable::ConnectionManager(error),
        });
    }
    if list.count == 0 {
        return Err(Unavailable::NoDevice);
    }
    let (mut devices, mut skipped) = (Vec::new(), Vec::new());
    for i in 0..list.count {
        match list.device(i) {
            Ok(device) => devices.push(device),
            Err(error) => skipped.push(error),
        }
    }
    if devices.iter().flat_map(|device| &device.ports).any(|port| port.active) {
        warn_once(&skipped);
        Ok(devices)
    } else {
        Err(skipped.into_iter().next().unwrap_or(Unavailable::NoActivePort(devices)))
    }
}

/// Keeps a later `fork` from separating this process's queues from the NIC, as copy-on-write does before Linux 5.9.
/// It affects the whole process, and must precede its first use of a device.
pub fn protect_from_forks() {
    static IS_DONE: Mutex<bool> = Mutex::new(false);
    if fork::is_inherited() {
        return;
    }
    let mut is_done = IS_DONE.lock();
    // SAFETY: the call has no preconditions. Without it, an older library reports `IBV_FORK_DISABLED`.
    if std::mem::replace(&mut *is_done, true) || unsafe { ibv_is_fork_initialized() } != IBV_FORK_DISABLED {
        return;
    }
    // SAFETY: the call has no preconditions, and the lock keeps two from overlapping.
    if let Err(error) = errno(unsafe { ibv_fork_init() })
        && Errno::from_io_error(&error) != Some(Errno::OPNOTSUPP)
    {
        tracing::warn!(%error, "RDMA is not protected from fork; set RDMAV_FORK_SAFE=1");
    }
}

/// Makes every later `fork` call `handler` in the child.
pub(super) fn call_in_forked_children(handler: extern "C" fn()) -> io::Result<()> {
    // SAFETY: the only handler just stores to an atomic, which is allowed in the child of a multithreaded process.
    errno(unsafe { libc::pthread_atfork(None, None, Some(handler)) })
}

/// Logs the failures that the previous listing did not have. Nodes list the devices repeatedly.
fn warn_once(skipped: &[Unavailable]) {
    static LOGGED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let (mut logged, errors) = (LOGGED.lock(), Vec::from_iter(skipped.iter().map(ToString::to_string)));
    for error in errors.iter().filter(|error| !logged.contains(error)) {
        tracing::warn!(error, "skipping an RDMA device");
    }
    *logged = errors;
}

/// The name of the device to which `id` is bound.
pub(super) fn bound_device(id: &Id) -> io::Result<String> {
    // SAFETY: the context is open as long as the id lives, and the field does not change.
    let device = unsafe { (*id.context()?.as_ptr()).device };
    // SAFETY: an open context keeps its device alive.
    Ok(unsafe { name_of(device) })
}

/// Whether `id` is bound to an InfiniBand port.
pub(super) fn is_infiniband(id: &Id) -> io::Result<bool> {
    // SAFETY: the context is open as long as the id lives.
    let port = unsafe { query_port(id.context()?, id.port()) }?;
    Ok(port.link_layer != IBV_LINK_LAYER_ETHERNET)
}

/// Whether `id` is bound to an iWARP device.
pub(super) fn is_iwarp(id: &Id) -> io::Result<bool> {
    // SAFETY: the context is open as long as the id lives, and the field does not change.
    let device = unsafe { (*id.context()?.as_ptr()).device };
    // SAFETY: an open context keeps its device alive, and the field does not change.
    Ok(unsafe { (*device).transport_type } == ibv_transport_type::IBV_TRANSPORT_IWARP)
}

/// The attributes of the device to which `id` is bound.
pub(super) fn device_attributes(id: &Id) -> io::Result<ibv_device_attr> {
    // SAFETY: the context is open as long as the id lives.
    unsafe { query_device(id.context()?) }
}

/// # Safety
///
/// `device` must be alive.
unsafe fn name_of(device: *mut ibv_device) -> String {
    // SAFETY: the caller guarantees that `device` is valid.
    let name = unsafe { ibv_get_device_name(device) };
    // SAFETY: `name` is a NUL-terminated string inside the device, which stays valid while it is copied.
    unsafe { CStr::from_ptr(name) }.to_string_lossy().into_owned()
}

/// # Safety
///
/// `context` must be open.
unsafe fn query_device(context: NonNull<ibv_context>) -> io::Result<ibv_device_attr> {
    let mut attributes = MaybeUninit::<ibv_device_attr>::zeroed();
    // SAFETY: the caller guarantees an open context, and `attributes` is writable.
    errno(unsafe { ibv_query_device(context.as_ptr(), attributes.as_mut_ptr()) })?;
    // SAFETY: the struct was zeroed and has only integer fields, for which every bit pattern is valid.
    Ok(unsafe { attributes.assume_init() })
}

/// # Safety
///
/// `context` must be open.
unsafe fn query_port(context: NonNull<ibv_context>, number: u8) -> io::Result<ibv_port_attr> {
    let mut attributes = MaybeUninit::<ibv_port_attr>::zeroed();
    // SAFETY: the caller guarantees an open context, and `attributes` is writable.
    errno(unsafe { ibv_query_port(context.as_ptr(), number, attributes.as_mut_ptr()) })?;
    // SAFETY: the struct was zeroed and has only integer fields, for which every bit pattern is valid.
    Ok(unsafe { attributes.assume_init() })
}

/// An asynchronous event of a device.
pub(super) enum AsyncEvent {
    PortDown(u32),
    PortUp(u32),
    /// The port, and what changed.
    PortChanged(u32, &'static str),
    /// The queue pair's number, and the cause.
    QueuePairFailed(u32, &'static str),
    CompletionQueueFailed,
    DeviceFailed,
    /// Its `ibv_event_type`.
    Other(u32),
}

/// The asynchronous events of the device to which an id is bound. Readable when there is one.
pub(super) struct AsyncEvents {
    id: Id,
    fd: RawFd,
}

impl AsyncEvents {
    pub(super) fn new(id: Id) -> io::Result<AsyncEvents> {
        // SAFETY: the context is open as long as the id lives, and the field does not change.
        let fd = unsafe { (*id.context()?.as_ptr()).async_fd };
        let events = AsyncEvents { id, fd };
        // Destroying a queue pair withdraws its unread events, so a read may find none after a poll did.
        rustix::fs::fcntl_setfl(&events, OFlags::NONBLOCK)?;
        Ok(events)
    }

    pub(super) fn id(&self) -> &Id {
        &self.id
    }

    /// The next event, if there is one.
    ///
    /// Destroying a queue pair or completion queue blocks until its events are acknowledged. So this
    /// acknowledges each before it returns, and takes no lock meanwhile.
    pub(super) fn take(&self) -> io::Result<Option<AsyncEvent>> {
        use AsyncEvent::*;
        use ibv_event_type::*;

        let mut event = MaybeUninit::<ibv_async_event>::zeroed();
        let event = event.as_mut_ptr();
        // SAFETY: the context is open as long as the id lives, and `event` points to a writable local.
        match check(unsafe { ibv_get_async_event(self.id.context()?.as_ptr(), event) }) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            other => other?,
        }
        // SAFETY: `event` points to a live local, so the field is in bounds. No reference is created.
        let kind = unsafe { &raw const (*event).event_type };
        // SAFETY: the field is an initialized, aligned 32-bit C enum. It is read as an integer, because a newer kernel
        // may report a value that the Rust enum lacks.
        let kind = unsafe { kind.cast::<u32>().read() };
        // SAFETY: `event` points to a live, initialized local, which nothing writes while this reference is in use.
        let element = unsafe { &(*event).element };
        // SAFETY: the union was zeroed before the call, and every bit pattern is a valid integer.
        let port = unsafe { element.port_num } as u32;
        // SAFETY: the union was zeroed before the call, and every bit pattern is a valid raw pointer.
        let pair = unsafe { element.qp };
        // SAFETY: this runs only for queue pair events, in which `qp` is the union's active member. Destroying that
        // queue pair blocks until the event is acknowledged below.
        let failed = |why| QueuePairFailed(unsafe { (*pair).qp_num }, why);
        let is = |known: ibv_event_type| kind == known as u32;
        let taken = match () {
            () if is(IBV_EVENT_PORT_ERR) => PortDown(port),
            () if is(IBV_EVENT_PORT_ACTIVE) => PortUp(port),
            () if is(IBV_EVENT_GID_CHANGE) => PortChanged(port, "GID table"),
            () if is(IBV_EVENT_LID_CHANGE) => PortChanged(port, "LID"),
            () if is(IBV_EVENT_PKEY_CHANGE) => PortChanged(port, "partition keys"),
            () if is(IBV_EVENT_SM_CHANGE) || is(IBV_EVENT_CLIENT_REREGISTER) => {
                PortChanged(port, "subnet manager")
            }
            () if is(IBV_EVENT_QP_FATAL) => failed("fatal error"),
            () if is(IBV_EVENT_QP_REQ_ERR) => failed("invalid request from the peer"),
            () if is(IBV_EVENT_QP_ACCESS_ERR) => failed("access violation by the peer"),
            () if is(IBV_EVENT_CQ_ERR) => CompletionQueueFailed,
            () if is(IBV_EVENT_DEVICE_FATAL) => DeviceFailed,
            () => Other(kind),
        };
        // SAFETY: `ibv_get_async_event` filled in the event. It is acknowledged once, and `pair` is not used
        // afterwards.
        unsafe { ibv_ack_async_event(event) };
        Ok(Some(taken))
    }
}

impl AsFd for AsyncEvents {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the descriptor is open as long as the context, which the id keeps open.
        unsafe { BorrowedFd::borrow_raw(self.fd) }
    }
}

/// The library's list of devices.
struct List {
    first: NonNull<*mut ibv_device>,
    count: usize,
}

impl List {
    fn get() -> Result<List, Unavailable> {
        let mut count = 0;
        // SAFETY: `count` is writable, and `non_null` checks the result.
        let first = non_null(unsafe { ibv_get_device_list(&mut count) });
        let first = first.map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::OPNOTSUPP) => Unavailable::Library("libibverbs.so.1"),
            Some(Errno::NOSYS) => Unavailable::Kernel,
            _ => Unavailable::Device { doing: "list", device: "(all)".into(), source: error },
        })?;
        Ok(List { first, count: usize::try_from(count).unwrap_or(0) })
    }

    fn device(&self, i: usize) -> Result<Device, Unavailable> {
        assert!(i < self.count, "device index out of range");
        // SAFETY: the array has `count` entries and `i < count`, so the offset is in bounds.
        let entry = unsafe { self.first.as_ptr().add(i) };
        // SAFETY: `entry` points to an initialized entry of the array, which only `drop` frees.
        let device = unsafe { *entry };
        // SAFETY: the list keeps its devices alive.
        let name = unsafe { name_of(device) };
        let failed = |doing| {
            let device = name.clone();
            move |source| Unavailable::Device { doing, device, source }
        };
        // SAFETY: the list keeps its devices alive.
        let context = Context(non_null(unsafe { ibv_open_device(device) }).map_err(failed("open"))?);
        let mut ports = Vec::new();
        for number in 1..=context.ports().map_err(failed("query"))? {
            ports.push(context.port(&name, number).map_err(failed("query a port of"))?);
        }
        Ok(Device { name, ports })
    }
}

impl Drop for List {
    fn drop(&mut self) {
        // SAFETY: `self` owns the list, and no device pointer from it outlives a call of `device`.
        unsafe { ibv_free_device_list(self.first.as_ptr()) };
    }
}

/// An open device.
struct Context(NonNull<ibv_context>);

impl Context {
    /// How many ports it has.
    fn ports(&self) -> io::Result<u8> {
        // SAFETY: `self` keeps the context open until drop.
        Ok(unsafe { query_device(self.0) }?.phys_port_cnt)
    }

    fn port(&self, device: &str, number: u8) -> io::Result<Port> {
        // SAFETY: `self` keeps the context open until drop.
        let attributes = unsafe { query_port(self.0, number) }?;
        let infiniband = attributes.link_layer != IBV_LINK_LAYER_ETHERNET;
        let (mut gids, mut failure) = (Vec::new(), None);
        for index in 0..attributes.gid_tbl_len.max(0) as u32 {
            let found = self.gid(number, index).or_else(|error| match Errno::from_io_error(&error) {
                // Most entries of the GID table are unused.
                Some(Errno::NODATA) => Ok(None),
                Some(Errno::OPNOTSUPP) => self.legacy_gid(device, number, index, infiniband),
                _ => Err(error),
            });
            match found {
                Ok(gid) => gids.extend(gid),
                Err(error) => failure = Some(error),
            }
        }
        let active = attributes.state == ibv_port_state::IBV_PORT_ACTIVE;
        // Some kernels refuse the entries of other network namespaces, so an error matters only if nothing is left.
        if let Some(error) = failure.filter(|_| active && gids.is_empty()) {
            return Err(error);
        }
        Ok(Port {
            number,
            active,
            infiniband,
            // `ibv_mtu` encodes 256 bytes as 1, 512 as 2, and so on.
            mtu: 128u32.checked_shl(attributes.active_mtu).unwrap_or(0),
            gids,
        })
    }

    fn gid(&self, port: u8, index: u32) -> io::Result<Option<Gid>> {
        let mut entry = MaybeUninit::<ibv_gid_entry>::zeroed();
        // SAFETY: `self` keeps the context open, and `entry` is writable.
        errno(unsafe { ibv_query_gid_ex(self.0.as_ptr(), port.into(), index, entry.as_mut_ptr(), 0) })?;
        // SAFETY: the struct was zeroed and holds only integers, for which every bit pattern is valid.
        let entry = unsafe { entry.assume_init() };
        let kind = match entry.gid_type {
            IBV_GID_TYPE_ROCE_V1 => GidKind::RoceV1,
            IBV_GID_TYPE_ROCE_V2 => GidKind::RoceV2,
            _ => GidKind::InfiniBand,
        };
        // SAFETY: both members of the union cover the same 16 initialized bytes, and any bytes are a valid `raw`.
        Ok(Some(Gid { index, bytes: unsafe { entry.gid.raw }, kind }))
    }

    /// For rdma-core before version 32, where only sysfs has a GID's type.
    fn legacy_gid(&self, device: &str, port: u8, index: u32, infiniband: bool) -> io::Result<Option<Gid>> {
        let mut gid = ibv_gid { raw: [0; 16] };
        // SAFETY: `self` keeps the context open, and `gid` is writable.
        errno(unsafe { ibv_query_gid(self.0.as_ptr(), port, index as i32, &mut gid) })?;
        // SAFETY: both members of the union cover the same 16 initialized bytes, and any bytes are a valid `raw`.
        let bytes = unsafe { gid.raw };
        // An unused InfiniBand entry has the subnet's prefix.
        if bytes == [0; 16] || (infiniband && bytes[8..] == [0; 8]) {
            return Ok(None);
        }
        let kind = match std::fs::read(format!(
            "/sys/class/infiniband/{device}/ports/{port}/gid_attrs/types/{index}"
        )) {
            _ if infiniband => GidKind::InfiniBand,
            Ok(kind) if kind.starts_with(b"RoCE v2") => GidKind::RoceV2,
            Ok(_) => GidKind::RoceV1,
            Err(error) => return Err(error),
        };
        Ok(Some(Gid { index, bytes, kind }))
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: `self` owns the context. It was used only for queries, so no object depends on it.
        unsafe { ibv_close_device(self.0.as_ptr()) };
    }
}

/// Converts a libibverbs return code: 0 or an error number. Some providers negate that, or return -1 and set `errno`.
pub(super) fn errno(code: i32) -> io::Result<()> {
    match code {
        0 | -1 => check(code),
        _ => Err(io::Error::from_raw_os_error(code.saturating_abs())),
    }
}
