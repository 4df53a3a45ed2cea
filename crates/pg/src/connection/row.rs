//! Encodes a row as a message. A large row is sent in pieces, so the output buffer stays small.

use std::ops::Range;

use bytes::{BufMut, BytesMut};
use headwater_node::pace;

use super::{Connection, Failure};
use crate::rows::payload;
use crate::value::{ByteaOutput, Format, Value};
use crate::wire::OUT_BYTES;
use crate::{copy, time};

/// The text or data that is encoded at once.
const PIECE_BYTES: usize = 8 << 10;

/// The message that carries a row.
#[derive(Clone, Copy)]
pub(super) enum Message<'a> {
    /// `DataRow`, with the columns' formats. Columns without one are text.
    Data(&'a [Format]),
    /// `CopyData`, with one line.
    Copy,
}

/// How one column is encoded.
#[derive(Clone, Copy)]
struct Encoding {
    /// `None` for the text of `COPY`.
    format: Option<Format>,
    output: ByteaOutput,
}

impl Connection {
    /// Adds a row to the output buffer.
    pub(super) async fn put_row(
        &mut self,
        row: &mut [Option<Value>],
        message: Message<'_>,
    ) -> Result<(), Failure> {
        if row.iter().any(|value| matches!(value, Some(Value::Time(_)))) {
            Box::pin(self.format_times(row, message)).await?;
        }
        if payload(row) > PIECE_BYTES {
            return Box::pin(self.put_large_row(row, message)).await;
        }
        let (out, output) = (&mut self.wire.out, self.session.settings.bytea_output);
        // Written in place; the library's encoder would copy the data.
        let start = out.len() + 1;
        message.put_header(row, 0, out);
        match message {
            Message::Copy => copy::encode(row, output, out),
            Message::Data(formats) => {
                for (index, value) in row.iter().enumerate() {
                    match value {
                        Some(value) => value.write(format_at(formats, index), output, out),
                        None => out.put_i32(-1),
                    }
                }
            }
        }
        let length = length_word(out.len() - start);
        (&mut out[start..start + 4]).put_i32(length);
        Ok(())
    }

    /// Replaces the times that are sent as text with that text.
    async fn format_times(&mut self, row: &mut [Option<Value>], message: Message<'_>) -> Result<(), Failure> {
        let formats = if let Message::Data(formats) = message { formats } else { &[] };
        for (index, value) in row.iter_mut().enumerate() {
            if let (Some(Value::Time(time)), Format::Text) = (&*value, format_at(formats, index)) {
                let text = time::format(*time, self.session.settings.output_zone().await?)?;
                *value = Some(Value::Text(text.into()));
            }
        }
        Ok(())
    }

    /// Only the loss of the connection interrupts it.
    async fn put_large_row(&mut self, row: &[Option<Value>], message: Message<'_>) -> Result<(), Failure> {
        // The result held this memory until now, so it cannot be refused.
        let mut charge = self.wire.account.charge();
        charge.set(payload(row) as u64);
        let output = self.session.settings.bytea_output;
        let encoding = |index| match message {
            Message::Data(formats) => Encoding { format: Some(format_at(formats, index)), output },
            Message::Copy => Encoding { format: None, output },
        };
        let (mut scratch, mut lengths) = (BytesMut::new(), Vec::with_capacity(row.len()));
        for (index, value) in row.iter().enumerate() {
            lengths.push(encoding(index).length(value, &mut scratch).await);
        }
        let is_copy = matches!(message, Message::Copy);
        let framing = if is_copy { row.len() } else { 2 + 4 * row.len() };
        message.put_header(row, 4 + framing + lengths.iter().sum::<usize>(), &mut self.wire.out);
        for (index, (value, length)) in row.iter().zip(lengths).enumerate() {
            if !is_copy {
                self.wire.out.put_i32(if value.is_some() { length_word(length) } else { -1 });
            }
            for piece in pieces(value) {
                // A connection that ends during the flush sends an error. A whole piece is longer, so the client
                // cannot take that error for the rest of the row.
                if piece.len() == PIECE_BYTES && self.wire.out.len() > OUT_BYTES {
                    self.wire.flush().await?;
                }
                self.wire.out.put_slice(encoding(index).piece(value, piece, &mut scratch));
                pace().await;
            }
            if is_copy {
                self.wire.out.put_u8(if index + 1 < row.len() { b'\t' } else { b'\n' });
            }
        }
        Ok(())
    }
}

impl Message<'_> {
    fn put_header(self, row: &[Option<Value>], length: usize, out: &mut BytesMut) {
        out.put_u8(if matches!(self, Message::Copy) { b'd' } else { b'D' });
        out.put_i32(length_word(length));
        if let Message::Data(_) = self {
            out.put_u16(u16::try_from(row.len()).expect("the number of columns was checked"));
        }
    }
}

impl Encoding {
    /// What precedes the digits of hexadecimal data.
    fn hex_prefix_bytes(self, value: &Option<Value>) -> Option<usize> {
        let is_hex = self.format != Some(Format::Binary) && self.output == ByteaOutput::Hex;
        // `COPY` doubles the backslash.
        (is_hex && matches!(value, Some(Value::Data(_)))).then_some(if self.format.is_some() { 2 } else { 3 })
    }

    async fn length(self, value: &Option<Value>, scratch: &mut BytesMut) -> usize {
        let bytes = payload(std::slice::from_ref(value));
        if let Some(prefix) = self.hex_prefix_bytes(value) {
            return prefix + 2 * bytes;
        }
        if self.format == Some(Format::Binary) && bytes > 0 {
            return bytes;
        }
        let mut length = 0;
        for piece in pieces(value) {
            length += self.piece(value, piece, scratch).len();
            pace().await;
        }
        length
    }

    /// Encodes one of a value's [`pieces`].
    fn piece<'a>(self, value: &Option<Value>, piece: Range<usize>, scratch: &'a mut BytesMut) -> &'a [u8] {
        let skipped = self.hex_prefix_bytes(value).filter(|_| piece.start > 0).unwrap_or(0);
        let part = match value {
            Some(Value::Text(bytes)) => Some(Value::Text(bytes.slice(piece))),
            Some(Value::Data(bytes)) => Some(Value::Data(bytes.slice(piece))),
            other => other.clone(),
        };
        scratch.clear();
        match (self.format, part) {
            (Some(format), Some(part)) => part.encode(format, self.output, scratch),
            (Some(_), None) => {}
            (None, part) => {
                copy::encode(&[part], self.output, scratch);
                // Without the end of the line.
                scratch.truncate(scratch.len() - 1);
            }
        }
        &scratch[skipped..]
    }
}

/// The ranges in which a value's text or data is encoded. Every value has at least one.
fn pieces(value: &Option<Value>) -> impl Iterator<Item = Range<usize>> + use<> {
    let bytes = payload(std::slice::from_ref(value));
    (0..bytes.max(1)).step_by(PIECE_BYTES).map(move |start| start..bytes.min(start + PIECE_BYTES))
}

fn format_at(formats: &[Format], index: usize) -> Format {
    formats.get(index).copied().unwrap_or(Format::Text)
}

fn length_word(length: usize) -> i32 {
    i32::try_from(length).expect("a row is bounded by an entry and a message")
}
