//! Node settings. Flags override `HEADWATER_*` variables, which override the TOML file.

mod common;
mod help;
mod load;
mod log_filter;

use headwater_settings::SettingError;
use thiserror::Error;

pub use common::{Anonymous, Common, Fsync, Switch};
pub use load::{load, load_with_sources, set_version};
pub(crate) use log_filter::LogFilter;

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
