//! Sends batches, and reduces the responses to items.

use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, BufMut, BytesMut};
use headwater_protocol::Error;
use headwater_protocol::commit::Outcome;
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES, opening};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::response::Response;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::sleep;

use super::{Batch, COMMITTED, End, Endpoint};

/// Fixed and small, so that the node, not the kernel, holds what a slow client has not read.
const RECEIVE_BUFFER_BYTES: u32 = 128 << 10;
/// The number of reads that [`Pauses::reading`] delays.
const SLOW_READS: usize = 20;
const POSTGRESQL_3_0: u32 = 3 << 16;

/// One connection to either endpoint. Do not use it after an error.
pub struct BatchClient {
    endpoint: Endpoint,
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    input: BytesMut,
}

/// Where a client is slow. The default has no pauses.
#[derive(Clone, Copy, Default, Debug)]
pub struct Pauses {
    /// Before it sends the last tenth of the batch's bytes.
    pub sending: Duration,
    /// Before its first read.
    pub before_reading: Duration,
    /// In all, spread over its first 20 reads.
    pub reading: Duration,
}

/// Why a batch did not complete.
#[derive(Debug)]
pub enum BatchError {
    /// A native error response.
    Native(Error),
    /// An SQL error.
    Sql {
        /// Its SQLSTATE.
        code: String,
        /// Its message.
        message: String,
    },
    /// The connection failed or was closed.
    Closed(io::Error),
    /// A response that is malformed, or that no batch expects.
    Unexpected(String),
}

impl fmt::Display for BatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BatchError::Native(error) => error.fmt(f),
            BatchError::Sql { code, message } => write!(f, "{code}: {message}"),
            BatchError::Closed(error) => write!(f, "connection lost: {error}"),
            BatchError::Unexpected(response) => write!(f, "unexpected response: {response:.300}"),
        }
    }
}

impl From<io::Error> for BatchError {
    fn from(error: io::Error) -> BatchError {
        BatchError::Closed(error)
    }
}

impl BatchClient {
    /// Connects to an IPv4 address, without authentication.
    pub async fn connect(endpoint: Endpoint, address: &str) -> Result<BatchClient, BatchError> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        socket.set_nodelay(true)?;
        let stream = socket.connect(address.parse().expect("the address is numeric")).await?;
        let (reader, writer) = stream.into_split();
        let mut client = BatchClient { endpoint, reader, writer, input: BytesMut::new() };
        if endpoint == Endpoint::Native {
            client.writer.write_all(&opening(CLIENT)).await?;
            client.reader.read_exact(&mut [0; OPENING_BYTES]).await?;
        } else {
            let (mut startup, parameters) = (BytesMut::new(), b"user\0postgres\0database\0postgres\0\0");
            startup.put_u32(8 + parameters.len() as u32);
            startup.put_u32(POSTGRESQL_3_0);
            startup.put_slice(parameters);
            client.run(&Batch::sql(startup, 1), Pauses::default(), |_| {}).await?;
        }
        Ok(client)
    }

    /// Sends the batch, and passes each item to `visit` until the batch is complete or the first error.
    pub async fn run(
        &mut self,
        batch: &Batch,
        pauses: Pauses,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), BatchError> {
        assert_eq!(batch.endpoint, self.endpoint);
        let BatchClient { endpoint, reader, writer, input } = self;
        let send = async {
            let (length, is_split) = (batch.bytes.len(), !pauses.sending.is_zero());
            let (first, rest) = batch.bytes.split_at(if is_split { length * 9 / 10 } else { length });
            writer.write_all(first).await?;
            pause(pauses.sending).await;
            writer.write_all(rest).await
        };
        let receive = async {
            pause(pauses.before_reading).await;
            let (mut responses, mut items, mut reads) = (0, 0, 0);
            loop {
                match batch.end {
                    End::Responses(count) if responses >= count => return Ok(()),
                    End::Items(count) if items >= count => return Ok(()),
                    _ => {}
                }
                let mut visit = |item: &[u8]| {
                    items += 1;
                    visit(item);
                };
                let taken = match endpoint {
                    Endpoint::Native => take_native(input, &mut visit)?,
                    Endpoint::Sql => take_sql(input, &mut visit)?,
                };
                if let Some(ends_response) = taken {
                    responses += usize::from(ends_response);
                    continue;
                }
                if reads < SLOW_READS {
                    reads += 1;
                    pause(pauses.reading / SLOW_READS as u32).await;
                }
                input.reserve(RECEIVE_BUFFER_BYTES as usize);
                if reader.read_buf(input).await? == 0 {
                    return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
                }
            }
        };
        // If sending fails, the node has closed the connection, and may have sent the reason first.
        tokio::pin!(receive);
        tokio::select! {
            result = &mut receive => result,
            _ = send => receive.await,
        }
    }
}

/// Unlike `sleep`, it does not wait for the timer's next tick if `duration` is zero.
async fn pause(duration: Duration) {
    if !duration.is_zero() {
        sleep(duration).await;
    }
}

/// Takes one message from `input`, if it is complete, and returns whether it ends a response.
fn take_native(input: &mut BytesMut, visit: &mut impl FnMut(&[u8])) -> Result<Option<bool>, BatchError> {
    let malformed = |why| BatchError::Unexpected(format!("{why}"));
    let Some(frame) = frame::split(input, FRAME_BYTES_MAX).map_err(malformed)? else { return Ok(None) };
    match Response::decode(frame.kind, frame.body).map_err(malformed)? {
        Response::Head { entry, .. } => entry.iter().for_each(|entry| visit(&entry.data)),
        Response::Scan { entries, .. } | Response::Watched { entries, .. } => {
            entries.iter().for_each(|entry| visit(&entry.data));
        }
        Response::Heads { shards, .. } => {
            shards.iter().flatten().for_each(|shard| visit(shard.name.as_str().as_bytes()));
        }
        Response::List { shards, .. } | Response::Changed { shards, .. } => {
            shards.iter().for_each(|shard| visit(shard.name.as_str().as_bytes()));
        }
        Response::Commit(Outcome::Committed { .. }) => visit(COMMITTED.as_bytes()),
        Response::Error(error) => return Err(BatchError::Native(error)),
        other => return Err(BatchError::Unexpected(format!("{other:?}"))),
    }
    Ok(Some(true))
}

/// Like [`take_native`].
fn take_sql(input: &mut BytesMut, visit: &mut impl FnMut(&[u8])) -> Result<Option<bool>, BatchError> {
    let Some(length) = input.get(1..5).map(|mut length| length.get_u32() as usize) else { return Ok(None) };
    let Some(body) = input.get(5..1 + length) else { return Ok(None) };
    let kind = input[0];
    match kind {
        b'D' => {
            let mut column = &body[2..];
            let bytes = usize::try_from(column.get_i32()).unwrap_or(0);
            visit(&column[..bytes]);
        }
        b'd' | b'C' => visit(body.split(|byte| b"\t\n\0".contains(byte)).next().unwrap_or(body)),
        b'E' => {
            let field = |code: u8| {
                let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[code]));
                String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
            };
            return Err(BatchError::Sql { code: field(b'C'), message: field(b'M') });
        }
        _ => {}
    }
    input.advance(1 + length);
    Ok(Some(kind == b'Z'))
}
