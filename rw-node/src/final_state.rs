//! The state that an RW leaves in memory, so that the pause before its next role does not grow with the data.

use std::sync::Arc;

use headwater_protocol::LastRecord;
use headwater_shard_log::ShardLog;
use headwater_wal::{DataDir, LogIdentity, LogState, Received, Record, Wal};

/// What recovery would load from the data directory of an RW whose writes have all committed.
pub struct FinalState {
    /// The data directory.
    pub dir: Arc<DataDir>,
    /// The log's identity.
    pub identity: LogIdentity,
    /// The shards.
    pub log: Arc<ShardLog>,
    /// The last committed record.
    pub applied: LastRecord,
    /// The close record, unless a full disk has prevented it. It stays unapplied, because the next RW may lack it (F12).
    pub close: Option<Received>,
}

impl FinalState {
    /// The flusher has stopped. `applied` was the last record when every write had committed. `None` if the log must be
    /// recovered: the state describes it only if nothing but a durable close record follows.
    pub(crate) fn after(applied: LastRecord, wal: &Wal, log: &Arc<ShardLog>) -> Option<FinalState> {
        let close = if applied.lsn < wal.flushed() { Some(wal.record_info(applied.lsn).ok()?) } else { None };
        let close = close.map(|info| Received {
            record: Record::Close,
            start: info.start,
            end: info.end,
            epoch: info.epoch,
            chain: info.chain,
            time_ms: info.time_ms,
        });
        let end = close.as_ref().map_or(applied.lsn, |close| close.end);
        (end == wal.appended() && end == wal.flushed()).then(|| FinalState {
            dir: wal.dir().clone(),
            identity: wal.identity(),
            log: log.clone(),
            applied,
            close,
        })
    }

    /// The initial state of this node's next epoch.
    pub fn into_log_state(self) -> LogState {
        let FinalState { dir, identity, log, applied, close } = self;
        let end = close.as_ref().map_or(applied, Received::last_record);
        LogState { dir, identity, log, end, published: applied.lsn }
    }
}
