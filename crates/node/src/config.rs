//! Configuration: a TOML file, then `HEADWATER_*` variables, then flags; what comes later wins.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytesize::ByteSize;
use clap::{Arg, ArgAction, ArgMatches, Command};
use figment::Figment;
use figment::providers::{Env, Format, Serialized, Toml};
use figment::value::{Dict, Map, Value};
use figment::{Metadata, Profile, Provider};
use serde::de::{DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use thiserror::Error;

/// Variables that begin with the prefix but are not the nodes'.
const FOREIGN_VARIABLES: [&str; 5] = ["nodes", "config", "shared", "user", "secret"];

/// For packages.
const MAN: &str = "man";

/// The longest time that can be set. It can be added to any moment.
const TIME_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// A configuration that cannot be used. The text names the setting and where its value comes from.
#[derive(Debug, Error)]
#[error("configuration: {0}")]
pub struct ConfigError(pub String);

/// One setting: its key in TOML (the flag has `-` for `_`, the variable is in capitals behind `HEADWATER_`), and its help.
pub struct Setting(pub &'static str, pub &'static str, pub &'static str);

/// What every node is told.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Common {
    /// Where clients (and on the RW the ROs) connect; port 0 takes a free one.
    pub listen: String,
    /// Where clients that speak PostgreSQL's protocol connect: an address, `auto` or `off`.
    #[serde(deserialize_with = "text")]
    pub pg_listen: String,
    /// The same for HTTP.
    #[serde(deserialize_with = "text")]
    pub http_listen: String,
    /// Who may come in: a list of users, or nothing.
    #[serde(deserialize_with = "given_text")]
    pub users: Option<String>,
    /// The file with the secret by which the cluster's nodes know each other; without it nobody is asked who he is.
    #[serde(deserialize_with = "given_text")]
    pub secret_file: Option<String>,
    /// The node's certificate, and those that vouch for it.
    #[serde(deserialize_with = "given_text")]
    pub tls_cert: Option<String>,
    /// Its key.
    #[serde(deserialize_with = "given_text")]
    pub tls_key: Option<String>,
    /// Who vouches for the other nodes' certificates.
    #[serde(deserialize_with = "given_text")]
    pub tls_ca: Option<String>,
    /// Whether a node that other hosts reach may ask nobody who he is.
    pub anonymous: Anonymous,
    /// What others are told to connect to; where it listens, if not set.
    pub advertise: Option<String>,
    /// For people: in `status` and in logs.
    #[serde(deserialize_with = "text")]
    pub name: String,
    /// Nodes of another cluster are refused.
    #[serde(deserialize_with = "text")]
    pub cluster: String,
    /// Where the node keeps its log and checkpoints; `none` keeps nothing. If not given, a folder that has the node's name.
    #[serde(deserialize_with = "given_text")]
    pub data_dir: Option<String>,
    /// A checkpoint is written when the log has grown by so much since the last.
    pub checkpoint_bytes: ByteSize,
    /// Log that is kept beyond that for ROs that are behind, at most.
    pub log_keep_bytes: ByteSize,
    /// Where checkpoints and log are kept beside the nodes' disks: a folder, a URL or `none`.
    #[serde(deserialize_with = "text")]
    pub archive: String,
    /// How old the newest log there may be.
    #[serde(with = "humantime_serde")]
    pub archive_every: Duration,
    /// Off, nothing is flushed, and a crash of the host loses anything: for tests only.
    pub fsync: Fsync,
    /// The RDMA devices by which it reaches others and is reached: `auto`, `off`, an address or a device's name.
    pub rdma: String,
    /// Written with the address once the node serves.
    pub ready_file: Option<PathBuf>,
    /// What is logged.
    pub log: String,
    /// Clients' connections at most.
    pub connections_max: usize,
    /// How long a request may take whose client does not say.
    #[serde(with = "humantime_serde")]
    pub deadline: Duration,
}

/// Whether anybody may do anything.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Anonymous {
    /// Only on the node's own host.
    Local,
    /// From anywhere: unsafe where a stranger can reach the node.
    On,
}

/// Whether what is written is flushed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fsync {
    /// It is.
    On,
    /// It is not: unsafe.
    Off,
}

