use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};

use crate::SecurityError;
use crate::watched::Watched;

/// The name by which nodes of a cluster know each other. Its secret is the cluster's.
pub const NODE: &str = "node";
/// What can be guessed is no secret.
const SECRET_BYTES_MIN: usize = 16;

/// Who somebody is to the nodes that he connects to, and whom he takes for one. By default he is nobody, and takes whoever answers.
#[derive(Clone, Default)]
pub struct Identity {
    user: Option<User>,
    tls: Option<Arc<ClientConfig>>,
}

#[derive(Clone)]
struct User {
    name: String,
    secret: Secret,
}

#[derive(Clone)]
enum Secret {
    Given(Arc<str>),
    /// So that it can be changed while a node runs.
    Kept(Arc<Watched<String>>),
}

impl Identity {
    /// Logs in by that name. A node that does not know the secret itself is not believed to be one.
    pub fn user(mut self, name: &str, secret: &str) -> Identity {
        self.user = Some(User { name: name.into(), secret: Secret::Given(secret.into()) });
        self
    }

    /// Logs in as one of the cluster's own nodes, by the secret in that file.
    pub fn node(mut self, secret: &Path) -> Result<Identity, SecurityError> {
        let file = secret.to_owned();
        let kept = Watched::open(vec![secret.into()], move || cluster_secret(&file))?;
        self.user = Some(User { name: NODE.into(), secret: Secret::Kept(Arc::new(kept)) });
        Ok(self)
    }

    /// Speaks TLS, and only with nodes for whose certificates one in that file (PEM) vouches.
    pub fn trusting(mut self, authorities: &Path) -> Result<Identity, SecurityError> {
        let bad = |error: &dyn fmt::Display| SecurityError::new(authorities, error);
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(authorities).map_err(|e| bad(&e))? {
            roots.add(certificate.map_err(|e| bad(&e))?).map_err(|e| bad(&e))?;
        }
        if roots.is_empty() {
            return Err(bad(&"there is no certificate in it"));
        }
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has what the default versions of TLS need")
            .with_root_certificates(roots)
            .with_no_client_auth();
        self.tls = Some(Arc::new(config));
        Ok(self)
    }

    /// Name and secret; none if he is nobody.
    pub(crate) fn credentials(&self) -> Option<(&str, String)> {
        let User { name, secret } = self.user.as_ref()?;
        let secret = match secret {
            Secret::Given(secret) => secret.to_string(),
            Secret::Kept(kept) => (*kept.get()).clone(),
        };
        Some((name, secret))
    }

    /// How to speak TLS, and whose certificate the node at `address` must show; none if it is not spoken.
    pub(crate) fn tls(&self, address: &str) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let config = self.tls.clone()?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        // What is no name has none of the certificates: the handshake says so.
        let name = ServerName::try_from(host.to_owned());
        Some((config, name.unwrap_or_else(|_| ServerName::try_from("invalid").expect("a name"))))
    }
}

/// Who he is may be seen, his secret not.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.user.as_ref().map(|user| &user.name);
        f.debug_struct("Identity").field("user", &name).field("tls", &self.tls.is_some()).finish()
    }
}

/// The secret of a cluster, as it is kept in a file.
pub(crate) fn cluster_secret(path: &PathBuf) -> Result<String, SecurityError> {
    let text = std::fs::read_to_string(path).map_err(|error| SecurityError::new(path, error))?;
    let secret = text.trim();
    if secret.len() < SECRET_BYTES_MIN {
        let how = "`openssl rand -base64 32` makes one";
        return Err(SecurityError::new(
            path,
            format!("a cluster's secret has {SECRET_BYTES_MIN} bytes or more; {how}"),
        ));
    }
    Ok(secret.into())
}
