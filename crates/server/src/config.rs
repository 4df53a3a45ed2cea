//! All settings of a node.

mod shared;
mod values;
mod warnings;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use headwater_failover::Elections;
use headwater_http::ApiOptions;
use headwater_node::config::{
    BUSY_POLL_MAX, Common, ConfigError, Declaration, Settings, Switch, declare_settings, duration_or_off,
    load_declared, off_or_within, show_duration, show_duration_or_off,
};
use headwater_node::memory::Quota;
use headwater_protocol::election::ElectionMethod;
use headwater_protocol::replication::LEASE;
use headwater_protocol::{CommitChoice, CommitMode};
use headwater_settings::{Given, de, list, switch};

use crate::Program;

/// The default of `etcd_ttl`.
pub(crate) const ETCD_TTL: Duration = Duration::from_secs(5);

const CHECK_CONFIG: &str = "check-config";

const _: () = assert!(BUSY_POLL_MAX.as_nanos() == headwater_rdma::BUSY_POLL_MAX.as_nanos());

declare_settings! {
    /// A node's settings for every role. Not `Debug`: `etcd` may contain a password.
    #[derive(Clone)]
    pub(crate) struct Config {
        pub(crate) pg_forward_writes: Switch {
            default: Switch::Off,
            parse: "de::keyword",
            section: (Network, 40),
            placeholder: "on|off",
            help: "Whether an RO accepts SQL writes and forwards their commits to the RW\n\n\
                   Set it on every node. Clients can then use any node, and their sessions outlive a \
                   failover.",
        },
        http_api: Switch {
            default: Switch::Off,
            parse: "de::keyword",
            section: (Network, 60),
            placeholder: "on|off",
            help: "Whether the HTTP listener also serves reads and writes\n\n\
                   The API is under /v1/, and the status page then shows data. Without authentication, \
                   every client that reaches `http_listen` can then read and write all shards.",
        },
        http_origins: String {
            default: String::new(),
            parse: "values::origins",
            section: (Network, 70),
            placeholder: "ORIGIN,...",
            help: "Origins of the web pages that may use the HTTP API\n\n\
                   An example is https://app.example.com. Such a page can send any request with the \
                   browser's credentials. The node's own origin always works.",
        },
        http_hosts: String {
            default: String::new(),
            parse: "values::host_names",
            section: (Network, 80),
            placeholder: "NAME,...",
            help: "Further host names under which the HTTP API is served without authentication\n\n\
                   An example is a load balancer's name. IP addresses, localhost and the advertised name \
                   always work. Other names are refused, because a web page can point its own name at the \
                   node. With authentication, every name works.",
        },
        pub(crate) direct_io: Switch {
            default: Switch::On,
            parse: "de::keyword",
            section: (Storage, 120),
            placeholder: "on|off",
            help: "Whether WAL writes bypass the page cache\n\n\
                   It applies on ext4 and XFS, with fsync on. off costs CPU time, but recovery, the archive \
                   and lagging ROs then read recent log from memory.",
        },
        pub(crate) memory_quota: Quota {
            default: Quota::Auto,
            section: (Memory, 10),
            placeholder: "SIZE|auto|off",
            help: "Memory for shards and entries; give all nodes the same\n\n\
                   A size must be at least 64KiB. The RW also counts its uncommitted writes. `headwater \
                   status` shows the usage, and docs/reference/configuration.md#memory-quota says what an \
                   entry, a shard and a client take.\n\n\
                   If eviction cannot keep the data below the quota, the RW rejects appends as overloaded; \
                   reads, truncates and deletes still work. Commits that both append and remove entries may \
                   use a reserve of 1/32 of the quota (64KiB to 64MiB), or half of it if they add more than \
                   they free. At 1/8 above the quota (with auto, at least 1/3), an RO stops replicating and \
                   serving strong reads. A node exits during recovery only if its data exceeds the limits \
                   of the process; a lower quota never prevents a start. off removes all of these bounds.\n\n\
                   auto reads the cgroup limit, the rlimits and the RAM once, at start-up, and takes the \
                   one that leaves the least room after the node's fixed needs. Under a cgroup limit, these \
                   are 40MiB and twice `ring_bytes`; on an RO, set `ring_bytes` to the RW's. The quota is \
                   3/4 of what remains after the smallest budget for clients, and is logged as `memory \
                   quota`. Set a size if the node shares its host or cgroup with other large processes.\n\n\
                   With glibc, freed memory returns to the system within seconds, except for pages that \
                   still hold part of an entry. If this fragmentation brings the process near its limit, \
                   the RW rejects appends early and says so. A restart compacts the heap.",
        },
        pub(crate) evict_above: Quota {
            default: Quota::Auto,
            section: (Memory, 20),
            placeholder: "SIZE|auto|off",
            help: "Memory for the entries below the heads; above it, the oldest move to history files\n\n\
                   auto is half of what shards and heads leave of `memory_quota`. A size must be at least \
                   64KiB, and is capped at 3/4 of what they leave. A lower one shortens checkpoints and \
                   restarts, and sends more scans to the disk. off writes no more history files and keeps \
                   all heads in memory, so memory_quota limits the history. Eviction needs a data directory.",
        },
        pub(crate) offload_above: Option<u64> {
            default: None,
            parse: "values::size_or_off",
            show: "values::show_size_or_off",
            section: (Memory, 30),
            placeholder: "SIZE|off",
            help: "Disk space for history files; above it, the oldest are read from the archive\n\n\
                   The node deletes them once the archive has them, which then holds their only copy. A new \
                   RO copies no archived history file. 0 keeps none on the disk. off downloads the \
                   offloaded files again. A size needs archive and a data directory.",
        },
        election_timeout: Option<Duration> {
            default: Some(Duration::from_secs(1)),
            parse: "duration_or_off",
            show: "show_duration_or_off",
            check: |timeout| {
                off_or_within(*timeout, Duration::from_millis(100)..=Duration::from_secs(300), "100ms to 5m")
            },
            section: (Failover, 35),
            placeholder: "TIME|off",
            help: "How long the voters wait for a silent RW before they replace it\n\n\
                   Give every voter the same. An election needs three voters, and a commit mode that waits \
                   for an RO. With off, only `etcd` replaces an RW automatically, after `etcd_ttl`.\n\n\
                   From 100ms to 5m. Keep it at least twice `lease`, because the wait for a silent RW never \
                   ends before that lease has expired. The default rises with `lease` accordingly.",
        },
        pub(crate) etcd: String {
            default: String::new(),
            parse: "de::list",
            section: (Failover, 40),
            placeholder: "HOST[:PORT],...",
            help: "etcd endpoints; the leader key then chooses the next RW, in every commit mode\n\n\
                   Each is HOST (port 2379) or [http[s]://][USER:PASSWORD@]HOST:PORT. A URL without a port \
                   means port 80 or 443. A single HOST without a port, TLS or credentials is also tried on \
                   port 80.\n\n\
                   Credentials in one URL apply to all endpoints. In them, write a comma as %2C and a \
                   percent sign as %25. Logs show only HOST:PORT. Prefer `etcd_password_file`, because \
                   other local users can read a command line.",
        },
        pub(crate) etcd_ttl: Duration {
            default: ETCD_TTL,
            parse: "de::duration",
            show: "show_duration",
            section: (Failover, 50),
            placeholder: "TIME",
            help: "TTL of the etcd leader lease, the same on all nodes\n\n\
                   A lost RW is replaced after this time, unless `election_timeout` applies. If the commit \
                   mode waits for an RO, an RW whose process has ended is replaced immediately.\n\n\
                   From 1s to 5m. Keep it at least five times etcd's election timeout.",
        },
        pub(crate) etcd_tls_ca: Option<PathBuf> {
            default: None,
            parse: "values::etcd_file",
            section: (Failover, 60),
            placeholder: "FILE",
            help: "Certificate authorities of etcd's servers (PEM); enables TLS to etcd",
        },
        pub(crate) etcd_tls_cert: Option<PathBuf> {
            default: None,
            parse: "values::etcd_file",
            section: (Failover, 70),
            placeholder: "FILE",
            help: "Client certificate for etcd (PEM)",
        },
        pub(crate) etcd_tls_key: Option<PathBuf> {
            default: None,
            parse: "values::etcd_file",
            section: (Failover, 80),
            placeholder: "FILE",
            help: "Private key of `etcd_tls_cert` (PEM)",
        },
        pub(crate) etcd_user: Option<String> {
            default: None,
            parse: "de::optional_text",
            section: (Failover, 90),
            placeholder: "NAME",
            help: "etcd user, unless a URL in `etcd` names it\n\n\
                   The user needs readwrite on the prefix /headwater/CLUSTER/. The node authenticates again \
                   when etcd rejects its token.\n\n\
                   While etcd has authentication disabled, the node logs a warning and connects \
                   anonymously. Configure the nodes first, then run `etcdctl auth enable`.",
        },
        pub(crate) etcd_password_file: Option<PathBuf> {
            default: None,
            parse: "values::etcd_file",
            section: (Failover, 100),
            placeholder: "FILE",
            help: "File with the etcd user's password\n\n\
                   The node rereads this file and the three TLS files for etcd at each new connection, so \
                   rotating them needs no restart.",
        },
    }
    other_fields {
        /// Whether the command line has `--check-config`.
        #[serde(skip)]
        pub(crate) only_checks: bool = false,
        /// The setting `commit`, if the node has it. Otherwise the node keeps the cluster's mode.
        #[serde(skip)]
        pub(crate) commit_setting: Option<CommitChoice> = None,
        /// Whether the node has the setting `election_timeout`. Only then is it a problem if no election is possible.
        #[serde(skip)]
        pub(crate) has_election_setting: bool = false,
        #[serde(flatten)]
        pub(crate) common: Common = Settings::defaults(),
        #[serde(flatten)]
        pub(crate) rw: headwater_rw_node::Config = Settings::defaults(),
        #[serde(flatten)]
        pub(crate) ro: headwater_ro_node::Config = Settings::defaults(),
    }
}

