//! `If-Match` and `If-None-Match`, whose entity tags are seqnos. No I/O.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName};
use headwater_protocol::Seqno;
use headwater_protocol::shard_write::Precondition;

use super::error::{ApiError, Result};

/// The value of one of the two headers.
pub(super) enum Tags {
    Any,
    /// At least one for `If-Match`.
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
            // A tag that a proxy has changed matches nothing (RFC 9110, 13.1.2). The whole response is always right.
            ref tags if name == IF_NONE_MATCH => Some(Tags::Listed(tags.iter().filter_map(seqno).collect())),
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

/// What a write with these headers requires of its shard.
pub(super) fn of_write(headers: &HeaderMap) -> Result<Option<Precondition>> {
    Ok(Some(match (Tags::of(headers, &IF_MATCH)?, Tags::of(headers, &IF_NONE_MATCH)?) {
        (None, None) => return Ok(None),
        (Some(Tags::Any), None) => Precondition::Exists,
        (Some(Tags::Listed(heads)), None) => Precondition::HeadIn(heads),
        (None, Some(Tags::Any)) => Precondition::Absent,
        _ => return Err(ApiError::invalid("a write takes either If-Match or `If-None-Match: *`")),
    }))
}
