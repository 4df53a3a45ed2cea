mod commit;
mod meta;
mod shard_info;
mod shared;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, Lsn, Seqno, ShardName};
use headwater_security::Identity;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::shared::{Call, LostOnDrop, Shared, drive};
use crate::ClientError;
use crate::operation::message::{Message, reflected};
use crate::operation::{self, Cas, Head, Operation, Scan, Shards, Truncated};
use crate::socket::{self, Frames, Opened, Progress};
use crate::timing::{Interrupted, Successor, expiry_from};

/// The limit on the total size of a connection's requests in flight. The largest request fits.
const IN_FLIGHT_BYTES_MAX: usize = FRAME_BYTES_MAX;

/// The minimum charge per request, which limits the requests in flight to 1,280.
const REQUEST_BYTES_MIN: usize = 64 << 10;

/// The bytes in flight that one semaphore permit represents.
const PERMIT_BYTES: usize = 1 << 10;

/// A multiplexed connection to one node. Responses arrive in any order. It neither retries nor routes.
///
/// Clones share the connection; it closes when the last is dropped. A call whose future is dropped leaves nothing
/// behind, but a write that was sent may still happen.
#[derive(Clone)]
pub struct Connection(Arc<Owner>);

/// Aborts the connection's task when the last clone is dropped.
struct Owner {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Connects to `host:port` and performs the handshake.
    ///
    /// `timeout` limits each step: the name lookup, the TCP connection and each round trip of the handshake. All of
    /// them together may take eight times as long. A lookup that times out continues, and the next call uses its
    /// result.
    ///
    /// Every error is determinate: [`ClientError::Unreachable`], [`ClientError::NotHeadwater`],
    /// [`ClientError::OtherVersion`], or
    /// [`ClientError::InvalidArgument`] for a malformed address.
    pub async fn open(address: &str, timeout: Duration) -> Result<Connection, ClientError> {
        Connection::open_as(&Identity::default(), address, timeout).await
    }

    /// Like [`Connection::open`], with credentials and TLS. Returns [`ClientError::NotAdmitted`] if either check fails.
    pub async fn open_as(
        identity: &Identity,
        address: &str,
        timeout: Duration,
    ) -> Result<Connection, ClientError> {
        Ok(Connection::establish(identity, address, None, timeout, Progress::default()).await?.0)
    }

    /// Like [`Connection::open_as`], for one `host` among those that the name in `address` leads to.
    pub async fn open_via(
        identity: &Identity,
        address: &str,
        host: SocketAddr,
        timeout: Duration,
    ) -> Result<Connection, ClientError> {
        Ok(Connection::establish(identity, address, Some(host), timeout, Progress::default()).await?.0)
    }

