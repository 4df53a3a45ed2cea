//! Parsers for quantities, keywords and lists.

use std::time::Duration;

use bytesize::ByteSize;
use thiserror::Error;

/// Why a value was rejected. The caller adds the setting's name and source.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct InvalidValue(String);

impl InvalidValue {
    /// The error "expected `what`, not `text`".
    pub fn expected(what: &str, text: &str) -> InvalidValue {
        InvalidValue(format!("expected {what}, not \"{text}\""))
    }

    pub(crate) fn not_one_of(keywords: &[&str], text: &str) -> InvalidValue {
        InvalidValue::expected(&keywords.join(" or "), text)
    }
}

impl From<String> for InvalidValue {
    fn from(reason: String) -> InvalidValue {
        InvalidValue(reason)
    }
}

/// Parses a duration with a unit: `500ms`, `1.5 s`, `1h 30m`. `1M` is a month and `1m` a minute.
pub fn duration(text: &str) -> Result<Duration, InvalidValue> {
    if let Ok(duration) = humantime::parse_duration(text.trim()) {
        return Ok(duration);
    }
    let folded = humantime::parse_duration(&text.trim().to_ascii_lowercase())
        .map_err(|_| InvalidValue::expected("a duration with a unit, such as 500ms, 10s or 1h", text))?;
    // Among other capitals, `M` may be either: compare `1Y 6M` with `1H 30M`.
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(InvalidValue::expected("min or months in place of the ambiguous M", text));
    }
    Ok(folded)
}

/// Parses a size: `4096`, `64KiB`, `1.5 GB`, `256Mi`. Units with an `i` are powers of 1024, the others of 1000.
pub fn bytes(text: &str) -> Result<u64, InvalidValue> {
    let size = text.trim().replace('_', "").parse::<ByteSize>();
    size.map(|size| size.0).map_err(|_| InvalidValue::expected("a size, such as 4096, 64KiB or 1GiB", text))
}

/// Parses a non-negative integer: `20000`, `20_000` or `20,000`.
pub fn number(text: &str) -> Result<u64, InvalidValue> {
    let is_grouped = text.trim().split(',').skip(1).all(|group| group.len() == 3);
    let number = text.trim().replace(['_', ','], "").parse().ok().filter(|_| is_grouped);
    number.ok_or_else(|| InvalidValue::expected("a non-negative integer", text))
}

/// Parses `on`, `true`, `yes` or `1`, and `off`, `false`, `no` or `0`.
pub fn switch(text: &str) -> Result<bool, InvalidValue> {
    match (find(text, &["on", "true", "yes", "1"]), find(text, &["off", "false", "no", "0"])) {
        (None, None) => Err(InvalidValue::expected("on or off", text)),
        (on, _) => Ok(on.is_some()),
    }
}

/// Whether `text` disables an optional path or address: `off`, `none`, `false` or `no`.
pub fn is_off(text: &str) -> bool {
    find(text, &["off", "none", "false", "no"]).is_some()
}

/// Returns the keyword that `text` spells.
pub fn keyword<'k>(text: &str, keywords: &[&'k str]) -> Result<&'k str, InvalidValue> {
    find(text, keywords).ok_or_else(|| InvalidValue::not_one_of(keywords, text))
}

fn find<'k>(text: &str, keywords: &[&'k str]) -> Option<&'k str> {
    keywords.iter().copied().find(|keyword| keyword.eq_ignore_ascii_case(text.trim()))
}

/// If `text` starts with `keyword`, returns the argument after it, which may be empty.
///
/// A space, `:` or `=` separates the two. A `-` in the keyword also matches `_` and a space.
pub fn with_argument<'t>(text: &'t str, keyword: &str) -> Option<&'t str> {
    let (start, rest) = text.trim().split_at_checked(keyword.len())?;
    let fold = |byte: u8| if matches!(byte, b'_' | b' ') { b'-' } else { byte.to_ascii_lowercase() };
    let argument = rest.trim_start().strip_prefix([':', '=']).unwrap_or(rest).trim_start();
    let separated = rest.is_empty() || argument.len() < rest.len();
    (separated && start.bytes().map(fold).eq(keyword.bytes())).then_some(argument)
}

/// Splits a list at commas and whitespace, and skips empty items.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace()).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities() {
        for (text, ms) in [(" 50MS\r", 50), ("1.5 s", 1500), ("2 Minutes", 120_000), ("1M", 2_630_016_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for (text, size) in [("4_096", 4096), (" 64 kib ", 65_536), ("1Mi", 1 << 20), ("1.5MB", 1_500_000)] {
            assert_eq!(bytes(text), Ok(size), "{text}");
        }
        assert_eq!([" 20_000 ", "20,000"].map(number), [Ok(20_000), Ok(20_000)]);
        for text in ["", "-1", "1,5", "1,5s", "1,5MB", "soon"] {
            assert!(duration(text).is_err() && bytes(text).is_err() && number(text).is_err(), "{text}");
        }
        assert!(duration("500").unwrap_err().to_string().contains("unit"));
    }

    #[test]
    fn months_never_become_minutes() {
        assert_eq!(duration("6M 15d"), Ok(Duration::from_secs(6 * 2_630_016 + 15 * 86_400)));
        assert_eq!(duration("6 MONTHS 15D"), duration("6M 15d"));
        for text in ["6M 15D", "1Y6M", "1H 30M"] {
            assert!(duration(text).unwrap_err().to_string().contains("ambiguous"), "{text}");
        }
    }

    #[test]
    fn keywords_and_lists() {
        assert_eq!(["ON", "True", " yes", "1"].map(switch), [const { Ok(true) }; 4]);
        assert_eq!(["Off", "FALSE", "no ", "0"].map(switch), [const { Ok(false) }; 4]);
        assert!(switch("of").is_err() && switch("").is_err());
        assert!(is_off("None") && !is_off("./off") && !is_off("0"));
        assert_eq!(Vec::from_iter(list(" a, b\nc,,")), ["a", "b", "c"]);
        for text in ["at-least:7", "AT_LEAST 7", " at least = 7 ", "at-least: 7"] {
            assert_eq!(with_argument(text, "at-least"), Some("7"), "{text}");
        }
        for text in ["at-least7", "at", "at-leasé"] {
            assert_eq!(with_argument(text, "at-least"), None, "{text}");
        }
    }
}
