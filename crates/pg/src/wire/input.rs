//! Assembles a client's bytes into messages, and charges their memory.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use headwater_node::memory::{Account, BufferCharge};
use pgwire::error::PgWireResult;
use pgwire::messages::{DecodeContext, PgWireFrontendMessage, ProtocolVersion};

use crate::cost::{Charged, unblock_if};
use crate::error::{SqlError, sqlstate};

/// The size of the buffer that the connection's fixed share covers. A longer message gets its own.
pub(super) const BUFFER_BYTES: usize = 16 << 10;
/// The least room for a read.
const READ_BYTES_MIN: usize = 1 << 10;
/// The most bytes that are received, sent or copied without a pause.
pub(super) const STEP_BYTES: usize = 256 << 10;
/// A message's type, and its length, which counts itself.
pub(super) const HEADER_BYTES: usize = 5;

/// What a client sent.
pub(crate) enum Incoming {
    /// A message and its length. The length carries the charge for the message's memory.
    Message(PgWireFrontendMessage, Charged<usize>),
    /// A message of that type that is too long, or for which the node has no memory. It is skipped.
    Refused(u8, SqlError),
    /// Invalid framing. Nothing that follows can be read.
    Garbled(String),
}

/// Invariant: memory grows with the bytes that have arrived, never with an announced length alone.
pub(super) struct Input {
    buffer: BytesMut,
    /// The part of the buffer's allocation beyond [`BUFFER_BYTES`].
    excess: BufferCharge,
    /// A long message that has not arrived completely. The buffer is empty meanwhile.
    long: Option<Long>,
    /// The bytes of a refused message that are still to come.
    skipped: usize,
    context: DecodeContext,
}

struct Long {
    kind: u8,
    arrived: Vec<u8>,
    /// Its size, with the header.
    total: usize,
    charge: BufferCharge,
}

impl Input {
    pub(super) fn new(buffer: BytesMut, account: &Account) -> Input {
        // Encryption has been negotiated already. The next message has no type.
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        context.awaiting_frontend_ssl = false;
        Input { buffer, excess: account.charge(), long: None, skipped: 0, context }
    }

    /// The messages after the first have types.
    pub(super) fn has_started(&mut self) {
        self.context.awaiting_frontend_startup = false;
    }

    /// The bytes after the last message that was taken.
    pub(super) fn pending(&self) -> &[u8] {
        &self.buffer
    }

    /// Whether the rest of a long message is awaited, to be kept or skipped.
    pub(super) fn is_within_long(&self) -> bool {
        self.long.as_ref().map_or(self.skipped, |long| long.total) > STEP_BYTES
    }

    pub(super) fn clear(&mut self) {
        self.buffer.clear();
        self.long = None;
    }

    /// Where the next bytes go, and how many may. There is room after [`Input::take`] has returned `None`.
    pub(super) fn room(&mut self) -> (&mut (dyn BufMut + Send), usize) {
        if let Some(Long { arrived, total, .. }) = &mut self.long {
            let room = arrived.capacity().min(*total) - arrived.len();
            return (arrived, room.min(STEP_BYTES));
        }
        if self.excess.bytes() > 0 && self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.excess.release();
        }
        self.buffer.reserve(BUFFER_BYTES.saturating_sub(self.buffer.len()).max(READ_BYTES_MIN));
        // `capacity` omits the consumed bytes, so the largest value seen is the allocation's size.
        let excess = self.buffer.capacity().saturating_sub(BUFFER_BYTES) as u64;
        self.excess.set(self.excess.bytes().max(excess));
        (&mut self.buffer, STEP_BYTES)
    }

    /// The next message, if all of it has arrived.
    pub(super) async fn take(&mut self, bytes_max: usize, account: &Account) -> Option<Incoming> {
        let skipped = self.skipped.min(self.buffer.len());
        self.buffer.advance(skipped);
        self.skipped -= skipped;
        let mut length = 0;
        if self.long.is_none() && !self.context.awaiting_frontend_startup {
            let mut header = self.buffer.get(..HEADER_BYTES)?;
            let kind = header.get_u8();
            length = header.get_u32() as usize;
            let total = length + 1;
            if length > bytes_max {
                self.skipped = total;
                let why = format!("message exceeds the limit of {bytes_max} bytes");
                return Some(Incoming::Refused(kind, SqlError::new(sqlstate::LIMIT_EXCEEDED, why)));
            }
            if total > BUFFER_BYTES {
                let arrived = self.buffer.split_to(total.min(self.buffer.len())).to_vec();
                self.long = Some(Long { kind, arrived, total, charge: account.charge() });
            }
        }
        let Some(long) = self.long.take() else {
            return incoming(
                PgWireFrontendMessage::decode(&mut self.buffer, &self.context),
                Charged::free(length),
            );
        };
        if long.arrived.len() == long.total {
            let is_large = long.total > STEP_BYTES && long.has_long_strings();
            return unblock_if(is_large, || long.decode(&self.context)).await;
        }
        // Growing may copy the buffer. It stays in `self` meanwhile, so that a cancellation loses nothing.
        let is_large = long.arrived.len() == long.arrived.capacity() && long.arrived.len() > 4 * STEP_BYTES;
        let long = self.long.insert(long);
        let why = unblock_if(is_large, || long.grow()).await.err()?;
        let Long { kind, arrived, total, .. } = self.long.take()?;
        self.skipped = total - arrived.len();
        Some(Incoming::Refused(kind, why))
    }
}

