//! All settings of a node.

mod warnings;

use std::ffi::OsString;
use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use headwater_http::ApiOptions;
use headwater_node::Host;
use headwater_node::config::{Common, ConfigError, Setting, load_with_sources};
use headwater_node::memory::Quota;
use headwater_rdma::BUSY_POLL_MAX;
use headwater_settings::{Given, InvalidValue, bytes, de, is_off, list, number, switch};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Program;

const SCRUB_EVERY: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(30 * 24 * 60 * 60);

/// The default of `etcd_ttl`.
pub(crate) const ETCD_TTL: Duration = Duration::from_secs(5);

/// A node's settings for every role. Not `Debug`: `etcd` may contain a password.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Config {
    #[serde(flatten)]
    pub(crate) common: Common,
    #[serde(flatten)]
    pub(crate) rw: headwater_rw_node::Config,
    #[serde(flatten)]
    pub(crate) ro: headwater_ro_node::Config,
    pub(crate) memory_quota: Quota,
    pub(crate) evict_above: Quota,
    pub(crate) disk_headroom: Quota,
    #[serde(serialize_with = "show_size_or_off", deserialize_with = "size_or_off")]
    pub(crate) offload_above: Option<u64>,
    #[serde(serialize_with = "show_duration_or_off", deserialize_with = "duration_or_off")]
    pub(crate) scrub_every: Option<Duration>,
    #[serde(deserialize_with = "session_threads")]
    pub(crate) session_threads: Option<NonZero<usize>>,
    #[serde(deserialize_with = "rdma_tos")]
    pub(crate) rdma_tos: Option<u8>,
    #[serde(serialize_with = "show_duration_or_off", deserialize_with = "duration_or_off")]
    pub(crate) busy_poll: Option<Duration>,
    #[serde(deserialize_with = "de::keyword")]
    pub(crate) direct_io: Switch,
    #[serde(deserialize_with = "de::keyword")]
    pub(crate) feed_wal: Switch,
    #[serde(deserialize_with = "de::keyword")]
    pub(crate) pg_forward_writes: Switch,
    #[serde(deserialize_with = "de::keyword")]
    http_api: Switch,
    #[serde(deserialize_with = "host_names")]
    http_hosts: String,
    #[serde(deserialize_with = "origins")]
    http_origins: String,
    #[serde(deserialize_with = "de::list")]
    pub(crate) etcd: String,
    #[serde(serialize_with = "humantime_serde::serialize", deserialize_with = "de::duration")]
    pub(crate) etcd_ttl: Duration,
    #[serde(deserialize_with = "de::optional_text")]
    pub(crate) etcd_user: Option<String>,
    #[serde(deserialize_with = "etcd_file")]
    pub(crate) etcd_password_file: Option<PathBuf>,
    #[serde(deserialize_with = "etcd_file")]
    pub(crate) etcd_tls_ca: Option<PathBuf>,
    #[serde(deserialize_with = "etcd_file")]
    pub(crate) etcd_tls_cert: Option<PathBuf>,
    #[serde(deserialize_with = "etcd_file")]
    pub(crate) etcd_tls_key: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Switch {
    On,
    Off,
}

/// Parses the path of an etcd credential file. An empty value means unset, as it does for `etcd`.
fn etcd_file<'de, D: Deserializer<'de>>(input: D) -> Result<Option<PathBuf>, D::Error> {
    de::optional_text(input)?
        .map_or(Ok(None), |path| de::file(serde_json::Value::from(path)).map_err(Error::custom))
}

fn host_names<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let names = de::list(input)?;
    if let Some(name) =
        list(&names).find(|name| name.contains(|c: char| !c.is_ascii_alphanumeric() && !"-._".contains(c)))
    {
        return Err(Error::custom(InvalidValue::expected(
            "a host name without a scheme, port or wildcard",
            name,
        )));
    }
    Ok(names)
}

fn origins<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let expected = "an origin such as https://app.example.com:8443, without a path or wildcard";
    let parse = |text| origin(text).ok_or_else(|| Error::custom(InvalidValue::expected(expected, text)));
    let texts = de::list(input)?;
    Ok(list(&texts).map(parse).collect::<Result<Vec<_>, D::Error>>()?.join(","))
}

