//! Collects the part of a node's health that does not depend on its role.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, UNIX_EPOCH};

use headwater_protocol::status::{ElectionStatus, HealthStatus};
use headwater_security::{Guard, Identity, SecurityError};
use parking_lot::RwLock;

use crate::counters::TOO_MANY_CONNECTIONS;
use crate::host::certificates::Certificates;
use crate::logging::stderr::last_drop;
use crate::memory::Resident;
use crate::request::current::FailoverProbe;
use crate::{Counters, Host};

/// Observes the process on demand; it runs no background task.
pub struct HealthProbe {
    guard: Guard,
    /// The advertised address and the trusted authorities, if nodes verify each other's certificates.
    peer_tls: Option<(String, Identity)>,
    certificates: Certificates,
    failover: Option<FailoverProbe>,
    election: Arc<RwLock<ElectionStatus>>,
    has_archive: bool,
    forwards_writes: bool,
    voter_settings: BTreeMap<String, String>,
}

impl HealthProbe {
    /// A probe for the process that `host` describes.
    pub fn of(host: &Host) -> HealthProbe {
        let peer_tls = host.common.tls_ca.as_ref().map(|_| (host.address.clone(), host.identity.clone()));
        let (common, mut certificates) = (&host.common, host.certificates.clone());
        certificates.add(common.tls_cert.as_ref().map(Path::new), common.tls_ca.as_ref().map(Path::new));
        HealthProbe {
            guard: host.guard.clone(),
            peer_tls,
            certificates,
            failover: host.current.failover_probe.read().clone(),
            election: host.current.election.clone(),
            has_archive: host.common.archive().is_some(),
            forwards_writes: host.forwarder.is_some(),
            voter_settings: host.voter_settings.clone(),
        }
    }

    /// The current observations. The role adds those about its disk and replication.
    pub fn observe(&self, counters: &Counters) -> HealthStatus {
        let ms_ago = |at: Instant| at.elapsed().as_millis() as u64;
        let texts = |errors: Vec<SecurityError>| errors.iter().map(ToString::to_string).collect();
        let mut health = HealthStatus {
            memory_bytes: Resident::read().map(|resident| resident.total),
            wall_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            has_archive: Some(self.has_archive),
            forwards_writes: self.forwards_writes,
            users_digest: self.guard.users.as_ref().map(|users| users.digest()),
            ..HealthStatus::default()
        };
        health.voter_settings.clone_from(&self.voter_settings);
        if let Some(probe) = &self.failover {
            probe(&mut health);
        }
        health.election.clone_from(&self.election.read());
        health.reload_errors = texts(self.guard.reload_errors());
        if let Some((address, identity)) = &self.peer_tls {
            health.certificate_errors = texts(self.guard.certificate_errors(address, identity));
        }
        health.expiring_certificates = texts(self.certificates.warnings());
        health.overloaded_ms_ago = counters.last_error("overloaded").map(ms_ago);
        health.connection_rejected_ms_ago = counters.last_error(TOO_MANY_CONNECTIONS).map(ms_ago);
        health.log_dropped_ms_ago = last_drop().map(ms_ago);
        health
    }
}