impl Common {
    /// The settings of every node and their help.
    pub const SETTINGS: [Setting; 23] = [
        Setting("listen", "HOST:PORT", "where clients and ROs connect; port 0 takes a free one"),
        Setting(
            "pg_listen",
            "HOST:PORT|auto|off",
            "where clients that speak PostgreSQL's protocol connect; auto is 100 ports above `listen`",
        ),
        Setting(
            "http_listen",
            "HOST:PORT|auto|off",
            "where metrics, health and a status page are; auto is 200 ports above `listen`",
        ),
        Setting(
            "secret_file",
            "FILE",
            "the secret by which the cluster's nodes know each other; with it everybody must say who he is",
        ),
        Setting("users", "FILE", "who else may come in, and do what: see `headwater user`"),
        Setting(
            "tls_cert",
            "FILE",
            "the node's certificate (PEM); with it connections from other hosts are encrypted",
        ),
        Setting("tls_key", "FILE", "its key (PEM)"),
        Setting(
            "tls_ca",
            "FILE",
            "who vouches for the other nodes (PEM); with it this node speaks TLS with them",
        ),
        Setting(
            "anonymous",
            "local|on",
            "UNSAFE on: also a node that listens for other hosts may ask nobody who he is",
        ),
        Setting("advertise", "HOST:PORT", "what others are told to connect to [default: where it listens]"),
        Setting("name", "NAME", "the node's name in `status` and logs"),
        Setting("cluster", "NAME", "the cluster's name; nodes of another cluster are refused"),
        Setting(
            "data_dir",
            "DIR|none",
            "where the node keeps its log and checkpoints; with none an RO keeps nothing, and cannot be promoted [default: headwater-NAME]",
        ),
        Setting(
            "rdma",
            "auto|off|ADDRESS|DEVICE",
            "the RDMA devices by which it reaches others and is reached",
        ),
        Setting(
            "checkpoint_bytes",
            "SIZE",
            "a checkpoint is written when the log has grown by so much, or by the last one's size if that is more",
        ),
        Setting(
            "log_keep_bytes",
            "SIZE",
            "log kept for ROs that are behind, at most; those further back fetch a checkpoint",
        ),
        Setting(
            "archive",
            "DIR|URL|none",
            "where checkpoints and log are kept beside the nodes' disks: a folder, or s3://BUCKET/PREFIX",
        ),
        Setting("archive_every", "TIME", "how old the newest log in the archive may be"),
        Setting(
            "fsync",
            "on|off",
            "UNSAFE off: nothing is flushed, and a crash of the host loses what was acknowledged; for tests",
        ),
        Setting("ready_file", "FILE", "written with the node's address once it serves"),
        Setting("log", "FILTER", "what is logged: error, warn, info, debug, or per module"),
        Setting("connections_max", "N", "clients' connections at most"),
        Setting("deadline", "TIME", "how long a request may take whose client does not say"),
    ];

    /// Defaults for a node of that name that listens there.
    pub fn new(name: &str, listen: &str) -> Common {
        Common {
            listen: listen.into(),
            pg_listen: "auto".into(),
            http_listen: "auto".into(),
            users: None,
            secret_file: None,
            tls_cert: None,
            tls_key: None,
            tls_ca: None,
            anonymous: Anonymous::Local,
            advertise: None,
            name: name.into(),
            cluster: "headwater".into(),
            data_dir: None,
            checkpoint_bytes: ByteSize::mib(256),
            log_keep_bytes: ByteSize::gib(1),
            archive: "none".into(),
            archive_every: Duration::from_secs(10),
            fsync: Fsync::On,
            rdma: "auto".into(),
            ready_file: None,
            log: "info".into(),
            connections_max: 20_000,
            deadline: Duration::from_secs(10),
        }
    }

    /// Where the node keeps its log, if it keeps one.
    pub fn data_dir(&self) -> Option<PathBuf> {
        match self.data_dir.as_deref() {
            Some("none") => None,
            Some(dir) => Some(dir.into()),
            None => Some(format!("headwater-{}", self.name).into()),
        }
    }

    /// Where the archive is, if there is one.
    pub fn archive(&self) -> Option<&str> {
        (self.archive != "none").then_some(&*self.archive)
    }

    /// Checks what types cannot.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.cluster.is_empty() || self.cluster.len() > 64 {
            return Err(ConfigError(format!("cluster: a name of 1 to 64 bytes, not {}", self.cluster.len())));
        }
        if self.data_dir.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError("data_dir: a folder, or none".into()));
        }
        for (key, time) in [("deadline", self.deadline), ("archive_every", self.archive_every)] {
            if time.is_zero() || time > TIME_MAX {
                return Err(ConfigError(format!("{key}: must be more than 0, and at most 30 days")));
            }
        }
        Ok(())
    }
}

