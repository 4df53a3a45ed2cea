//! The reply to a write that is in the log, and waits only for its commit (W4).

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use headwater_protocol::{CommitMode, Lsn};

use crate::Reply;

/// Decides when the writes of one log are acknowledged. They commit in LSN order.
pub trait Acknowledger: Send + Sync + 'static {
    /// Whether the write at `lsn` can be acknowledged now.
    fn may_acknowledge(&self, lsn: Lsn) -> bool;

    /// Returns the write's reply once it can be acknowledged, or an error by its deadline.
    fn acknowledge(self: Arc<Self>, write: Uncommitted) -> BoxFuture<'static, Reply>;
}

/// A write that was appended. Its reply may be sent only as its [`Acknowledger`] allows.
pub struct Uncommitted {
    /// The reply if it commits.
    pub reply: Reply,
    /// The end of its record.
    pub lsn: Lsn,
    /// What its commit waits for.
    pub mode: CommitMode,
    /// When the client stops waiting.
    pub deadline: Instant,
}

impl Uncommitted {
    /// A write with these fields.
    pub fn new(reply: Reply, lsn: Lsn, mode: CommitMode, deadline: Instant) -> Uncommitted {
        Uncommitted { reply, lsn, mode, deadline }
    }
}
