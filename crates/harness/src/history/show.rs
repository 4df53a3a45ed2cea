//! Formats a history as text, with one short, searchable line per call.

use std::fmt::{self, Display};
use std::time::Duration;

use headwater_client::Cas;
use headwater_protocol::{Entry, Seqno};

use super::{Cut, Event, Outcome, Sees, What};

/// Bytes of an entry that are shown: those by which writers tell them apart.
const DATA_BYTES_SHOWN: usize = 12;

impl Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ended = if self.ended == Duration::MAX { f64::INFINITY } else { self.ended.as_secs_f64() };
        let began = self.began.as_secs_f64();
        write!(
            f,
            "{began:>12.6} {ended:>12.6} {}: {} {}: {}",
            self.who,
            self.shard,
            self.asked(),
            self.told()
        )
    }
}

impl Event {
    /// The question.
    pub(super) fn asked(&self) -> String {
        match &self.what {
            What::Append { expected: None, seqno, data, .. } if *seqno > Seqno::ZERO => {
                format!("begin at {seqno} with {}", bytes(data))
            }
            What::Append { expected, data, .. } => {
                format!("append {}, expecting head {}", bytes(data), head(*expected))
            }
            What::Truncate { cut, .. } => format!("truncate below {cut}"),
            What::Read { asked, sees: Sees::Head(_), .. } => format!("{asked} head"),
            What::Read { asked, sees: Sees::Scan { from, .. }, .. } => format!("{asked} scan from {from}"),
        }
    }

    /// The answer.
    pub(super) fn told(&self) -> String {
        match &self.what {
            What::Append { outcome: Outcome::Refused, .. }
            | What::Truncate { outcome: Outcome::Refused, .. } => "refused".into(),
            What::Append { outcome: Outcome::Unknown, .. }
            | What::Truncate { outcome: Outcome::Unknown, .. } => "unknown".into(),
            What::Append { outcome: Outcome::Answered(Cas::Committed(seqno, lsn)), .. } => {
                format!("committed {seqno} at LSN {lsn}")
            }
            What::Append { outcome: Outcome::Answered(Cas::Mismatch { head: found, .. }), .. } => {
                format!("mismatch, the head is {}", head(*found))
            }
            What::Truncate { outcome: Outcome::Answered(Cut::Removed(removed)), .. } => {
                format!("{removed} removed")
            }
            What::Truncate { outcome: Outcome::Answered(Cut::AboveHead(found)), .. } => {
                format!("cut above the head, which is {}", head(*found))
            }
            What::Read { sees: Sees::Head(entry), lsn, .. } => {
                format!("{}, at LSN {lsn}", entry.as_ref().map_or("none".into(), shown))
            }
            What::Read { sees: Sees::Scan { entries, more, .. }, lsn, .. } => {
                let seen = match &entries[..] {
                    [] => "nothing".into(),
                    [only] => shown(only),
                    [first, .., last] => {
                        format!("{} entries, {} to {}", entries.len(), shown(first), shown(last))
                    }
                };
                format!("{seen}{}, at LSN {lsn}", if *more { ", and more" } else { "" })
            }
        }
    }
}

fn head(seqno: Option<Seqno>) -> String {
    seqno.map_or_else(|| "none".into(), |seqno| seqno.to_string())
}

fn bytes(data: &[u8]) -> String {
    let shown = &data[..data.len().min(DATA_BYTES_SHOWN)];
    format!("{:?} ({} bytes)", String::from_utf8_lossy(shown), data.len())
}

fn shown(entry: &Entry) -> String {
    format!("{} {}", entry.seqno, bytes(&entry.data))
}
