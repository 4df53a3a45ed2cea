use headwater_attach::Choice;
use headwater_node::config::{Settings, Switch, declare_settings};
use headwater_protocol::CommitMode;
use headwater_settings::{address, de, list};
use serde::Deserializer;

declare_settings! {
    /// The settings of the RO role.
    #[derive(Clone, Debug)]
    pub struct Config {
        pub(crate) transport: Choice {
            default: Choice::Auto,
            parse: "de::keyword",
            section: (Network, 100),
            placeholder: "auto|shm|verbs|tcp",
            help: "Replication transport of an RO; auto prefers shared memory, then RDMA verbs, then TCP",
        },
        pub voter: Switch {
            default: Switch::On,
            parse: "de::keyword",
            section: (Failover, 10),
            placeholder: "on|off",
            help: "Whether an RO with a data directory is a member, which counts toward quorums and can \
                   become the RW; an ro-node without a fixed `listen` port defaults to off\n\n\
                   With off, it only serves reads, and can be added and removed freely. A member that \
                   restarts with off is removed once the other ROs meet the commit mode.\n\n\
                   The settings `commit`, `election_timeout` and `etcd` make on the default, whatever the port.",
        },
        peers: String {
            default: String::new(),
            parse: "peers",
            section: (Failover, 20),
            placeholder: "HOST[:PORT],...",
            help: "Addresses of the cluster's nodes; an RO finds the RW through them, and an empty rw-node \
                   bootstraps only after all have responded that they are empty too",
        },
        pub(crate) rw: Option<String> {
            default: None,
            parse: "rw",
            section: (Failover, 30),
            placeholder: "HOST[:PORT]",
            help: "Address of the RW, or of any node that knows it; an RO joins the cluster through it",
        },
        pub read_lease: Switch {
            default: Switch::Off,
            parse: "de::keyword",
            section: (Commits, 70),
            placeholder: "on|off",
            help: "Serve strong reads without a round trip, by trusting this host's clock. While the node is \
                   an RO over tcp or verbs, every commit then waits for it",
        },
    }
    other_fields {
        /// The node's setting `commit`, if it names a mode. The RO only reports it (F21).
        #[serde(skip)]
        pub commit_setting: Option<CommitMode> = None,
        /// Whether an empty RO that knows no other node waits for an RW to call it, as an `rw-node` that has lost its disk does (F1).
        #[serde(skip)]
        pub awaits_redirect: bool = false,
    }
}

impl Config {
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
        Config::defaults()
    }
}

fn rw<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    de::optional(input, address)
}

fn peers<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    de::addresses(input).map(|addresses| addresses.join(","))
}
