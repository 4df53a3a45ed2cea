//! The certificates and the cluster secret of a run with TLS.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_harness::cluster::Node;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;
use uuid::Uuid;

/// The nodes' flags. Each names a file of the same name.
const FLAGS: [&str; 4] = ["tls-ca", "tls-cert", "tls-key", "secret-file"];

/// A certificate authority, its certificate for loopback, and a cluster secret, as files.
#[derive(Clone)]
pub(super) struct Credentials {
    dir: PathBuf,
    pub(super) secret: String,
    /// Trusts only that authority.
    pub(super) connector: TlsConnector,
}

impl Credentials {
    /// Generates the credentials in the new directory `dir`.
    pub(super) fn generate(dir: &Path) -> Result<Credentials, Box<dyn Error>> {
        let mut params = CertificateParams::new([])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "headwater chaos");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        let key = KeyPair::generate()?;
        let certificate = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;
        let secret = Uuid::new_v4().to_string();
        let contents = [authority.pem(), certificate.pem(), key.serialize_pem(), secret.clone()];
        fs::create_dir(dir)?;
        for (flag, contents) in FLAGS.into_iter().zip(contents) {
            fs::write(dir.join(flag), contents)?;
        }
        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone())?;
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Credentials { dir: dir.into(), secret, connector: Arc::new(config).into() })
    }

    /// Makes the node, and the clients created from it, use TLS and authenticate.
    pub(super) fn configure(&self, node: &mut Node) {
        for flag in FLAGS {
            node.set(flag, self.dir.join(flag).display());
        }
    }
}
