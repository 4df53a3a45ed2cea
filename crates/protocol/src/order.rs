//! Orders by which the RW changes, from whoever carries out a promotion to a node; as JSON in a client's connection.
//!
//! ```text
//!            RW (epoch N)                     ROs
//! StandDown ----> refuses writes, lets every RO have the whole log, and is an RO from then on
//! Pledge    -----------------------------> leave the RW, follow none before epoch P any more, and say where they stand
//! Reign     -----------------------------> the one that stands furthest begins epoch P (E4)
//! Follow    -----------------------------> the others follow it
//! Release   -----------------------------> after a try that was given up before Reign: the pledge is off
//!           <- Members --                  the RW tells who keeps a log
//! Forget    ----> takes a node that is gone for good off that list
//! ```

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::replication::Members;
use crate::{Epoch, LastRecord, Lsn};

/// One try to have a node reign an epoch. A node pledges itself to one try an epoch, so that two at a time cannot both succeed
/// with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Pledge {
    /// The epoch that is to begin; none before it is followed any more.
    pub epoch: Epoch,
    /// Drawn for this try.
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
    /// To an RO that follows the list's epoch: keep it, durably.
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
