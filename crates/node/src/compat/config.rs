//! Superseded ways to list settings and to load a configuration.

use std::ffi::OsString;

use clap::Command;
use headwater_settings::Given;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::load::{Flag, load_flags};
use crate::config::{Common, ConfigError, Setting};
use crate::internal::settings::Settings;

impl Common {
    /// The settings of every node and their help.
    #[deprecated(note = "the node uses the settings' declarations")]
    pub const SETTINGS: [Setting; 23] = released_settings::<Common, 23>([
        "listen",
        "pg_listen",
        "http_listen",
        "secret_file",
        "users",
        "tls_cert",
        "tls_key",
        "tls_ca",
        "anonymous",
        "advertise",
        "name",
        "cluster",
        "data_dir",
        "rdma",
        "checkpoint_bytes",
        "log_keep_bytes",
        "archive",
        "archive_every",
        "fsync",
        "ready_file",
        "log",
        "connections_max",
        "deadline",
    ]);
}

/// The settings of `S` with these keys, for a released array. A key that `S` lacks fails the build.
pub const fn released_settings<S: Settings, const N: usize>(keys: [&str; N]) -> [Setting; N] {
    let mut settings = [const { Setting("", "", "") }; N];
    let mut index = 0;
    while index < N {
        settings[index] = find::<S>(keys[index]);
        index += 1;
    }
    settings
}

const fn find<S: Settings>(key: &str) -> Setting {
    let mut declarations = S::DECLARATIONS;
    while let [declaration, rest @ ..] = declarations {
        let Setting(declared, placeholder, help) = declaration.setting;
        // Keys are in lower case, and `==` on strings is not const.
        if declared.as_bytes().eq_ignore_ascii_case(key.as_bytes()) {
            return Setting(declared, placeholder, help);
        }
        declarations = rest;
    }
    panic!("a released setting is no longer declared")
}

/// Settings that `--help` lists under one heading.
#[deprecated(note = "the node uses the settings' declarations")]
#[non_exhaustive]
pub struct Group {
    /// The heading.
    pub heading: &'static str,
    /// The settings' keys in their order, separated by spaces.
    pub keys: &'static str,
}

impl Group {
    /// A group with these values.
    pub const fn new(heading: &'static str, keys: &'static str) -> Group {
        Group { heading, keys }
    }
}

/// Builds a configuration from `defaults`, the file named by `--config` or `HEADWATER_CONFIG`, `variables` and `args`.
/// Also returns the source of each value, for later errors.
///
/// Exits the process on an unknown flag, or on `--help`, which lists the settings of `groups` under their headings.
#[deprecated(note = "the node uses the settings' declarations")]
pub fn load_grouped<C: Serialize + DeserializeOwned>(
    command: Command,
    args: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    settings: &[&[Setting]],
    groups: &[Group],
    defaults: &C,
) -> Result<(C, Given), ConfigError> {
    load_flags(command, args, variables, &grouped_flags(settings, groups), defaults)
}

/// The settings in the order of `groups`, after those that are in no group.
fn grouped_flags<'a>(settings: &[&'a [Setting]], groups: &[Group]) -> Vec<Flag<'a>> {
    let grouped = groups.iter().flat_map(|group| group.keys.split(' ').map(|key| (key, group.heading)));
    let grouped = Vec::from_iter(grouped);
    let position = |key| grouped.iter().position(|(known, _)| *known == key);
    let mut settings = Vec::from_iter(settings.iter().copied().flatten());
    settings.sort_by_key(|setting| position(setting.0));
    let heading = |key| position(key).map(|index| grouped[index].1);
    settings.into_iter().map(|setting| Flag { setting, heading: heading(setting.0) }).collect()
}

/// Like [`load_grouped`], with the process's environment and no groups.
#[deprecated(note = "the node uses the settings' declarations")]
pub fn load<C: Serialize + DeserializeOwned>(
    command: Command,
    args: impl IntoIterator<Item = OsString>,
    settings: &[&[Setting]],
    defaults: &C,
) -> Result<C, ConfigError> {
    load_with_sources(command, args, std::env::vars_os(), settings, defaults).map(|(config, _)| config)
}

/// Like [`load_grouped`], with no groups.
#[deprecated(note = "the node uses the settings' declarations")]
pub fn load_with_sources<C: Serialize + DeserializeOwned>(
    command: Command,
    args: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    settings: &[&[Setting]],
    defaults: &C,
) -> Result<(C, Given), ConfigError> {
    load_grouped(command, args, variables, settings, &[], defaults)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load::with_flags;

    #[test]
    fn both_loaders_pass_their_sources_on() {
        let args = ["node", "--name=a"].map(OsString::from);
        let defaults = Common::new("node", "127.0.0.1:0");
        let config = load(Command::new("node"), args.clone(), &[&Common::SETTINGS], &defaults).unwrap();
        assert_eq!(config.name, "a");
        let variables = [("HEADWATER_CLUSTER".into(), "b".into())];
        let (config, _) =
            load_with_sources(Command::new("node"), args, variables, &[&Common::SETTINGS], &defaults)
                .unwrap();
        assert_eq!([config.name, config.cluster], ["a", "b"]);
    }

    #[test]
    fn the_help_follows_the_groups() {
        let settings = ["a", "b", "c", "d"].map(|key| Setting(key, "N", "Summary"));
        let groups = [Group::new("First", "c a"), Group::new("Second", "b")];
        let flags = grouped_flags(&[&settings], &groups);
        let mut command = with_flags(Command::new("node"), &flags, &serde_json::Value::Null);
        for help in [command.render_help(), command.render_long_help()].map(|help| help.to_string()) {
            let mut words = help.split_whitespace();
            for expected in ["Options:", "--d", "First:", "--c", "--a", "Second:", "--b"] {
                assert!(words.any(|word| word == expected), "{expected} is misplaced in {help}");
            }
        }
    }
}
