//! Encodes the entries of a large response while the client reads it. Escapes can make JSON six times as large as its
//! data, so the whole text may not fit in memory. No I/O.

use std::collections::VecDeque;
use std::io::{self, Write};

use base64::engine::general_purpose::STANDARD;
use base64::write::EncoderWriter;
use bytes::{Buf, Bytes};
use headwater_json::HasData;
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

/// A chunk has at most this size.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// The data that is encoded at a time. It is a multiple of 3, so that only the last piece of base64 has padding.
const STEP_BYTES: usize = 1536;
/// Smaller data is encoded at once.
const DEFERRED_BYTES_MIN: usize = 64;
/// Stands for deferred data in the text. JSON never has this byte.
const PLACEHOLDER: u8 = 0;

/// The data that a response's text leaves out, in order, and whether each is UTF-8.
pub(super) struct Deferred {
    data: VecDeque<(Bytes, bool)>,
    is_enabled: bool,
}

impl Deferred {
    pub(super) fn new(is_enabled: bool) -> Deferred {
        Deferred { data: VecDeque::new(), is_enabled }
    }

    /// Takes the data of `json`. The results must be [written](write_json) once each, in the order of these calls.
    pub(super) fn take<T: HasData>(&mut self, mut json: T) -> T {
        if self.is_enabled {
            self.data.extend(json.take_data(DEFERRED_BYTES_MIN));
        }
        json
    }

    pub(super) fn is_empty(&self) -> bool {
        self.data.is_empty()
    }

    /// The memory that it keeps allocated.
    pub(super) fn memory(&self) -> usize {
        self.data.capacity() * size_of::<(Bytes, bool)>()
            + self.data.iter().map(|(data, _)| data.len()).sum::<usize>()
    }

    /// How much longer the text gets with the data.
    pub(super) fn added_bytes(&self) -> usize {
        let encoded = |(data, is_text): &(Bytes, bool)| match is_text {
            true => data.len() + escape_bytes(data),
            false => data.len().div_ceil(3) * 4,
        };
        self.data.iter().map(encoded).sum::<usize>() - self.data.len()
    }
}

/// The bytes that `serde_json` adds to `text` for escapes.
fn escape_bytes(text: &[u8]) -> usize {
    let added = |byte: &u8| match byte {
        b'"' | b'\\' | b'\x08' | b'\t' | b'\n' | b'\x0c' | b'\r' => 1,
        ..b' ' => 5,
        _ => 0,
    };
    // The first test has no branches, so the compiler vectorizes it.
    let has_any =
        |block: &&[u8]| block.iter().fold(false, |any, &b| any | (b < b' ') | (b == b'"') | (b == b'\\'));
    text.chunks(64).filter(has_any).flatten().map(added).sum()
}

/// Writes JSON with placeholders for the deferred data.
pub(super) fn write_json(out: impl Write, value: &impl Serialize) -> io::Result<()> {
    Ok(value.serialize(&mut Serializer::with_formatter(out, WithPlaceholders))?)
}

struct WithPlaceholders;

impl Formatter for WithPlaceholders {
    fn write_byte_array<W: ?Sized + Write>(&mut self, out: &mut W, _: &[u8]) -> io::Result<()> {
        out.write_all(&[b'"', PLACEHOLDER, b'"'])
    }
}

struct WithoutQuotes;

impl Formatter for WithoutQuotes {
    fn begin_string<W: ?Sized + Write>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }

    fn end_string<W: ?Sized + Write>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }
}

/// The rest of a text, with its data in place of the placeholders.
pub(super) struct Chunks {
    pub(super) text: Bytes,
    pub(super) deferred: Deferred,
}

impl Chunks {
    /// Appends at most six times [`STEP_BYTES`].
    fn step(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        let ahead = &self.text[..self.text.len().min(STEP_BYTES)];
        if let plain @ 1.. = memchr::memchr(PLACEHOLDER, ahead).unwrap_or(ahead.len()) {
            out.extend_from_slice(&ahead[..plain]);
            self.text.advance(plain);
            return Ok(());
        }
        let (data, is_text) = self.deferred.data.front_mut().expect("each placeholder has data");
        let mut end = data.len().min(STEP_BYTES);
        // Do not split a character.
        while *is_text && data.get(end).is_some_and(|byte| byte & 0xc0 == 0x80) {
            end -= 1;
        }
        match &data[..end] {
            piece if !*is_text => {
                let mut encoder = EncoderWriter::new(out, &STANDARD);
                encoder.write_all(piece)?;
                encoder.finish()?;
            }
            piece => {
                let text = str::from_utf8(piece).map_err(io::Error::other)?;
                text.serialize(&mut Serializer::with_formatter(out, WithoutQuotes))?;
            }
        }
        data.advance(end);
        if data.is_empty() {
            self.deferred.data.pop_front();
            self.text.advance(1);
        }
        Ok(())
    }
}

impl Iterator for Chunks {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut out = (!self.text.is_empty()).then(|| Vec::with_capacity(CHUNK_BYTES))?;
        while !self.text.is_empty() && out.len() + 6 * STEP_BYTES <= CHUNK_BYTES {
            self.step(&mut out).expect("the text is UTF-8, and a vector takes every write");
        }
        Some(out)
    }
}

#[cfg(test)]
mod tests {
    use headwater_json::EntryJson;
    use headwater_protocol::{Entry, Seqno};

    use super::*;

    #[test]
    fn the_chunks_are_the_plain_json_and_have_the_announced_length() {
        let mut entries = Vec::new();
        for unit in [Vec::from_iter(0..128), vec![1], vec![0xff], "aé€🦀".into()] {
            for count in [0, 1, DEFERRED_BYTES_MIN, STEP_BYTES, STEP_BYTES + 1, 20_000] {
                entries.push(Entry { seqno: Seqno::ZERO, data: unit.repeat(count).into() });
            }
        }
        let json = || entries.iter().map(|entry| EntryJson::new(entry, None));
        let (mut text, mut deferred) = (Vec::new(), Deferred::new(true));
        write_json(&mut text, &Vec::from_iter(json().map(|entry| deferred.take(entry)))).unwrap();
        let plain = serde_json::to_vec(&Vec::from_iter(json())).unwrap();
        assert!(text.len() < 100 * entries.len());
        assert_eq!(text.len() + deferred.added_bytes(), plain.len());
        let chunks = Vec::from_iter(Chunks { text: text.into(), deferred });
        assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
        assert!(chunks.concat() == plain);
    }
}
