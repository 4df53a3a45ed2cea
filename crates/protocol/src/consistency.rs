use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::Lsn;

/// How fresh a read must be.
///
/// Its text, in settings and on command lines, is `strong`, `at-least:LSN`, `bounded:TIME`, `eventual`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Consistency {
    /// Linearizable: everything acknowledged before the read was sent is in it (R1–R6).
    #[default]
    Strong,
    /// Everything up to a position from an earlier reply is in it (read your writes, monotonic reads).
    AtLeast(Lsn),
    /// At most this much older than a strong read would be.
    Bounded(Duration),
    /// Whatever the node has.
    Eventual,
}

/// Why a text is no consistency, and what would be one.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct InvalidConsistency(String);

impl FromStr for Consistency {
    type Err = InvalidConsistency;

    fn from_str(text: &str) -> Result<Consistency, InvalidConsistency> {
        let (word, value) = text.split_once(':').map_or((text, None), |(word, value)| (word, Some(value)));
        let expected = match (word, value) {
            ("strong", None) => return Ok(Consistency::Strong),
            ("eventual", None) => return Ok(Consistency::Eventual),
            ("at-least", Some(lsn)) => match lsn.parse() {
                Ok(lsn) => return Ok(Consistency::AtLeast(Lsn::new(lsn))),
                Err(_) => {
                    format!("at-least takes an LSN, a number from an earlier answer's `lsn`, not {lsn:?}")
                }
            },
            ("bounded", Some(age)) => match humantime::parse_duration(age) {
                Ok(age) => return Ok(Consistency::Bounded(age)),
                Err(error) => {
                    format!("bounded takes a time with a unit, as in bounded:50ms, not {age:?}: {error}")
                }
            },
            ("at-least", None) => "at-least needs an LSN, as in at-least:4096".into(),
            ("bounded", None) => "bounded needs a time, as in bounded:50ms".into(),
            _ => "expected strong, eventual, at-least:LSN or bounded:TIME".into(),
        };
        Err(InvalidConsistency(expected))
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

/// How a read was served: what let it be as strong as it was asked to be.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[repr(u8)]
pub enum Served {
    /// By the RW, from what is visible there.
    Rw = 0,
    /// By an RO that was asked for no more than it had (`eventual`, or `at-least` a position it had reached).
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
    /// Every way, in the order of their codes.
    pub const ALL: [Served; 7] = [
        Served::Rw,
        Served::Local,
        Served::ReusedGlobal,
        Served::FetchedGlobal,
        Served::Shard,
        Served::Page,
        Served::Waited,
    ];

    /// The way with that code on the wire.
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
        assert_eq!("bounded:50ms".parse(), Ok(Consistency::Bounded(Duration::from_millis(50))));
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
            ("Strong", "expected strong"),
            ("", "expected strong"),
        ] {
            let error = text.parse::<Consistency>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
