//! For Headwater's own crates; not covered by the compatibility promise.

pub use super::cache::inventory;
pub use super::establish::{bind_listener, resolve_route};
pub use super::fork::why_unusable_here;
pub use super::inventory::mtu_of;
