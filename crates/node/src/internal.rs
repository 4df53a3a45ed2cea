//! Shared between this workspace's crates, without any promise of stability.

use crate::Host;

/// The addresses in the settings `peers` and `rw`. The node looks there for members whose address is unknown (F24).
pub fn configured_addresses(host: &Host) -> &[String] {
    &host.configured_addresses
}

/// Sets [`configured_addresses`].
pub fn set_configured_addresses(host: &mut Host, addresses: Vec<String>) {
    host.configured_addresses = addresses;
}
