//! Control commands for promotion and membership, sent as JSON on a client connection. See `docs/failover.md`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::replication::Members;
use crate::{Epoch, LastRecord, Lsn};

/// A promise to one promotion attempt. A node promises each epoch to at most one attempt (F5).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Pledge {
    /// The epoch to start. The node follows no earlier one.
    pub epoch: Epoch,
    /// The attempt's random id. It is only ever compared for equality with another attempt's.
    pub by: Uuid,
}

/// What a node is to do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case")]
pub enum Order {
    /// To the RW: refuse writes, flush and ship what there is, close the log, and reign no more before that epoch.
    StandDown(Pledge),
    /// To an RO: follow no RW before that epoch, and stay where you stand.
    Pledge(Pledge),
    /// To an RO that has pledged itself: begin the epoch.
    Reign {
        /// The pledge.
        pledge: Pledge,
        /// The RW before handed out no LSN past this, as far as is known (E2).
        handed_out: Lsn,
        /// The latest list that any of those had who have pledged themselves.
        members: Members,
    },
    /// To an RO: the try is given up, and nobody was told to reign by it; what was pledged before holds again. A pledge to it that
    /// comes later is refused.
    Release(Pledge),
    /// To an RO that follows the list's epoch: persist it. To the RW of an earlier epoch: it is superseded.
    Members(Members),
    /// To the RW: that node will never come back, and is no member any more.
    Forget {
        /// Its name, address or id.
        node: String,
    },
    /// To an RO: this is the RW now.
    Follow {
        /// Its address.
        rw: String,
    },
}

/// What a node says to an order that it carries out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Obeyed {
    /// The last record that it has received and keeps; of an RW that stands down, the one that its log will end with, by its LSN.
    pub received: LastRecord,
}
