//! The accept loop of a protocol that can send a client the reason it is refused only after a handshake.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{drain, next_connection};
use crate::memory::{Account, Memory};
use crate::pace::Sliced;
use crate::{ConnectionPermits, Stop};

/// The most connections that can be in a handshake only to be refused. Further ones wait in the kernel's accept queue.
const REFUSALS_MAX: usize = 32;
/// After this time, a connection that is being refused is closed if another one waits.
const REFUSAL_GRACE: Duration = Duration::from_millis(500);

/// Whether a connection gets a session, and the account that it is charged to.
pub struct Admission {
    /// The connection's memory.
    pub account: Account,
    /// If set, the connection must end after its handshake.
    pub refusal: Option<Refusal>,
}

/// Why a connection gets no session.
pub struct Refusal {
    why: &'static str,
    permits: ConnectionPermits,
    peer: SocketAddr,
}

impl Refusal {
    /// Logs and counts the refusal, and returns a sentence for the client.
    pub fn report(self) -> &'static str {
        self.permits.report_rejection(self.peer);
        self.why
    }
}

/// Like [`accept`](super::accept), but also serves a few connections for which there is no permit or no memory, so
/// that they can be refused with an error. `serve` must limit the time of its handshake.
pub async fn accept_or_refuse<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    permits: &ConnectionPermits,
    memory: &Memory,
    stop: &Stop,
    serve: impl Fn(TcpStream, SocketAddr, Admission) -> F,
) {
    let admit = || {
        let permit =
            permits.take_shared().ok_or("The node has reached connections_max or its open file limit.")?;
        Ok((permit, memory.account().map_err(|_| "The node has no memory for another connection.")?))
    };
    let mut sessions = JoinSet::new();
    // The connections that are being refused, oldest first.
    let mut refused = VecDeque::new();
    'accept: while let Some((stream, peer)) = next_connection(&listener, &mut sessions, stop, |_| {}).await {
        let why = loop {
            let why = match admit() {
                Ok((permit, account)) => {
                    let session = serve(stream, peer, Admission { account, refusal: None });
                    sessions.spawn(Sliced::new(async move {
                        session.await;
                        drop(permit);
                    }));
                    continue 'accept;
                }
                Err(why) => why,
            };
            refused.retain(|(_, task): &(Instant, tokio::task::AbortHandle)| !task.is_finished());
            let Some((since, oldest)) = refused.front().filter(|_| refused.len() >= REFUSALS_MAX) else {
                break why;
            };
            if timeout_at(*since + REFUSAL_GRACE, sessions.join_next()).await.is_err() {
                oldest.abort();
                sessions.join_next().await;
            }
        };
        let refusal = Some(Refusal { why, permits: permits.clone(), peer });
        let task = serve(stream, peer, Admission { account: memory.reserved_account(), refusal });
        refused.push_back((Instant::now(), sessions.spawn(Sliced::new(task))));
    }
    drain(listener, sessions).await;
}
