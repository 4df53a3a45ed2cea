//! The receiving side of log shipping, and the RO's part in failover.
//!
//! [`follower`] finds the RW, and runs one [`LogStream`](headwater_replica::LogStream) per link. An RO that is too far
//! behind first loads a checkpoint ([`rebuild`]). [`commands`] fences, redirects or promotes the RO through
//! [`control`].

pub(crate) mod control;
mod storage;
mod quota;
pub(crate) mod rebuild;
pub(crate) mod follower;
mod commands;
mod divergence;
mod doubt;
