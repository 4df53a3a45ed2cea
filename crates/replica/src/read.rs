//! The read path.
//!
//! A [`strong`] read compares the applied LSN with three [`levels`] of timestamps. If they are not at hand, it
//! waits in the link's [`queue`], alone or in a [`batch`]. The [`fetcher`] fetches them for all waiting reads, as often
//! as [`pacing`] allows, and awaits the response by [`polling`] or sleeping.

pub(crate) mod stats;
pub(crate) mod levels;
mod pacing;
pub(crate) mod queue;
mod fetcher;
pub(crate) mod strong;
mod batch;
