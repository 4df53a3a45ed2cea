//! Collects settings from a file, variables and flags, and remembers the source of each.

mod kubernetes;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;
use toml::Spanned;

use crate::{de, path};

/// An unknown or invalid setting. The text names the setting and its source.
#[derive(Clone, Debug, Error)]
#[error("{0}")]
pub struct SettingError(String);

/// Where a value comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    /// A file and a line number.
    File(PathBuf, usize),
    /// An environment variable.
    Variable(String),
    /// A flag, without the leading dashes.
    Flag(String),
}

impl Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path, line) => write!(f, "{}, line {line}", path.display()),
            Source::Variable(name) => write!(f, "variable {name}"),
            Source::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

enum Raw {
    Text(OsString),
    Toml(Value),
}

impl Raw {
    fn value(&self) -> Value {
        let text = match self {
            Raw::Text(text) => text.to_string_lossy(),
            Raw::Toml(value) => return value.clone(),
        };
        // A number only if that loses nothing: `007` may be a name.
        let number = text.parse::<u64>().ok().filter(|number| number.to_string() == text);
        number.map_or_else(|| text.into(), Value::from)
    }
}

/// The settings that an earlier release had.
const REMOVED: [&str; 1] = ["log_format_max"];
/// What to say about a setting or command that an earlier release had.
pub const REMOVAL_ADVICE: &str = "it has been removed; see the upgrade steps in CHANGELOG.md";

/// Whether an earlier release had this setting, in the spelling of a key or a flag.
pub fn is_removed(name: &str) -> bool {
    REMOVED.contains(&folded(name.trim_start_matches('-')).as_str())
}

/// The settings that a program was given. A value replaces any that was added earlier.
pub struct Given {
    known: Vec<&'static str>,
    values: BTreeMap<&'static str, (Raw, Source)>,
}

/// Omits the values, which may contain passwords.
impl fmt::Debug for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl Given {
    /// No values yet, for a program with the settings `known`.
    pub fn new(known: impl IntoIterator<Item = &'static str>) -> Given {
        Given { known: known.into_iter().collect(), values: BTreeMap::new() }
    }

    /// Whether any source has set `key`.
    pub fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    /// Adds `text`, the contents of the TOML file at `path`.
    pub fn add_file(&mut self, path: &Path, text: &str) -> Result<(), SettingError> {
        self.add_from_file(path, text, |_| true)
    }

    fn add_from_file(
        &mut self,
        path: &Path,
        text: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), SettingError> {
        let text = text.trim_start_matches(crate::file::BOM);
        let line_at = |offset| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        let table: BTreeMap<Spanned<String>, Value> = toml::from_str(text).map_err(|error| {
            let line = line_at(error.span().map_or(0, |span| span.start));
            let (source, why) = (Source::File(path.into(), line), error.message().replace('\n', ", "));
            // The rest of the line may contain a password.
            let name = text.lines().nth(line - 1).and_then(|line| line.split(['=', ':']).next());
            SettingError(match self.key(name.unwrap_or_default(), &source) {
                Ok(key) => format!("{key} ({source}): invalid TOML: {why}; write one line {key} = \"VALUE\""),
                Err(_) => format!("{source}: invalid TOML: {why}"),
            })
        })?;
        for (name, value) in table.into_iter().filter(|(name, _)| is_wanted(&folded(name.get_ref()))) {
            let source = Source::File(path.into(), line_at(name.span().start));
            let key = self.key(name.get_ref(), &source)?;
            if let Some((_, other @ Source::File(..))) = self.values.insert(key, (Raw::Toml(value), source)) {
                return Err(self.invalid(key, format!("also set in {other}; remove one")));
            }
        }
        Ok(())
    }