/// The same of a setting that may be left out.
fn given_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    struct Given(#[serde(deserialize_with = "text")] String);
    Ok(Option::<Given>::deserialize(deserializer)?.map(|Given(text)| text))
}

/// Names that look like numbers are still names.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    struct Text;
    impl Visitor<'_> for Text {
        type Value = String;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a text")
        }
        fn visit_str<E>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }
        fn visit_u64<E>(self, number: u64) -> Result<String, E> {
            Ok(number.to_string())
        }
        fn visit_i64<E>(self, number: i64) -> Result<String, E> {
            Ok(number.to_string())
        }
    }
    deserializer.deserialize_any(Text)
}

/// Reads `args`, the command line of the program `command`, and builds its configuration from `defaults`, the file that `--config` or
/// `HEADWATER_CONFIG` names, the environment and the flags. `--help` and a wrong flag end the process, as usual.
pub fn load<C: Serialize + DeserializeOwned>(
    command: Command,
    args: impl IntoIterator<Item = OsString>,
    settings: &[&[Setting]],
    defaults: &C,
) -> Result<C, ConfigError> {
    let shown = serde_json::to_value(defaults).map_err(|e| ConfigError(e.to_string()))?;
    let mut command = command
        .version(env!("CARGO_PKG_VERSION"))
        .arg(Arg::new("config").long("config").value_name("FILE").env("HEADWATER_CONFIG").help("a TOML file with the settings below, `-` written `_`"))
        .arg(Arg::new(MAN).long(MAN).hide(true).action(ArgAction::SetTrue).help("print the manual's page"))
        .after_help("Each setting can also be given in the TOML file or as HEADWATER_<NAME>. Flags win over variables, variables over the file.");
    for Setting(key, value_name, help) in settings.iter().copied().flatten() {
        let default = match &shown[key] {
            serde_json::Value::Null => String::new(),
            serde_json::Value::String(text) => format!(" [default: {text}]"),
            other => format!(" [default: {other}]"),
        };
        command = command.arg(
            Arg::new(*key)
                .long(key.replace('_', "-"))
                .value_name(*value_name)
                .help(format!("{help}{default}")),
        );
    }
    let matches = command.clone().get_matches_from(args);
    if matches.get_flag(MAN) {
        let mut page = Vec::new();
        let printed =
            clap_mangen::Man::new(command).render(&mut page).and_then(|()| io::stdout().write_all(&page));
        std::process::exit(i32::from(printed.is_err()));
    }
    let file = matches.get_one::<String>("config").map(Path::new);
    let flags = flags(&matches, settings);
    merge(defaults, settings, file, &flags)
}

/// Flags that were given, as text.
fn flags(matches: &ArgMatches, settings: &[&[Setting]]) -> Vec<(&'static str, String)> {
    let keys = settings.iter().copied().flatten().map(|setting| setting.0);
    keys.filter_map(|key| Some((key, matches.get_one::<String>(key)?.clone()))).collect()
}

/// The flags as a source of settings, so that a wrong value is reported with the flag's name.
struct Flags<'a>(&'a [(&'static str, String)]);

impl Provider for Flags<'_> {
    fn metadata(&self) -> Metadata {
        Metadata::named("flags").interpolater(|_, path| format!("--{}", path.join(".").replace('_', "-")))
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        let values = self.0.iter().map(|(key, text)| ((*key).to_owned(), value(text)));
        Ok(Map::from([(Profile::Default, values.collect())]))
    }
}

/// The variables, the same.
struct Variables(Env);

impl Provider for Variables {
    fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        let values = self.0.iter().map(|(key, text)| (key.into_string(), value(&text)));
        Ok(Map::from([(Profile::Default, values.collect())]))
    }
}

/// A number only where it says all that the text does: `007` is a name.
fn value(text: &str) -> Value {
    match text.parse::<u64>() {
        Ok(number) if number.to_string() == text => Value::from(number),
        _ => Value::from(text),
    }
}

