use headwater_attach::Choice;
use headwater_node::config::Setting;
use serde::{Deserialize, Serialize};

/// What an RO is told.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    pub(crate) rw: Option<String>,
    pub(crate) transport: Choice,
    #[serde(default)]
    pub(crate) read_lease: Switch,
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
    pub const MORE_SETTINGS: &[Setting] = &[Setting(
        "read_lease",
        "on|off",
        "as an RO over tcp or verbs, serve strong reads without a round trip to the RW; every commit then waits for this node to receive it",
    )];

    /// Where it is told to attach at first.
    pub fn rw(&self) -> Option<&str> {
        self.rw.as_deref()
    }
}

impl Default for Config {
    fn default() -> Config {
        Config { rw: None, transport: Choice::Auto, read_lease: Switch::Off }
    }
}
