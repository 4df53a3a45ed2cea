use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};

use crate::SecurityError;
use crate::file::read_certificates;
use crate::scram::KeyCache;
use crate::secret::{cluster_secrets, user_secrets};
use crate::tls_error::explain;
use crate::watched::Watched;

/// The user name of the cluster's nodes. Its secret is the cluster secret.
pub const NODE: &str = "node";

/// A client's credentials and trusted CAs. The default connects in plaintext, without authentication.
#[derive(Clone, Default)]
pub struct Identity {
    user: Option<User>,
    tls: Option<Arc<ClientConfig>>,
    /// The CAs that `tls` trusts.
    pub(crate) roots: Option<Arc<RootCertStore>>,
}

/// What a client needs for one authentication.
pub(crate) struct Credentials<'a> {
    pub(crate) name: &'a str,
    pub(crate) secret: String,
    /// The keys derived so far.
    pub(crate) keys: &'a KeyCache,
}

#[derive(Clone)]
struct User {
    name: String,
    secret: Secret,
    /// Clones share it, so that all connections of a client derive a key once.
    keys: Arc<KeyCache>,
}

#[derive(Clone)]
enum Secret {
    Given(Arc<str>),
    /// Reloaded when it changes.
    File(Arc<Watched<String>>),
}

impl Identity {
    /// Authenticates as `name`. Authentication is mutual: the client refuses a node that cannot verify the secret.
    pub fn user(mut self, name: &str, secret: &str) -> Identity {
        self.user =
            Some(User { name: name.into(), secret: Secret::Given(secret.into()), keys: Arc::default() });
        self
    }

    /// Authenticates as [`NODE`], with the cluster secret in the file `secret`. The file is reloaded when it changes.
    pub fn node(self, secret: &Path) -> Result<Identity, SecurityError> {
        self.with_secret_file(NODE, secret, cluster_secrets)
    }

    /// Like [`Identity::user`], with the secret in a file. New connections use a changed file within a second.
    pub fn user_from_file(self, name: &str, secret: &Path) -> Result<Identity, SecurityError> {
        self.with_secret_file(name, secret, user_secrets)
    }

    fn with_secret_file(
        mut self,
        name: &str,
        path: &Path,
        read: fn(&Path) -> Result<Vec<String>, SecurityError>,
    ) -> Result<Identity, SecurityError> {
        let file = path.to_owned();
        let secret = Watched::open(vec![path.into()], move || Ok(read(&file)?.swap_remove(0)))?;
        self.user =
            Some(User { name: name.into(), secret: Secret::File(Arc::new(secret)), keys: Arc::default() });
        Ok(self)
    }

    /// Connects over TLS, and requires certificates signed by a CA in the PEM file `authorities`.
    pub fn trusting(mut self, authorities: &Path) -> Result<Identity, SecurityError> {
        let mut roots = RootCertStore::empty();
        for certificate in read_certificates(authorities)? {
            roots.add(certificate).map_err(|error| SecurityError::new(authorities, explain(&error)))?;
        }
        let roots = self.roots.insert(Arc::new(roots)).clone();
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the crypto provider supports the default TLS versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        self.tls = Some(Arc::new(config));
        Ok(self)
    }

    /// A copy that shares no lock with this one. In a forked child, a lock that another thread held stays locked.
    pub fn unshared(&self) -> Identity {
        let mut copy = self.clone();
        if let Some(user) = &mut copy.user {
            user.keys = Arc::default();
            if let Secret::File(file) = &mut user.secret {
                *file = Arc::new(file.unshared());
            }
        }
        if let Some(tls) = &mut copy.tls {
            Arc::make_mut(tls).resumption = Default::default();
        }
        copy
    }

    /// Whether connections use TLS.
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The user's credentials, with the current secret.
    pub(crate) fn credentials(&self) -> Option<Credentials<'_>> {
        let User { name, secret, keys } = self.user.as_ref()?;
        let secret = match secret {
            Secret::Given(secret) => secret.to_string(),
            Secret::File(file) => (*file.get()).clone(),
        };
        Some(Credentials { name, secret, keys })
    }

    /// The TLS configuration and the name to verify; none for plaintext.
    pub(crate) fn tls(&self, address: &str) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        Some((self.tls.clone()?, server_name(address)))
    }
}

/// Omits the secret.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.user.as_ref().map(|user| &user.name);
        f.debug_struct("Identity").field("user", &name).field("tls", &self.tls.is_some()).finish()
    }
}

/// The name that the certificate of the node at `address` must cover.
pub(crate) fn server_name(address: &str) -> ServerName<'static> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    // No certificate covers a malformed host name, so verification reports it.
    ServerName::try_from(host.to_owned())
        .unwrap_or_else(|_| ServerName::try_from("invalid").expect("a valid name"))
}
