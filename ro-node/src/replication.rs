//! The receiving side of log shipping, and the RO's part in failover.
//!
//! [`follower`] finds the RW through [`seeds`] and runs one [`stream`] per link. The stream drives the apply
//! [`pipeline`] and renews the epoch lease in [`upstream`]. An RO that is too far behind first loads a
//! checkpoint ([`rebuild`]). [`commands`] fences, redirects or promotes the RO through [`control`].

pub(crate) mod seeds;
pub(crate) mod control;
pub(crate) mod apply;
pub(crate) mod pipeline;
pub(crate) mod upstream;
mod storage;
pub(crate) mod quota;
pub(crate) mod rebuild;
mod stream;
pub(crate) mod follower;
mod commands;
mod divergence;
