use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

use crate::SecurityError;
use crate::watched::Watched;

/// A node's certificate and its key, PEM files that are read again when they change: for connections that come after that.
#[derive(Clone)]
pub struct Certificate(Arc<Resolver>);

struct Resolver(Watched<CertifiedKey>);

impl Certificate {
    /// Reads both; says so if they do not fit each other.
    pub fn open(chain: &Path, key: &Path) -> Result<Certificate, SecurityError> {
        let files = vec![chain.to_owned(), key.to_owned()];
        let (chain, key) = (chain.to_owned(), key.to_owned());
        Ok(Certificate(Arc::new(Resolver(Watched::open(files, move || read(&chain, &key))?))))
    }

    /// What makes connections that come into encrypted ones. `protocols` are those that clients choose from by ALPN; none if there is but one.
    pub fn acceptor(&self, protocols: &[&str]) -> TlsAcceptor {
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has what the default versions of TLS need")
            .with_no_client_auth()
            .with_cert_resolver(self.0.clone());
        // Whoever comes again is shown the certificate again: it may be another.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Arc::new(config).into()
    }
}

fn read(chain: &Path, key: &Path) -> Result<CertifiedKey, SecurityError> {
    let bad_chain = |error| SecurityError::new(chain, error);
    let certificates = CertificateDer::pem_file_iter(chain).map_err(bad_chain)?;
    let certificates = certificates.collect::<Result<Vec<_>, _>>().map_err(bad_chain)?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| SecurityError::new(key, error))?;
    CertifiedKey::from_der(certificates, secret, &aws_lc_rs::default_provider())
        .map_err(|error| SecurityError::new(key, error))
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.get())
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}
