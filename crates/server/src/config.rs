//! All settings of a node.

mod help;
mod warnings;

use std::ffi::OsString;
use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use headwater_http::ApiOptions;
use headwater_node::Host;
use headwater_node::config::{Common, ConfigError, load_grouped};
use headwater_node::memory::Quota;
use headwater_rdma::BUSY_POLL_MAX;
use headwater_settings::{Given, InvalidValue, bytes, de, is_off, list, number, switch};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Program;
use help::{ALL_SETTINGS, GROUPS};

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
        let defaults = Config::defaults(program);
        let about = format!("A Headwater node. With an empty data directory, it {action}.");
        let command = clap::Command::new(program.name()).about(about);
        let (mut config, given) = load_grouped(command, args, variables, ALL_SETTINGS, GROUPS, &defaults)?;
        config.ro.commit_setting = given.has("commit").then(|| config.rw.commit());
        config.validate(&given).map_err(|error| ConfigError(given.annotate(&error.0)))?;
        Ok((config, given))
    }

    fn defaults(program: Program) -> Config {
        Config {
            common: match program {
                Program::Rw => Common::new("rw", "127.0.0.1:7600"),
                Program::Ro => Common::new("ro", "127.0.0.1:0"),
            },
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
mod reference;
#[cfg(test)]
mod tests;
