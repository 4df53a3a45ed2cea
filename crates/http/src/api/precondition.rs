//! `If-Match` and `If-None-Match`, whose entity tags are seqnos. No I/O.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName};
use headwater_protocol::Seqno;

use super::{ApiError, Result};

/// The value of one of the two headers.
pub(super) enum Tags {
    Any,
    /// At least one.
    Listed(Vec<Seqno>),
}

impl Tags {
    /// It also accepts weak tags, because a compressing proxy weakens them, and tags that a shell has unquoted.
    pub(super) fn of(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>> {
        let invalid = || {
            ApiError::invalid(format!("{name} must be * or a list of ETags, which are seqnos such as \"7\""))
        };
        let lines = headers.get_all(name).iter().map(|line| line.to_str().unwrap_or_default());
        let seqno =
            |tag: &&str| Seqno::new(tag.trim_start_matches("W/").trim_matches('"').parse().ok()?).ok();
        Ok(match Vec::from_iter(lines.flat_map(|line| line.split(',')).map(str::trim))[..] {
            [] => None,
            ["*"] => Some(Tags::Any),
            ref tags => {
                Some(Tags::Listed(tags.iter().map(seqno).collect::<Option<_>>().ok_or_else(invalid)?))
            }
        })
    }

    pub(super) fn contains(&self, head: Seqno) -> bool {
        match self {
            Tags::Any => true,
            Tags::Listed(seqnos) => seqnos.contains(&head),
        }
    }
}

/// What a write requires of its shard.
pub(super) enum Precondition {
    Head(Tags),
    /// The shard has no head.
    Absent,
}

impl Precondition {
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Precondition>> {
        match (Tags::of(headers, &IF_MATCH)?, Tags::of(headers, &IF_NONE_MATCH)?) {
            (tags, None) => Ok(tags.map(Precondition::Head)),
            (None, Some(Tags::Any)) => Ok(Some(Precondition::Absent)),
            _ => Err(ApiError::invalid("a write takes either If-Match or `If-None-Match: *`")),
        }
    }

    /// `head` is `None` for a shard that is deleted or was never written.
    pub(super) fn holds(&self, head: Option<Seqno>) -> bool {
        match self {
            Precondition::Head(tags) => head.is_some_and(|head| tags.contains(head)),
            Precondition::Absent => head.is_none(),
        }
    }

    /// A head for which it holds.
    pub(super) fn example(&self) -> Option<Seqno> {
        match self {
            Precondition::Head(Tags::Any) => Some(Seqno::ZERO),
            Precondition::Head(Tags::Listed(seqnos)) => seqnos.first().copied(),
            Precondition::Absent => None,
        }
    }
}
