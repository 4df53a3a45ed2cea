//! Decodes the `text[]` of `shard = ANY (...)`.
//!
//! The result is *packed*: its elements are separated by NUL, which no text contains. So it is no larger than its
//! input, and any text is also a packed array of one element. NULL and elements too long to name a shard are left out.

use bytes::{Buf, Bytes};
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;

use crate::error::{SqlError, sqlstate};
use crate::value::{Kind, checked_text};

const ELEMENTS_MAX: usize = 10_000;

pub(crate) fn check_length(elements: usize) -> Result<(), SqlError> {
    if elements > ELEMENTS_MAX {
        let why = format!("a list or array can have at most {ELEMENTS_MAX} elements");
        return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why).hint("Split it over several statements."));
    }
    Ok(())
}

/// The elements of a packed array. A text that is too long to name a shard has none.
pub(crate) fn elements(mut packed: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let start = &packed[..packed.len().min(SHARD_NAME_BYTES_MAX + 1)];
        let element = &start[..memchr::memchr(0, start).unwrap_or(start.len())];
        packed = packed.get(element.len() + 1..).unwrap_or_default();
        (!start.is_empty() && element.len() <= SHARD_NAME_BYTES_MAX).then_some(element)
    })
}

/// Decodes the binary format.
pub(crate) fn read(mut input: &[u8]) -> Result<Bytes, SqlError> {
    let invalid = || SqlError::new(sqlstate::BAD_BINARY, "incorrect binary data format for an array");
    let mut word = || input.try_get_u32().map_err(|_| invalid());
    let (dimensions, has_nulls, element_type) = (word()?, word()?, word()?);
    let (count, _first_index) = match (dimensions, has_nulls) {
        (0, 0 | 1) => (0, 0),
        (1, 0 | 1) => (word()?, word()?),
        (2..=6, _) => return Err(unsupported()),
        _ => return Err(invalid()),
    };
    if !Kind::Text.takes(element_type) {
        return Err(SqlError::new(sqlstate::WRONG_TYPE, "the array's elements must be of type text"));
    }
    check_length(count as usize)?;
    let mut packed = Vec::with_capacity(input.len());
    for _ in 0..count {
        let length = input.try_get_u32().map_err(|_| invalid())?;
        if length != u32::MAX {
            let (element, start) = (input.split_off(..length as usize).ok_or_else(invalid)?, packed.len());
            packed.extend_from_slice(checked_text(element)?.as_bytes());
            end_element(&mut packed, start);
        }
    }
    if input.is_empty() { Ok(packed.into()) } else { Err(invalid()) }
}

/// Decodes the text format, such as `{a, "b,c", NULL}`.
pub(crate) fn parse(text: &str) -> Result<Bytes, SqlError> {
    let invalid = || SqlError::new(sqlstate::BAD_TEXT, format!("malformed array literal: \"{text:.200}\""));
    let mut rest = match text.as_bytes().trim_ascii() {
        [b'{', inner @ .., b'}'] => inner.trim_ascii_start(),
        [b'[', ..] => return Err(unsupported()),
        _ => return Err(invalid()),
    };
    if rest.starts_with(b"{") {
        return Err(unsupported());
    }
    let (mut packed, mut count) = (Vec::with_capacity(text.len()), 0);
    while !rest.is_empty() {
        if count > 0 {
            rest = rest.strip_prefix(b",").ok_or_else(invalid)?.trim_ascii_start();
        }
        count += 1;
        check_length(count)?;
        rest = parse_element(rest, &mut packed).ok_or_else(invalid)?.trim_ascii_start();
    }
    Ok(packed.into())
}

/// Adds the element with which `text` starts, and returns the rest; `None` if it is malformed.
fn parse_element<'a>(text: &'a [u8], packed: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (is_quoted, start) = (text.starts_with(b"\""), packed.len());
    // `end` excludes trailing spaces that are neither quoted nor escaped.
    let (mut rest, mut end) = (&text[usize::from(is_quoted)..], start);
    loop {
        let (byte, after, is_kept) = match (rest, is_quoted) {
            ([b'"', ..], true) | ([] | [b',', ..], false) => break,
            ([b'\\', byte, after @ ..], _) => (byte, after, true),
            ([] | [b'\\'], _) | ([b'"' | b'{' | b'}', ..], false) => return None,
            ([byte, after @ ..], _) => (byte, after, is_quoted || !byte.is_ascii_whitespace()),
        };
        packed.push(*byte);
        (rest, end) = (after, if is_kept { packed.len() } else { end });
    }
    let (written, rest) = text.split_at(text.len() - rest.len() + usize::from(is_quoted));
    if written.trim_ascii().eq_ignore_ascii_case(b"null") {
        packed.truncate(start);
    } else {
        packed.truncate(end);
        end_element(packed, start);
    }
    (!written.is_empty()).then_some(rest)
}

fn end_element(packed: &mut Vec<u8>, start: usize) {
    if packed.len() - start > SHARD_NAME_BYTES_MAX { packed.truncate(start) } else { packed.push(0) }
}

fn unsupported() -> SqlError {
    SqlError::unsupported("arrays with several dimensions or explicit bounds are not supported")
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    #[test]
    fn a_binary_array_must_have_exactly_its_declared_size() {
        let mut input = Vec::new();
        [1, 1, 25, 2, 1, -1, 2].into_iter().for_each(|word| input.put_i32(word));
        input.extend(b"ab!");
        for length in 0..=input.len() {
            let expected =
                if length == input.len() - 1 { Ok("ab\0".into()) } else { Err(sqlstate::BAD_BINARY) };
            assert_eq!(read(&input[..length]).map_err(|error| error.code), expected, "{length}");
        }
    }

    #[test]
    fn an_overlong_element_hides_no_other() {
        let longest = "n".repeat(SHARD_NAME_BYTES_MAX);
        let packed = parse(&format!("{{{longest}x,{longest},\"\",a}}")).unwrap();
        assert_eq!(Vec::from_iter(elements(&packed)), [longest.as_bytes(), b"", b"a"]);
        assert_eq!(elements(format!("{longest}xa").as_bytes()).count(), 0);
    }
}
