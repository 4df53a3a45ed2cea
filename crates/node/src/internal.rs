//! Shared between this workspace's crates, without any promise of stability.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_protocol::status::HealthStatus;

use crate::config::Common;
pub use crate::host::check::check_host;
pub use crate::request::gate::permissions::id_mask;
use crate::{Admitted, Current, Endpoints, Handled, Host, Origin, Server, ServerError};
use settings::HostSettings;

pub use crate::host::service_manager::{has_service_manager, notify_service_manager};

/// What a crate needs to declare settings and to load them.
pub mod settings {
    pub use crate::__declare_settings as declare_settings;
    pub use crate::config::declare::{Declaration, Section, Settings};
    pub use crate::config::host::{BUSY_POLL_MAX, HostSettings};
    pub use crate::config::load::load_declared;
    pub use crate::config::values::{
        duration_or_off, off_or_within, require, show_duration, show_duration_or_off, within,
    };
}

/// Like [`Host::start`], with `settings` in place of their defaults.
pub fn start_host(common: Common, settings: HostSettings) -> Result<(Host, Server, Endpoints), ServerError> {
    Host::start_with(common, settings)
}

/// The settings with which `host` was started, besides [`Host::common`].
pub fn host_settings(host: &Host) -> &HostSettings {
    &host.settings
}

/// The addresses in the settings `peers` and `rw`. The node looks there for members whose address is unknown (F24).
pub fn configured_addresses(host: &Host) -> &[String] {
    &host.configured_addresses
}

/// Sets [`configured_addresses`].
pub fn set_configured_addresses(host: &mut Host, addresses: Vec<String>) {
    host.configured_addresses = addresses;
}

/// Leaves it to the caller to send `READY=1` with [`notify_service_manager`].
pub fn defer_readiness(host: &mut Host) {
    host.defers_readiness = true;
}

/// Makes later roles pass their health through `probe`, which adds what the node knows about etcd and elections.
pub fn set_failover_probe(current: &Current, probe: impl Fn(&mut HealthStatus) + Send + Sync + 'static) {
    *current.failover_probe.write() = Some(Arc::new(probe));
}

/// Sends the writes of native clients to the RW. Only a higher crate can, because it needs the client library.
pub trait Forward: Send + Sync {
    /// Starts a write, or a request for the log's end, that an RO has admitted. Must not block.
    fn start(self: Arc<Self>, admitted: Admitted, origin: Origin<'_>) -> Handled;
}

/// Makes the roles that start later accept forwarded writes.
pub fn set_forwarder(host: &mut Host, forwarder: Arc<dyn Forward>) {
    host.forwarder = Some(forwarder);
}

/// Makes the roles that start later report the values of the settings that all voters should share.
pub fn set_voter_settings(host: &mut Host, settings: BTreeMap<String, String>) {
    host.voter_settings = settings;
}
