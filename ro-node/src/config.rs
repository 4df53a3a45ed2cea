use headwater_attach::Choice;
use headwater_node::config::{Setting, Switch};
use headwater_protocol::CommitMode;
use headwater_settings::{address, de, list};
use serde::{Deserialize, Deserializer, Serialize};

/// The settings of the RO role.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    #[serde(default, deserialize_with = "rw")]
    pub(crate) rw: Option<String>,
    #[serde(deserialize_with = "de::keyword")]
    pub(crate) transport: Choice,
    #[serde(default, deserialize_with = "de::keyword")]
    pub(crate) read_lease: Switch,
    #[serde(default, deserialize_with = "peers")]
    peers: String,
    #[serde(default = "on", deserialize_with = "de::keyword")]
    voter: Switch,
    /// The node's setting `commit`, if it has one. The RO only reports it (F21).
    #[serde(skip)]
    pub commit_setting: Option<CommitMode>,
}

impl Config {
    /// The settings and their help.
    pub const SETTINGS: [Setting; 2] = [
        Setting(
            "rw",
            "HOST[:PORT]",
            "Address of the RW, or of any node that knows it; an RO joins the cluster through it",
        ),
        Setting(
            "transport",
            "auto|shm|verbs|tcp",
            "Replication transport of an RO; auto prefers shared memory, then RDMA verbs, then TCP",
        ),
    ];

    /// Further settings. The length of [`Config::SETTINGS`] is part of its released type.
    pub const MORE_SETTINGS: &[Setting] = &[
        Setting(
            "read_lease",
            "on|off",
            "As an RO over tcp or verbs, serve strong reads without a round trip to the RW; every commit then waits for this node to receive it",
        ),
        Setting(
            "peers",
            "HOST[:PORT],...",
            "Addresses of the cluster's nodes; an RO finds the RW through them, and an empty rw-node bootstraps only after all have responded that they are empty too",
        ),
        Setting(
            "voter",
            "on|off",
            "Whether an RO with a data directory is a member, which counts toward quorums and can become the RW\n\n\
             With off, it only serves reads, and can be added and removed freely. A member that restarts with off is \
             removed once the other ROs meet the commit mode.",
        ),
    ];

    /// Whether the setting `voter` is on.
    pub fn is_voter(&self) -> bool {
        self.voter == Switch::On
    }

    /// The addresses in the setting `peers`.
    pub fn peers(&self) -> impl Iterator<Item = &str> {
        list(&self.peers)
    }

    /// Whether the setting `transport` allows RDMA.
    pub fn allows_verbs(&self) -> bool {
        matches!(self.transport, Choice::Auto | Choice::Verbs)
    }

    /// The address in the setting `rw`.
    pub fn rw(&self) -> Option<&str> {
        self.rw.as_deref()
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            rw: None,
            transport: Choice::Auto,
            read_lease: Switch::Off,
            peers: String::new(),
            voter: on(),
            commit_setting: None,
        }
    }
}

fn on() -> Switch {
    Switch::On
}

fn rw<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    de::optional(input, address)
}

fn peers<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    de::addresses(input).map(|addresses| addresses.join(","))
}