    /// Like [`Connection::open_as`], but reports its progress, and also returns an estimate of the round trip.
    ///
    /// Boxed, so that the handshake is compiled here, and not again in each crate that awaits it.
    pub(crate) fn establish<'a>(
        identity: &'a Identity,
        address: &'a str,
        host: Option<SocketAddr>,
        timeout: Duration,
        progress: Progress,
    ) -> BoxFuture<'a, Result<(Connection, Duration), ClientError>> {
        Box::pin(async move {
            let Opened { reader, writer, round_trip } =
                socket::open(address, host, identity, timeout, progress).await?;
            let shared = Arc::new(Shared {
                address: address.into(),
                identity: identity.clone(),
                socket: writer,
                calls: Mutex::default(),
                outbox: Mutex::default(),
                queued: Notify::new(),
                in_flight: Semaphore::new(IN_FLIGHT_BYTES_MAX / PERMIT_BYTES),
            });
            let task = tokio::spawn(drive(LostOnDrop(shared.clone()), Frames::new(reader)));
            Ok((Connection(Arc::new(Owner { shared, task })), round_trip))
        })
    }

    /// The address it was opened with.
    pub fn address(&self) -> &str {
        &self.0.shared.address
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.0.shared.identity
    }

    /// Whether the connection is closed. It does not reconnect.
    pub fn is_closed(&self) -> bool {
        self.0.shared.calls.lock().lost.is_some()
    }

    /// Sends a request and waits up to `deadline` for the response.
    ///
    /// A refusal is [`ClientError::Refused`]. Once a write was sent, [`ClientError::ConnectionLost`],
    /// [`ClientError::Timeout`] and [`ClientError::Malformed`] are indeterminate.
    pub async fn call(&self, request: Request, deadline: Duration) -> Result<Response, ClientError> {
        self.exchange(request, deadline, Successor::NONE).await
    }

    async fn exchange<R: Message>(
        &self,
        request: R,
        deadline: Duration,
        successor: Successor<'_>,
    ) -> Result<Response, ClientError> {
        request.check()?;
        let shared = &*self.0.shared;
        let began = Instant::now();
        let expires = expiry_from(began, deadline);
        let is_write = request.is_write();
        let address = || shared.address.clone();
        let timeout =
            |in_flight_write| ClientError::Timeout { address: address(), after: deadline, in_flight_write };
        let interrupted = |why, in_flight_write| match why {
            Interrupted::Deadline => timeout(in_flight_write),
            Interrupted::Superseded => ClientError::superseded(&shared.address, in_flight_write),
        };

        let units = request.bytes().clamp(REQUEST_BYTES_MIN, IN_FLIGHT_BYTES_MAX) / PERMIT_BYTES;
        let units = u32::try_from(units).expect("a request is bounded by FRAME_BYTES_MAX");
        let _permit = successor
            .race(shared.in_flight.acquire_many(units), began, expires)
            .await
            .map_err(|why| interrupted(why, false))?
            .expect("the semaphore is never closed");
        if Instant::now() >= expires {
            // Sending a write now would turn a determinate timeout into an unknown outcome.
            return Err(timeout(false));
        }

        let unreachable = |why| ClientError::Unreachable { address: address(), why };
        let mut call = Call::register(shared).map_err(unreachable)?;
        let mut frame = BytesMut::with_capacity(request.bytes() + 128);
        request.encode(call.id, node_deadline_ms(expires), &mut frame);
        shared.send(frame, call.in_burst).map_err(unreachable)?;

        match successor.race(&mut call.response, began, expires).await {
            Ok(Ok(Ok(Response::Error(error)))) => Err(error.into()),
            Ok(Ok(Ok(response))) => Ok(response),
            Ok(Ok(Err(malformed))) => Err(self.malformed(malformed.to_string(), is_write)),
            Ok(Err(_)) => {
                let why = shared.calls.lock().lost.clone().unwrap_or_default();
                Err(ClientError::ConnectionLost { address: address(), why, in_flight_write: is_write })
            }
            Err(why) => Err(interrupted(why, is_write)),
        }
    }

    fn malformed(&self, why: String, in_flight_write: bool) -> ClientError {
        ClientError::Malformed { address: self.address().into(), why, in_flight_write }
    }

    fn mismatched(&self, in_flight_write: bool) -> ClientError {
        self.malformed("it belongs to another request".into(), in_flight_write)
    }

    /// Executes one operation. Returns its result, and the LSN that the result reflects, if any.
    pub(crate) fn perform<T, R: Message>(
        &self,
        operation: Operation<T, R>,
        deadline: Duration,
    ) -> impl Future<Output = Result<(T, Option<Lsn>), ClientError>> {
        self.perform_until(operation, deadline, Successor::NONE)
    }

    /// Like [`Connection::perform`], but stops waiting once the node has a successor.
    pub(crate) async fn perform_until<T, R: Message>(
        &self,
        operation: Operation<T, R>,
        deadline: Duration,
        successor: Successor<'_>,
    ) -> Result<(T, Option<Lsn>), ClientError> {
        let is_write = operation.request.is_write();
        let response = self.exchange(operation.request, deadline, successor).await?;
        let lsn = reflected(&response);
        let result = (operation.parse)(response).ok_or_else(|| self.mismatched(is_write))?;
        Ok((result, lsn))
    }

    /// The entry with the largest seqno.
    pub async fn head(
        &self,
        shard: &ShardName,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Head, ClientError> {
        Ok(self.perform(operation::head(shard, consistency), deadline).await?.0)
    }

    /// One page of entries with seqno ≥ `from`, at most `limit` of them.
    pub async fn scan(
        &self,
        shard: &ShardName,
        from: Seqno,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Scan, ClientError> {
        Ok(self.perform(operation::scan(shard, from, limit, consistency), deadline).await?.0)
    }

    /// The last `limit` entries, ascending. `more` is set if the shard has earlier entries.
    pub async fn tail(
        &self,
        shard: &ShardName,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Scan, ClientError> {
        Ok(self.perform(operation::tail(shard, limit, consistency), deadline).await?.0)
    }

    /// One page of names that begin with `prefix` and come after `after`, at most `limit` of them.
    pub async fn shards(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Shards, ClientError> {
        Ok(self.perform(operation::shards(prefix, after, limit, consistency), deadline).await?.0)
    }

    /// Appends `data` iff `expected` is the head, or the shard was never written and `expected` is none.
    pub async fn compare_and_set(
        &self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Cas, ClientError> {
        Ok(self.perform(operation::compare_and_set(shard, expected, data, None), deadline).await?.0)
    }

    /// Writes a shard's first entry at `seqno`. Returns the end LSN of its record.
    pub async fn begin(
        &self,
        shard: &ShardName,
        seqno: Seqno,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Lsn, ClientError> {
        Ok(self.perform(operation::begin(shard, seqno, data, None), deadline).await?.0)
    }

    /// Removes entries below `cut`, never the head.
    pub async fn truncate(
        &self,
        shard: &ShardName,
        cut: Seqno,
        deadline: Duration,
    ) -> Result<Truncated, ClientError> {
        Ok(self.perform(operation::truncate(shard, cut, None), deadline).await?.0)
    }

    /// The node's status.
    pub async fn status(&self, deadline: Duration) -> Result<NodeStatus, ClientError> {
        Ok(self.perform(operation::status(), deadline).await?.0)
    }

    /// Sends a control command, without retries. Control commands are safe to repeat.
    pub async fn order(&self, order: &Order, deadline: Duration) -> Result<Obeyed, ClientError> {
        Ok(self.perform(operation::order(order), deadline).await?.0)
    }
}

/// The deadline sent to the node. It is slightly before the caller's, so that the node's error arrives in time.
fn node_deadline_ms(expires: Instant) -> u32 {
    let left = expires.saturating_duration_since(Instant::now());
    let left = left - (left / 10).min(Duration::from_millis(50));
    // At least 1, because 0 selects the node's default deadline.
    u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests;
