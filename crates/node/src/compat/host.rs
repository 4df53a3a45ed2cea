//! Superseded ways to pass single settings through a [`Host`].

use std::num::NonZero;
use std::time::Duration;

use crate::config::{Common, Switch};
use crate::internal::settings::{HostSettings, Settings};
use crate::memory::Quota;
use crate::{Endpoints, Host, Server, ServerError};

impl Host {
    /// The default of [`Host::scrub_every`].
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub const SCRUB_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

    /// Like [`Host::start`], with this number of session threads unless it is `None`.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn start_with_threads(
        common: Common,
        threads: Option<NonZero<usize>>,
    ) -> Result<(Host, Server, Endpoints), ServerError> {
        Host::start_with(common, HostSettings { session_threads: threads, ..HostSettings::defaults() })
    }

    /// The type of service of RDMA links. `None` leaves it to the system.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn rdma_tos(&self) -> Option<u8> {
        self.settings.rdma_tos
    }

    /// Sets the type of service of RDMA links, for the roles that start later.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn set_rdma_tos(&mut self, tos: Option<u8>) {
        self.settings.rdma_tos = tos;
    }

    /// How long replication threads poll after the last record.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn busy_poll(&self) -> Duration {
        self.settings.busy_poll.unwrap_or_default()
    }

    /// Sets that time, for the roles that start later.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn set_busy_poll(&mut self, busy_poll: Duration) {
        self.settings.busy_poll = Some(busy_poll);
    }

    /// The interval at which the node verifies its files; `None` if it does not.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn scrub_every(&self) -> Option<Duration> {
        self.settings.scrub_every
    }

    /// Sets the scrub interval, for the roles that start later.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn set_scrub_every(&mut self, every: Option<Duration>) {
        self.settings.scrub_every = every;
    }

    /// Whether feeds read the WAL.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn feed_wal(&self) -> bool {
        self.settings.feed_wal == Switch::On
    }

    /// Sets that, for the roles that start later.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn set_feed_wal(&mut self, is_on: bool) {
        self.settings.feed_wal = if is_on { Switch::On } else { Switch::Off };
    }

    /// The disk space that appends leave free; `None` if the node derives it.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn disk_headroom(&self) -> Option<u64> {
        self.settings.disk_headroom.bytes_or(0)
    }

    /// Sets the headroom, for the roles that start later.
    #[deprecated(note = "the node passes its settings when it starts the host")]
    pub fn set_disk_headroom(&mut self, bytes: Option<u64>) {
        self.settings.disk_headroom = bytes.map_or(Quota::Auto, Quota::Bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accessors_have_the_released_defaults_and_return_what_was_set() {
        let common =
            Common { pg_listen: "off".into(), http_listen: "off".into(), ..Common::new("n", "127.0.0.1:0") };
        let (mut host, ..) = Host::start_with_threads(common, NonZero::new(3)).unwrap();
        assert_eq!(host.runtime.metrics().num_workers(), 3);
        assert_eq!(host.rdma_tos(), None);
        assert_eq!(host.busy_poll(), Duration::ZERO);
        assert_eq!(host.scrub_every(), Some(Host::SCRUB_EVERY));
        assert!(host.feed_wal());
        assert_eq!(host.disk_headroom(), None);

        host.set_rdma_tos(Some(104));
        host.set_busy_poll(Duration::from_millis(1));
        host.set_scrub_every(None);
        host.set_feed_wal(false);
        host.set_disk_headroom(Some(7));
        assert_eq!(host.rdma_tos(), Some(104));
        assert_eq!(host.busy_poll(), Duration::from_millis(1));
        assert_eq!(host.scrub_every(), None);
        assert!(!host.feed_wal());
        assert_eq!(host.disk_headroom(), Some(7));
    }
}
