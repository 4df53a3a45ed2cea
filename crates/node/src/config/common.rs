//! The settings that every role uses.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use headwater_settings::{Address, DEFAULT_PORT, InvalidValue, de, number};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use super::{
    ConfigError, LogFilter, Settings, declare_settings, duration_or_off, off_or_within, require,
    show_duration, show_duration_or_off,
};
use crate::memory::Quota;

/// The longest duration. Adding it to an `Instant` cannot overflow.
const TIME_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The longest `busy_poll`. `headwater-server` asserts that it equals the limit of `headwater-rdma`, on which this
/// crate does not depend.
pub const BUSY_POLL_MAX: Duration = Duration::from_secs(1);

declare_settings! {
    /// The settings that every role uses.
    #[derive(Clone, Debug)]
    pub struct Common {
        pub name: String {
            default: "rw".into(),
            parse: "de::text",
            section: (Node, 10),
            placeholder: "NAME",
            help: "Name in `status` and logs; give each node its own",
        },
        pub cluster: String {
            default: "headwater".into(),
            parse: "de::text",
            check: |name| {
                let bytes = name.len();
                require((1..=64).contains(&bytes), format!("expected a name of 1 to 64 bytes, not {bytes}"))
            },
            section: (Node, 20),
            placeholder: "NAME",
            help: "Cluster name; nodes of other clusters are refused",
        },
        pub log: String {
            default: "info".into(),
            parse: "log",
            section: (Node, 30),
            placeholder: "FILTER",
            help: "Log level, or a filter such as warn,headwater_wal=debug\n\n\
                   The levels are off, error, warn, info, debug and trace. A filter that names only \
                   libraries, such as h2=debug, adds to the level info. Write off,h2=debug to replace that \
                   level.",
        },
        pub ready_file: Option<PathBuf> {
            default: None,
            parse: "de::file",
            section: (Node, 40),
            placeholder: "FILE",
            help: "File to which the node writes its address once it serves\n\n\
                   The node removes the file at start-up, and writes it atomically.",
        },
        pub deadline: Duration {
            default: Duration::from_secs(10),
            parse: "de::duration",
            show: "show_duration",
            check: positive_time,
            section: (Node, 50),
            placeholder: "TIME",
            help: "Deadline of requests that specify none",
        },
        pub session_threads: Option<NonZero<usize>> {
            default: None,
            parse: "session_threads",
            section: (Node, 60),
            placeholder: "N|auto",
            help: "Threads that serve clients [default: auto]\n\n\
                   From 1 to 1024. auto is one fewer than the cores, but at least 1.",
        },
        pub listen: String {
            default: "127.0.0.1:7600".into(),
            parse: "listen",
            section: (Network, 10),
            placeholder: "HOST[:PORT]",
            help: "Address for native clients and replication\n\n\
                   Port 0 picks a free port. A node that listens on a host name advertises that name, \
                   unless its certificate covers only the IP address.",
        },
        pub advertise: Option<String> {
            default: None,
            parse: "advertise",
            section: (Network, 20),
            placeholder: "HOST[:PORT]",
            help: "Address that clients and other nodes connect to [default: as `listen`]\n\n\
                   It must be unique to each node. Set it behind NAT. A node that listens on 0.0.0.0 does \
                   not start without it.",
        },
        pub pg_listen: String {
            default: "auto".into(),
            parse: "listener",
            section: (Network, 30),
            placeholder: "HOST[:PORT]|auto|off",
            help: "Address of the PostgreSQL listener; auto is 100 ports above `listen`\n\n\
                   auto uses the host of `listen`. With auto, or a host without a port, the port is 7700 if \
                   that of `listen` is 7600, and a free port if that of `listen` is 0.",
        },
        pub http_listen: String {
            default: "auto".into(),
            parse: "listener",
            section: (Network, 50),
            placeholder: "HOST[:PORT]|auto|off",
            help: "Address for metrics, probes and the status page; auto is 200 ports above `listen`\n\n\
                   auto uses the host of `listen`. With auto, or a host without a port, the port is 7800 if \
                   that of `listen` is 7600, and a free port if that of `listen` is 0.",
        },
        pub connections_max: usize {
            default: 20_000,
            parse: "de::number",
            section: (Network, 90),
            placeholder: "N",
            help: "Maximum number of client connections over all listeners\n\n\
                   Beyond it, the node still accepts status requests and control commands from admins and \
                   other nodes, so that clients cannot block a failover.\n\n\
                   The node raises its open file limit to the hard limit. It reserves 256 file descriptors \
                   for the log, ROs and probes, and accepts fewer clients if the rest does not suffice.",
        },
        pub rdma: String {
            default: "auto".into(),
            parse: "rdma",
            section: (Network, 110),
            placeholder: "auto|off|ADDRESS|DEVICE",
            help: "RDMA devices to use for replication\n\n\
                   As the RW, the node offers the addresses of all active ports (auto), the device's first \
                   address, or the given address. It skips loopback and link-local IPv6 addresses. Name an \
                   address to select one of a device's ports or VLANs, or a bond.\n\n\
                   With TLS, auto selects no device, because RDMA traffic is not encrypted.",
        },
        pub rdma_tos: Option<u8> {
            default: None,
            parse: "rdma_tos",
            section: (Network, 120),
            placeholder: "0..255|auto",
            help: "Type of service of RDMA links [default: auto]\n\n\
                   It is 4 x DSCP + ECN, and selects the lossless traffic class on RoCE. Set the same on \
                   all nodes. auto keeps the system's.",
        },
        pub busy_poll: Option<Duration> {
            default: None,
            parse: "duration_or_off",
            show: "show_duration_or_off",
            check: |time| off_or_within(*time, ..=BUSY_POLL_MAX, format!("at most {BUSY_POLL_MAX:?}")),
            section: (Network, 130),
            placeholder: "TIME|off",
            help: "How long replication threads poll after the last record\n\n\
                   Up to 1s; then they sleep. Polling lowers latency, and takes a core for each link.",
        },
        pub secret_file: Option<String> {
            default: None,
            parse: "de::file",
            section: (Security, 10),
            placeholder: "FILE",
            help: "File with the cluster secret, the same on all nodes; makes authentication mandatory",
        },
        pub users: Option<String> {
            default: None,
            parse: "de::file",
            section: (Security, 20),
            placeholder: "FILE",
            help: "File with users and their roles; see `headwater user`",
        },
        pub tls_cert: Option<String> {
            default: None,
            parse: "de::file",
            section: (Security, 30),
            placeholder: "FILE",
            help: "The node's certificate chain (PEM); other hosts must then use TLS",
        },
        pub tls_key: Option<String> {
            default: None,
            parse: "de::file",
            section: (Security, 40),
            placeholder: "FILE",
            help: "Private key of `tls_cert` (PEM)",
        },
        pub tls_ca: Option<String> {
            default: None,
            parse: "de::file",
            section: (Security, 50),
            placeholder: "FILE",
            help: "Certificate authorities of the other nodes (PEM); enables TLS between nodes",
        },
        pub anonymous: Anonymous {
            default: Anonymous::Local,
            parse: "de::keyword",
            section: (Security, 60),
            placeholder: "local|on|off",
            help: "Allow running without authentication: local (on loopback), on (UNSAFE) or off\n\n\
                   on allows it on any address. off requires `secret_file`.",
        },
        pub data_dir: Option<String> {
            default: None,
            parse: "data_dir",
            check: |dir| require(dir.as_deref() != Some(""), "expected a path, or none"),
            section: (Storage, 10),
            placeholder: "DIR|none",
            help: "Directory for the log and checkpoints [default: headwater-NAME]\n\n\
                   An RO with none stores nothing, cannot be promoted and does not count toward the commit \
                   quorum.",
        },
        pub checkpoint_bytes: ByteSize {
            default: ByteSize::mib(256),
            parse: "de::bytes",
            section: (Storage, 50),
            placeholder: "SIZE",
            help: "Log growth that triggers a checkpoint\n\n\
                   If the last checkpoint is larger, its size applies instead.",
        },
        pub disk_headroom: Quota {
            default: Quota::Auto,
            section: (Storage, 60),
            placeholder: "SIZE|auto|off",
            help: "Space that appends leave free, so that a full disk can be emptied\n\n\
                   Truncates, deletes and retention can use it. auto is what new checkpoints and a \
                   compaction need.",
        },
        pub log_keep_bytes: ByteSize {
            default: ByteSize::gib(1),
            parse: "de::bytes",
            section: (Storage, 70),
            placeholder: "SIZE",
            help: "Log retained for lagging ROs and the archive\n\n\
                   An RO further behind fetches a checkpoint. The RW retains more if its checkpoints need \
                   it. With `archive`, ROs retain this much too.",
        },
        pub archive: String {
            default: "none".into(),
            parse: "de::directory",
            section: (Storage, 80),
            placeholder: "DIR|URL|none",
            help: "Backup location: an existing directory or s3://BUCKET/PREFIX\n\n\
                   It receives checkpoints and log. Set the same on all nodes. A directory can also be a \
                   file:// URL. An RO that needs a checkpoint takes it from the archive, or from the RW if \
                   listing the archive takes over 10s.",
        },
        pub archive_every: Duration {
            default: Duration::from_secs(10),
            parse: "de::duration",
            show: "show_duration",
            check: positive_time,
            section: (Storage, 90),
            placeholder: "TIME",
            help: "Interval at which the RW archives new log\n\n\
                   The RW also uploads after every 8MiB of log, and for up to 5s in a graceful shutdown. \
                   Each upload is a new object, so a longer interval means fewer objects to list.",
        },
        pub scrub_every: Option<Duration> {
            default: Some(Duration::from_hours(24)),
            parse: "duration_or_off",
            show: "show_duration_or_off",
            check: |every| off_or_within(*every, Duration::from_millis(10)..=TIME_MAX, "10ms to 30 days"),
            section: (Storage, 100),
            placeholder: "TIME|off",
            help: "Interval at which the node verifies and repairs its files\n\n\
                   From 10ms to 30 days. A pass covers the log, checkpoints and history files. It also \
                   follows each start, and reads 4MiB per second. In each pass, the RW downloads 1/30 of \
                   the offloaded history files.",
        },
        pub feed_wal: Switch {
            default: Switch::On,
            parse: "de::keyword",
            section: (Storage, 110),
            placeholder: "on|off",
            help: "Serve recent feed positions from the WAL, including removed entries\n\n\
                   With off, a feed never has a removed entry, and reports a gap instead.",
        },
        pub fsync: Fsync {
            default: Fsync::On,
            parse: "de::keyword",
            section: (Storage, 130),
            placeholder: "on|off",
            help: "Flush writes to disk; off is UNSAFE\n\n\
                   off is for tests, because a host crash then loses acknowledged writes.",
        },
    }
}

