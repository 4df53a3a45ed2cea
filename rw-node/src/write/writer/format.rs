//! Appends the record that starts log format 3 (W11) or 4 (E6).

use headwater_node::Reply;
use headwater_protocol::commit::Outcome;
use headwater_protocol::formats::EPOCH_IDS;

use super::{Decided, Write, Writer};
use crate::write::condition::CommitCondition;

impl Writer {
    /// Appends the record of `format`, unless the log has that format. The reply is that of a commit without operations.
    pub(crate) fn upgrade_format(&self, format: u32, condition: CommitCondition) -> Decided {
        let committed = |lsn| Reply::Commit(Outcome::Committed { lsn, effects: Vec::new() });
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
