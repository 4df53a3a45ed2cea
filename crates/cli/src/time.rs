//! Points in time on the command line and in output.

use std::error::Error;

use jiff::Timestamp;
use jiff::fmt::rfc2822;
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{Disambiguation, Offset};

/// A parsed time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Time {
    /// Rounded down.
    pub(crate) unix_ms: u64,
    /// The text had no offset or time zone.
    pub(crate) assumes_utc: bool,
}

/// Parses ISO 8601, RFC 3339 and RFC 2822 times.
pub(crate) fn parse(text: &str) -> Result<Time, String> {
    timestamp(text.trim())
        .and_then(|(time, assumes_utc)| {
            let unix_ms = time.as_millisecond().try_into().map_err(|_| "the time is before 1970")?;
            Ok(Time { unix_ms, assumes_utc })
        })
        .map_err(|why| {
            format!("expected a time such as 2026-12-31T23:59:59Z or '2026-12-31 23:59:59+01:00': {why}")
        })
}

fn timestamp(text: &str) -> Result<(Timestamp, bool), Box<dyn Error>> {
    let text = text.to_ascii_uppercase();
    // Other zone abbreviations are ambiguous, and RFC 2822 reads the unknown ones as UTC.
    let text = match ["UTC", "GMT", " Z"].iter().find_map(|zone| text.strip_suffix(zone)) {
        Some(rest) => format!("{} +0000", rest.trim_end()),
        None => text,
    };
    if text.ends_with(|c: char| c.is_ascii_digit())
        && let Ok(time) = rfc2822::parse(&text)
    {
        return Ok((time.timestamp(), false));
    }
    let text = limit_fraction(text.replace(" +", "+").replace(" -", "-"));
    let pieces = Pieces::parse(&text)?;
    if pieces.time_zone_annotation().is_some() {
        let parser = DateTimeParser::new().disambiguation(Disambiguation::Reject);
        return Ok((parser.parse_zoned_datetime(&text)?.timestamp(), false));
    }
    let (civil, offset) =
        (pieces.date().to_datetime(pieces.time().unwrap_or_default()), pieces.to_numeric_offset());
    Ok((offset.unwrap_or(Offset::UTC).to_timestamp(civil)?, offset.is_none()))
}

/// Gives a fraction of a second exactly three digits. RFC 3339 allows more than the parser does.
fn limit_fraction(text: String) -> String {
    let Some((seconds, fraction)) = text.split_once('.') else { return text };
    let (digits, rest) = fraction.split_at(fraction.bytes().take_while(u8::is_ascii_digit).count());
    format!("{seconds}.{digits:0<3.3}{rest}")
}

/// Formats Unix ms as RFC 3339 in UTC.
pub(crate) fn format(unix_ms: u64) -> String {
    headwater_json::Time::from_unix_ms(unix_ms).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_applied() {
        for (text, utc) in [
            ("2026-12-24T23:36:06.725+01:00", "22:36:06.725"),
            ("2026-12-24 23:36:06.725999+01", "22:36:06.725"),
            ("2026-12-24T17:36:06,725-05:00", "22:36:06.725"),
            ("2026-12-25 04:06:06 +0530", "22:36:06.000"),
            (" 2026-12-24t22:36:06.7250000000001z\n", "22:36:06.725"),
            ("2026-12-24 22:36:06.7 utc", "22:36:06.700"),
            ("2026-12-24T23:36[Europe/Berlin]", "22:36:00.000"),
            ("20261224T223606Z", "22:36:06.000"),
            ("Thu, 24 Dec 2026 23:36:06 +0100", "22:36:06.000"),
            ("Thu, 24 Dec 2026 22:36:06 GMT", "22:36:06.000"),
        ] {
            let time = parse(text).unwrap();
            assert_eq!(
                (format(time.unix_ms), time.assumes_utc),
                (format!("2026-12-24T{utc}Z"), false),
                "{text}"
            );
        }
    }

    #[test]
    fn a_time_without_an_offset_is_utc() {
        for text in ["1970-01-02 00:00:00", "1970-01-02T00:00:00.", "1970-01-02 00:00", "1970-01-02"] {
            assert_eq!(parse(text), Ok(Time { unix_ms: 86_400_000, assumes_utc: true }), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_impossible_times_are_refused() {
        for text in [
            "2026-12-24 23:36:06 CET",
            "Thu, 24 Dec 2026 23:36:06 CET",
            "2026-12-24 23:36:06+01:00 UTC",
            "2026-10-25T02:30[Europe/Berlin]",
            "2026-12-24T23:36+05:00[Europe/Berlin]",
            "2026-02-30T00:00:00Z",
            "1969-12-31T00:00:00Z",
            "01/02/2026",
            "1798151766",
            "",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
