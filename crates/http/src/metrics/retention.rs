//! Metrics of the RW's enforcement of retention policies.

use headwater_protocol::status::RetentionStatus;

use super::Text;

impl Text {
    pub(super) fn retention(&mut self, retention: &RetentionStatus) {
        self.gauge("headwater_retention_policies", "Retention policies.", retention.policies as f64);
        self.counter("headwater_retention_passes_total", "Completed retention passes.", retention.passes);
        let help = "Entries removed by retention policies.";
        self.counter("headwater_retention_removed_entries_total", help, retention.removed_entries);
        let help = "How far the wall clock is ahead of the trusted time, while it is in doubt.";
        self.gauge("headwater_retention_clock_lag_seconds", help, retention.clock_lag_ms as f64 / 1e3);
    }
}