/// An origin as browsers send it: in lower case, and without its scheme's default port.
fn origin(text: &str) -> Option<String> {
    let text = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let (scheme, authority) = text.split_once("://")?;
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (authority, None),
    };
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let host = match host.strip_prefix('[') {
        Some(ip) => format!("[{}]", ip.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok()?),
        None => is_name(host).then_some(host)?.into(),
    };
    is_name(scheme).then(|| match (scheme, port) {
        ("http", Some(80)) | ("https", Some(443)) | (_, None) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}

fn size_or_off<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    // Try the size first, so that `0` means "keep no file locally" and is not parsed as off.
    de::parsed(input, |text| {
        bytes(text).map(Some).or_else(|error| if is_off(text) { Ok(None) } else { Err(error) })
    })
}

fn show_size_or_off<S: Serializer>(size: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    size.map_or(Quota::Off, Quota::Bytes).serialize(serializer)
}

fn duration_or_off<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    de::optional(input, headwater_settings::duration)
}

fn show_duration_or_off<S: Serializer>(value: &Option<Duration>, out: S) -> Result<S::Ok, S::Error> {
    if value.is_some() { humantime_serde::serialize(value, out) } else { out.serialize_str("off") }
}

fn rdma_tos<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u8>, D::Error> {
    let tos = de::optional(input, |text| {
        if text.trim().eq_ignore_ascii_case("auto") {
            return Ok(None);
        }
        let tos = number(text).ok().and_then(|tos| u8::try_from(tos).ok());
        tos.map(Some)
            .ok_or_else(|| Error::custom("expected auto or a number from 0 to 255, such as 104 for DSCP 26"))
    });
    Ok(tos?.flatten())
}

fn session_threads<'de, D: Deserializer<'de>>(input: D) -> Result<Option<NonZero<usize>>, D::Error> {
    let Some(value) = Option::<serde_json::Value>::deserialize(input)? else { return Ok(None) };
    let threads = de::parsed(value, |text| match number(text) {
        Ok(threads @ 1..=1024) => Ok(NonZero::new(threads as usize)),
        _ if text.trim().eq_ignore_ascii_case("auto") => Ok(None),
        _ => Err("expected auto or a number from 1 to 1024"),
    });
    threads.map_err(Error::custom)
}

const ALL_SETTINGS: &[&[Setting]] = &[
    &Common::SETTINGS,
    &headwater_rw_node::Config::SETTINGS,
    headwater_rw_node::Config::MORE_SETTINGS,
    &headwater_ro_node::Config::SETTINGS,
    headwater_ro_node::Config::MORE_SETTINGS,
    &Config::SETTINGS,
];

