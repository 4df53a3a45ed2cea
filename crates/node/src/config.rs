//! Node settings. Flags override `HEADWATER_*` variables, which override the TOML file.

mod common;
mod declare;
pub(crate) mod load;
mod log_filter;
mod values;

use headwater_settings::{SettingError, de};
use serde_json::Value;
use thiserror::Error;

pub use crate::__declare_settings as declare_settings;
pub use common::{Anonymous, BUSY_POLL_MAX, Common, Fsync, Switch};
pub use declare::{Declaration, Section, Settings};
pub use load::{load_declared, set_version};
pub(crate) use log_filter::LogFilter;
pub use values::{duration_or_off, off_or_within, require, show_duration, show_duration_or_off, within};

/// An invalid configuration. The text names the setting.
#[derive(Debug, Error)]
#[error("configuration: {0}")]
pub struct ConfigError(pub String);

impl From<SettingError> for ConfigError {
    fn from(error: SettingError) -> ConfigError {
        ConfigError(error.to_string())
    }
}

/// A setting's TOML key, the placeholder for its value in `--help`, and its help text.
///
/// The key `data_dir` has the flag `--data-dir` and the variable `HEADWATER_DATA_DIR`.
/// `-h` shows only the first paragraph of the help text; `--help` and the man page show all of it.
pub struct Setting(pub &'static str, pub &'static str, pub &'static str);

impl Setting {
    /// The first paragraph of the help text. It ends in `[default: VALUE]` if the setting has a default.
    pub fn summary(&self, defaults: &Value) -> String {
        let summary = self.2.split_once("\n\n").map_or(self.2, |(summary, _)| summary);
        match de::optional_text(&defaults[self.0]) {
            // A size is serialized as `64.0 MiB`.
            Ok(Some(default)) => format!("{summary} [default: {}]", default.replace(".0 ", "")),
            _ => summary.into(),
        }
    }
}
