//! Cluster membership.
//!
//! [`members`] persists the member list and decides which ROs count toward the commit quorum. [`reconciler`]
//! distributes the list, and [`removal`] removes lost members. [`format_gate`] withholds new record kinds while
//! a node cannot read them. [`floor`] keeps outdated members from being elected.

pub(crate) mod floor;
pub(crate) mod format_gate;
pub(crate) mod members;
mod removal;
pub(crate) mod reconciler;
