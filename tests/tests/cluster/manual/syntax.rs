//! Commands in the running text and tables of both manuals parse. They may be incomplete, so each is run with `--help`.

use std::collections::BTreeSet;
use std::process::Command;

use headwater_tests::cluster::program;
use headwater_tests::manual::Manual;

use super::commands::{PROGRAMS, inline_code, program_of, words};
use super::reference::listed;
use super::{manual, read, released_pages};

/// Turns a word of a synopsis into an argument: the first alternative, with a value for a typed placeholder.
fn argument(word: &str) -> &str {
    match word.trim_matches(['[', ']']).split('|').next().unwrap() {
        "COMMAND" => "status",
        "SHELL" => "bash",
        "N" | "SIZE" | "LSN" | "SEQNO" | "CUT" => "8",
        "TIME" => "2026-12-31T23:59:59Z",
        "DURATION" => "7d",
        "ROLE" => "reader",
        "RW:PORT" | "HOST:PORT" => "127.0.0.1:7600",
        word => word,
    }
}

#[test]
fn inline_commands_parse() {
    let subcommands = listed(&["headwater"], "Commands:");
    let mut commands = BTreeSet::new();
    let released = Manual::released();
    for page in manual().chain(released_pages(&released)) {
        for code in inline_code(&read(&page)) {
            let is_synopsis = page.ends_with("cli.md") || code.contains(" --");
            if PROGRAMS.contains(&program_of(&code)) {
                commands.insert(code);
            } else if is_synopsis && subcommands.iter().any(|name| name == program_of(&code)) {
                commands.insert(format!("headwater {code}"));
            }
        }
    }
    // The changelog has the upgrade step.
    assert!(commands.remove("headwater upgrade-format"));
    assert!(commands.contains("headwater append SHARD DATA"), "{commands:#?}");

    let errors = Vec::from_iter(commands.iter().filter_map(|command| {
        let words = words(command);
        // After `--`, `--help` would be an argument, and the command would run.
        let args = words[1..].iter().map(|word| argument(word)).take_while(|word| *word != "--");
        let mut parser = Command::new(program(words[0]));
        let output = parser.args(args.filter(|word| !word.is_empty())).arg("--help").output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        let only_names_a_flag =
            error.contains(&format!("a value is required for '{} ", words.last().unwrap()));
        (!output.status.success() && !only_names_a_flag).then(|| format!("{command}: {error}"))
    }));
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}