/// Where a node may run without authentication.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Anonymous {
    /// Only when it listens on loopback.
    #[serde(alias = "off")]
    Local,
    /// On any address. Unsafe on an untrusted network.
    On,
}

/// Whether writes are flushed to disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fsync {
    /// Flush before acknowledging.
    On,
    /// Never flush. A host crash loses acknowledged writes.
    Off,
}

/// A setting that is `on` or `off`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum Switch {
    On,
    #[default]
    Off,
}

impl Common {
    /// The defaults, with the given name and listen address.
    pub fn new(name: &str, listen: &str) -> Common {
        Common { name: name.into(), listen: listen.into(), ..Common::defaults() }
    }

    /// Whether the system chooses the port of `listen`.
    pub fn has_ephemeral_port(&self) -> bool {
        self.listen.ends_with(":0")
    }

    /// The data directory, if the node has one.
    pub fn data_dir(&self) -> Option<PathBuf> {
        match self.data_dir.as_deref() {
            Some("none") => None,
            Some(dir) => Some(dir.into()),
            None => Some(format!("headwater-{}", self.name).into()),
        }
    }

    /// The archive's location, if there is one.
    pub fn archive(&self) -> Option<&str> {
        (self.archive != "none").then_some(&*self.archive)
    }

    /// Checks the ranges of values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check_each()
    }
}

fn positive_time(time: &Duration) -> Result<(), String> {
    require(!time.is_zero() && *time <= TIME_MAX, "must be more than 0, and at most 30 days")
}

fn listen<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let address = de::optional(input, |text| Ok(Address::parse(text)?.or_port(DEFAULT_PORT).to_string()))?;
    address.ok_or_else(|| Error::custom("expected HOST or HOST:PORT; this listener cannot be disabled"))
}

/// Validates an address without adding a default port, which is known only after `listen` is bound.
fn with_optional_port(text: &str) -> Result<String, InvalidValue> {
    Address::parse(text).map(|address| address.to_string())
}

fn listener<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    de::auto_off_or(input, with_optional_port)
}

fn advertise<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Ok(de::optional(input, with_optional_port)?.filter(|address| !address.eq_ignore_ascii_case("auto")))
}

fn data_dir<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Option::<serde_json::Value>::deserialize(input)?.map(de::directory).transpose().map_err(Error::custom)
}

fn rdma<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    de::auto_off_or(input, |device| Ok(device.into()))
}

fn log<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    de::parsed(input, LogFilter::parse).map(|filter| filter.directives)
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
