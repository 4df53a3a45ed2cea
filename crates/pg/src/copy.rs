//! The text format of `COPY`: one line per row, tabs between columns, backslash escapes, `\N` for NULL.

use bytes::{BufMut, BytesMut};
use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;

use crate::cost::ALLOCATION_BYTES;
use crate::error::{SqlError, sqlstate};
use crate::table::Record;
use crate::transaction::{SLACK_BYTES, too_large};
use crate::value::{ByteaOutput, Format, Kind, Value};

/// The letters that follow a backslash, and the bytes that they stand for.
const ESCAPES: [(u8, u8); 7] =
    [(b'\\', b'\\'), (b'b', 8), (b't', b'\t'), (b'n', b'\n'), (b'v', 11), (b'f', 12), (b'r', b'\r')];

/// Appends a row's line.
pub(crate) fn encode(row: &[Option<Value>], output: ByteaOutput, out: &mut BytesMut) {
    let mut text = BytesMut::new();
    for (index, value) in row.iter().enumerate() {
        if index > 0 {
            out.put_u8(b'\t');
        }
        let Some(value) = value else {
            out.put_slice(b"\\N");
            continue;
        };
        text.clear();
        value.encode(Format::Text, output, &mut text);
        for part in text.split_inclusive(|byte| matches!(byte, b'\\' | 8..=13)) {
            match ESCAPES.iter().find(|(_, byte)| part.last() == Some(byte)) {
                Some((letter, _)) => {
                    out.put_slice(&part[..part.len() - 1]);
                    out.put_slice(&[b'\\', *letter]);
                }
                None => out.put_slice(part),
            }
        }
    }
    out.put_u8(b'\n');
}

/// Decodes the input of `COPY FROM`, which may be split anywhere. It holds at most one commit's worth of rows.
pub(crate) struct Decoder {
    /// The index and kind of each column in a line.
    columns: Vec<(usize, Kind)>,
    bytes_max: usize,
    /// The incomplete last line.
    line: Vec<u8>,
    /// Whether `line` ends in a backslash that escapes the next byte.
    is_escaped: bool,
    /// Whether the line `\.` has ended the data.
    has_ended: bool,
    records: Vec<Record>,
    bytes: usize,
}

impl Decoder {
    /// `bytes_max` is the size limit of a commit.
    pub(crate) fn new(columns: Vec<(usize, Kind)>, bytes_max: usize) -> Decoder {
        Decoder {
            columns,
            bytes_max,
            line: Vec::new(),
            is_escaped: false,
            has_ended: false,
            records: Vec::new(),
            bytes: 0,
        }
    }

    pub(crate) fn columns(&self) -> usize {
        self.columns.len()
    }

    /// The length of the incomplete last line.
    pub(crate) fn line_bytes(&self) -> usize {
        self.line.len()
    }

    /// The memory that it needs until it has decoded the incomplete line, whose values it copies.
    pub(crate) fn peak_bytes(&self) -> usize {
        let records =
            self.records.capacity() * size_of::<Record>() + self.records.len() * 2 * ALLOCATION_BYTES;
        records + self.bytes + self.line.capacity() + self.line.len()
    }

    pub(crate) fn push(&mut self, mut input: &[u8]) -> Result<(), SqlError> {
        while !input.is_empty() && !self.has_ended {
            let end = input.iter().position(|byte| is_separator(*byte, b'\n', &mut self.is_escaped));
            let part = &input[..end.unwrap_or(input.len())];
            if self.line.capacity() - self.line.len() < part.len() {
                // Doubling could waste as much memory as the largest entry takes.
                self.line.reserve_exact(part.len() + self.line.len() / 8);
            }
            self.line.extend_from_slice(part);
            // A byte of data takes at most five bytes of text: `\\001`.
            if self.line.len() > 5 * (self.bytes_max + SLACK_BYTES) {
                return Err(too_large(self.bytes_max));
            }
            let Some(end) = end else { break };
            self.end_line()?;
            input = &input[end + 1..];
        }
        Ok(())
    }

    /// Returns the rows, and the memory that they take.
    pub(crate) fn finish(mut self) -> Result<(Vec<Record>, usize), SqlError> {
        if !self.line.is_empty() {
            self.end_line()?;
        }
        let bytes = self.peak_bytes();
        Ok((self.records, bytes))
    }

