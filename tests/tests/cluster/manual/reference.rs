//! The reference pages cover what `--help` offers, and `--help` covers the JSON output.

use std::process::Command;

use headwater_tests::cluster::program;

use super::read;

/// The names in one section of a command's help: its subcommands, or its long options.
pub(super) fn listed(command: &[&str], section: &str) -> Vec<String> {
    let output = Command::new(program(command[0])).args(&command[1..]).arg("-h").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let lines = help.lines().skip_while(|line| *line != section).skip(1).take_while(|line| !line.is_empty());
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
fn the_documented_settings_are_those_of_the_nodes() {
    let page = read("docs/reference/configuration.md");
    let tabulated =
        Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()));
    assert!(tabulated.contains(&"listen"));
    for node in ["rw-node", "ro-node"] {
        let flags = listed(&[node], "Options:").into_iter().filter(|flag| flag != "--config");
        let settings = Vec::from_iter(flags.map(|flag| flag[2..].replace('-', "_")));
        let missing = Vec::from_iter(settings.iter().filter(|name| !page.contains(&format!("`{name}`"))));
        let unknown = Vec::from_iter(tabulated.iter().filter(|name| !settings.contains(&name.to_string())));
        assert!(missing.is_empty() && unknown.is_empty(), "{node}: missing {missing:?}, unknown {unknown:?}");
    }
}

#[test]
fn every_command_and_option_is_documented() {
    fn names(command: &[&str]) -> Vec<String> {
        let subcommands = listed(command, "Commands:");
        let nested = subcommands.iter().flat_map(|name| names(&[command, &[name]].concat())).collect();
        [nested, subcommands, listed(command, "Options:")].concat()
    }
    let (page, mut names) = (read("docs/reference/cli.md"), names(&["headwater"]));
    assert!(names.iter().any(|name| name == "--force"), "{names:?}");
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
        let output = Command::new(program("headwater")).args(&command[1..]).arg("--help").output().unwrap();
        let help = String::from_utf8(output.stdout).unwrap();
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
