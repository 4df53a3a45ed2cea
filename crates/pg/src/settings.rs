//! Session settings, from the startup message and `SET`.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_protocol::Consistency;
use headwater_settings::{duration, keyword};

use crate::error::{SqlError, sqlstate};
use crate::value::ByteaOutput;

/// Settings that a client may change, as PostgreSQL writes their names, with their defaults. Those without a use here are taken and shown.
const CHANGEABLE: [(&str, &str); 21] = [
    ("application_name", ""),
    ("bytea_output", "hex"),
    ("client_encoding", "UTF8"),
    ("client_min_messages", "notice"),
    ("DateStyle", "ISO, MDY"),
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
    ("transaction_isolation", "read committed"),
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
    /// [`SEARCH_PATH`]
    pub(crate) search_path: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            changed: BTreeMap::new(),
            consistency: Consistency::default(),
            timeout: None,
            bytea_output: ByteaOutput::default(),
            reads_only: false,
            search_path: vec!["public".into()],
        }
    }
}

impl Settings {
    /// The value of one of them, and its name.
    pub(crate) fn get(&self, name: &str) -> Option<(&'static str, &str)> {
        let (name, default) = changeable(name)?;
        Some((name, self.changed.get(name).map_or(default, |value| value)))
    }

    /// Changes one, and gives its name.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<&'static str, SqlError> {
        let Some((name, _)) = changeable(name) else {
            return Err(unknown(name));
        };
        if value.len() > VALUE_BYTES_MAX {
            let why = format!("the value of parameter \"{name}\" exceeds {VALUE_BYTES_MAX} bytes");
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why));
        }
        let value = if name == SEARCH_PATH { value } else { value.trim_matches('"') };
        let invalid = || {
            SqlError::new(
                sqlstate::BAD_PARAMETER,
                format!("invalid value for parameter \"{name}\": \"{value}\""),
            )
        };
        let mut shown = value.to_owned();
        match name {
            "headwater.consistency" => {
                self.consistency = value.parse().map_err(|error| invalid().hint(format!("{error}")))?;
            }
            "statement_timeout" => {
                self.timeout = Some(time(value).ok_or_else(invalid)?).filter(|time| !time.is_zero());
            }
            "bytea_output" => {
                let output =
                    keyword(value, &["hex", "escape"]).map_err(|error| invalid().hint(error.to_string()))?;
                self.bytea_output = if output == "hex" { ByteaOutput::Hex } else { ByteaOutput::Escape };
            }
            // As PostgreSQL compares them: asyncpg has it in quotes. SQL_ASCII is no conversion.
            "client_encoding" => match &*value.replace(|c: char| !c.is_alphanumeric(), "").to_uppercase() {
                "UTF8" | "UNICODE" => shown = "UTF8".into(),
                "SQLASCII" => shown = "SQL_ASCII".into(),
                _ => return Err(invalid().hint("Only UTF8 and SQL_ASCII are supported.")),
            },
            "standard_conforming_strings" if switch(value) != Some(true) => {
                return Err(SqlError::unsupported(
                    "standard_conforming_strings must be on; use E'...' for backslash escapes",
                ));
            }
            "default_transaction_read_only" => {
                self.reads_only = switch(value).ok_or_else(invalid)?;
                shown = on_off(self.reads_only).into();
            }
            "synchronous_commit" if switch(value).is_none() => {
                keyword(value, &["on", "off", "local", "remote_write", "remote_apply"])
                    .map_err(|error| invalid().hint(error.to_string()))?;
            }
            "default_transaction_isolation" | "transaction_isolation" => {
                keyword(value, &["read uncommitted", "read committed", "repeatable read", "serializable"])
                    .map_err(|error| invalid().hint(error.to_string()))?;
            }
            "idle_in_transaction_session_timeout" | "idle_session_timeout" | "lock_timeout" => {
                time(value).ok_or_else(invalid)?;
            }
            SEARCH_PATH => self.search_path = schemas(value),
            _ => {}
        }
        self.changed.insert(name, shown);
        Ok(name)
    }

    /// A warning if the setting's value requests something that the node does not do.
    pub(crate) fn warning(&self, name: &str) -> Option<SqlError> {
        let (name, value) = self.get(name)?;
        let hint = match name {
            "synchronous_commit" if keyword(value, &["remote_write", "remote_apply"]).is_ok() => {
                "The node setting `commit` decides which replicas a write waits for."
            }
            "idle_in_transaction_session_timeout" | "idle_session_timeout" if !time(value)?.is_zero() => {
                "Idle sessions are not closed."
            }
            _ => return None,
        };
        Some(SqlError::new("01000", format!("parameter \"{name}\" has no effect")).hint(hint))
    }

    /// The [warnings](Settings::warning) of all settings.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = SqlError> {
        self.changed.keys().filter_map(|name| self.warning(name))
    }

    /// Takes the settings among a client's first words: those of their own, and what `options` has (`-c name=value`, `--name=value`).
    pub(crate) fn start(&mut self, words: &BTreeMap<String, String>) -> Result<(), SqlError> {
        for (name, value) in words {
            match &**name {
                "user" | "database" | "replication" => {}
                "options" => {
                    for (name, value) in options(value)? {
                        self.set(&name, &value)?;
                    }
                }
                // Extensions of the protocol, which are refused elsewhere.
                name if name.starts_with("_pq_.") => {}
                name => drop(self.set(name, value)?),
            }
        }
        Ok(())
    }
}

