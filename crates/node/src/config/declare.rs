//! Declares a struct of settings. CONTRIBUTING.md explains how to add a setting.

use super::{ConfigError, Setting};

/// Defines a struct with one field for each setting, and implements [`Settings`], `Serialize` and `Deserialize` for it.
/// The trait [`Settings`] must be in scope.
///
/// The field's name is the TOML key, and determines the flag and the variable. Its parts come in this order:
///
/// | Part | Meaning |
/// | --- | --- |
/// | `default` | The value if none is given |
/// | `parse` (optional) | The name of a function for serde's `deserialize_with`, usually one of [`headwater_settings::de`] |
/// | `show` (optional) | The name of a function for `serialize_with`. It is needed if `parse` cannot read serde's own form, as for a `Duration` |
/// | `check` (optional) | A function from a reference to the value to `Result<(), String>`. The error gets the key as a prefix |
/// | `section` | The [`Section`] of `--help`, and the position in it. Positions are spaced by 10, to leave room |
/// | `placeholder` | What stands for the value in `--help`. `FILE` and `DIR` also enable the warnings about paths |
/// | `help` | A summary, optionally followed by paragraphs of details. It also documents the field |
///
/// Fields that are not settings follow the struct, in `other_fields { NAME: TYPE = DEFAULT, }`.
///
/// ```
/// use std::time::Duration;
///
/// use headwater_node::config::{Settings, declare_settings, show_duration, within};
/// use headwater_settings::de;
///
/// declare_settings! {
///     struct Config {
///         pause: Duration {
///             default: Duration::from_secs(1),
///             parse: "de::duration",
///             show: "show_duration",
///             check: |pause| within(*pause, Duration::ZERO..=Duration::from_secs(60), "at most 60s"),
///             section: (Network, 140),
///             placeholder: "TIME",
///             help: "Pause between two attempts to connect",
///         },
///     }
/// }
///
/// assert_eq!(Config::defaults().pause, Duration::from_secs(1));
/// let config: Config = serde_json::from_str(r#"{ "pause": "2m" }"#)?;
/// assert_eq!(config.check_each().unwrap_err().0, "pause: must be at most 60s, not 120s");
/// # Ok::<(), serde_json::Error>(())
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __declare_settings {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($key_visibility:vis $key:ident: $type:ty {
                default: $default:expr,
                $(parse: $parse:literal,)?
                $(show: $show:literal,)?
                $(check: $check:expr,)?
                section: ($section:ident, $position:literal),
                placeholder: $placeholder:literal,
                help: $help:literal,
            },)*
        }
        $(other_fields {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $field_type:ty = $field_default:expr,)*
        })?
    ) => {
        $(#[$attribute])*
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(default = "Settings::defaults")]
        // The help texts are written for a terminal, where brackets and URLs are not links.
        #[allow(rustdoc::broken_intra_doc_links, rustdoc::bare_urls)]
        $visibility struct $name {
            $(
                #[doc = $help]
                $(#[serde(deserialize_with = $parse)])?
                $(#[serde(serialize_with = $show)])?
                $key_visibility $key: $type,
            )*
            $($($(#[$field_attribute])* $field_visibility $field: $field_type,)*)?
        }

        impl Settings for $name {
            const DECLARATIONS: &[$crate::config::Declaration] = &[$(
                $crate::config::Declaration::new(
                    $crate::config::Setting(stringify!($key), $placeholder, $help),
                    $crate::config::Section::$section,
                    $position,
                ),
            )*];

            fn defaults() -> $name {
                $name {
                    $($key: $default,)*
                    $($($field: $field_default,)*)?
                }
            }

            fn check_each(&self) -> Result<(), $crate::config::ConfigError> {
                $($(
                    let check: fn(&$type) -> Result<(), String> = $check;
                    check(&self.$key)
                        .map_err(|why| $crate::config::ConfigError(format!("{}: {why}", stringify!($key))))?;
                )?)*
                Ok(())
            }
        }
    };
}

/// A struct that `declare_settings!` has defined.
pub trait Settings {
    /// The struct's settings, without those of nested structs.
    const DECLARATIONS: &[Declaration];

    /// The struct with the default of each setting.
    fn defaults() -> Self;

    /// Runs the `check` of each setting in [`Settings::DECLARATIONS`].
    fn check_each(&self) -> Result<(), ConfigError>;
}

/// How `--help`, the man page and the reference present a setting.
pub struct Declaration {
    /// The key, the placeholder and the help text.
    pub setting: Setting,
    /// The section that lists the setting.
    pub section: Section,
    /// A section lists its settings by ascending position, whichever structs they belong to.
    pub position: u16,
}

impl Declaration {
    /// A declaration with these values.
    pub const fn new(setting: Setting, section: Section, position: u16) -> Declaration {
        Declaration { setting, section, position }
    }
}

/// The sections of `--help`, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs)]
pub enum Section {
    Node,
    Network,
    Security,
    Storage,
    Memory,
    Failover,
    Commits,
}

impl Section {
    /// The section's heading.
    pub fn heading(self) -> &'static str {
        match self {
            Section::Node => "Node",
            Section::Network => "Network",
            Section::Security => "Authentication and TLS",
            Section::Storage => "Storage",
            Section::Memory => "Memory and history",
            Section::Failover => "Discovery and failover",
            Section::Commits => "Commits and reads",
        }
    }
}
