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

use super::about::{Device, Gid, GidKind, Port, Unavailable};
use super::cm::{Id, check, owned};

/// This host's devices, at least one of which has an active port. One that cannot be opened is skipped.
///
/// Errors: [`Unavailable`], for the first missing prerequisite.
pub fn devices() -> Result<Vec<Device>, Unavailable> {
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

/// Logs the failures that the previous listing did not have. Nodes list the devices periodically.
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

/// The `local_ca_ack_delay` of the device to which `id` is bound.
pub(super) fn ack_delay(id: &Id) -> io::Result<u8> {
    // SAFETY: the context is open as long as the id lives.
    Ok(unsafe { query_device(id.context()?) }?.local_ca_ack_delay)
}

/// # Safety
///
/// `device` must be alive.
unsafe fn name_of(device: *mut ibv_device) -> String {
    // SAFETY: the caller's guarantee.
    let name = unsafe { ibv_get_device_name(device) };
    // SAFETY: the name lives as long as the device, and ends with a 0.
    unsafe { CStr::from_ptr(name) }.to_string_lossy().into_owned()
}

/// # Safety
///
/// `context` must be open.
unsafe fn query_device(context: NonNull<ibv_context>) -> io::Result<ibv_device_attr> {
    let mut about = MaybeUninit::<ibv_device_attr>::zeroed();
    // SAFETY: the context is open, and `about` has room for the result.
    answered(unsafe { ibv_query_device(context.as_ptr(), about.as_mut_ptr()) })?;
    // SAFETY: zero is valid for every field that the library did not set.
    Ok(unsafe { about.assume_init() })
}

/// # Safety
///
/// `context` must be open.
unsafe fn query_port(context: NonNull<ibv_context>, number: u8) -> io::Result<ibv_port_attr> {
    let mut about = MaybeUninit::<ibv_port_attr>::zeroed();
    // SAFETY: the context is open, and `about` has room for the result.
    answered(unsafe { ibv_query_port(context.as_ptr(), number, about.as_mut_ptr()) })?;
    // SAFETY: zero is valid for every field that the library did not set.
    Ok(unsafe { about.assume_init() })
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
        // SAFETY: the context is open as long as the id lives, and `event` has room for the result.
        match check(unsafe { ibv_get_async_event(self.id.context()?.as_ptr(), event) }) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            other => other?,
        }
        // SAFETY: `event` points to a whole struct.
        let kind = unsafe { &raw const (*event).event_type };
        // SAFETY: a C enum. It is read as a number, because a newer kernel may report a value that Rust's lacks.
        let kind = unsafe { kind.cast::<u32>().read() };
        // SAFETY: `event` points to a whole struct, which nothing writes meanwhile.
        let element = unsafe { &(*event).element };
        // SAFETY: the union is initialized, and any bits are a valid number or pointer.
        let port = unsafe { element.port_num } as u32;
        // SAFETY: the same.
        let pair = unsafe { element.qp };
        // SAFETY: called only for the events of a queue pair, which is not freed before they are acknowledged.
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
        // SAFETY: the library filled it in; it is acknowledged once and not read afterwards.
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
        // SAFETY: there is room for the count.
        let first = owned(unsafe { ibv_get_device_list(&mut count) });
        let first = first.map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::OPNOTSUPP) => Unavailable::Library("libibverbs.so.1"),
            Some(Errno::NOSYS) => Unavailable::Kernel,
            _ => Unavailable::Device { doing: "list", device: "(all)".into(), source: error },
        })?;
        Ok(List { first, count: usize::try_from(count).unwrap_or(0) })
    }

    fn device(&self, i: usize) -> Result<Device, Unavailable> {
        assert!(i < self.count, "device index out of range");
        // SAFETY: within the list, so the sum is.
        let entry = unsafe { self.first.as_ptr().add(i) };
        // SAFETY: the list is alive and has so many entries.
        let device = unsafe { *entry };
        // SAFETY: the list keeps its devices alive.
        let name = unsafe { name_of(device) };
        let failed = |doing| {
            let device = name.clone();
            move |source| Unavailable::Device { doing, device, source }
        };
        // SAFETY: the device is alive.
        let context = Context(owned(unsafe { ibv_open_device(device) }).map_err(failed("open"))?);
        let mut ports = Vec::new();
        for number in 1..=context.ports().map_err(failed("query"))? {
            ports.push(context.port(number).map_err(failed("query a port of"))?);
        }
        Ok(Device { name, ports })
    }
}

impl Drop for List {
    fn drop(&mut self) {
        // SAFETY: made by `get`; opened devices stay open without it.
        unsafe { ibv_free_device_list(self.first.as_ptr()) };
    }
}

/// An open device.
struct Context(NonNull<ibv_context>);

impl Context {
    /// How many ports it has.
    fn ports(&self) -> io::Result<u8> {
        // SAFETY: the context is open.
        Ok(unsafe { query_device(self.0) }?.phys_port_cnt)
    }

    fn port(&self, number: u8) -> io::Result<Port> {
        // SAFETY: the context is open.
        let about = unsafe { query_port(self.0, number) }?;
        let mut gids = Vec::new();
        for index in 0..about.gid_tbl_len.max(0) as u32 {
            let mut entry = MaybeUninit::<ibv_gid_entry>::zeroed();
            // SAFETY: the device is open; there is room for the answer.
            let found =
                unsafe { ibv_query_gid_ex(self.0.as_ptr(), number.into(), index, entry.as_mut_ptr(), 0) };
            if found != 0 {
                // Most places of the table are empty.
                continue;
            }
            // SAFETY: all of it are numbers, filled in.
            let entry = unsafe { entry.assume_init() };
            let kind = match entry.gid_type {
                IBV_GID_TYPE_ROCE_V1 => GidKind::RoceV1,
                IBV_GID_TYPE_ROCE_V2 => GidKind::RoceV2,
                _ => GidKind::InfiniBand,
            };
            // SAFETY: bytes whatever the other view of them.
            let bytes = unsafe { entry.gid.raw };
            gids.push(Gid { index, bytes, kind });
        }
        Ok(Port {
            number,
            active: about.state == ibv_port_state::IBV_PORT_ACTIVE,
            infiniband: about.link_layer != IBV_LINK_LAYER_ETHERNET,
            // An enum: 1 is 256 bytes, and each next twice as many.
            mtu: 128u32.checked_shl(about.active_mtu).unwrap_or(0),
            gids,
        })
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: opened by `List::device`, and nothing made on it is left.
        unsafe { ibv_close_device(self.0.as_ptr()) };
    }
}

/// What a query says: 0, or the error's number.
fn answered(answer: i32) -> io::Result<()> {
    if answer > 0 { Err(io::Error::from_raw_os_error(answer)) } else { check(answer) }
}
