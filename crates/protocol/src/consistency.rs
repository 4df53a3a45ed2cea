use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use headwater_settings::{duration, number, with_argument};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::Lsn;

/// How fresh a read must be.
///
/// Written `strong`, `at-least:LSN`, `bounded:TIME` or `eventual`. Parsing ignores letter case and also accepts `bounded 50ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Consistency {
    /// Linearizable: reflects every write acknowledged before the read was sent (R1–R6).
    #[default]
    Strong,
    /// Reflects the log up to an LSN from an earlier response (read your writes, monotonic reads).
    AtLeast(Lsn),
    /// At most this much staler than a strong read.
    Bounded(Duration),
    /// The node's current state, however stale.
    Eventual,
}

/// An invalid consistency level. The message gives the expected syntax.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct InvalidConsistency(String);

impl FromStr for Consistency {
    type Err = InvalidConsistency;

    fn from_str(text: &str) -> Result<Consistency, InvalidConsistency> {
        let invalid = |expected: &str| InvalidConsistency(format!("expected {expected}, not \"{text}\""));
        if with_argument(text, "strong") == Some("") {
            Ok(Consistency::Strong)
        } else if with_argument(text, "eventual") == Some("") {
            Ok(Consistency::Eventual)
        } else if let Some(lsn) = with_argument(text, "at-least") {
            let lsn =
                number(lsn).map_err(|_| invalid("the LSN of an earlier response, as in at-least:4096"))?;
            Ok(Consistency::AtLeast(Lsn::new(lsn)))
        } else if let Some(age) = with_argument(text, "bounded") {
            let age = duration(age).map_err(|_| invalid("a duration with a unit, as in bounded:50ms"))?;
            Ok(Consistency::Bounded(age))
        } else {
            Err(invalid("strong, eventual, at-least:LSN or bounded:TIME"))
        }
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Consistency::Strong => f.write_str("strong"),
            Consistency::Eventual => f.write_str("eventual"),
            Consistency::AtLeast(lsn) => write!(f, "at-least:{lsn}"),
            Consistency::Bounded(age) => write!(f, "bounded:{}", humantime::format_duration(*age)),
        }
    }
}

/// How a node satisfied a read's consistency level.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[repr(u8)]
pub enum Served {
    /// By the RW, from its visible state.
    Rw = 0,
    /// By an RO from its current state (`eventual`, or `at-least` a position it had reached).
    Local = 1,
    /// The global timestamp sufficed, and another read's fetch was reused.
    ReusedGlobal = 2,
    /// The global timestamp sufficed, fetched for this read.
    FetchedGlobal = 3,
    /// The shard's timestamp sufficed.
    Shard = 4,
    /// The timestamps of the pages that the read can touch sufficed.
    Page = 5,
    /// It waited until the RO had applied far enough.
    Waited = 6,
}

impl Served {
    /// All variants, in the order of their codes.
    pub const ALL: [Served; 7] = [
        Served::Rw,
        Served::Local,
        Served::ReusedGlobal,
        Served::FetchedGlobal,
        Served::Shard,
        Served::Page,
        Served::Waited,
    ];

    /// The variant with this wire code.
    pub fn from_code(code: u8) -> Option<Served> {
        Served::ALL.get(usize::from(code)).copied()
    }

    /// Its name, as `status` shows it.
    pub const fn name(self) -> &'static str {
        match self {
            Served::Rw => "rw",
            Served::Local => "local",
            Served::ReusedGlobal => "reused-global",
            Served::FetchedGlobal => "fetched-global",
            Served::Shard => "shard",
            Served::Page => "page",
            Served::Waited => "waited",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_read_and_written_alike() {
        for text in ["strong", "eventual", "at-least:4096", "bounded:50ms", "bounded:1s"] {
            assert_eq!(text.parse::<Consistency>().unwrap().to_string(), text);
        }
        for text in ["bounded:50ms", "bounded 50ms", " Bounded = 50 MS "] {
            assert_eq!(text.parse(), Ok(Consistency::Bounded(Duration::from_millis(50))));
        }
    }

    #[test]
    fn what_is_wrong_explains_itself() {
        for (text, expected) in [
            ("at-least", "at-least:4096"),
            ("at-least:x", "LSN"),
            ("at-least:-1", "LSN"),
            ("bounded", "bounded:50ms"),
            ("bounded:50", "unit"),
            ("strong:1", "expected strong"),
            ("stronger", "expected strong"),
            ("", "expected strong"),
        ] {
            let error = text.parse::<Consistency>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
