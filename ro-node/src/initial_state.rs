//! The state an RO starts from: recovered from its data directory, or empty.
//!
//! A restarted RO applies its log up to the commit LSN in its last record, and reports the rest as received.
//! That tail may hold acknowledged writes, or records that the RW has lost, and the RO cannot tell which.
//! When it attaches, the RW looks up its last applied and last received records by epoch, LSN and chained
//! checksum. The RO drops a tail that the RW lacks. A promoted RO keeps its tail (E4).

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_archive::Archive;
use headwater_protocol::{LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use headwater_wal::{DataDir, LogIdentity, Received};

/// The initial state of an RO.
pub struct InitialState {
    /// The shards.
    pub log: Arc<ShardLog>,
    /// The last applied record.
    pub applied: LastRecord,
    /// The later records in the local log. They are applied only after the RW has committed them (S3).
    pub tail: VecDeque<Received>,
    /// The consistency point of the checkpoint that the state was loaded from.
    pub whole: Lsn,
    /// The local log; `None` without a data directory.
    pub kept: Option<DurableLog>,
    /// The archive, if any, from which the RO fetches checkpoints instead of the RW.
    pub archive: Option<Archive>,
}

impl InitialState {
    /// The state of an empty RO.
    pub fn empty(kept: Option<DurableLog>, archive: Option<Archive>) -> InitialState {
        InitialState {
            log: Arc::default(),
            applied: LastRecord::default(),
            tail: VecDeque::new(),
            whole: Lsn::ZERO,
            kept,
            archive,
        }
    }
}

/// An RO's local log.
#[derive(Clone)]
pub struct DurableLog {
    /// The data directory.
    pub dir: Arc<DataDir>,
    /// The log's identity; `None` if the log is empty.
    pub identity: Option<LogIdentity>,
}