    fn end_line(&mut self) -> Result<(), SqlError> {
        let mut line = std::mem::take(&mut self.line);
        line.pop_if(|last| *last == b'\r');
        if line == b"\\." {
            self.has_ended = true;
            return Ok(());
        }
        let number = self.records.len() + 1;
        let record = self
            .record(&mut line)
            .map_err(|error| error.detail(format!("In line {number} of the COPY data.")))?;
        let size =
            |value: &Value| if let Value::Text(bytes) | Value::Data(bytes) = value { bytes.len() } else { 0 };
        self.bytes += record.iter().flatten().map(size).sum::<usize>();
        if number > COMMIT_OPERATIONS_MAX || self.bytes > self.bytes_max + SLACK_BYTES {
            return Err(too_large(self.bytes_max));
        }
        self.records.push(record);
        Ok(())
    }

    fn record(&self, line: &mut [u8]) -> Result<Record, SqlError> {
        let mut is_escaped = false;
        let mut fields = line.split_mut(|byte| is_separator(*byte, b'\t', &mut is_escaped));
        let mut record = Record::default();
        for (column, kind) in &self.columns {
            record[*column] = match fields.next() {
                None => return Err(SqlError::new(sqlstate::BAD_COPY, "missing data for a column")),
                Some([b'\\', b'N']) => None,
                Some(field) => Some(Value::read(*kind, Format::Text, unescape(field))?),
            };
        }
        match fields.next() {
            None => Ok(record),
            Some(_) => Err(SqlError::new(sqlstate::BAD_COPY, "extra data after last expected column")),
        }
    }
}

/// Whether the next byte is an unescaped `separator`. Call it for each byte in order.
fn is_separator(byte: u8, separator: u8, is_escaped: &mut bool) -> bool {
    let was_escaped = std::mem::replace(is_escaped, !*is_escaped && byte == b'\\');
    byte == separator && !was_escaped
}

/// Decodes a field in place.
fn unescape(field: &mut [u8]) -> &[u8] {
    let (mut read, mut written) = (0, 0);
    loop {
        let plain = memchr::memchr(b'\\', &field[read..]).unwrap_or(field.len() - read);
        field.copy_within(read..read + plain, written);
        (read, written) = (read + plain + 1, written + plain);
        let (byte, length) = match field.get(read..).unwrap_or_default() {
            [] => return &field[..written],
            digits @ [b'0'..=b'7', ..] => number(digits, 8, 3),
            [b'x', digits @ ..] if digits.first().is_some_and(u8::is_ascii_hexdigit) => {
                let (byte, length) = number(digits, 16, 2);
                (byte, length + 1)
            }
            [other, ..] => {
                (ESCAPES.iter().find(|(letter, _)| letter == other).map_or(*other, |(_, byte)| *byte), 1)
            }
        };
        field[written] = byte;
        (read, written) = (read + length, written + 1);
    }
}

/// The low byte of the number that the first digits form, and how many they are.
fn number(digits: &[u8], radix: u32, most: usize) -> (u8, usize) {
    let digits = digits.iter().take(most).map_while(|digit| char::from(*digit).to_digit(radix));
    let (number, length) =
        digits.fold((0, 0), |(number, length), digit| (number * radix + digit, length + 1));
    (number as u8, length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decoder() -> Decoder {
        Decoder::new(vec![(0, Kind::Text), (1, Kind::Number), (2, Kind::Data)], 1 << 10)
    }

    proptest! {
        #[test]
        fn rows_survive_however_the_input_is_split(
            key in "[a\\\\\t\n\r.Né]{0,6}", seqno: i64, data: Vec<u8>, is_hex: bool, step in 1..9usize,
        ) {
            let record = [Some(Value::Text(key.into())), Some(Value::Number(seqno)), Some(Value::Data(data.into()))];
            let mut text = BytesMut::new();
            for row in [&record, &Record::default()] {
                encode(row, if is_hex { ByteaOutput::Hex } else { ByteaOutput::Escape }, &mut text);
            }
            let mut decoder = decoder();
            text.chunks(step).for_each(|chunk| decoder.push(chunk).unwrap());
            prop_assert_eq!(decoder.finish().unwrap().0, [record, Record::default()]);
        }

        #[test]
        fn any_input_is_decoded_or_rejected(input in "[\\\\\t\nx017fN.]{0,30}") {
            let mut decoder = decoder();
            let result = decoder.push(input.as_bytes()).and_then(|()| decoder.finish());
            prop_assert!(result.err().is_none_or(|error| error.code.starts_with("22")));
        }
    }

    #[test]
    fn escapes_and_the_end_marker_are_read_as_in_postgresql() {
        let mut decoder = decoder();
        decoder.push(b"\\101\\x42\\q\\\t\t1\t\\\\x00\r\n\\.\nignored").unwrap();
        let expected = [Value::Text("ABq\t".into()), Value::Number(1), Value::Data("\0".into())].map(Some);
        assert_eq!(decoder.finish().unwrap().0, [expected]);
    }
}
