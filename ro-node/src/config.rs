use headwater_attach::Choice;
use headwater_node::config::Setting;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// What an RO is told.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    pub(crate) rw: Option<String>,
    pub(crate) transport: Choice,
    #[serde(default)]
    pub(crate) read_lease: Switch,
    #[serde(default, deserialize_with = "address_list")]
    peers: String,
}

/// A setting that is `on` or `off`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Switch {
    On,
    #[default]
    Off,
}

impl Config {
    /// The settings and their help.
    pub const SETTINGS: [Setting; 2] = [
        Setting("rw", "HOST:PORT", "the RW to attach to at first, or another node that knows it"),
        Setting("transport", "auto|shm|verbs|tcp", "how the log and timestamps come"),
    ];

    /// Further settings. The length of [`Config::SETTINGS`] is part of its released type.
    pub const MORE_SETTINGS: &[Setting] = &[
        Setting(
            "read_lease",
            "on|off",
            "as an RO over tcp or verbs, serve strong reads without a round trip to the RW; every commit then waits for this node to receive it",
        ),
        Setting(
            "peers",
            "HOST:PORT,...",
            "advertised addresses of the cluster's nodes; an RO finds the RW through them, and an empty rw-node bootstraps only after all have responded that they are empty too",
        ),
    ];

    /// The addresses in the setting `peers`.
    pub fn peers(&self) -> impl Iterator<Item = &str> {
        split(&self.peers)
    }

    /// Where it is told to attach at first.
    pub fn rw(&self) -> Option<&str> {
        self.rw.as_deref()
    }
}

impl Default for Config {
    fn default() -> Config {
        Config { rw: None, transport: Choice::Auto, read_lease: Switch::Off, peers: String::new() }
    }
}

fn split(addresses: &str) -> impl Iterator<Item = &str> {
    addresses.split(',').map(str::trim).filter(|address| !address.is_empty())
}

/// Rejects an address that can never respond: bootstrapping would wait for it forever.
fn address_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let addresses = String::deserialize(deserializer)?;
    let is_valid = |(host, port): (&str, &str)| {
        !host.is_empty() && !host.contains([' ', '/', ';']) && port.parse::<u16>().is_ok_and(|port| port != 0)
    };
    if let Some(invalid) = split(&addresses).find(|address| !address.rsplit_once(':').is_some_and(is_valid)) {
        return Err(D::Error::custom(format!("{invalid:?} is not HOST:PORT")));
    }
    Ok(addresses)
}
