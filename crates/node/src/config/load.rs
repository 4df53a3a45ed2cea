//! Reads a node's command line, environment and configuration file.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::sync::OnceLock;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command};
use headwater_protocol::text::Message;
use headwater_settings::{Given, REMOVAL_ADVICE, is_removed};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::declare::Declaration;
use super::{ConfigError, Setting};

/// `HEADWATER_*` variables that are not node settings.
const FOREIGN_VARIABLES: [&str; 5] = ["nodes", CONFIG, "shared", "user", "secret"];
const CONFIG: &str = "config";
const MAN: &str = "man";

const AFTER_HELP: &str = "The RW is the primary; an RO is a read replica. Write a SIZE as 64MiB and a TIME as 500ms. \
    A node's port defaults to 7600. `off` or `none` disables an optional path or address.\n\n\
    Each setting is also a variable (HEADWATER_DATA_DIR) and a key in the TOML file (data_dir). \
    Flags override variables, and variables override the file.";

/// Follows [`AFTER_HELP`] in `--help` and the man page.
const SYNTAX: &str = "\
    A SIZE is 4096, 64MiB, 64Mi or 1.5 GB; units without an i are powers of 1000. A TIME needs a unit: \
    500ms, 1h 30m. A switch is on, true, yes or 1, or else off, false, no or 0. Commas or spaces \
    separate the items of a list. In TOML, integers and booleans may be quoted, and a list may be an \
    array.\n\n\
    Keywords and units ignore letter case, except that 1M is a month and 1m a minute. 1H 30M is refused \
    as ambiguous.\n\n\
    Like `off` and `none`, `false` and `no` disable an optional path or address. If the working \
    directory has a file or non-empty directory of that name, the node uses it and logs a warning. \
    `none` always disables a directory, and ./off is always a path.\n\n\
    A relative path starts at the working directory, also in a TOML file. ~ is not expanded. \
    Configuration, users, secret and certificate files can have up to 64MiB.\n\n\
    An empty variable counts as unset, with two exceptions: HEADWATER_ETCD= disables etcd, and \
    HEADWATER_NAME= keeps the empty name if the data directory `headwater-` exists. The node ignores \
    the variables that Kubernetes injects for services, such as HEADWATER_READ_SERVICE_HOST.";

static VERSION: OnceLock<&str> = OnceLock::new();

/// Sets what `--version` prints after the program's name; the default is this crate's version. Only the first call
/// counts.
///
/// The program supplies it, so that a new commit rebuilds no library.
pub fn set_version(version: &'static str) {
    VERSION.get_or_init(|| version);
}

/// Builds a configuration from `defaults`, the file named by `--config` or `HEADWATER_CONFIG`, `variables` and `args`.
/// Also returns the source of each value, for later errors.
///
/// Exits the process on an unknown flag, or on `--help`, which lists `declarations` in the given order.
pub fn load_declared<C: Serialize + DeserializeOwned>(
    command: Command,
    args: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    declarations: &[&Declaration],
    defaults: &C,
) -> Result<(C, Given), ConfigError> {
    let shown = serde_json::to_value(defaults).map_err(|error| ConfigError(error.to_string()))?;
    let command = with_flags(command, declarations, &shown);
    let args = Vec::from_iter(args);
    let matches = command.clone().try_get_matches_from(&args).unwrap_or_else(|error| {
        if let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg)
            && is_removed(flag)
        {
            clap::Error::raw(error.kind(), format!("unknown flag {flag}; {REMOVAL_ADVICE}\n")).exit();
        }
        // clap's error quotes arguments verbatim, so parse escaped copies to get an error that is safe to print.
        let escaped = args.iter().map(|arg| Message(arg.to_string_lossy()).to_string());
        command.clone().try_get_matches_from(escaped).err().unwrap_or(error).exit()
    });
    if matches.get_flag(MAN) {
        let mut page = Vec::new();
        let printed = clap_mangen::Man::new(command).render(&mut page).and_then(|()| {
            io::stdout()
                .write_all(String::from_utf8_lossy(&page).replace(".SH EXTRA", ".SH SETTINGS").as_bytes())
        });
        std::process::exit(i32::from(printed.is_err()));
    }
    let variables = Vec::from_iter(variables);
    let mut file = Given::new([CONFIG]);
    file.add_variables(variables.clone(), |key| key != CONFIG, |_| false)?;
    file.add_flag(CONFIG, matches.get_one::<String>(CONFIG));

    let keys = declarations.iter().map(|declaration| declaration.setting.0);
    let mut given = Given::new(keys.clone());
    if let Some(path) = file.file(CONFIG)? {
        let unreadable = |error| file.invalid(CONFIG, format!("cannot read {}: {error}", path.display()));
        given.add_file(&path, &read(&path).map_err(unreadable)?)?;
    }
    given.add_variables(variables, |key| FOREIGN_VARIABLES.contains(&key), may_be_empty)?;
    keys.for_each(|key| given.add_flag(key, matches.get_one::<String>(key)));
    Ok((given.apply(defaults)?, given))
}

/// Whether this setting's variable counts as set when it is empty. Release 42e1fe9 gave two such variables an effect:
/// disabling etcd, and selecting the data directory `headwater-`.
fn may_be_empty(key: &str) -> bool {
    key == "etcd" || key == "name" && Path::new("headwater-").is_dir()
}

fn read(path: &Path) -> io::Result<String> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    headwater_settings::file::read_text(path)
}

fn with_flags(command: Command, declarations: &[&Declaration], defaults: &Value) -> Command {
    let flags = declarations.iter().map(|Declaration { setting, section, .. }| {
        let Setting(key, value_name, help) = *setting;
        let summary = setting.summary(defaults);
        let details = help.find("\n\n").map_or("", |start| &help[start..]);
        let flag = Arg::new(key).long(key.replace('_', "-")).value_name(value_name);
        flag.help_heading(section.heading()).long_help(format!("{summary}{details}")).help(summary)
    });
    let config = Arg::new(CONFIG).long(CONFIG).value_name("FILE");
    command
        .version(VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION")))
        .arg(config.help("TOML file with any of the settings below [env: HEADWATER_CONFIG]"))
        .arg(Arg::new(MAN).long(MAN).hide(true).action(ArgAction::SetTrue).help("Print the man page"))
        .args(flags)
        .after_help(AFTER_HELP)
        .after_long_help(format!("{AFTER_HELP}\n\n{SYNTAX}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_only_in_the_long_help_and_the_man_page() {
        let flag =
            Declaration::new(Setting("size", "N", "Summary\n\nDetails"), crate::config::Section::Node, 0);
        let mut command = with_flags(Command::new("node"), &[&flag], &serde_json::json!({ "size": 7 }));
        let mut man = Vec::new();
        clap_mangen::Man::new(command.clone()).render(&mut man).unwrap();
        for (text, is_long) in [
            (command.render_help().to_string(), false),
            (command.render_long_help().to_string(), true),
            (String::from_utf8(man).unwrap(), true),
        ] {
            assert!(text.contains("Summary [default: 7]"), "{text}");
            assert_eq!([text.contains("Details"), text.contains("Kubernetes")], [is_long; 2], "{text}");
        }
    }
}
