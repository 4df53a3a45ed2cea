//! Opens the control connection, and passes the client's plan to the listener.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use humantime::format_duration;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::control::Control;
use super::links::{self, Links};
use super::{TIME_MAX, TIMEOUT, Transport};
use crate::failure::Failure;
use crate::output::Output;

/// Raise it when a message, a check or the order of the checks changes.
const PROTOCOL: u32 = 1;
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// What the client wants checked.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) transport: Transport,
    pub(super) duration: Duration,
}

/// The first message in each direction. Its format never changes.
#[derive(Serialize, Deserialize)]
struct Hello {
    headwater_check_rdma: u32,
}

/// Waits for one client. Other connections are reported and closed.
pub(super) fn listen(out: Output, address: &str, wait: Duration) -> Result<(Control, Links, Plan), Failure> {
    let failed = |error: io::Error| Failure::Failed(format!("cannot listen on {address}: {error}"));
    let listener = TcpListener::bind(address).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    out.note(format_args!("listening on {}", listener.local_addr().map_err(failed)?));
    let deadline = Instant::now() + wait;
    while let Some((stream, from)) = links::accept(&listener, deadline).map_err(failed)? {
        let watched = stream.try_clone().map_err(failed)?;
        match receive_plan(stream) {
            Ok((control, plan, token)) => {
                return Ok((control, Links::listener(listener, watched, token), plan));
            }
            Err(error) => out.note(format_args!("warning: rejected a connection from {from}: {error}")),
        }
    }
    Err(Failure::Failed(format!(
        "no client connected within {}: run `headwater check-rdma` with this host's address on the other \
         host, or raise --wait",
        format_duration(wait)
    )))
}

fn receive_plan(stream: TcpStream) -> io::Result<(Control, Plan, Uuid)> {
    let mut control = handshake(stream)?;
    let (plan, token): (Plan, Uuid) = control.receive()?;
    if plan.duration > TIME_MAX {
        return Err(io::Error::other("the requested duration is too long"));
    }
    control.timeout = step_timeout(plan);
    Ok((control, plan, token))
}

/// Connects to the listener, and retries while the connection is refused.
pub(super) fn connect(
    out: Output,
    peer: &str,
    wait: Duration,
    plan: Plan,
) -> Result<(Control, Links, Plan), Failure> {
    let connect = || {
        let addresses = Vec::from_iter(peer.to_socket_addrs()?);
        let stream = connect_within(out, &addresses, wait)?;
        let (address, token) = (stream.peer_addr()?, Uuid::new_v4());
        let mut control = handshake(stream)?;
        control.send(&(plan, token))?;
        control.timeout = step_timeout(plan);
        Ok((control, Links::client(address, token), plan))
    };
    connect().map_err(|error: io::Error| {
        Failure::Failed(format!(
            "cannot start the checks with {peer}: {error}. Run `headwater check-rdma --listen 0.0.0.0` \
             there, and allow its TCP port"
        ))
    })
}

fn connect_within(out: Output, addresses: &[SocketAddr], wait: Duration) -> io::Result<TcpStream> {
    let deadline = Instant::now() + wait;
    let mut is_first = true;
    loop {
        let mut last = io::Error::other("the name has no address");
        let mut refused = None;
        for address in addresses {
            match TcpStream::connect_timeout(address, wait.min(TIMEOUT)) {
                Ok(stream) => return Ok(stream),
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => refused = Some(error),
                Err(error) => last = error,
            }
        }
        let refused = refused.ok_or(last)?;
        if Instant::now() + RETRY_INTERVAL >= deadline {
            return Err(refused);
        }
        if std::mem::take(&mut is_first) {
            out.note(format_args!("waiting up to {} for the listener", format_duration(wait)));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn handshake(stream: TcpStream) -> io::Result<Control> {
    let mut control = Control::new(stream, HELLO_TIMEOUT)?;
    match control.exchange(&Hello { headwater_check_rdma: PROTOCOL })?.headwater_check_rdma {
        PROTOCOL => Ok(control),
        other => Err(io::Error::other(format!(
            "the peer uses check protocol {other}, not {PROTOCOL}; both hosts need the same release"
        ))),
    }
}

/// Longer than the peer can take to finish a check, or the three steps of setting up a link.
fn step_timeout(plan: Plan) -> Duration {
    plan.duration + 4 * TIMEOUT
}
