//! Appends the record that starts log format 3 (W11).

use headwater_node::Reply;
use headwater_protocol::commit::Outcome;
use headwater_wal::Prepared;

use super::{Decided, Write, Writer};
use crate::write::condition::CommitCondition;

impl Writer {
    /// Appends the format record, unless the log has one. The reply is that of a commit without operations.
    pub(crate) fn upgrade_format(&self, condition: CommitCondition) -> Decided {
        let committed = |lsn| Reply::Commit(Outcome::Committed { lsn, effects: Vec::new() });
        let mut state = self.state.lock();
        if state.refuses {
            return Decided::not_writable();
        }
        if let Some(lsn) = state.meta_since {
            return Decided::observed(committed(lsn), lsn);
        }
        match state.append(Write::Format, &Prepared::format(), condition, self.log.memory_bytes(), self) {
            Ok(lsn) => {
                state.meta_since = Some(lsn);
                Decided::written(committed(lsn), lsn)
            }
            Err(error) => Decided::refused(error),
        }
    }
}
