//! The flags that say where a feed starts.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use headwater_client::{FeedPosition, FeedStart, Lsn};
use headwater_settings::{duration, number};

use crate::output::Output;
use crate::time::{self, Time};

/// Where a feed starts.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct StartArgs {
    /// Start after this position, from an earlier feed of the same prefix [default: the oldest change]
    #[arg(long, value_name = "POSITION")]
    after: Option<FeedPosition>,
    /// Start after the LSN of a write, a read or an export
    #[arg(long, value_name = "LSN", value_parser = number)]
    after_lsn: Option<u64>,
    /// Start at a time such as 2026-12-31T23:59:59+01:00 (UTC if it has no offset), a duration ago such as
    /// 1h, or `now` for the next change
    #[arg(long, value_name = "TIME", value_parser = |text: &str| since(text, SystemTime::now()))]
    since: Option<Since>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Since {
    Now,
    Time(Time),
}

impl StartArgs {
    pub(super) fn resolve(self, out: Output) -> FeedStart {
        match (self.after, self.after_lsn, self.since) {
            (Some(position), ..) => FeedStart::After(position),
            (_, Some(lsn), _) => FeedStart::AfterLsn(Lsn::new(lsn)),
            (.., Some(Since::Now)) => FeedStart::Now,
            (.., Some(Since::Time(Time { unix_ms, assumes_utc }))) => {
                if assumes_utc {
                    let time = time::format(unix_ms);
                    out.note(format_args!("starting at {time} (--since has no offset, so it is UTC)"));
                }
                FeedStart::Since(unix_ms)
            }
            (None, None, None) => FeedStart::Beginning,
        }
    }
}

fn since(text: &str, now: SystemTime) -> Result<Since, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("now") {
        return Ok(Since::Now);
    }
    // A bare 0 parses as a duration, but may be meant as the beginning.
    match duration(text.strip_suffix(" ago").unwrap_or(text)).ok().filter(|_| text != "0") {
        Some(ago) => {
            let time = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(ago);
            Ok(Since::Time(Time { unix_ms: time.as_millis() as u64, assumes_utc: false }))
        }
        None => time::parse(text)
            .map(Since::Time)
            .map_err(|why| format!("neither `now` nor a duration such as 1h, so {why}")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn since_takes_a_time_a_duration_or_now() {
        let now = UNIX_EPOCH + Duration::from_secs(3601);
        assert_eq!(since(" NOW", now), Ok(Since::Now));
        for (text, unix_ms) in
            [("1h", 1000), ("60m ago", 1000), ("9y", 0), ("1970-01-01T01:00:00.5+01:00", 500)]
        {
            assert_eq!(since(text, now), Ok(Since::Time(Time { unix_ms, assumes_utc: false })), "{text}");
        }
        for text in ["", "0", "60", "-1h", "yesterday"] {
            assert!(since(text, now).is_err(), "{text}");
        }
    }
}