impl Config {
    const SETTINGS: [Setting; 21] = [
        Setting(
            "pg_forward_writes",
            "on|off",
            "Whether an RO accepts SQL writes and forwards their commits to the RW\n\n\
             Set it on every node. Clients can then use any node, and their sessions outlive a failover.",
        ),
        Setting(
            "http_api",
            "on|off",
            "Whether the HTTP listener also serves reads and writes, under /v1/, and the status page shows data\n\n\
             Without authentication, every client that reaches `http_listen` can then read and write all shards.",
        ),
        Setting(
            "http_hosts",
            "NAME,...",
            "Further host names under which the HTTP API is served without authentication, such as a load balancer's\n\n\
             IP addresses, localhost and the advertised name always work. Other names are refused, because a web \
             page can point its own name at the node. With authentication, every name works.",
        ),
        Setting(
            "http_origins",
            "ORIGIN,...",
            "Origins of the web pages that may use the HTTP API, such as https://app.example.com\n\n\
             Such a page can send any request with the browser's credentials. The node's own origin always works.",
        ),
        Setting(
            "session_threads",
            "N|auto",
            "Threads that serve clients, from 1 to 1024 [default: auto, one fewer than the cores but at least 1]",
        ),
        Setting(
            "rdma_tos",
            "0..255|auto",
            "Type of service of RDMA links (4 x DSCP + ECN), the same on all nodes; selects the lossless traffic class on RoCE [default: auto, the system's]",
        ),
        Setting(
            "busy_poll",
            "TIME|off",
            "How long replication threads poll after the last record before they sleep, up to 1s; lowers latency, and takes a core for each link",
        ),
        Setting(
            "direct_io",
            "on|off",
            "Whether the WAL is written past the page cache; applies on ext4 and XFS, with fsync on\n\n\
             off costs CPU time, but recovery, the archive and lagging ROs then read recent log from memory.",
        ),
        Setting(
            "feed_wal",
            "on|off",
            "Serve recent feed positions from the WAL; with off, a feed never has a removed entry, and reports a gap instead",
        ),
        Setting(
            "disk_headroom",
            "SIZE|auto|off",
            "Disk space that appends leave free, so that truncates, deletes and retention can empty a full disk\n\n\
             auto is what new checkpoints and a compaction need.",
        ),
        Setting(
            "scrub_every",
            "TIME|off",
            "Interval at which the node verifies its log, checkpoints and history files, and repairs corrupt ones\n\n\
             From 10ms to 30 days. A pass also follows each start, and reads 4MiB per second. In each pass, the RW \
             downloads 1/30 of the offloaded history files.",
        ),
        Setting(
            "evict_above",
            "SIZE|auto|off",
            "Memory for the entries below the heads; above it, the oldest move to history files. auto is \
             half of what shards and heads leave of memory_quota\n\n\
             A size must be at least 64KiB, and counts up to 3/4 of what they leave. A lower one shortens \
             checkpoints and restarts, and sends more scans to the disk. off writes no more history files, \
             so memory_quota limits the history. Eviction needs a data directory and log format 3.",
        ),
        Setting(
            "offload_above",
            "SIZE|off",
            "Disk space for history files; above it, the oldest are deleted once the archive has them, and read from \
             there\n\n\
             The archive then holds their only copy. A new RO copies no archived history file. 0 keeps none on the \
             disk. off downloads the offloaded files again. A size needs archive and a data directory.",
        ),
        Setting(
            "memory_quota",
            "SIZE|auto|off",
            "Memory for shards and entries; if eviction cannot keep them below it, the RW rejects appends, \
             and an RO soon stops replicating. auto derives it from the cgroup, rlimits and RAM\n\n\
             A size must be at least 64KiB. Give all nodes the same quota. An entry counts as its data \
             plus 112 bytes. A shard counts as its name plus 320 bytes, or plus 112 once it is deleted. \
             The RW adds its uncommitted writes. `headwater status` shows the usage.\n\n\
             At the quota, the RW rejects appends as overloaded; reads, truncates and deletes still \
             work. Commits that both append and remove entries may use a reserve of 1/32 of the quota \
             (64KiB to 64MiB), or half of it if they add more than they free. At 1/8 above the quota \
             (with auto, at least 1/3), an RO stops replicating and serving strong reads. A node exits \
             during recovery only if its data exceeds the limits of the process; a lower quota never \
             prevents a start. off removes all of these bounds.\n\n\
             auto reads the limits once, at start-up, and takes the one that leaves the least room \
             after the node's fixed needs. Under a cgroup limit, these are 40MiB and twice \
             `ring_bytes`; on an RO, set `ring_bytes` to the RW's. At least 1/16 of the room is for \
             clients, which also borrow memory that data does not use; a request that does not fit \
             fails as overloaded. The quota is 3/4 of the rest, and is logged as `memory quota`. With the \
             default settings, a cgroup of 512MiB gives 207MiB, one of 8GiB gives 5.5GiB, and 16GiB of \
             RAM gives 9.7GiB.\n\n\
             Set a size if the node shares its host or cgroup with other large processes.\n\n\
             With glibc, freed memory returns to the system within seconds, except for pages that still \
             hold part of an entry. If this fragmentation brings the process near its limit, the RW \
             rejects appends early and says so. A restart compacts the heap.",
        ),
        Setting(
            "etcd",
            "HOST[:PORT],...",
            "etcd endpoints, each HOST (port 2379) or [http[s]://][USER:PASSWORD@]HOST:PORT; enables \
             automatic failover\n\n\
             A URL without a port means port 80 or 443. A single HOST without a port, TLS or \
             credentials is also tried on port 80.\n\n\
             Credentials in one URL apply to all endpoints. In them, write a comma as %2C and a percent \
             sign as %25. Logs show only HOST:PORT. Prefer `etcd_password_file`, because other local \
             users can read a command line.",
        ),
        Setting(
            "etcd_ttl",
            "TIME",
            "TTL of the etcd leader lease, the same on all nodes; a lost RW is replaced after it\n\n\
             From 1s to 5m. Keep it at least five times etcd's election timeout.",
        ),
        Setting(
            "etcd_user",
            "NAME",
            "etcd user, unless a URL in `etcd` names it\n\n\
             The user needs readwrite on the prefix /headwater/CLUSTER/. The node authenticates again \
             when etcd rejects its token.\n\n\
             While etcd has authentication disabled, the node logs a warning and connects anonymously. \
             Configure the nodes first, then run `etcdctl auth enable`.",
        ),
        Setting(
            "etcd_password_file",
            "FILE",
            "File with the etcd user's password\n\n\
             The node rereads this file and the three TLS files for etcd at each new connection, so \
             rotating them needs no restart.",
        ),
        Setting(
            "etcd_tls_ca",
            "FILE",
            "Certificate authorities of etcd's servers (PEM); enables TLS to etcd",
        ),
        Setting("etcd_tls_cert", "FILE", "Client certificate for etcd (PEM)"),
        Setting("etcd_tls_key", "FILE", "Private key of `etcd_tls_cert` (PEM)"),
    ];

