//! The result of a promotion.

use headwater_protocol::{Epoch, Lsn};
use serde::Serialize;

/// A completed promotion.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Promoted {
    /// The new RW's name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// Its epoch.
    pub epoch: Epoch,
    /// The end of its log from earlier epochs.
    pub from: Lsn,
    /// The previous RW stepped down and the new one has its whole log, so nothing is lost.
    pub whole: bool,
    /// The number of ROs that promised.
    pub pledged: usize,
    /// A quorum promised and no rule was waived, so no write in the default commit mode is lost, unless it was only in the
    /// memory of an RO that has restarted. [`Promoted::may_have_lost_writes`] accounts for that too.
    pub fenced: bool,
    /// Milliseconds from the step-down, or from the start of the command, until the new RW served. If the promotion is
    /// `whole`, they last until that RW committed, and so are the pause that writers saw.
    pub without_rw_ms: u64,
    /// If false, the new RW has every write that was acknowledged in the default commit mode.
    pub may_have_lost_writes: bool,
}
