//! Parses a query string: the parameters of all reads or writes, and a route's own. No I/O.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use headwater_protocol::{CommitMode, Consistency};
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};

use super::error::{ApiError, Result};

const TIMEOUT_MS_MAX: u32 = 600_000;

/// What a route does with the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    /// It does not use the log.
    Static,
}

/// The parameters that several routes have. [`Common::names`] says which.
#[derive(Default, Deserialize, JsonSchema)]
pub(super) struct Common {
    /// How fresh the read must be: `strong` (the default), `eventual`, `at-least:LSN` or `bounded:TIME`.
    #[serde(default, deserialize_with = "parsed")]
    #[schemars(with = "Option<String>", example = &"bounded:50ms")]
    #[schemars(pattern("^(strong|eventual|at-least:[0-9]{1,19}|bounded:[0-9]{1,9}(ns|us|ms|s|m|h))$"))]
    pub(super) consistency: Option<Consistency>,
    /// What the write waits for: `local`, `received:N`, `flushed:N` or `applied:N`. The default is the RW's setting.
    #[serde(default, deserialize_with = "parsed")]
    #[schemars(with = "Option<String>", example = &"local")]
    #[schemars(pattern("^(local|(received|flushed|applied):([1-9]|1[0-6]))$"))]
    pub(super) commit: Option<CommitMode>,
    /// The time limit, from the end of the request. The default is the node's `deadline`.
    #[schemars(range(min = 1, max = TIMEOUT_MS_MAX), example = 10_000)]
    pub(super) timeout_ms: Option<u32>,
}

impl Common {
    pub(super) fn names(kind: Kind) -> &'static [&'static str] {
        match kind {
            Kind::Read => &["consistency", "timeout_ms"],
            Kind::Write => &["commit", "timeout_ms"],
            Kind::Static => &[],
        }
    }
}

/// An optional parameter with its own syntax.
pub(super) fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
    input: D,
) -> std::result::Result<Option<T>, D::Error> {
    String::deserialize(input)?.parse().map(Some).map_err(Error::custom)
}

pub(super) fn parse<Q: DeserializeOwned>(query: Option<&str>, kind: Kind) -> Result<(Common, Q)> {
    let Some(query) = query else { return Ok((Common::default(), fields("")?)) };
    // The parser would replace invalid bytes, and so select another prefix.
    decode(query)?;
    let is_common =
        |pair: &&str| pair.split('=').next().is_some_and(|name| Common::names(kind).contains(&name));
    let (common, own): (Vec<&str>, Vec<&str>) = query.split('&').partition(is_common);
    let common: Common = fields(&common.join("&"))?;
    if common.timeout_ms.is_some_and(|ms| !(1..=TIMEOUT_MS_MAX).contains(&ms)) {
        return Err(ApiError::invalid(format!("timeout_ms must be from 1 to {TIMEOUT_MS_MAX}")));
    }
    Ok((common, fields(&own.join("&"))?))
}

fn fields<T: DeserializeOwned>(query: &str) -> Result<T> {
    let input = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query.as_bytes()));
    serde_path_to_error::deserialize(input)
        .map_err(|error| ApiError::invalid(format!("invalid query: {error}")))
}

pub(super) fn decode(text: &str) -> Result<Cow<'_, str>> {
    percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| ApiError::invalid("the URL must be percent-encoded UTF-8"))
}
