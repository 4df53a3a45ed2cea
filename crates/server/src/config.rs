use std::path::PathBuf;
use std::time::Duration;

use headwater_coordination::{DEFAULT_TTL, Security};
use headwater_node::config::{Common, ConfigError, Setting};
use serde::{Deserialize, Serialize};

/// A node's settings for every role. Not `Debug`: `etcd` may contain a password.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Config {
    #[serde(flatten)]
    pub(crate) common: Common,
    #[serde(flatten)]
    pub(crate) rw: headwater_rw_node::Config,
    #[serde(flatten)]
    pub(crate) ro: headwater_ro_node::Config,
    pub(crate) etcd: String,
    #[serde(with = "humantime_serde")]
    pub(crate) etcd_ttl: Duration,
    etcd_user: Option<Text>,
    etcd_password_file: Option<Text>,
    etcd_tls_ca: Option<Text>,
    etcd_tls_cert: Option<Text>,
    etcd_tls_key: Option<Text>,
}

/// A name or a path. Flags and variables that look like numbers arrive as numbers.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string")]
enum Text {
    String(String),
    Number(u64),
}

impl Text {
    /// An empty value unsets a setting.
    fn get(setting: &Option<Text>) -> Option<String> {
        match setting.as_ref()? {
            Text::String(text) => (!text.is_empty()).then(|| text.clone()),
            Text::Number(number) => Some(number.to_string()),
        }
    }
}

impl Config {
    pub(crate) const SETTINGS: [Setting; 7] = [
        Setting(
            "etcd",
            "HOST:PORT,...",
            "etcd endpoints, each [http[s]://][USER:PASSWORD@]HOST:PORT; enables automatic failover",
        ),
        Setting(
            "etcd_ttl",
            "TIME",
            "the TTL of the etcd leader lease, the same on all nodes; a lost RW is replaced after it",
        ),
        Setting("etcd_user", "NAME", "the etcd user, unless a URL in `etcd` names it"),
        Setting("etcd_password_file", "FILE", "the etcd user's password"),
        Setting(
            "etcd_tls_ca",
            "FILE",
            "the certificate authorities of etcd's servers (PEM); enables TLS to etcd",
        ),
        Setting("etcd_tls_cert", "FILE", "the client certificate for etcd (PEM)"),
        Setting("etcd_tls_key", "FILE", "the private key of `etcd_tls_cert` (PEM)"),
    ];

    pub(crate) fn new(name: &str, listen: &str) -> Config {
        Config {
            common: Common::new(name, listen),
            rw: Default::default(),
            ro: Default::default(),
            etcd: String::new(),
            etcd_ttl: DEFAULT_TTL,
            etcd_user: None,
            etcd_password_file: None,
            etcd_tls_ca: None,
            etcd_tls_cert: None,
            etcd_tls_key: None,
        }
    }

    /// Empty without etcd. An endpoint may contain a password.
    pub(crate) fn etcd_endpoints(&self) -> impl Iterator<Item = &str> {
        self.etcd.split(',').map(str::trim).filter(|endpoint| !endpoint.is_empty())
    }

    pub(crate) fn etcd_security(&self) -> Security {
        let path = |setting| Text::get(setting).map(PathBuf::from);
        let mut security = Security::default();
        security.user = Text::get(&self.etcd_user);
        security.password_file = path(&self.etcd_password_file);
        security.ca = path(&self.etcd_tls_ca);
        security.cert = path(&self.etcd_tls_cert);
        security.key = path(&self.etcd_tls_key);
        security
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        self.common.validate()?;
        if self.etcd_endpoints().next().is_none() && self.etcd_security() != Security::default() {
            return Err(ConfigError("etcd_user, etcd_password_file and etcd_tls_* need `etcd`".into()));
        }
        self.rw.validate()
    }
}
