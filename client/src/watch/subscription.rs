//! A watch's own connection to one node.

use std::time::Duration;

use bytes::BytesMut;
use headwater_protocol::frame::Frame;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeReport;
use headwater_protocol::{Consistency, Error, Seqno};
use headwater_security::Identity;
use tokio::time::{Instant, timeout_at};

use super::{Batch, Cursor};
use crate::socket::{self, Frames, Writer, expiry};
use crate::{ClientError, operation};

/// Request ids. At most one call is in flight beside the watch.
const WATCH_ID: u64 = 1;
const CALL_ID: u64 = 2;

/// How long a node may take to accept the connection.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The time between status requests. TCP keep-alive cannot detect a frozen process, whose kernel still acknowledges.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node may send nothing while it owes a response.
const SILENCE_MAX: Duration = Duration::from_millis(1500);

/// The node's deadline for a call: a lagging node must say so before it counts as silent.
const CALL_DEADLINE_MS: u32 = 1000;
const _: () = assert!((CALL_DEADLINE_MS as u128) < SILENCE_MAX.as_millis());

pub(super) enum Event {
    Entries(Batch),
    /// The response to a probe.
    Status(Box<NodeReport>),
}

pub(super) struct Subscription {
    address: String,
    frames: Frames,
    socket: Writer,
    /// When the next probe is due; none while one is in flight.
    probe_at: Option<Instant>,
}

impl Subscription {
    pub(super) async fn open(identity: &Identity, address: &str) -> Result<Subscription, ClientError> {
        let (read, socket) = socket::open(address, identity, expiry(OPEN_TIMEOUT)).await?;
        let probe_at = Some(expiry(PROBE_INTERVAL));
        Ok(Subscription { address: address.into(), frames: Frames::new(read), socket, probe_at })
    }

    /// The node's status. Only before [`Subscription::start`].
    pub(super) async fn report(&mut self) -> Result<NodeReport, ClientError> {
        let response = self.call(Request::Status).await?;
        self.parse_report(response)
    }

    /// The first of the cursor's recent entries that this node does not have. Only before [`Subscription::start`].
    pub(super) async fn first_difference(
        &mut self,
        cursor: &Cursor,
        consistency: Consistency,
    ) -> Result<Option<Seqno>, ClientError> {
        let Some(scan) = cursor.rescan(consistency) else { return Ok(None) };
        match self.call(scan).await? {
            Response::Scan { entries, .. } => Ok(cursor.first_difference(&entries)),
            _ => Err(self.malformed("it is not the result of a scan")),
        }
    }

    /// Requests the entries from the cursor on.
    pub(super) async fn start(&self, cursor: &Cursor) -> Result<(), ClientError> {
        let request = Request::Watch { shard: cursor.shard.clone(), from: cursor.next()? };
        self.send(RequestFrame { id: WATCH_ID, deadline_ms: 0, request }).await
    }

    /// The next entries, however long the node is silent.
    pub(super) async fn next_batch(&mut self, cursor: &mut Cursor) -> Result<Batch, ClientError> {
        cursor.next()?;
        let frame = self.frames.next().await;
        self.parse_batch(self.decode(frame)?, cursor)
    }

    /// The next entries or status. Probes the node, and fails if it stays silent.
    pub(super) async fn next_event(&mut self, cursor: &mut Cursor) -> Result<Event, ClientError> {
        cursor.next()?;
        let response = loop {
            match self.probe_at {
                None => break self.owed_response().await?,
                Some(due) if due <= Instant::now() => {
                    self.probe_at = None;
                    self.send_call(Request::Status).await?;
                }
                Some(due) => {
                    if let Ok(frame) = timeout_at(due, self.frames.next()).await {
                        break self.decode(frame)?;
                    }
                }
            }
        };
        if matches!(response, Response::Status(_)) {
            self.probe_at = Some(expiry(PROBE_INTERVAL));
            return Ok(Event::Status(self.parse_report(response)?.into()));
        }
        self.parse_batch(response, cursor).map(Event::Entries)
    }

    async fn call(&mut self, request: Request) -> Result<Response, ClientError> {
        self.send_call(request).await?;
        self.owed_response().await
    }

    async fn send_call(&self, request: Request) -> Result<(), ClientError> {
        self.send(RequestFrame { id: CALL_ID, deadline_ms: CALL_DEADLINE_MS, request }).await
    }

    /// Needs no timeout: the two small requests that can be in flight fit the socket's buffer.
    async fn send(&self, request: RequestFrame) -> Result<(), ClientError> {
        let mut frame = BytesMut::new();
        request.encode(&mut frame);
        self.socket.write_all(&frame).await.map_err(|error| self.lost(error.to_string()))
    }

    async fn owed_response(&mut self) -> Result<Response, ClientError> {
        match self.frames.next_unless_silent(SILENCE_MAX).await {
            Some(frame) => self.decode(frame),
            None => Err(ClientError::Timeout {
                address: self.address.clone(),
                after: SILENCE_MAX,
                in_flight_write: false,
            }),
        }
    }

    fn decode(&self, frame: Result<Frame, String>) -> Result<Response, ClientError> {
        let frame = frame.map_err(|why| self.lost(why))?;
        match Response::decode(frame.kind, frame.body).map_err(|error| self.malformed(error))? {
            Response::Error(error) => Err(error.into()),
            // The client never unwatches, so the node has ended it.
            Response::WatchEnded => Err(Error::Stopping.into()),
            response => Ok(response),
        }
    }

    fn parse_report(&self, response: Response) -> Result<NodeReport, ClientError> {
        (operation::status().answer)(response).ok_or_else(|| self.malformed("it is not a status"))
    }

    fn parse_batch(&self, response: Response, cursor: &mut Cursor) -> Result<Batch, ClientError> {
        let Response::Watched { entries, lsn } = response else {
            return Err(self.malformed(format!("{response:?} is not a response to a watch")));
        };
        cursor.advance(&entries).map_err(|why| self.malformed(why))?;
        Ok(Batch { entries, lsn })
    }

    fn malformed(&self, why: impl ToString) -> ClientError {
        ClientError::Malformed { address: self.address.clone(), why: why.to_string(), in_flight_write: false }
    }

    fn lost(&self, why: String) -> ClientError {
        ClientError::ConnectionLost { address: self.address.clone(), why, in_flight_write: false }
    }
}
