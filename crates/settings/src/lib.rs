//! The syntax of settings, shared by flags, environment variables, TOML files and SQL `SET`.
//!
//! Each value parser takes text and can be used as a clap `value_parser`. Parsers ignore surrounding whitespace, and the
//! letter case of keywords and units. With the feature `sources`, `Given` merges a program's file, variables and flags.
//!
//! `Given` keeps each value's flag, variable, or file and line, so that an error can name it. The crates
//! `figment` and `config` report no line for a value.
//!
//! ```
//! assert_eq!(headwater_settings::address(" ::1")?, "[::1]:7600");
//! assert_eq!(headwater_settings::bytes("64 kib")?, 65_536);
//! assert!(!headwater_settings::switch("False")?);
//! # Ok::<(), headwater_settings::InvalidValue>(())
//! ```

mod address;
#[cfg(feature = "sources")]
pub mod de;
pub mod file;
#[cfg(feature = "sources")]
mod given;
pub mod path;
mod value;

pub use address::{Address, DEFAULT_PORT, address, addresses};
#[cfg(feature = "sources")]
pub use given::{Given, REMOVAL_ADVICE, SettingError, Source, is_removed};
pub use value::{InvalidValue, bytes, duration, is_off, keyword, list, number, switch, with_argument};
