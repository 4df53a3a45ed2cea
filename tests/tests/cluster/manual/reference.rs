//! The reference pages cover what `--help` offers, and `--help` covers the JSON output.

use std::process::Command;

use headwater_tests::cluster::program;
use headwater_tests::kit::cli;

use super::read;

/// The names in a command's help: its subcommands, or its long options. `Commands:` also selects a group such as
/// `Read commands:`.
pub(super) fn listed(command: &[&str], section: &str) -> Vec<String> {
    let output = Command::new(program(command[0])).args(&command[1..]).arg("-h").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let blocks = help.split("\n\n").filter_map(|block| block.split_once('\n'));
    let lines = blocks
        .filter(|(heading, _)| heading.to_lowercase().ends_with(&section.to_lowercase()))
        .flat_map(|(_, body)| body.lines());
    // Descriptions are indented further than names.
    let names = lines
        .filter(|line| !line.starts_with("       "))
        .filter_map(|line| line.split_whitespace().find(|word| !word.ends_with(',')));
    names.filter(|name| !["help", "--help", "--version"].contains(name)).map(str::to_owned).collect()
}

fn mentions(page: &str, name: &str) -> bool {
    page.split(|c: char| !c.is_alphanumeric() && c != '-').any(|word| word == name)
}

#[test]
fn every_command_and_option_is_documented() {
    fn names(command: &[&str]) -> Vec<String> {
        let subcommands = listed(command, "Commands:");
        let nested = subcommands.iter().flat_map(|name| names(&[command, &[name]].concat())).collect();
        [nested, subcommands, listed(command, "Options:")].concat()
    }
    let (page, mut names) = (read("docs/reference/cli.md"), names(&["headwater"]));
    for expected in ["head", "man", "--json", "--force"] {
        assert!(names.iter().any(|name| name == expected), "{names:?}");
    }
    names.retain(|name| !mentions(&page, name));
    assert!(names.is_empty(), "docs/reference/cli.md lacks {names:?}");
}

#[test]
fn the_long_help_names_every_pinned_json_field() {
    let pins = read("tests/compat/fixtures/commands.txt");
    let (mut checked, mut missing) = (0, Vec::new());
    for section in pins.split("\n[").skip(1) {
        let (title, lines) = section.split_once("]\n").unwrap();
        let mut words = title.split([' ', ',']);
        let mut command = vec!["headwater", words.next().unwrap()];
        let subcommands = listed(&command, "Commands:");
        command.extend(words.next().filter(|word| subcommands.iter().any(|name| name == word)));
        let help = cli(&command[1..]).arg("--help").run_blocking().stdout;
        let json = help.split_once("\nJSON output:\n").map_or("", |(_, json)| json);
        let named = Vec::from_iter(json.split(|c: char| !c.is_alphanumeric() && c != '_'));
        let paths = lines.lines().filter_map(|line| line.strip_prefix("$.")?.split(':').next());
        // docs/reference/cli.md describes the error object, and `demo` refers to the help of `import`.
        for path in paths.filter(|path| !path.starts_with("error.") && !path.starts_with("import.")) {
            checked += 1;
            if !path.split('.').all(|field| named.contains(&field.trim_end_matches("[]"))) {
                missing.push(format!("{title}: {path}"));
            }
        }
    }
    assert!(checked > 0 && missing.is_empty(), "--help lacks {missing:#?}");
}