/// Every setting of a node, in the order of `--help`.
fn declarations() -> Vec<&'static Declaration> {
    let structs = [
        Config::DECLARATIONS,
        Common::DECLARATIONS,
        headwater_rw_node::Config::DECLARATIONS,
        headwater_ro_node::Config::DECLARATIONS,
    ];
    let mut declarations = Vec::from_iter(structs.into_iter().flatten());
    declarations.sort_by_key(|declaration| (declaration.section, declaration.position));
    declarations
}

impl Config {
    /// Reads and validates the settings of `program`.
    pub(crate) fn load(
        program: Program,
        args: impl IntoIterator<Item = OsString>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<(Config, Given), ConfigError> {
        let action = match program {
            Program::Rw => "bootstraps a cluster as the primary (RW)",
            Program::Ro => "joins a cluster as a read replica (RO)",
        };
        let defaults = Config::defaults_for(program);
        let about = format!("A Headwater node. With an empty data directory, it {action}.");
        let check = clap::Arg::new(CHECK_CONFIG).long(CHECK_CONFIG).action(clap::ArgAction::SetTrue);
        let check =
            check.help("Check the settings and the files that they name, and exit without starting the node");
        let command = clap::Command::new(program.name()).about(about).arg(check);
        let args = Vec::from_iter(args);
        // No value can be this word: clap rejects a separate value that starts with a dash.
        let only_checks = args.contains(&format!("--{CHECK_CONFIG}").into());
        let (mut config, given) = load_declared(command, args, variables, &declarations(), &defaults)?;
        config.only_checks = only_checks;
        config.commit_setting = given.has("commit").then_some(config.rw.commit);
        config.ro.commit_setting = config.commit_setting.and_then(CommitChoice::fixed);
        config.has_election_setting = given.has("election_timeout");
        if !config.has_election_setting {
            // A lease beyond its range is reported as such.
            let lease = config.rw.lease().min(*LEASE.end());
            config.election_timeout = config.election_timeout.max(Some(lease * 2));
        }
        // An RO without a fixed port is started and stopped casually. As a voter, it would stop a lone RW's writes (F28).
        // The settings for commits and elections are of use only to a voter, so they show that it is meant to be one.
        let is_casual = config.common.has_ephemeral_port()
            && !["voter", "commit", "election_timeout", "etcd"].into_iter().any(|setting| given.has(setting));
        if program == Program::Ro && is_casual {
            config.ro.voter = Switch::Off;
        }
        let method = config.elections().map(|elections| elections.method);
        config.rw.election_method = method;
        config.ro.awaits_redirect = program == Program::Rw;
        config.rw.trusts_clock = config.ro.read_lease == Switch::On;
        config.validate(&given).map_err(|error| ConfigError(given.annotate(&error.0)))?;
        Ok((config, given))
    }

    fn defaults_for(program: Program) -> Config {
        match program {
            Program::Rw => Config::defaults(),
            Program::Ro => Config { common: Common::new("ro", "127.0.0.1:0"), ..Config::defaults() },
        }
    }

    /// Empty without etcd. An endpoint may contain a password.
    pub(crate) fn etcd_endpoints(&self) -> impl Iterator<Item = &str> {
        // Whitespace separates endpoints unless there are credentials, because a password may contain spaces.
        let spaces_separate = !self.etcd.contains('@');
        let endpoints = self.etcd.split(move |c: char| c == ',' || spaces_separate && c.is_whitespace());
        endpoints.map(str::trim).filter(|endpoint| !endpoint.is_empty())
    }

    /// `None` if `election_timeout` is off.
    pub(crate) fn elections(&self) -> Option<Elections> {
        let has_etcd = self.etcd_endpoints().next().is_some();
        let method = if has_etcd { ElectionMethod::Etcd } else { ElectionMethod::Voters };
        self.election_timeout.map(|timeout| Elections { timeout, method })
    }

    /// `None` if the HTTP API is off.
    pub(crate) fn http_api(&self) -> Option<ApiOptions> {
        (self.http_api == Switch::On).then(|| {
            ApiOptions::new(self.rw.entry_bytes_max(), list(&self.http_hosts))
                .with_origins(list(&self.http_origins))
        })
    }

    /// Checks each value, and the rules that involve several settings.
    fn validate(&self, given: &Given) -> Result<(), ConfigError> {
        self.common.validate()?;
        self.ro.check_each()?;
        self.check_each()?;
        // `anonymous = off` is parsed as `local`. Without a secret, that would accept unauthenticated clients.
        let anonymous = given.get("anonymous", |value| de::parsed(value, switch));
        if matches!(anonymous, Ok(Some(false))) && self.common.secret_file.is_none() {
            return Err(ConfigError("anonymous: off needs secret_file, to authenticate clients".into()));
        }
        let has_etcd = self.etcd_endpoints().next().is_some();
        if has_etcd && !cfg!(feature = "etcd") {
            return Err(ConfigError(
                "etcd: this program was built without the feature `etcd`; install it with the default features"
                    .into(),
            ));
        }
        let wants_elections = self.has_election_setting && self.election_timeout.is_some();
        if wants_elections && !has_etcd && self.ro.commit_setting == Some(CommitMode::Local) {
            return Err(ConfigError(
                "election_timeout: needs `etcd`, or a commit mode that waits for an RO, such as `auto`"
                    .into(),
            ));
        }
        let files = [&self.etcd_password_file, &self.etcd_tls_ca, &self.etcd_tls_cert, &self.etcd_tls_key];
        if !has_etcd && (self.etcd_user.is_some() || files.into_iter().any(Option::is_some)) {
            return Err(ConfigError(
                "etcd_user, etcd_password_file, etcd_tls_ca, etcd_tls_cert and etcd_tls_key need `etcd`"
                    .into(),
            ));
        }
        if let Some(why) = self.common.rdma_tos.and(self.why_no_rdma()) {
            return Err(ConfigError(format!("rdma_tos: has no effect, because {why}")));
        }
        if self.offload_above.is_some()
            && (self.common.archive().is_none() || self.common.data_dir().is_none())
        {
            return Err(ConfigError("offload_above: needs `archive` and a data directory".into()));
        }
        if self.pg_forward_writes == Switch::On && self.common.pg_listen == "off" {
            return Err(ConfigError("pg_forward_writes: needs `pg_listen`".into()));
        }
        if self.http_api == Switch::On && self.common.http_listen == "off" {
            return Err(ConfigError("http_api: needs `http_listen`".into()));
        }
        if !self.http_hosts.is_empty() && (self.http_api == Switch::Off || self.common.secret_file.is_some())
        {
            return Err(ConfigError(
                "http_hosts: applies only with http_api on and without authentication".into(),
            ));
        }
        if !self.http_origins.is_empty() && self.http_api == Switch::Off {
            return Err(ConfigError("http_origins: needs http_api on".into()));
        }
        self.rw.validate()
    }

    /// Why this node never opens an RDMA link, if its settings say so.
    fn why_no_rdma(&self) -> Option<&'static str> {
        let Common { rdma, tls_cert, tls_ca, .. } = &self.common;
        match &**rdma {
            "off" => Some("`rdma` is off"),
            "auto" if tls_cert.is_some() || tls_ca.is_some() => {
                Some("TLS disables RDMA unless `rdma` names a device")
            }
            _ if !self.ro.allows_verbs() => Some("`transport` excludes verbs"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
