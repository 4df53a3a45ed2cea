//! A watch's own connection to one node.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use headwater_protocol::frame::Frame;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, Entry, EntryMeta, Error, Lsn, Seqno};
use headwater_security::Identity;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::cursor::Cursor;
use crate::operation::message::Message;
use crate::socket::{self, Frames, Opened, Progress, Writer};
use crate::timing::expiry;
use crate::{ClientError, operation};

/// Request ids. At most one call, one probe and one sync are in flight beside the watch.
const WATCH_ID: u64 = 1;
const CALL_ID: u64 = 2;
const PROBE_ID: u64 = 3;
const SYNC_ID: u64 = 4;

/// How long one step of the connection's set-up may take.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The time between status requests. TCP keep-alive cannot detect a frozen process, whose kernel still acknowledges.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node may send nothing while it owes a response.
const SILENCE_MAX: Duration = Duration::from_millis(1500);

/// The deadline sent with a call. A lagging node's error must arrive before [`SILENCE_MAX`] expires.
const CALL_DEADLINE_MS: u32 = 1000;
const _: () = assert!((CALL_DEADLINE_MS as u128) < SILENCE_MAX.as_millis());

pub(super) struct Batch {
    pub(super) entries: Vec<Entry>,
    pub(super) metas: Vec<Option<EntryMeta>>,
    pub(super) lsn: Lsn,
}

pub(super) enum Event {
    Entries(Batch),
    /// The response to a probe.
    Status(Box<NodeStatus>),
}

/// What a node sends.
pub(crate) enum Received {
    /// The response to a probe.
    Status(Box<NodeStatus>),
    /// Part of the watch, or the response to a call. Never an error.
    Response(Response),
}

/// Sends a view's syncs from the reading thread, which saves a hand-off.
#[derive(Clone)]
pub(crate) struct SyncSender(Arc<Writer>);

impl SyncSender {
    /// It ignores errors, because the subscription notices a lost connection.
    pub(crate) fn send(self, consistency: Consistency, floor: Lsn, runtime: &Handle) {
        let mut frame = BytesMut::with_capacity(64);
        RequestFrame::new(SYNC_ID, CALL_DEADLINE_MS, Request::Sync { consistency, floor }).encode(&mut frame);
        let written = self.0.write_now(&frame).unwrap_or(0);
        if written < frame.len() {
            runtime.spawn(async move { self.0.write_all(&frame[written..]).await });
        }
    }
}

pub(crate) struct Subscription {
    address: String,
    /// Whether the watch requests entry metadata.
    with_meta: bool,
    silence_max: Duration,
    frames: Frames,
    socket: Arc<Writer>,
    /// When the next probe is due; none while one is in flight.
    probe_at: Option<Instant>,
}

impl Subscription {
    /// Opens a connection that gives up on a slow node quickly.
    pub(crate) async fn open(
        identity: &Identity,
        address: &str,
        with_meta: bool,
    ) -> Result<Subscription, ClientError> {
        let opened = Subscription::open_with_timeout(identity, address, OPEN_TIMEOUT).await?;
        Ok(Subscription { with_meta, silence_max: SILENCE_MAX, ..opened })
    }

    /// Opens a connection on which the node has `timeout` for the set-up and for each response.
    pub(crate) async fn open_with_timeout(
        identity: &Identity,
        address: &str,
        timeout: Duration,
    ) -> Result<Subscription, ClientError> {
        let Opened { reader, writer: socket, .. } =
            socket::open(address, None, identity, timeout, Progress::default()).await?;
        let probe_at = Some(expiry(PROBE_INTERVAL));
        Ok(Subscription {
            address: address.into(),
            with_meta: false,
            silence_max: timeout,
            frames: Frames::new(reader),
            socket: Arc::new(socket),
            probe_at,
        })
    }

    /// The node's status. Only before [`Subscription::start`].
    pub(crate) async fn report(&mut self) -> Result<NodeStatus, ClientError> {
        let response = self.call(Request::Status).await?;
        self.parse_report(response)
    }

    /// Waits until the node has all committed writes to the cursor's shard. Only before [`Subscription::start`].
    pub(super) async fn catch_up(&mut self, cursor: &Cursor) -> Result<(), ClientError> {
        let (shard, consistency) = (cursor.shard.clone(), Consistency::Strong);
        self.call(Request::Scan { shard, from: Seqno::MAX, limit: 1, bytes_max: 1, consistency })
            .await
            .map(drop)
    }

    /// The first of the cursor's recent entries that this node does not have. Only before [`Subscription::start`].
    pub(super) async fn first_difference(
        &mut self,
        cursor: &Cursor,
        consistency: Consistency,
    ) -> Result<Option<Seqno>, ClientError> {
        let Some(scan) = cursor.rescan(consistency) else { return Ok(None) };
        let Response::Scan { entries, .. } = self.call(scan).await? else {
            return Err(self.malformed("it is not the result of a scan"));
        };
        if entries.is_empty() {
            // A deleted shard has no entries either. The watch itself then reports the deletion.
            self.send_call(operation::shard_info::heads(from_ref(&cursor.shard), false, consistency).request)
                .await?;
            if let Response::Heads { shards, .. } = self.owed_response().await?
                && shards.iter().flatten().any(|shard| cursor.is_removed_from(shard))
            {
                return Ok(None);
            }
        }
        Ok(cursor.first_difference(&entries))
    }

