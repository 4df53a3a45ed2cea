//! Metrics of embedded replicas. No label names one, because names and ports change with every application restart.

use headwater_protocol::status::EmbeddedStatus;

use super::Text;

impl Text {
    pub(super) fn embedded(&mut self, embedded: &EmbeddedStatus) {
        let replicas = &embedded.replicas;
        self.gauge("headwater_embedded_replicas", "Attached embedded replicas.", replicas.len() as f64);
        self.gauge("headwater_embedded_replicas_max", "The setting embedded_max.", embedded.max as f64);
        self.gauge(
            "headwater_embedded_read_lease_holders",
            "Attached embedded replicas that commits wait for.",
            replicas.iter().filter(|replica| replica.read_lease).count() as f64,
        );
        self.gauge(
            "headwater_embedded_lag_bytes",
            "Visible log that the slowest embedded replica has not applied.",
            replicas.iter().map(|replica| replica.lag_bytes).max().unwrap_or(0) as f64,
        );
        self.by_rdma_fallback(
            "headwater_embedded_rdma_fallbacks",
            "Attached embedded replicas that could use RDMA but do not.",
            &Vec::from_iter(replicas.iter().map(|replica| replica.rdma_fallback.as_deref())),
        );
    }
}
