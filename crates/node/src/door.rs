//! Other ways in than the native protocol. They are open as long as the process runs, whatever role it plays.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::status;
use headwater_security::Guard;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{debug, info, warn};

use crate::config::{Common, ConfigError};
use crate::host::check_reach;
use crate::server::{ACCEPT_PAUSE, Server, ServerError};
use crate::{Place, Places, Stop};

/// How far above the native port the others are, where they are not told.
const PG_PORTS_ABOVE: u16 = 100;
const HTTP_PORTS_ABOVE: u16 = 200;
/// How long nothing may come on a connection before its peer's host is asked whether it is still there; and how long it may then say nothing.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// One that is open: whoever connects waits until he is accepted.
pub struct Door {
    /// Where connections come.
    pub listener: TcpListener,
    /// What others are told to connect to.
    pub address: String,
}

/// Those that a node has.
pub struct Doors {
    /// For PostgreSQL's protocol.
    pub pg: Option<Door>,
    /// For HTTP.
    pub http: Option<Door>,
}

impl Doors {
    pub(crate) async fn open(
        common: &Common,
        guard: &Guard,
        listen: SocketAddr,
    ) -> Result<Doors, ServerError> {
        Ok(Doors {
            pg: open(common, guard, "pg_listen", &common.pg_listen, listen, PG_PORTS_ABOVE).await?,
            http: open(common, guard, "http_listen", &common.http_listen, listen, HTTP_PORTS_ABOVE).await?,
        })
    }

    pub(crate) fn addresses(&self) -> status::Doors {
        let address = |door: &Option<Door>| door.as_ref().map(|door| door.address.clone());
        status::Doors { pg: address(&self.pg), http: address(&self.http) }
    }
}

async fn open(
    common: &Common,
    guard: &Guard,
    setting: &str,
    value: &str,
    native: SocketAddr,
    above: u16,
) -> Result<Option<Door>, ServerError> {
    let address = match value {
        "off" => return Ok(None),
        // Where the native port is any free one, so is this.
        "auto" if common.listen.ends_with(":0") => SocketAddr::new(native.ip(), 0).to_string(),
        "auto" => {
            let port = native.port().checked_add(above).ok_or_else(|| {
                ConfigError(format!("{setting}: there is no port {above} above {}; name one", native.port()))
            })?;
            SocketAddr::new(native.ip(), port).to_string()
        }
        address => address.to_owned(),
    };
    let server = Server::bind(&address).await?;
    let bound = server.address();
    if bound.ip() != native.ip() {
        check_reach(common, guard, bound.ip())?;
    }
    let address = match common.advertise.as_deref().and_then(|advertised| advertised.rsplit_once(':')) {
        Some((host, _)) => format!("{host}:{}", bound.port()),
        // Others cannot reach it there, but where they reach the node.
        None if bound.ip().is_unspecified() => SocketAddr::new(native.ip(), bound.port()).to_string(),
        None => bound.to_string(),
    };
    Ok(Some(Door { listener: server.listen()?.0, address }))
}

/// Accepts connections until `stop`, each served by a task of its own, which holds its place; then waits for these tasks, which heed `stop`
/// themselves. Where all `places` are taken there are so many more, `kept` for this door. `counted` hears how many connections there are whenever that
/// changes.
///
/// With `most` there are so many of them at once, and the oldest makes room for who finds none: strangers can hold what they have, and cannot keep others
/// out.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    places: &Places,
    most: Option<usize>,
    kept: usize,
    stop: &Stop,
    counted: impl Fn(usize),
    serve: impl Fn(TcpStream, SocketAddr, Place) -> F,
) {
    let kept = Arc::new(Semaphore::new(kept));
    let mut sessions = JoinSet::new();
    // Those that can be made to leave.
    let mut oldest = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.stopped() => break,
            Some(_) = sessions.join_next(), if !sessions.is_empty() => {
                counted(sessions.len());
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                oldest.retain(|(_, session): &(_, AbortHandle)| !session.is_finished());
                let mut place = places.take(&kept).filter(|_| most.is_none_or(|most| sessions.len() < most));
                if place.is_none()
                    && let Some((peer, session)) = oldest.pop_front()
                {
                    places.turn_away(peer);
                    session.abort();
                    sessions.join_next().await;
                    place = places.take(&kept);
                }
                let Some(place) = place else {
                    places.turn_away(peer);
                    continue;
                };
                if let Err(error) = ask_when_idle(&stream) {
                    debug!(%peer, %error, "should its host vanish, nobody would see it");
                }
                let session = sessions.spawn(serve(stream, peer, place));
                if most.is_some() {
                    oldest.push_back((peer, session));
                }
                counted(sessions.len());
            }
            Err(error) => {
                warn!(%error, "cannot accept a connection; raise the limit of open files if it is that");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    if !sessions.is_empty() {
        info!(sessions = sessions.len(), "waiting for what is in flight");
    }
    while sessions.join_next().await.is_some() {}
}

/// Has a connection end whose other host has vanished, however little is said on it.
fn ask_when_idle(stream: &TcpStream) -> io::Result<()> {
    let asked = TcpKeepalive::new().with_time(IDLE_MAX).with_interval(IDLE_MAX / 4).with_retries(4);
    SockRef::from(stream).set_tcp_keepalive(&asked)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::Current;

    /// Serves whoever comes until he leaves, after a byte that says so.
    async fn open(places: &Places, most: Option<usize>, kept: usize) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, places) = (listener.local_addr().unwrap(), places.clone());
        tokio::spawn(async move {
            let serve = |mut stream: TcpStream, _, place| async move {
                assert!(SockRef::from(&stream).keepalive().unwrap());
                stream.write_all(b"!").await.unwrap();
                let _ = stream.read(&mut [0]).await;
                drop(place);
            };
            accept(listener, &places, most, kept, &Stop::default(), |_| {}, serve).await;
        });
        address
    }

    /// Somebody who is served; none if he is turned away.
    async fn come(door: SocketAddr) -> Option<TcpStream> {
        let mut stream = TcpStream::connect(door).await.unwrap();
        stream.read_u8().await.ok().map(|_| stream)
    }

    #[tokio::test]
    async fn all_doors_together_have_so_many_places_and_each_what_it_keeps() {
        let places = Places::new(2, Current::default());
        let (one, other) = (open(&places, None, 0).await, open(&places, None, 1).await);
        let first = come(one).await.unwrap();
        let _second = come(other).await.unwrap();
        assert!(come(one).await.is_none());
        let _kept = come(other).await.unwrap();
        assert!(come(other).await.is_none());
        drop(first);
        while come(one).await.is_none() {}
    }

    #[tokio::test]
    async fn at_a_door_with_a_share_the_oldest_makes_room() {
        let places = Places::new(3, Current::default());
        let (one, other) = (open(&places, Some(2), 1).await, open(&places, None, 0).await);
        let (mut first, mut second) = (come(one).await.unwrap(), come(one).await.unwrap());
        let _other = come(other).await.unwrap();
        let _third = come(one).await.unwrap();
        assert!(first.read_u8().await.is_err(), "it has left");
        assert!(second.read_u8().now_or_never().is_none());
        assert!(come(other).await.is_none());
    }
}
