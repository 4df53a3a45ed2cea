//! Appends the records of an erasure. They may use the disk's headroom, because they let the node delete its log (W12).

use headwater_protocol::Lsn;
use headwater_wal::Prepared;

use super::format::committed;
use super::{Decided, Write, Writer};
use crate::write::condition::CommitCondition;

impl Writer {
    /// X1.
    pub(crate) fn erase(&self, condition: CommitCondition) -> Decided {
        self.append_notice(Write::Erasure, Prepared::erasure, condition)
    }

    /// Advances the log by more than `bytes`, toward the end of a segment that has erased entries (X3).
    pub(crate) fn pad(&self, bytes: usize, condition: CommitCondition) -> Decided {
        self.append_notice(Write::Commit(Vec::new()), |start| Prepared::padding(bytes, start), condition)
    }

    fn append_notice(
        &self,
        write: Write,
        encode: impl FnOnce(Lsn) -> Prepared,
        condition: CommitCondition,
    ) -> Decided {
        self.once(condition.into(), |state| {
            let mut record = encode(state.appender.wal().appended());
            record.mark_as_removal();
            let appended = state.append(write, &mut record, condition, self.log.memory_bytes(), self);
            appended.map_or_else(Decided::refused, |lsn| Decided::written(committed(lsn), lsn))
        })
    }
}
