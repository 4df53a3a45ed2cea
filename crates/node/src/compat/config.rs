//! Superseded ways to load a configuration.

use std::ffi::OsString;

use clap::Command;
use headwater_settings::Given;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::{ConfigError, Setting, load_grouped};

/// Like [`load_grouped`], with the process's environment and no groups.
#[deprecated(note = "the node uses `load_grouped`")]
pub fn load<C: Serialize + DeserializeOwned>(
    command: Command,
    args: impl IntoIterator<Item = OsString>,
    settings: &[&[Setting]],
    defaults: &C,
) -> Result<C, ConfigError> {
    load_with_sources(command, args, std::env::vars_os(), settings, defaults).map(|(config, _)| config)
}

/// Like [`load_grouped`], with no groups.
#[deprecated(note = "the node uses `load_grouped`")]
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
    use crate::config::Common;

    #[test]
    fn both_loaders_pass_their_sources_on() {
        let (args, defaults) = (["node", "--name=a"].map(OsString::from), Common::new("node", "127.0.0.1:0"));
        let config = load(Command::new("node"), args.clone(), &[&Common::SETTINGS], &defaults).unwrap();
        assert_eq!(config.name, "a");
        let variables = [("HEADWATER_CLUSTER".into(), "b".into())];
        let (config, _) =
            load_with_sources(Command::new("node"), args, variables, &[&Common::SETTINGS], &defaults)
                .unwrap();
        assert_eq!([config.name, config.cluster], ["a", "b"]);
    }
}
