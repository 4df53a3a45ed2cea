use std::time::Duration;

use headwater_node::config::{Common, ConfigError, Setting};
use serde::{Deserialize, Serialize};

/// What a node is told, whatever its role: it may change.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
}

impl Config {
    pub(crate) const SETTINGS: [Setting; 2] = [
        Setting("etcd", "HOST:PORT,...", "the etcd by which a lost RW is replaced without anybody's doing"),
        Setting(
            "etcd_ttl",
            "TIME",
            "how long after its RW is lost to etcd another node takes over; the same on all nodes",
        ),
    ];

    pub(crate) fn new(name: &str, listen: &str) -> Config {
        Config {
            common: Common::new(name, listen),
            rw: Default::default(),
            ro: Default::default(),
            etcd: String::new(),
            etcd_ttl: Duration::from_secs(3),
        }
    }

    /// Where etcd is; nowhere if there is none.
    pub(crate) fn etcd_endpoints(&self) -> impl Iterator<Item = &str> {
        self.etcd.split(',').map(str::trim).filter(|endpoint| !endpoint.is_empty())
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        self.common.validate()?;
        self.rw.validate()
    }
}
