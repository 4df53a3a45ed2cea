//! Appends the record that starts log format 3 (W11) or 4 (E6).

use headwater_node::Reply;
use headwater_protocol::commit::Outcome;
use headwater_protocol::formats::{ENTRY_META, EPOCH_IDS};
use headwater_protocol::{Error, Lsn};

use super::{Decided, Write, Writer};
use crate::write::condition::CommitCondition;

pub(super) fn committed(lsn: Lsn) -> Reply {
    Reply::Commit(Outcome::Committed { lsn, effects: Vec::new() })
}

impl Writer {
    /// Advances a log of format 3 or later without changing the state: only its first format record has an effect.
    pub(crate) fn repeat_format(&self, condition: CommitCondition) -> Decided {
        self.once(condition.into(), |state| {
            if state.meta_since.is_none() {
                return Decided::refused(Error::needs_format_3("an empty record"));
            }
            let (mut record, stored) = (Write::Format(ENTRY_META).encode(), self.log.memory_bytes());
            let appended = state.append(Write::Format(ENTRY_META), &mut record, condition, stored, self);
            appended.map_or_else(Decided::refused, |lsn| Decided::written(committed(lsn), lsn))
        })
    }

    /// Appends the record of `format`, unless the log has that format. The reply is that of a commit without operations.
    pub(crate) fn upgrade_format(&self, format: u32, condition: CommitCondition) -> Decided {
        let mut state = self.state.lock();
        if state.refuses {
            return Decided::not_writable();
        }
        if let Some(lsn) = if format >= EPOCH_IDS { state.format_4_since } else { state.meta_since } {
            return Decided::observed(committed(lsn), lsn);
        }
        let mut record = Write::Format(format).encode();
        match state.append(Write::Format(format), &mut record, condition, self.log.memory_bytes(), self) {
            Ok(lsn) => {
                state.meta_since.get_or_insert(lsn);
                state.format_4_since = (format >= EPOCH_IDS).then_some(lsn);
                Decided::written(committed(lsn), lsn)
            }
            Err(error) => Decided::refused(error),
        }
    }
}