    /// Requests the entries from the cursor on.
    pub(super) async fn start(&self, cursor: &Cursor) -> Result<(), ClientError> {
        self.send_watch(Request::Watch { shard: cursor.shard.clone(), from: cursor.next()? }).await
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
        match self.receive().await? {
            Received::Status(report) => Ok(Event::Status(report)),
            Received::Response(response) => self.parse_batch(response, cursor).map(Event::Entries),
        }
    }

    /// The next message. Probes the node, and fails if it stays silent.
    pub(crate) async fn receive(&mut self) -> Result<Received, ClientError> {
        let response = loop {
            self.probe_if_due().await?;
            match self.probe_at {
                None => break self.owed_response().await?,
                Some(due) => {
                    if let Ok(frame) = timeout_at(due, self.frames.next()).await {
                        break self.decode(frame)?;
                    }
                }
            }
        };
        self.classify(response)
    }

    /// The next message, if it has arrived.
    pub(crate) fn try_receive(&mut self) -> Option<Result<Received, ClientError>> {
        let frame = self.frames.next().now_or_never()?;
        Some(self.decode(frame).and_then(|response| self.classify(response)))
    }

    pub(crate) fn sync_sender(&self) -> SyncSender {
        SyncSender(self.socket.clone())
    }

    pub(crate) async fn probe_if_due(&mut self) -> Result<(), ClientError> {
        match self.probe_at.take_if(|due| *due <= Instant::now()) {
            Some(_) => self.send(PROBE_ID, CALL_DEADLINE_MS, Request::Status).await,
            None => Ok(()),
        }
    }

    /// The next message while a call is in flight. Fails if the node stays silent.
    pub(crate) async fn receive_owed(&mut self) -> Result<Received, ClientError> {
        let response = self.owed_response().await?;
        self.classify(response)
    }

    fn classify(&mut self, response: Response) -> Result<Received, ClientError> {
        match response {
            status @ Response::Status(_) => {
                self.probe_at = Some(expiry(PROBE_INTERVAL));
                Ok(Received::Status(self.parse_report(status)?.into()))
            }
            response => Ok(Received::Response(response)),
        }
    }

    async fn call(&mut self, request: Request) -> Result<Response, ClientError> {
        self.send_call(request).await?;
        self.owed_response().await
    }

    pub(crate) async fn send_watch(&self, request: Request) -> Result<(), ClientError> {
        if self.with_meta {
            self.send(WATCH_ID, 0, Request::WithMeta(Box::new(request))).await
        } else {
            self.send(WATCH_ID, 0, request).await
        }
    }

    /// Starts a feed or a view. Its deadline covers only the wait for its consistency level.
    pub(crate) async fn send_feed(&self, request: Request) -> Result<(), ClientError> {
        self.send(WATCH_ID, CALL_DEADLINE_MS, request).await
    }

    pub(crate) async fn send_call(&self, request: Request) -> Result<(), ClientError> {
        self.send(CALL_ID, CALL_DEADLINE_MS, request).await
    }

    /// Needs no timeout: the four small requests that can be in flight fit the socket's buffer.
    async fn send(&self, id: u64, deadline_ms: u32, request: Request) -> Result<(), ClientError> {
        request.check()?;
        let mut frame = BytesMut::new();
        request.encode(id, deadline_ms, &mut frame);
        self.socket.write_all(&frame).await.map_err(|error| self.lost(error.to_string()))
    }

    async fn owed_response(&mut self) -> Result<Response, ClientError> {
        match self.frames.next_unless_silent(self.silence_max).await {
            Some(frame) => self.decode(frame),
            None => Err(ClientError::Timeout {
                address: self.address.clone(),
                after: self.silence_max,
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

    fn parse_report(&self, response: Response) -> Result<NodeStatus, ClientError> {
        (operation::status().parse)(response).ok_or_else(|| self.malformed("it is not a status"))
    }

    fn parse_batch(&self, response: Response, cursor: &mut Cursor) -> Result<Batch, ClientError> {
        let (response, metas) = response.split_meta();
        let Response::Watched { entries, lsn } = response else {
            return Err(self.malformed(format!("{response:?} is not a response to a watch")));
        };
        cursor.advance(&entries).map_err(|why| self.malformed(why))?;
        Ok(Batch { entries, metas, lsn })
    }

    pub(crate) fn malformed(&self, why: impl ToString) -> ClientError {
        ClientError::Malformed { address: self.address.clone(), why: why.to_string(), in_flight_write: false }
    }

    pub(crate) fn lost(&self, why: String) -> ClientError {
        ClientError::ConnectionLost { address: self.address.clone(), why, in_flight_write: false }
    }
}
