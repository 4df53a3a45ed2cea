//! Appends format records (W11, E6).

use headwater_node::Reply;
use headwater_protocol::commit::Outcome;
use headwater_protocol::formats::{ENTRY_META, NEWEST};
use headwater_protocol::{Error, Lsn};

use super::{Decided, Write, Writer};
use crate::write::condition::CommitCondition;

pub(super) fn committed(lsn: Lsn) -> Reply {
    Reply::Commit(Outcome::Committed { lsn, effects: Vec::new() })
}

impl Writer {
    /// Advances the log without changing the state: the record of an earlier format has no effect.
    pub(crate) fn repeat_format(&self, condition: CommitCondition) -> Decided {
        self.once(condition.into(), |state| {
            let (mut record, stored) = (Write::Format(ENTRY_META).encode(), self.log.memory_bytes());
            let appended = state.append(Write::Format(ENTRY_META), &mut record, condition, stored, self);
            appended.map_or_else(Decided::refused, |lsn| Decided::written(committed(lsn), lsn))
        })
    }

    /// Appends the record of the current format, and returns its LSN.
    pub(crate) fn start_format(&self, condition: CommitCondition) -> Result<Lsn, Error> {
        let write = Write::Format(NEWEST);
        let mut record = write.encode();
        // Even removals must follow this record, so it may use their disk space (W12).
        record.mark_as_removal();
        self.state.lock().append(write, &mut record, condition, self.log.memory_bytes(), self)
    }
}
