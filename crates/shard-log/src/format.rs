//! What a log's history requires of its readers.

use headwater_protocol::{Lsn, formats};

/// The features that a log has used. Each changes once at most.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LogFormat {
    /// Whether it has had an atomic commit.
    pub has_commits: bool,
    /// The LSN after which entries keep their metadata (W11).
    pub meta_since: Option<Lsn>,
    /// The LSN of the record that started log format 4.
    pub format_4_since: Option<Lsn>,
}

impl LogFormat {
    /// The oldest format that has these features.
    pub fn number(self) -> u32 {
        match self.meta_since {
            Some(_) if self.format_4_since.is_some() => formats::EPOCH_IDS,
            Some(_) => formats::ENTRY_META,
            None if self.has_commits => formats::COMMITS,
            None => formats::FIRST,
        }
    }
}