    /// Reads and validates the settings of `program`.
    pub(crate) fn load(
        program: Program,
        args: impl IntoIterator<Item = OsString>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<(Config, Given), ConfigError> {
        let (action, defaults) = match program {
            Program::Rw => ("bootstraps a cluster as the primary (RW)", Config::new("rw", "127.0.0.1:7600")),
            Program::Ro => ("joins a cluster as a read replica (RO)", Config::new("ro", "127.0.0.1:0")),
        };
        let about = format!("A Headwater node. With an empty data directory, it {action}.");
        let command = clap::Command::new(program.name()).about(about);
        let (mut config, given) = load_with_sources(command, args, variables, ALL_SETTINGS, &defaults)?;
        config.ro.commit_setting = given.has("commit").then(|| config.rw.commit());
        config.validate(&given).map_err(|error| ConfigError(given.annotate(&error.0)))?;
        Ok((config, given))
    }

    fn new(name: &str, listen: &str) -> Config {
        Config {
            common: Common::new(name, listen),
            rw: Default::default(),
            ro: Default::default(),
            memory_quota: Quota::Auto,
            evict_above: Quota::Auto,
            disk_headroom: Quota::Auto,
            offload_above: None,
            scrub_every: Some(Host::SCRUB_EVERY),
            pg_forward_writes: Switch::Off,
            busy_poll: None,
            session_threads: None,
            rdma_tos: None,
            direct_io: Switch::On,
            feed_wal: Switch::On,
            http_api: Switch::Off,
            http_hosts: String::new(),
            http_origins: String::new(),
            etcd: String::new(),
            etcd_ttl: ETCD_TTL,
            etcd_user: None,
            etcd_password_file: None,
            etcd_tls_ca: None,
            etcd_tls_cert: None,
            etcd_tls_key: None,
        }
    }

    /// Empty without etcd. An endpoint may contain a password.
    pub(crate) fn etcd_endpoints(&self) -> impl Iterator<Item = &str> {
        // Whitespace separates endpoints unless there are credentials, because a password may contain spaces.
        let spaces_separate = !self.etcd.contains('@');
        let endpoints = self.etcd.split(move |c: char| c == ',' || spaces_separate && c.is_whitespace());
        endpoints.map(str::trim).filter(|endpoint| !endpoint.is_empty())
    }

    /// `None` if the HTTP API is off.
    pub(crate) fn http_api(&self) -> Option<ApiOptions> {
        (self.http_api == Switch::On).then(|| {
            ApiOptions::new(self.rw.entry_bytes_max(), list(&self.http_hosts))
                .with_origins(list(&self.http_origins))
        })
    }

    fn validate(&self, given: &Given) -> Result<(), ConfigError> {
        self.common.validate()?;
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
        let files = [&self.etcd_password_file, &self.etcd_tls_ca, &self.etcd_tls_cert, &self.etcd_tls_key];
        if !has_etcd && (self.etcd_user.is_some() || files.into_iter().any(Option::is_some)) {
            return Err(ConfigError(
                "etcd_user, etcd_password_file, etcd_tls_ca, etcd_tls_cert and etcd_tls_key need `etcd`"
                    .into(),
            ));
        }
        if let Some(why) = self.rdma_tos.and(self.why_no_rdma()) {
            return Err(ConfigError(format!("rdma_tos: has no effect, because {why}")));
        }
        if let Some(time) = self.busy_poll.filter(|time| *time > BUSY_POLL_MAX) {
            return Err(ConfigError(format!(
                "busy_poll: must be at most {BUSY_POLL_MAX:?}, or off, not {time:?}"
            )));
        }
        if self.offload_above.is_some()
            && (self.common.archive().is_none() || self.common.data_dir().is_none())
        {
            return Err(ConfigError("offload_above: needs `archive` and a data directory".into()));
        }
        if let Some(every) = self.scrub_every.filter(|every| !SCRUB_EVERY.contains(every)) {
            return Err(ConfigError(format!("scrub_every: must be 10ms to 30 days, or off, not {every:?}")));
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
mod tests;
