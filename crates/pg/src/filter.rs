//! A `WHERE` clause: the shards and the range of seqnos that it selects.

use bytes::Bytes;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;

use crate::error::{SqlError, sqlstate};
use crate::hidden::HiddenFilter;
use crate::scalar::{Arguments, Scalar};
use crate::table::MARKER;

/// Bounds the cost of matching one name.
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// Conditions that must all hold.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Filter {
    /// `shard = ...`; never together with another condition on the key.
    pub(crate) key: Option<Scalar>,
    pub(crate) like: Option<Scalar>,
    /// `IN` or `= ANY`. Each value is a [packed array](crate::array).
    pub(crate) list: Option<Vec<Scalar>>,
    /// Bounds of the key. An offset other than 0 excludes the bound itself.
    pub(crate) keys_from: Vec<(Scalar, i8)>,
    pub(crate) keys_to: Vec<(Scalar, i8)>,
    /// Inclusive bounds of the seqno, each with an offset to add.
    pub(crate) from: Vec<(Scalar, i8)>,
    pub(crate) to: Vec<(Scalar, i8)>,
    /// Not part of a [`Selection`]. Only a query can have these.
    pub(crate) hidden: HiddenFilter,
}

/// A filter with its values. The bounds are inclusive, and `MARKER <= from <= to`.
pub(crate) struct Selection {
    pub(crate) keys: Keys,
    pub(crate) from: i64,
    pub(crate) to: i64,
}

pub(crate) enum Keys {
    One(Bytes),
    /// The keys that meet all of these conditions. `list` has [packed arrays](crate::array).
    Many {
        pattern: Pattern,
        range: KeyRange,
        list: Option<Vec<Bytes>>,
    },
}

/// The keys from `start` up to, but not including, `end`, in the order of their bytes. The default has all keys.
#[derive(Clone, PartialEq, Default)]
pub(crate) struct KeyRange {
    start: String,
    end: Option<String>,
}