    /// Adds the `HEADWATER_*` variables, except Kubernetes service links and those whose key `is_foreign`.
    ///
    /// An empty variable counts as unset, unless its key `may_be_empty`.
    pub fn add_variables(
        &mut self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        is_foreign: impl Fn(&str) -> bool,
        may_be_empty: impl Fn(&str) -> bool,
    ) -> Result<(), SettingError> {
        for (variable, value) in variables {
            let (variable, text) = (variable.to_string_lossy(), value.to_string_lossy());
            let name = variable.trim().to_ascii_lowercase();
            let Some(name) = name.strip_prefix("headwater_") else { continue };
            if name.is_empty() || is_foreign(name) || kubernetes::is_service_link(name, &text) {
                continue;
            }
            let source = Source::Variable(variable.into());
            let key = self.key(name, &source)?;
            if !text.trim().is_empty() || may_be_empty(key) {
                self.values.insert(key, (Raw::Text(value), source));
            }
        }
        Ok(())
    }

    /// Adds the flag for `key`, if it was passed.
    pub fn add_flag(&mut self, key: &'static str, value: Option<impl Into<OsString>>) {
        if let Some(value) = value {
            self.values.insert(key, (Raw::Text(value.into()), Source::Flag(key.replace('_', "-"))));
        }
    }

    fn key(&self, name: &str, source: &Source) -> Result<&'static str, SettingError> {
        let folded = folded(name);
        let advice = match self.known.iter().map(|key| (strsim::osa_distance(key, &folded), *key)).min() {
            Some((0, key)) => return Ok(key),
            _ if is_removed(name) => REMOVAL_ADVICE.into(),
            Some((1..=2, key)) => format!("did you mean {key}?"),
            _ => "--help lists the settings".into(),
        };
        Err(SettingError(format!("unknown setting \"{name}\" ({source}); {advice}")))
    }

    /// The source of `key`, if it was given.
    pub fn source(&self, key: &str) -> Option<&Source> {
        self.values.get(key).map(|(_, source)| source)
    }

    /// Parses `key` with a function of [`de`], if it was given.
    pub fn get<T>(
        &self,
        key: &str,
        parse: impl FnOnce(Value) -> serde_json::Result<T>,
    ) -> Result<Option<T>, SettingError> {
        let parsed = self.values.get(key).map(|(raw, _)| parse(raw.value()));
        parsed.transpose().map_err(|error| self.invalid(key, error))
    }

    /// Like [`de::file`], but preserves a path that is not UTF-8.
    pub fn file(&self, key: &str) -> Result<Option<PathBuf>, SettingError> {
        match self.values.get(key) {
            Some((Raw::Text(text), _)) => {
                Ok(path::file(text.as_ref()).map_err(|error| self.invalid(key, error))?.map(PathBuf::from))
            }
            _ => self.get(key, de::file).map(Option::flatten),
        }
    }

    /// Returns `defaults` with the given values in place of its fields.
    pub fn apply<C: Serialize + DeserializeOwned>(&self, defaults: &C) -> Result<C, SettingError> {
        let unattributed = |error: serde_json::Error| SettingError(error.to_string());
        let mut fields = serde_json::to_value(defaults).map_err(unattributed)?;
        // One at a time, because serde does not report which field failed.
        for (key, (raw, _)) in &self.values {
            fields[key] = raw.value();
            C::deserialize(&fields).map_err(|error| self.invalid(key, error))?;
        }
        C::deserialize(&fields).map_err(unattributed)
    }

    /// An error about the value of `key`.
    pub fn invalid(&self, key: &str, why: impl Display) -> SettingError {
        SettingError(format!("{} {why}", self.annotate(&format!("{key}:"))))
    }

    /// Adds its source to each setting that `message` names: as the first word, or anywhere if its key has a `_`.
    pub fn annotate(&self, message: &str) -> String {
        let words = message.split(' ').enumerate().map(|(index, word)| {
            let (key, punctuation) = word.split_at(word.trim_end_matches([':', ',']).len());
            match self.source(key).filter(|_| index == 0 || key.contains('_')) {
                Some(source) => format!("{key} ({source}){punctuation}"),
                None => word.into(),
            }
        });
        Vec::from_iter(words).join(" ")
    }

    /// Like [`Given::add_file`], for the file of another program. Adds only `keys`, which it must know.
    pub fn add_some_of_file(&mut self, path: &Path, text: &str, keys: &[&str]) -> Result<(), SettingError> {
        self.add_from_file(path, text, |key| keys.contains(&key))
    }
}

/// The usual spelling of a setting's name.
fn folded(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('-', "_")
}

#[cfg(test)]
mod tests;
