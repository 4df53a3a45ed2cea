//! Command-line checks that apply to every command.

use std::fmt::Display;
use std::ops::RangeInclusive;

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use headwater_protocol::text::{Message, needs_escape};
use headwater_settings::{InvalidValue, REMOVAL_ADVICE, number};

/// Commands that do not connect to an existing cluster.
const OFFLINE: [&str; 11] =
    ["init", "dev", "wal", "restore", "archive", "user", "demo", "chaos", "check-rdma", "completions", "man"];

/// Parses a positive `--limit`.
pub(crate) fn limit(text: &str) -> Result<u64, InvalidValue> {
    number(text)
        .ok()
        .filter(|limit| *limit > 0)
        .ok_or_else(|| InvalidValue::expected("a positive integer", text))
}

/// A parser for an integer within `range`.
pub(crate) fn number_in<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, InvalidValue> + Clone
where
    T: TryFrom<u64> + PartialOrd + Clone + Display,
{
    move |text| {
        let parsed = number(text).ok().and_then(|number| T::try_from(number).ok());
        parsed.filter(|number| range.contains(number)).ok_or_else(|| {
            InvalidValue::expected(&format!("an integer from {} to {}", range.start(), range.end()), text)
        })
    }
}

/// Whether the command connects to an existing cluster.
pub(crate) fn is_online(matches: &ArgMatches) -> bool {
    matches.subcommand_name().is_some_and(|command| !OFFLINE.contains(&command))
}

/// Warnings for global flags that the command does not use. They are not errors, because wrapper scripts pass them to every command.
pub(crate) fn unused_flags(cli: &Command, matches: &ArgMatches) -> Vec<String> {
    let Some((command, args)) = matches.subcommand() else { return Vec::new() };
    let raw = matches!(args.try_get_one("raw"), Ok(Some(&true)));
    let given = cli
        .get_arguments()
        .filter(|flag| matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine));
    let unused = given.filter_map(|flag| flag.get_long()).filter(|flag| match *flag {
        "json" => raw || ["completions", "man"].contains(&command),
        _ => !is_online(matches),
    });
    let mode = if raw { " --raw" } else { "" };
    unused.map(|flag| format!("warning: --{flag} has no effect on `{command}{mode}`")).collect()
}

/// Refers to the changelog if the command is one that an earlier release had.
pub(crate) fn explain_removal(error: clap::Error) -> clap::Error {
    match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(name)) if name == "upgrade-format" => {
            clap::Error::raw(error.kind(), format!("unknown command {name}; {REMOVAL_ADVICE}\n"))
        }
        _ => error,
    }
}

/// Escapes the argument that a syntax error quotes.
pub(crate) fn escape_error(error: clap::Error) -> clap::Error {
    let quoted = error.context().find_map(|(_, value)| match value {
        ContextValue::String(text) if text.contains(needs_escape) => Some(text),
        _ => None,
    });
    let Some(quoted) = quoted else { return error };
    // The tips and the cause may repeat the argument, so the message is rebuilt.
    let subject = error.get(ContextKind::InvalidValue).and(error.get(ContextKind::InvalidArg));
    let subject = subject.map_or_else(String::new, |flag| format!(" for '{flag}'"));
    let cause =
        std::error::Error::source(&error).map_or_else(|| error.kind().to_string(), ToString::to_string);
    let message = Message(format!("invalid argument '{quoted}'{subject}: {cause}"));
    clap::Error::raw(error.kind(), format!("{message}\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn usage_lines_show_the_arguments_in_parsing_order() {
        fn check(command: &mut Command) {
            let usage = command.render_usage().to_string();
            let mut positionals = Vec::from_iter(command.get_positionals());
            positionals.sort_by_key(|arg| arg.get_index());
            let mut words = usage.split(|c: char| !c.is_alphanumeric() && c != '_');
            for name in positionals.iter().flat_map(|arg| arg.get_value_names().unwrap()) {
                assert!(words.any(|word| *name == word), "{name} is misplaced in {usage}");
            }
            command.get_subcommands_mut().for_each(check);
        }
        let mut cli = Cli::command();
        cli.build();
        check(&mut cli);
    }

    #[test]
    fn unused_global_flags_are_reported() {
        let warnings = |line: &str| {
            unused_flags(&Cli::command(), &Cli::command().try_get_matches_from(line.split(' ')).unwrap())
        };
        assert!(warnings("headwater --json head s --deadline 1s").is_empty());
        assert_eq!(
            warnings("headwater --json head s --raw"),
            ["warning: --json has no effect on `head --raw`"]
        );
        assert_eq!(
            warnings("headwater wal check dir --json --nodes a:1"),
            ["warning: --nodes has no effect on `wal`"]
        );
    }
}
