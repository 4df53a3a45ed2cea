//! The expiry of a node's certificates.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use headwater_security::{CertificateExpiry, SecurityError};

/// The certificate files whose expiry a node reports.
#[derive(Clone, Default)]
pub(crate) struct Certificates(Vec<Arc<CertificateExpiry>>);

impl Certificates {
    pub(crate) fn add(&mut self, chain: Option<&Path>, authorities: Option<&Path>) {
        self.0.extend(chain.map(CertificateExpiry::of_chain).map(Arc::new));
        self.0.extend(authorities.map(CertificateExpiry::of_authorities).map(Arc::new));
    }

    pub(crate) fn warnings(&self) -> Vec<SecurityError> {
        self.0.iter().filter_map(|file| file.warning(SystemTime::now())).collect()
    }
}