fn merge<C: Serialize + DeserializeOwned>(
    defaults: &C,
    settings: &[&[Setting]],
    file: Option<&Path>,
    flags: &[(&'static str, String)],
) -> Result<C, ConfigError> {
    let failed = |error: figment::Error| {
        ConfigError(error.into_iter().map(|e| without_excerpt(&e.to_string())).collect::<Vec<_>>().join("; "))
    };
    let mut given = Figment::new();
    if let Some(file) = file {
        if !file.is_file() {
            return Err(ConfigError(format!("{}: there is no such file", file.display())));
        }
        given = given.merge(Toml::file_exact(file));
    }
    given =
        given.merge(Variables(Env::prefixed("HEADWATER_").ignore(&FOREIGN_VARIABLES))).merge(Flags(flags));

    let known: BTreeSet<&str> = settings.iter().copied().flatten().map(|setting| setting.0).collect();
    let keys: Dict = given.extract().map_err(failed)?;
    if let Some(key) = keys.keys().find(|key| !known.contains(key.as_str())) {
        let source =
            given.find_metadata(key).map_or_else(String::new, |source| format!(" (in {})", source.name));
        return Err(ConfigError(format!("unknown setting {key:?}{source}; --help lists them all")));
    }
    let defaults = Figment::from(Serialized::defaults(defaults));
    defaults.clone().merge(given).extract().map_err(|error| {
        // An error inside a flattened struct has no path, so find the setting that fails on its own.
        let named = keys.iter().filter(|_| error.path.is_empty()).find_map(|(key, value)| {
            let error = defaults.clone().merge((key, value)).extract::<C>().err()?;
            Some(ConfigError(format!("{key}: {}", error.kind)))
        });
        named.unwrap_or_else(|| failed(error))
    })
}

/// Removes the source line that a TOML syntax error quotes: it may hold a password. Its number remains.
fn without_excerpt(error: &str) -> String {
    let is_excerpt =
        |line: &str| line.trim_start_matches(|c: char| c == ' ' || c.is_ascii_digit()).starts_with('|');
    error.lines().filter(|line| !is_excerpt(line)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_syntax_error_does_not_quote_a_password() {
        let error = merged(Some("\netcd = http://user:sesame@localhost\n"), &[]).unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("sesame"), "{error}");
    }

    fn merged(file: Option<&str>, flags: &[(&'static str, &str)]) -> Result<Common, ConfigError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        if let Some(text) = file {
            std::fs::write(&path, text).unwrap();
        }
        let flags: Vec<_> = flags.iter().map(|(key, text)| (*key, (*text).to_owned())).collect();
        merge(&Common::new("n", "127.0.0.1:0"), &[&Common::SETTINGS], file.map(|_| path.as_path()), &flags)
    }

    #[test]
    fn flags_win_over_the_file() {
        let file = "name = 'from-file'\ndeadline = '3s'\n";
        assert_eq!(merged(Some(file), &[]).unwrap().name, "from-file");
        let both = merged(Some(file), &[("name", "7")]).unwrap();
        assert_eq!((both.name.as_str(), both.deadline), ("7", Duration::from_secs(3)));
        assert_eq!(
            both.data_dir(),
            Some("headwater-7".into()),
            "two nodes of different names share no folder"
        );
        for dir in ["8", "007", "1.50", "true", "+1"] {
            assert_eq!(merged(None, &[("data_dir", dir)]).unwrap().data_dir(), Some(dir.into()));
        }
        assert_eq!(merged(None, &[("data_dir", "none")]).unwrap().data_dir(), None);
    }

    #[test]
    fn a_bad_value_is_reported_with_its_place() {
        let error = merged(None, &[("connections_max", "many")]).unwrap_err().to_string();
        assert!(error.contains("connections-max") && error.contains("many"), "{error}");
        let error = merged(Some("conections_max = 3\n"), &[]).unwrap_err().to_string();
        assert!(error.contains("conections_max") && error.contains("TOML"), "{error}");
        let error = merged(Some("deadline = 'soon'\n"), &[]).unwrap_err().to_string();
        assert!(error.contains("deadline"), "{error}");
    }

    #[test]
    fn every_setting_is_a_field() {
        let fields = serde_json::to_value(Common::new("n", "l")).unwrap();
        for Setting(key, ..) in Common::SETTINGS {
            assert!(fields.as_object().unwrap().contains_key(key), "{key}");
        }
        assert_eq!(fields.as_object().unwrap().len(), Common::SETTINGS.len());
    }
}
