//! Session settings, from the startup message and `SET`.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use headwater_protocol::Consistency;
use headwater_settings::{duration, keyword};
use jiff::tz::TimeZone;

mod options;

use crate::cost::{ALLOCATION_BYTES, unblock_if};
use crate::error::{SqlError, sqlstate};
use crate::value::ByteaOutput;

/// Settings that a client may change, as PostgreSQL writes their names, with their defaults.
///
/// Some concern only types and features that no supported statement has, such as intervals, XML or locks.
const CHANGEABLE: [(&str, &str); 26] = [
    ("application_name", ""),
    ("bytea_output", "hex"),
    ("check_function_bodies", "on"),
    ("client_encoding", "UTF8"),
    ("client_min_messages", "notice"),
    ("DateStyle", "ISO, MDY"),
    ("default_table_access_method", "heap"),
    ("default_tablespace", ""),
    ("default_transaction_deferrable", "off"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("extra_float_digits", "1"),
    ("headwater.consistency", "strong"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("IntervalStyle", "postgres"),
    ("jit", "off"),
    ("lock_timeout", "0"),
    ("row_security", "on"),
    (SEARCH_PATH, "\"$user\", public"),
    ("standard_conforming_strings", "on"),
    ("statement_timeout", "0"),
    ("synchronous_commit", "on"),
    ("TimeZone", "UTC"),
    ("transaction_timeout", "0"),
    ("xmloption", "content"),
];

/// Bytes that a value may have: each prepared statement keeps some.
const VALUE_BYTES_MAX: usize = 1 << 10;

/// The schemas in which a table is looked for that is named without one.
pub(crate) const SEARCH_PATH: &str = "search_path";

/// Of these a client is told the value at the start, and whenever it changes.
pub(crate) const REPORTED: [&str; 7] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "IntervalStyle",
    "standard_conforming_strings",
    "TimeZone",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Isolation {
    #[default]
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

/// The names of the isolation levels. As in PostgreSQL, `read uncommitted` behaves like `read committed`.
pub(crate) const ISOLATION_LEVELS: [&str; 4] =
    ["read uncommitted", "read committed", "repeatable read", "serializable"];

impl Isolation {
    /// The behavior of one of [`ISOLATION_LEVELS`].
    pub(crate) fn of(level: &str) -> Isolation {
        match level {
            "repeatable read" => Isolation::RepeatableRead,
            "serializable" => Isolation::Serializable,
            _ => Isolation::ReadCommitted,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SynchronousCommit {
    /// `local` or `off`: every commit waits for the RW's flush.
    Local,
    On,
    RemoteWrite,
    RemoteApply,
}

/// A session's settings.
#[derive(Clone)]
pub(crate) struct Settings {
    changed: BTreeMap<&'static str, String>,
    /// `headwater.consistency`
    pub(crate) consistency: Consistency,
    /// `statement_timeout`
    pub(crate) timeout: Option<Duration>,
    /// `bytea_output`
    pub(crate) bytea_output: ByteaOutput,
    /// `default_transaction_read_only`
    pub(crate) reads_only: bool,
    /// `default_transaction_deferrable`
    pub(crate) is_deferrable: bool,
    /// `default_transaction_isolation`: one of [`ISOLATION_LEVELS`].
    pub(crate) isolation: &'static str,
    /// `synchronous_commit`
    pub(crate) synchronous_commit: SynchronousCommit,
    /// `idle_session_timeout`
    pub(crate) idle_timeout: Option<Duration>,
    /// `idle_in_transaction_session_timeout`
    pub(crate) idle_in_transaction_timeout: Option<Duration>,
    /// [`SEARCH_PATH`]
    pub(crate) search_path: Vec<String>,
    /// Whether `DateStyle` selects the output format `ISO`.
    has_iso_dates: bool,
    /// `TimeZone`, once a result has needed it.
    zone: OnceLock<Option<TimeZone>>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            changed: BTreeMap::new(),
            consistency: Consistency::default(),
            timeout: None,
            bytea_output: ByteaOutput::default(),
            reads_only: false,
            is_deferrable: false,
            isolation: "read committed",
            synchronous_commit: SynchronousCommit::On,
            idle_timeout: None,
            idle_in_transaction_timeout: None,
            search_path: vec!["public".into()],
            has_iso_dates: true,
            zone: OnceLock::new(),
        }
    }
}

impl Settings {
    /// The value of one of them, and its name.
    pub(crate) fn get(&self, name: &str) -> Option<(&'static str, &str)> {
        let (name, default) = changeable(name)?;
        Some((name, self.changed.get(name).map_or(default, |value| value)))
    }

    /// The memory of the values that the client has set.
    pub(crate) fn text_bytes(&self) -> usize {
        let texts = self.changed.values().chain(&self.search_path);
        texts.map(|text| size_of::<String>() + text.len() + ALLOCATION_BYTES).sum()
    }

    /// Changes one, and gives its name.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<&'static str, SqlError> {
        let Some((name, default)) = changeable(name) else {
            return Err(unknown(name));
        };
        if value.len() > VALUE_BYTES_MAX {
            let why = format!("the value of parameter \"{name}\" exceeds {VALUE_BYTES_MAX} bytes");
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why));
        }
        let value = if name == SEARCH_PATH { value } else { value.trim_matches('"') };
        let invalid = || invalid(name, value);
        let one_of = |words: &[&'static str]| one_of(name, value, words);
        let timeout = || time(value).map(|time| (!time.is_zero()).then_some(time)).ok_or_else(invalid);
        let mut shown = value.to_owned();
        match name {
            "headwater.consistency" => {
                self.consistency = value.parse().map_err(|error| invalid().hint(format!("{error}")))?;
            }
            "statement_timeout" => self.timeout = timeout()?,
            "bytea_output" => {
                shown = one_of(&["hex", "escape"])?.into();
                self.bytea_output = if shown == "hex" { ByteaOutput::Hex } else { ByteaOutput::Escape };
            }
            "client_encoding" => {
                shown = encoding(value)
                    .ok_or_else(|| invalid().hint("Only UTF8 and SQL_ASCII are supported."))?
                    .into();
            }
            "standard_conforming_strings" if switch(value) != Some(true) => {
                return Err(SqlError::unsupported(
                    "standard_conforming_strings must be on; use E'...' for backslash escapes",
                ));
            }
            "default_transaction_read_only" => {
                self.reads_only = switch(value).ok_or_else(invalid)?;
                shown = on_off(self.reads_only).into();
            }
            "default_transaction_deferrable" => {
                self.is_deferrable = switch(value).ok_or_else(invalid)?;
                shown = on_off(self.is_deferrable).into();
            }
            "default_table_access_method" | "default_tablespace" if value != default => {
                return Err(invalid().hint(format!("Only the default, '{default}', is supported.")));
            }
            "transaction_timeout" if timeout()?.is_some() => {
                return Err(SqlError::unsupported("transaction_timeout must be 0")
                    .hint("Use statement_timeout and idle_in_transaction_session_timeout."));
            }
            "synchronous_commit" => {
                let levels = ["on", "off", "local", "remote_write", "remote_apply"];
                shown = switch(value).map_or_else(|| one_of(&levels), |is_on| Ok(on_off(is_on)))?.into();
                self.synchronous_commit = match &*shown {
                    "on" => SynchronousCommit::On,
                    "remote_write" => SynchronousCommit::RemoteWrite,
                    "remote_apply" => SynchronousCommit::RemoteApply,
                    _ => SynchronousCommit::Local,
                };
            }
            "default_transaction_isolation" => {
                self.isolation = one_of(&ISOLATION_LEVELS)?;
                shown = self.isolation.into();
            }
            "client_min_messages" => {
                let debug = ["debug5", "debug4", "debug3", "debug2", "debug1", "debug"];
                shown =
                    one_of(&[&debug[..], &["log", "info", "notice", "warning", "error"]].concat())?.into();
            }
            "xmloption" => shown = one_of(&["content", "document"])?.into(),
            "check_function_bodies" | "jit" | "row_security" => {
                shown = on_off(switch(value).ok_or_else(invalid)?).into()
            }
            "idle_session_timeout" => self.idle_timeout = timeout()?,
            "idle_in_transaction_session_timeout" => self.idle_in_transaction_timeout = timeout()?,
            "lock_timeout" => drop(timeout()?),
            "TimeZone" => self.zone = OnceLock::new(),
            "DateStyle" => {
                // A value with only the order of day and month keeps the format.
                let names = |style: &str| value.to_lowercase().contains(style);
                self.has_iso_dates |= ["iso", "default"].into_iter().any(names);
                self.has_iso_dates &= !["sql", "postgres", "german"].into_iter().any(names);
            }
            SEARCH_PATH => self.search_path = schemas(value),
            _ => {}
        }
        self.changed.insert(name, shown);
        Ok(name)
    }

    /// The zone for times in text format. `SET` accepts any zone and style, so an unsupported one fails here.
    pub(crate) async fn output_zone(&self) -> Result<&TimeZone, SqlError> {
        if !self.has_iso_dates {
            return Err(SqlError::unsupported("a time in text format requires the DateStyle ISO")
                .hint("Run SET DateStyle = ISO."));
        }
        let Some(name) = self.changed.get("TimeZone") else {
            static UTC: TimeZone = TimeZone::UTC;
            return Ok(&UTC);
        };
        let zone =
            unblock_if(self.zone.get().is_none(), || self.zone.get_or_init(|| crate::time::zone(name)));
        zone.await.as_ref().ok_or_else(|| {
            invalid("TimeZone", name)
                .hint("Use UTC, a number of hours, or a name in the node's /usr/share/zoneinfo.")
        })
    }

    /// Whether `client_min_messages` lets a `NOTICE` or a `WARNING` through.
    pub(crate) fn sends(&self, severity: &str) -> bool {
        match self.changed.get("client_min_messages").map(|level| &**level) {
            Some("error") => false,
            Some("warning") => severity == "WARNING",
            _ => true,
        }
    }

    /// Takes the settings among a client's first words: those of their own, and what `options` has (`-c name=value`, `--name=value`).
    pub(crate) fn start(&mut self, words: &BTreeMap<String, String>) -> Result<(), SqlError> {
        for (name, value) in words {
            match &**name {
                "user" | "database" => {}
                "replication" if switch(value) == Some(false) => {}
                "replication" => {
                    return Err(SqlError::unsupported("replication connections are not supported"));
                }
                "options" => {
                    for (name, value) in options::parse(value)? {
                        self.start_with(&name, &value)?;
                    }
                }
                // Extensions of the protocol, which are refused elsewhere.
                name if name.starts_with("_pq_.") => {}
                name => self.start_with(name, value)?,
            }
        }
        Ok(())
    }

    /// No transaction is open at the start, so a transaction's isolation level means the default.
    fn start_with(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        let is_level = name.eq_ignore_ascii_case("transaction_isolation");
        self.set(if is_level { "default_transaction_isolation" } else { name }, value).map(drop)
    }
}

pub(crate) fn invalid(name: &str, value: &str) -> SqlError {
    SqlError::new(sqlstate::BAD_PARAMETER, format!("invalid value for parameter \"{name}\": \"{value}\""))
}

/// The one of `words` that a setting's value is.
pub(crate) fn one_of(name: &str, value: &str, words: &[&'static str]) -> Result<&'static str, SqlError> {
    keyword(value, words).map_err(|error| invalid(name, value).hint(error.to_string()))
}

pub(crate) fn unknown(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
}

fn changeable(name: &str) -> Option<(&'static str, &'static str)> {
    CHANGEABLE.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name))
}

/// The schemas of a list. There are none of users, so `$user` is passed over.
fn schemas(list: &str) -> Vec<String> {
    let mut is_quoted = false;
    let ends = |character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    let schema = |schema: &str| match schema.trim() {
        "" | "\"$user\"" | "$user" => None,
        schema => match schema.strip_prefix('"').and_then(|schema| schema.strip_suffix('"')) {
            Some(quoted) => Some(quoted.replace("\"\"", "\"")),
            None => Some(schema.to_lowercase()),
        },
    };
    list.split(ends).filter_map(schema).collect()
}

/// The standard name of an encoding that needs no conversion. As in PostgreSQL, only letters and digits count.
pub(crate) fn encoding(name: &str) -> Option<&'static str> {
    match &*name.replace(|c: char| !c.is_alphanumeric(), "").to_uppercase() {
        "UTF8" | "UNICODE" => Some("UTF8"),
        "SQLASCII" => Some("SQL_ASCII"),
        _ => None,
    }
}

/// A switch, with PostgreSQL's abbreviations.
pub(crate) fn switch(text: &str) -> Option<bool> {
    match text.trim() {
        "t" | "T" | "y" | "Y" => Some(true),
        "f" | "F" | "n" | "N" => Some(false),
        text => headwater_settings::switch(text).ok(),
    }
}

/// Milliseconds, or a number with a unit.
fn time(text: &str) -> Option<Duration> {
    text.trim().parse().map(Duration::from_millis).ok().or_else(|| {
        let fractional =
            text.trim().parse().ok().and_then(|ms: f64| Duration::try_from_secs_f64(ms / 1e3).ok());
        fractional.or_else(|| duration(text).ok())
    })
}

pub(crate) fn on_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

#[cfg(test)]
mod tests;
