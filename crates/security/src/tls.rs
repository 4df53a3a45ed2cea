use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::SecurityError;
use crate::file::{read_certificates, read_pem};
use crate::identity::server_name;
use crate::tls_error::explain;
use crate::watched::Watched;

/// A node's certificate chain and private key. New connections use changed files within a second.
#[derive(Clone)]
pub struct Certificate(Arc<Resolver>);

struct Resolver {
    path: PathBuf,
    certified: Watched<CertifiedKey>,
    /// Every status reports on the chain, and verifying it costs as much as a handshake.
    last_check: Mutex<Option<Arc<ChainCheck>>>,
}

/// A verification of the chain, with all its inputs. The time counts in seconds.
struct ChainCheck {
    certified: Arc<CertifiedKey>,
    roots: Option<Arc<RootCertStore>>,
    time: UnixTime,
    error: Option<Error>,
}

impl Certificate {
    /// Reads both PEM files, and checks that the key matches the first certificate.
    pub fn open(chain: &Path, key: &Path) -> Result<Certificate, SecurityError> {
        let files = vec![chain.to_owned(), key.to_owned()];
        let path = chain.to_owned();
        let chain = chain.to_owned();
        let key = key.to_owned();
        let certified = Watched::open(files, move || read(&chain, &key))?;
        Ok(Certificate(Arc::new(Resolver { path, certified, last_check: Mutex::default() })))
    }

    /// Whether the certificate names the host of `address` (`HOST:PORT`).
    pub fn is_valid_for(&self, address: &str) -> bool {
        verify_server_name(&leaf(&self.0.certified.get()), &server_name(address)).is_ok()
    }

    pub(crate) fn reload_error(&self) -> Option<SecurityError> {
        self.0.certified.reload_error()
    }

    /// Verifies the certificate as a client of `address` would. Without `roots`, any issuer passes.
    pub(crate) fn errors(&self, address: &str, roots: Option<&Arc<RootCertStore>>) -> Vec<SecurityError> {
        let chain = self.check_chain(roots, UnixTime::now());
        let name = verify_server_name(&leaf(&chain.certified), &server_name(address)).err();
        chain
            .error
            .iter()
            .chain(&name)
            .map(|error| SecurityError::new(&self.0.path, explain(error)))
            .collect()
    }

    /// Verifies the chain, unless the last verification had the same inputs.
    fn check_chain(&self, roots: Option<&Arc<RootCertStore>>, time: UnixTime) -> Arc<ChainCheck> {
        let certified = self.0.certified.get();
        let is_current = |last: &Arc<ChainCheck>| {
            Arc::ptr_eq(&last.certified, &certified)
                && last.roots.as_ref().map(Arc::as_ptr) == roots.map(Arc::as_ptr)
                && last.time == time
        };
        if let Some(last) = self.0.last_check.lock().clone().filter(is_current) {
            return last;
        }
        let verified = verify_server_cert_signed_by_trust_anchor(
            &leaf(&certified),
            roots.map_or(&RootCertStore::empty(), |roots| roots),
            &certified.cert[1..],
            time,
            aws_lc_rs::default_provider().signature_verification_algorithms.all,
        );
        let error = verified
            .err()
            .filter(|error| roots.is_some() || *error != CertificateError::UnknownIssuer.into());
        let check = Arc::new(ChainCheck { certified, roots: roots.cloned(), time, error });
        *self.0.last_check.lock() = Some(check.clone());
        check
    }

    /// A TLS acceptor that offers `protocols` through ALPN.
    pub fn acceptor(&self, protocols: &[&str]) -> TlsAcceptor {
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the crypto provider supports the default TLS versions")
            .with_no_client_auth()
            .with_cert_resolver(self.0.clone());
        // Disable session resumption, so that every connection sees the current certificate.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Arc::new(config).into()
    }
}

fn leaf(certified: &CertifiedKey) -> ParsedCertificate<'_> {
    ParsedCertificate::try_from(&certified.cert[0]).expect("it was parsed when it was loaded")
}

fn read(chain: &Path, key: &Path) -> Result<CertifiedKey, SecurityError> {
    let certificates = read_certificates(chain)?;
    ParsedCertificate::try_from(&certificates[0])
        .map_err(|error| SecurityError::new(chain, explain(&error)))?;
    let secret = read_pem(key, "private key")?.swap_remove(0);
    CertifiedKey::from_der(certificates, secret, &aws_lc_rs::default_provider()).map_err(|error| {
        let why = match error {
            Error::InconsistentKeys(_) => format!(
                "the private key does not match the first certificate in {}. Use that certificate's key, and put the node's certificate before any CA's",
                chain.display()
            ),
            _ => "unsupported private key. Use RSA with at least 2048 bits, ECDSA on a NIST curve, or Ed25519".into(),
        };
        SecurityError::new(key, why)
    })
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified.get())
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_chain_is_verified_again_only_in_another_second_or_with_other_roots() {
        let dir = tempfile::tempdir().unwrap();
        let [chain, key] = ["chain", "key"].map(|name| dir.path().join(name));
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        std::fs::write(&chain, generated.cert.pem()).unwrap();
        std::fs::write(&key, generated.signing_key.serialize_pem()).unwrap();
        let certificate = Certificate::open(&chain, &key).unwrap();
        let check = |roots, seconds| {
            certificate.check_chain(roots, UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
        };

        let valid = check(None, 1 << 31);
        assert!(valid.error.is_none() && Arc::ptr_eq(&valid, &check(None, 1 << 31)));
        let strangers = Arc::new(RootCertStore::empty());
        assert!(check(Some(&strangers), 1 << 31).error.is_some());
        assert!(check(None, 1 << 31).error.is_none());
        assert!(check(None, 0).error.is_some(), "it was not valid yet");
    }
}
