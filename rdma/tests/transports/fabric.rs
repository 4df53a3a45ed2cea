//! What a verbs link needs from its network: addresses, a type of service and timeouts.

mod selection;
mod timeouts;
#[cfg(feature = "verbs")]
mod verbs;