pub(crate) fn unknown(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_SETTING, format!("unrecognized configuration parameter \"{name}\""))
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

/// A switch, with PostgreSQL's abbreviations.
fn switch(text: &str) -> Option<bool> {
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

/// Settings as on a server's command line; a backslash keeps a space from ending one.
fn options(text: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words = vec![String::new()];
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => words.last_mut().into_iter().for_each(|word| word.extend(characters.next())),
            ' ' => words.push(String::new()),
            other => words.last_mut().into_iter().for_each(|word| word.push(other)),
        }
    }
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    let mut options = Vec::new();
    while let Some(word) = words.next() {
        let option = match word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            Some("") => words.next().unwrap_or_default(),
            Some(option) => option.to_owned(),
            None => word,
        };
        let (name, value) = option.split_once('=').ok_or_else(|| {
            SqlError::new(sqlstate::SYNTAX, format!("options: expected -c name=value, not \"{option}\""))
        })?;
        options.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(options)
}

pub(crate) fn on_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_first_words_set_what_set_does() {
        let mut settings = Settings::default();
        let words = [
            ("user", "u"),
            ("datestyle", "ISO"),
            ("client_encoding", "utf-8"),
            ("options", "--search-path=a,\\ \"B\" -c statement_timeout=5s -cbytea_output=escape"),
        ];
        settings.start(&words.map(|(name, value)| (name.into(), value.into())).into()).unwrap();
        assert_eq!(settings.search_path, ["a", "B"]);
        assert_eq!(settings.timeout, Some(Duration::from_secs(5)));
        assert_eq!(settings.bytea_output, ByteaOutput::Escape);
        assert_eq!(settings.get("DATESTYLE"), Some(("DateStyle", "ISO")));
        assert_eq!(settings.get("client_encoding"), Some(("client_encoding", "UTF8")));
    }

    #[test]
    fn what_has_no_such_value_is_refused() {
        let mut settings = Settings::default();
        assert_eq!(settings.search_path, ["public"]);
        for (name, value, code) in [
            ("headwater.consistency", "weak", sqlstate::BAD_PARAMETER),
            ("client_encoding", "latin1", sqlstate::BAD_PARAMETER),
            ("statement_timeout", "soon", sqlstate::BAD_PARAMETER),
            ("standard_conforming_strings", "off", sqlstate::NOT_SUPPORTED),
            ("default_transaction_read_only", "perhaps", sqlstate::BAD_PARAMETER),
            ("synchronous_commit", "remote", sqlstate::BAD_PARAMETER),
            ("transaction_isolation", "snapshot", sqlstate::BAD_PARAMETER),
            ("lock_timeout", "soon", sqlstate::BAD_PARAMETER),
            ("work_memory", "1", sqlstate::NO_SETTING),
        ] {
            assert_eq!(settings.set(name, value).unwrap_err().code, code, "{name}");
        }
    }

    #[test]
    fn a_time_without_a_unit_is_in_milliseconds() {
        let times = ["5000", "5000.0", "5 S", "-1", "inf"].map(|text| time(text).map(|time| time.as_secs()));
        assert_eq!(times, [Some(5), Some(5), Some(5), None, None]);
    }

    /// asyncpg has quotes around it.
    #[test]
    fn an_encodings_name_is_its_letters_and_digits() {
        let mut settings = Settings::default();
        for (name, shown) in [("'utf-8'", "UTF8"), ("sql_ascii", "SQL_ASCII"), ("Unicode", "UTF8")] {
            settings.set("client_encoding", name).unwrap();
            assert_eq!(settings.get("client_encoding"), Some(("client_encoding", shown)), "{name}");
        }
    }

    #[test]
    fn a_schema_in_quotes_is_taken_as_it_is() {
        assert_eq!(schemas("Tenant, \"Tenant\",\"$user\""), ["tenant", "Tenant"]);
        assert_eq!(schemas("\"a, \"\"b\"\"\" , c"), ["a, \"b\"", "c"]);
    }
}
