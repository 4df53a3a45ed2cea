//! Logs the asynchronous events of devices.
//!
//! librdmacm opens each device once per process, so all links on it share one event queue. One thread per
//! device reads it. The thread outlives the links, so that it also reports a port's recovery.
//!
//! Links do not depend on it: they learn of a failure from their completions and timeouts. An embedded replica
//! starts none, because the events may be its application's.

use std::io;

use parking_lot::Mutex;
use tracing::{debug, error, info, warn};

use super::cm::{Event, Id};
use super::device::{AsyncEvent, AsyncEvents, bound_device};
use super::establish::{readable, wait};

/// The addresses of the device contexts that have a thread.
static MONITORED: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// Starts the thread for the device of `link`, unless it runs already.
pub(super) fn monitor(link: &Id) {
    if let Err(error) = start(link) {
        warn!(%error, "cannot read the RDMA device's events");
    }
}

fn start(link: &Id) -> io::Result<()> {
    let context = link.context()?.addr().get();
    let mut monitored = MONITORED.lock();
    if monitored.contains(&context) {
        return Ok(());
    }
    // The thread gets its own rdma_cm id, which keeps the device context open and reports the device's removal.
    let (id, mut address) = (Id::new()?, link.address()?);
    address.set_port(0);
    id.bind(address)?;
    if id.context()?.addr().get() != context {
        return Err(io::Error::other(format!("{} has moved to another device", address.ip())));
    }
    let device = bound_device(&id)?;
    let events = AsyncEvents::new(id)?;
    std::thread::Builder::new().name("rdma-events".into()).spawn(move || {
        let Err(why) = read(&events, &device);
        warn!(%device, %why, "RDMA device lost");
        // Unregister first: dropping `events` can free the context, and a new one could reuse its address.
        MONITORED.lock().retain(|other| *other != context);
        drop(events);
    })?;
    monitored.push(context);
    Ok(())
}

fn read(events: &AsyncEvents, device: &str) -> io::Result<!> {
    loop {
        wait(&mut [readable(events), readable(events.id())], None)?;
        while let Some(event) = events.take()? {
            log(device, event);
        }
        if let Some(Event::DeviceRemoved) = events.id().event()? {
            return Err(io::Error::other("it was removed"));
        }
    }
}

fn log(device: &str, event: AsyncEvent) {
    match event {
        AsyncEvent::PortDown(port) => warn!(%device, port, "RDMA port down"),
        AsyncEvent::PortUp(port) => info!(%device, port, "RDMA port up"),
        AsyncEvent::PortChanged(port, what) => info!(%device, port, %what, "RDMA port reconfigured"),
        AsyncEvent::QueuePairFailed(queue_pair, why) => {
            warn!(%device, queue_pair, %why, "RDMA queue pair failed");
        }
        AsyncEvent::CompletionQueueFailed => error!(%device, "RDMA completion queue failed"),
        AsyncEvent::DeviceFailed => error!(%device, "RDMA device failed"),
        AsyncEvent::Other(kind) => debug!(%device, kind, "RDMA event"),
    }
}
