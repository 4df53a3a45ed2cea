//! Functions that several settings use as their `parse`, `show` or `check`.

use std::fmt::{Debug, Display};
use std::ops::RangeBounds;
use std::time::Duration;

use headwater_settings::de;
use serde::{Deserializer, Serializer};

/// Parses a duration; `None` if it is off.
pub fn duration_or_off<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    de::optional(input, headwater_settings::duration)
}

/// Writes a duration with its unit.
pub fn show_duration<S: Serializer>(duration: &Duration, out: S) -> Result<S::Ok, S::Error> {
    humantime_serde::serialize(duration, out)
}

/// Writes a duration with its unit, or `off`.
pub fn show_duration_or_off<S: Serializer>(duration: &Option<Duration>, out: S) -> Result<S::Ok, S::Error> {
    match duration {
        Some(duration) => show_duration(duration, out),
        None => out.serialize_str("off"),
    }
}

/// Checks that `value` is in `range`, which the error describes as `expected`.
pub fn within<T: PartialOrd + Debug>(
    value: T,
    range: impl RangeBounds<T>,
    expected: impl Display,
) -> Result<(), String> {
    if range.contains(&value) { Ok(()) } else { Err(format!("must be {expected}, not {value:?}")) }
}

/// Like [`within`], for a value that may also be off.
pub fn off_or_within<T: PartialOrd + Debug>(
    value: Option<T>,
    range: impl RangeBounds<T>,
    expected: impl Display,
) -> Result<(), String> {
    value.map_or(Ok(()), |value| within(value, range, format_args!("{expected}, or off")))
}

/// Fails with `why` unless the value `is_valid`.
pub fn require(is_valid: bool, why: impl Display) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(why.to_string()) }
}
