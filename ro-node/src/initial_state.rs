//! The state an RO starts from: recovered from its data directory, or empty.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_archive::Archive;
use headwater_protocol::{LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use headwater_wal::{DataDir, LogIdentity, Received};

/// Where an RO begins.
pub struct Beginning {
    /// The state.
    pub log: Arc<ShardLog>,
    /// The last record in the state.
    pub applied: LastRecord,
    /// What follows it in this node's own log, and is not applied before the RW says that it may be (S3).
    pub tail: VecDeque<Received>,
    /// Only from there on the state is that of one place; the checkpoint that it began with says so.
    pub whole: Lsn,
    /// The log on its own disk; none if it keeps none.
    pub kept: Option<Kept>,
    /// Whence it gets checkpoints that the RW need not send, if there is an archive.
    pub archive: Option<Archive>,
}

impl Beginning {
    /// Of an RO that has nothing.
    pub fn anew(kept: Option<Kept>, archive: Option<Archive>) -> Beginning {
        Beginning {
            log: Arc::default(),
            applied: LastRecord::default(),
            tail: VecDeque::new(),
            whole: Lsn::ZERO,
            kept,
            archive,
        }
    }
}

/// An RO's own log.
#[derive(Clone)]
pub struct Kept {
    /// Where.
    pub dir: Arc<DataDir>,
    /// Which; none if it is empty.
    pub identity: Option<LogIdentity>,
}
