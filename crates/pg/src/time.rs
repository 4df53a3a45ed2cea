//! The text of a `timestamptz`. As in the binary format, a value counts the microseconds since 2000 began in UTC.

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use crate::error::{SqlError, sqlstate};

/// The value 0 in UTC. Unlike a [`Timestamp`], this type reaches the end of the year 9999.
const EPOCH: DateTime = jiff::civil::datetime(2000, 1, 1, 0, 0, 0, 0);
/// Its Unix time.
const EPOCH_MICROS: i64 = 946_684_800_000_000;
const INFINITIES: [(&str, i64); 2] = [("-infinity", i64::MIN), ("infinity", i64::MAX)];
const TEXT_BYTES_MAX: usize = 128;

/// The value of a commit time, which has 48 bits.
pub(crate) fn of_unix_ms(ms: u64) -> i64 {
    ms.cast_signed() * 1000 - EPOCH_MICROS
}

/// Parses ISO 8601 with an offset, whose meaning depends on no setting.
pub(crate) fn parse(text: &str) -> Result<i64, SqlError> {
    Some(text.trim()).filter(|text| text.len() <= TEXT_BYTES_MAX).and_then(with_offset).ok_or_else(|| {
        SqlError::new(
            sqlstate::BAD_TIME,
            "a timestamp with time zone must be in ISO 8601 format, with an offset",
        )
        .hint("Write it like '2026-12-31 23:59:59+00'.")
    })
}

fn with_offset(text: &str) -> Option<i64> {
    if let Some((_, value)) = INFINITIES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)) {
        return Some(*value);
    }
    let text = text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let pieces = Pieces::parse(&text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
    // The parser reads second 60 as 59.
    let is_leap = text.rsplit_once(['+', '-', 'Z', 'z'])?.0.split(['.', ',']).next()?.ends_with("60");
    let seconds = i64::from(is_leap) - i64::from(pieces.to_numeric_offset()?.seconds());
    Some((local.as_nanos() + 500).div_euclid(1000) as i64 + seconds * 1_000_000)
}

/// Formats a value in the date style `ISO`.
pub(crate) fn format(value: i64, zone: &TimeZone) -> Result<String, SqlError> {
    if let Some((name, _)) = INFINITIES.iter().find(|(_, infinity)| *infinity == value) {
        return Ok((*name).into());
    }
    let out_of_range = || SqlError::new(sqlstate::TIME_OUT_OF_RANGE, "timestamp out of range");
    let time = Timestamp::from_microsecond(value.saturating_add(EPOCH_MICROS)).unwrap_or(Timestamp::MAX);
    let offset = zone.to_offset(time);
    let local = EPOCH.checked_add(SignedDuration::from_micros(value) + offset.duration_since(Offset::UTC));
    let local = local.ok().filter(|local| local.year() > 0).ok_or_else(out_of_range)?;
    Ok(format!("{} {}{offset}", local.date(), local.time()))
}

/// The zone for a value of `TimeZone`: hours east of Greenwich, a name or a POSIX rule. It may read files.
pub(crate) fn zone(setting: &str) -> Option<TimeZone> {
    if let Ok(hours) = setting.parse::<f64>() {
        let offset = Offset::from_seconds((hours * 3600.0) as i32).ok();
        return offset.filter(|_| hours.is_finite()).map(TimeZone::fixed);
    }
    if ["UTC", "Etc/UTC", "GMT"].iter().any(|name| name.eq_ignore_ascii_case(setting)) {
        return Some(TimeZone::UTC);
    }
    // PostgreSQL lets a POSIX rule omit its abbreviation.
    let abbreviation = if setting.starts_with(['+', '-']) { "UTC" } else { "" };
    TimeZone::get(setting).or_else(|_| TimeZone::posix(&[abbreviation, setting].concat())).ok()
}
