//! A request's path from any endpoint to a role (C1).
//!
//! ```text
//! endpoint -> Operation -> Gate::admit -> Admitted -> Gated::start -> Service::handle -> Handled -> Reply
//! ```
//!
//! A role implements its reads and streams with the modules here. They hold its state only as an
//! [`AsyncLog`](headwater_shard_log::AsyncLog), so they cannot block their thread behind a long commit (C3).

pub(crate) mod prefix;
pub(crate) mod operation;
pub(crate) mod reply;
pub(crate) mod handled;
pub(crate) mod gate;
pub(crate) mod head_run;
pub(crate) mod lookup;
pub(crate) mod read;
pub(crate) mod watch;
pub(crate) mod prefix_watch;
pub(crate) mod feed;
pub(crate) mod view;
pub(crate) mod service;
pub(crate) mod gated;
pub(crate) mod current;
pub(crate) mod uncommitted;
