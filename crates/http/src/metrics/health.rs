//! Metrics of degraded states, memory and the archive.

use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_protocol::status::{NodeStatus, ProblemKind};

use super::Text;

impl Text {
    /// Counts the replicas' `fallbacks` by cause.
    pub(super) fn by_rdma_fallback(&mut self, name: &str, help: &str, fallbacks: &[Option<&str>]) {
        let count = |cause| fallbacks.iter().filter(|fallback| **fallback == Some(cause)).count() as f64;
        let samples = RdmaFallback::ALL.map(|cause| (vec![("cause", cause.name())], count(cause.name())));
        self.family(name, "gauge", help, samples);
    }

    pub(super) fn health(&mut self, report: &NodeStatus) {
        let problems = report.problems();
        let samples = ProblemKind::ALL.iter().filter(|kind| kind.is_local()).map(|kind| {
            let is_present = problems.iter().any(|problem| problem.kind == *kind);
            (vec![("problem", kind.name())], f64::from(is_present))
        });
        self.family("headwater_problem", "gauge", "1 while the node has this problem, otherwise 0.", samples);
        self.gauge("headwater_disk_full", "1 while the WAL cannot grow.", report.disk_full);
        let health = &report.health;
        if let Some(bytes) = health.memory_bytes {
            self.gauge("headwater_memory_bytes", "Resident memory of the process.", bytes as f64);
        }
        if let Some(disk) = health.disk {
            let help = "Free disk space beyond the headroom.";
            self.gauge("headwater_disk_available_bytes", help, disk.available_bytes as f64);
        }
        if let Some(memory) = &report.memory {
            let help = "Memory that counts toward the quota.";
            self.gauge("headwater_memory_used_bytes", help, memory.used_bytes as f64);
            self.gauge("headwater_memory_quota_bytes", "The memory quota.", memory.quota_bytes as f64);
            let help = "Memory that is charged to clients.";
            self.gauge("headwater_memory_client_bytes", help, memory.client_bytes as f64);
            let help = "The budget for memory that is charged to clients.";
            self.gauge("headwater_memory_client_budget_bytes", help, memory.client_budget_bytes as f64);
        }
        if let Some(ms) = health.scrubbed_ms_ago {
            self.gauge(
                "headwater_scrub_age_seconds",
                "Time since the last complete scrub pass.",
                ms as f64 / 1e3,
            );
        }
        if let Some(count) = health.scrub_corruptions {
            self.counter("headwater_scrub_corruptions_total", "Corruptions that scrubbing has found.", count);
        }
        if let Some(ms) = health.staleness_ms {
            let help = "Upper bound on the RO's staleness, including the time since the last heartbeat.";
            self.gauge("headwater_staleness_seconds", help, ms as f64 / 1e3);
        }
        if report.upstream.is_some() {
            let help = "1 for the cause while the RO could use RDMA but does not, otherwise 0.";
            self.by_rdma_fallback("headwater_rdma_fallback", help, &[health.rdma_fallback.as_deref()]);
        }
        if let Some(has_archive) = report.has_archive() {
            self.gauge("headwater_archive_configured", "1 if the node has an archive set.", has_archive);
        }
        if report.shared_settings().next().is_some() {
            let help = "1 for the value of each setting that the nodes should share.";
            let settings = report.shared_settings();
            let samples =
                settings.map(|(setting, value)| (vec![("setting", setting), ("value", value)], 1.0));
            self.family("headwater_setting_info", "gauge", help, samples);
        }
        if let Some(archive) = &report.archive {
            let help = "Age of the oldest committed change that is not archived.";
            self.gauge("headwater_archive_lag_seconds", help, archive.lag_ms as f64 / 1e3);
            let help = "History files in the archive.";
            self.gauge("headwater_archive_history_files", help, archive.history_files as f64);
            let help = "Size of the history files in the archive.";
            self.gauge("headwater_archive_history_bytes", help, archive.history_bytes as f64);
        }
    }
}
