//! Cluster membership.
//!
//! [`members`] persists the member list and decides which ROs count toward the commit quorum. [`reconciler`]
//! distributes the list, and [`removal`] removes lost members.

mod auto_mode;
pub(crate) mod floor;
pub(crate) mod members;
mod removal;
pub(crate) mod reconciler;