impl Long {
    /// Makes room for the next read.
    fn grow(&mut self) -> Result<(), SqlError> {
        let length = self.arrived.len();
        if length == self.arrived.capacity() {
            let capacity = (2 * length).max(4 * BUFFER_BYTES).min(self.total);
            self.charge.raise_to(capacity as u64)?;
            self.arrived.reserve_exact(capacity - length);
        }
        Ok(())
    }

    /// Whether decoding copies much. It does not copy the data of `CopyData`, or the parameters of `Bind`.
    fn has_long_strings(&self) -> bool {
        match self.kind {
            b'd' => false,
            b'B' => memchr::memchr_iter(0, &self.arrived[HEADER_BYTES..BUFFER_BYTES]).nth(1).is_none(),
            _ => true,
        }
    }

    fn decode(mut self, context: &DecodeContext) -> Option<Incoming> {
        // The decoder copies the strings, of which a message starts with at most two. It replaces each invalid byte
        // with three, in a buffer that grows by doubling.
        let (mut rest, mut copied) = (&self.arrived[HEADER_BYTES..], 0);
        for _ in 0..if self.kind == b'd' { 0 } else { 2 } {
            let Some(end) = memchr::memchr(0, rest) else { break };
            copied += end * if str::from_utf8(&rest[..end]).is_ok() { 1 } else { 4 };
            rest = &rest[end + 1..];
        }
        if let Err(why) = self.charge.raise_to((self.total + copied) as u64) {
            return Some(Incoming::Refused(self.kind, why.into()));
        }
        let decoded = PgWireFrontendMessage::decode(&mut Bytes::from(self.arrived).into(), context);
        // A message keeps either its strings or the buffer, except for the names in `Bind`.
        self.charge.set(if self.kind == b'B' { self.total + copied } else { self.total.max(copied) } as u64);
        incoming(decoded, Charged::new(self.total - 1, self.charge))
    }
}

fn incoming(
    decoded: PgWireResult<Option<PgWireFrontendMessage>>,
    length: Charged<usize>,
) -> Option<Incoming> {
    match decoded {
        Ok(message) => message.map(|message| Incoming::Message(message, length)),
        Err(error) => Some(Incoming::Garbled(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use headwater_node::memory::Memory;

    use super::*;

    #[tokio::test]
    async fn a_long_message_is_charged_as_it_arrives_and_until_it_is_dropped() {
        const STATEMENT_BYTES: usize = 4 << 20;
        let memory = Memory::default();
        let account = memory.reserved_account();
        let idle = memory.client_bytes().0;
        let charged = || (memory.client_bytes().0 - idle) as usize;
        let mut input = Input::new(BytesMut::new(), &account);
        input.has_started();
        let mut sent = vec![b'Q'];
        sent.put_u32(STATEMENT_BYTES as u32 + 5);
        sent.put_bytes(b' ', STATEMENT_BYTES);
        sent.put_u8(0);
        let mut arrived = 0;
        let message = loop {
            if let Some(message) = input.take(2 * STATEMENT_BYTES, &account).await {
                break message;
            }
            assert!(charged() <= 2 * arrived + 4 * BUFFER_BYTES);
            let (room, bytes) = input.room();
            let bytes = bytes.min(10_000).min(sent.len() - arrived);
            room.put_slice(&sent[arrived..arrived + bytes]);
            arrived += bytes;
        };
        assert!(matches!(message, Incoming::Message(PgWireFrontendMessage::Query(_), _)));
        assert!(charged().abs_diff(STATEMENT_BYTES) < BUFFER_BYTES, "{}", charged());
        drop(message);
        input.room();
        assert_eq!((charged(), input.buffer.capacity()), (0, BUFFER_BYTES));
    }
}
