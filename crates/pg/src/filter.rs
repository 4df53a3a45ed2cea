//! A `WHERE` clause: the shards and the range of seqnos that it selects.

use bytes::Bytes;

use crate::error::{SqlError, sqlstate};
use crate::scalar::{Arguments, Scalar};
use crate::table::MARKER;

/// Bounds the cost of matching one name.
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// Conditions that must all hold.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Filter {
    /// `shard = ...`; never together with `like`.
    pub(crate) key: Option<Scalar>,
    pub(crate) like: Option<Scalar>,
    /// Inclusive bounds of the seqno, each with an offset to add.
    pub(crate) from: Vec<(Scalar, i8)>,
    pub(crate) to: Vec<(Scalar, i8)>,
}

/// A filter with its values. The bounds are inclusive, and `MARKER <= from <= to`.
pub(crate) struct Selection {
    pub(crate) keys: Keys,
    pub(crate) from: i64,
    pub(crate) to: i64,
}

pub(crate) enum Keys {
    One(Bytes),
    Like(Pattern),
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
        let keys = match (&self.key, &self.like) {
            (Some(key), _) => key.bytes(arguments)?.map(Keys::One),
            (_, Some(like)) => {
                like.bytes(arguments)?.map(|like| Pattern::parse(&like)).transpose()?.map(Keys::Like)
            }
            (None, None) => Some(Keys::Like(Pattern::all())),
        };
        Ok(keys.filter(|_| from <= to).map(|keys| Selection { keys, from: from as i64, to: to as i64 }))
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
