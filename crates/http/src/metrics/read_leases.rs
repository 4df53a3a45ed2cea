//! Metrics of read leases.

use headwater_protocol::status::ReadLeaseState::{Held, Off, Suspended, Unneeded, Unsupported, Waiting};
use headwater_protocol::status::{ReadLeaseGrants, ReadLeaseStatus};

use super::Text;

impl Text {
    pub(super) fn read_lease(&mut self, lease: &ReadLeaseStatus) {
        self.family(
            "headwater_read_lease_state",
            "gauge",
            "1 for the current state of the RO's read lease, 0 for the other states.",
            [Off, Held, Waiting, Suspended, Unneeded, Unsupported]
                .map(|state| (vec![("state", state.name())], f64::from(state == lease.state))),
        );
    }

    pub(super) fn read_lease_grants(&mut self, grants: &ReadLeaseGrants) {
        self.gauge(
            "headwater_read_lease_duration_seconds",
            "Duration of the read leases that the RW grants.",
            grants.duration_ms as f64 / 1e3,
        );
        self.gauge(
            "headwater_read_lease_holders",
            "Lease holders that commits wait for.",
            grants.holders.len() as f64,
        );
        self.counter(
            "headwater_read_lease_suspensions_total",
            "Times that a holder was suspended because it delayed commits.",
            grants.suspensions,
        );
        self.counter(
            "headwater_read_lease_expirations_total",
            "Read leases that expired without a release.",
            grants.expirations,
        );
    }
}