/// A `LIKE` pattern.
pub(crate) struct Pattern(Vec<Piece>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Piece {
    Literal(char),
    /// `_`
    One,
    /// `%`
    Any,
}

impl Filter {
    pub(crate) fn has_range(&self) -> bool {
        !self.from.is_empty() || !self.to.is_empty()
    }

    pub(crate) fn restricts_keys(&self) -> bool {
        self.key.is_some()
            || self.like.is_some()
            || self.list.is_some()
            || !self.keys_from.is_empty()
            || !self.keys_to.is_empty()
    }

    /// Returns `None` if no row can match.
    pub(crate) fn evaluate(&self, arguments: Arguments) -> Result<Option<Selection>, SqlError> {
        let (mut from, mut to) = (i128::from(MARKER), i128::from(i64::MAX));
        for (bound, offset) in &self.from {
            let Some(bound) = bound.number(arguments)? else { return Ok(None) };
            from = from.max(i128::from(bound) + i128::from(*offset));
        }
        for (bound, offset) in &self.to {
            let Some(bound) = bound.number(arguments)? else { return Ok(None) };
            to = to.min(i128::from(bound) + i128::from(*offset));
        }
        let keys = match &self.key {
            Some(key) => key.bytes(arguments)?.map(Keys::One),
            None => self.many_keys(arguments)?,
        };
        Ok(keys.filter(|_| from <= to).map(|keys| Selection { keys, from: from as i64, to: to as i64 }))
    }

    fn many_keys(&self, arguments: Arguments) -> Result<Option<Keys>, SqlError> {
        let mut range = KeyRange::default();
        for (bound, offset) in &self.keys_from {
            let Some(bound) = bound.bytes(arguments)? else { return Ok(None) };
            range.start = range.start.max(boundary(&bound, *offset != 0));
        }
        for (bound, offset) in &self.keys_to {
            let Some(bound) = bound.bytes(arguments)? else { return Ok(None) };
            range.end = range.end.into_iter().chain([boundary(&bound, *offset == 0)]).min();
        }
        let pattern = match self.like.as_ref().map(|like| like.bytes(arguments)).transpose()? {
            None => Pattern::all(),
            Some(Some(like)) => Pattern::parse(&like)?,
            Some(None) => return Ok(None),
        };
        let values =
            |list: &[Scalar]| list.iter().filter_map(|value| value.bytes(arguments).transpose()).collect();
        Ok(Some(Keys::Many { pattern, range, list: self.list.as_deref().map(values).transpose()? }))
    }
}

/// `text`, or with `is_after` the next larger text. It omits an end that cannot affect a comparison with a key.
fn boundary(text: &[u8], is_after: bool) -> String {
    let start = String::from_utf8_lossy(&text[..text.len().min(SHARD_NAME_BYTES_MAX + size_of::<char>())]);
    start.into_owned() + if is_after { "\0" } else { "" }
}

impl KeyRange {
    pub(crate) fn contains(&self, key: &str) -> bool {
        key >= self.start.as_str() && !self.ends_before(key)
    }

    pub(crate) fn ends_before(&self, key: &str) -> bool {
        self.end.as_deref().is_some_and(|end| end <= key)
    }

    /// A text just below the range, after which a listing can start; `None` if there is no lower bound.
    pub(crate) fn before_start(&self) -> Option<String> {
        let mut text = self.start.clone();
        if let Some(previous) = ('\0'..text.pop()?).next_back() {
            text.extend([previous, char::MAX]);
        }
        Some(text)
    }
}

impl Pattern {
    pub(crate) fn all() -> Pattern {
        Pattern(vec![Piece::Any])
    }

    fn parse(text: &[u8]) -> Result<Pattern, SqlError> {
        if text.len() > PATTERN_BYTES_MAX {
            let why = format!("the LIKE pattern exceeds {PATTERN_BYTES_MAX} bytes");
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why));
        }
        let text = String::from_utf8_lossy(text);
        let (mut pieces, mut characters) = (Vec::new(), text.chars());
        while let Some(character) = characters.next() {
            pieces.push(match character {
                '%' => Piece::Any,
                '_' => Piece::One,
                '\\' => Piece::Literal(characters.next().ok_or_else(|| {
                    SqlError::new(sqlstate::BAD_ESCAPE, "LIKE pattern must not end with escape character")
                })?),
                other => Piece::Literal(other),
            });
        }
        Ok(Pattern(pieces))
    }

    /// The text that every match starts with.
    pub(crate) fn prefix(&self) -> String {
        let literal =
            |piece: &Piece| if let Piece::Literal(character) = piece { Some(*character) } else { None };
        self.0.iter().map_while(literal).collect()
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        let (mut pieces, mut rest) = (&*self.0, text.chars());
        // The pieces after the last `%`, and the text that this `%` has not consumed.
        let mut retry = None;
        loop {
            let mut after = rest.clone();
            match (pieces, after.next()) {
                ([], None) | ([Piece::Any], _) => return true,
                ([Piece::Any, tail @ ..], _) => (pieces, retry) = (tail, Some((tail, rest.clone()))),
                ([piece, tail @ ..], Some(next)) if [Piece::One, Piece::Literal(next)].contains(piece) => {
                    (pieces, rest) = (tail, after);
                }
                _ => {
                    let Some((tail, unconsumed)) = &mut retry else { return false };
                    if unconsumed.next().is_none() {
                        return false;
                    }
                    (pieces, rest) = (*tail, unconsumed.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_postgresql() {
        for (pattern, prefix, matching, other) in [
            ("p%", "p", "p", "qp"),
            ("a_c%", "a", "aécd", "ac"),
            ("a\\_%", "a_", "a_b", "ab"),
            ("%ab%%c", "", "aabcc", "aabcd"),
            ("abc", "abc", "abc", "abcd"),
        ] {
            let parsed = Pattern::parse(pattern.as_bytes()).unwrap();
            assert_eq!(parsed.prefix(), prefix);
            assert!(parsed.matches(matching) && !parsed.matches(other), "{pattern}");
        }
    }
}
