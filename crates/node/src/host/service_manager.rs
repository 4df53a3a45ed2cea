//! The notifications of sd_notify(3). The `sd-notify` crate does not support abstract sockets.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{env, io};

use tracing::warn;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Whether a service manager listens for notifications.
pub fn has_service_manager() -> bool {
    env::var_os(SOCKET_VARIABLE).is_some_and(|socket| !socket.is_empty())
}

/// Sends `message`, which has one assignment per line. Blocks while the manager's queue is full. Does nothing without a
/// service manager.
pub fn notify_service_manager(message: &str) {
    if let Err(error) = send(message) {
        warn!(%error, "cannot notify the service manager of readiness");
    }
}

fn send(message: &str) -> io::Result<()> {
    let socket = env::var_os(SOCKET_VARIABLE).unwrap_or_default();
    let address = match socket.as_bytes() {
        [] => return Ok(()),
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}
