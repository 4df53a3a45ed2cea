//! Subcommands, flags and their values still parse. The help text is not inspected.

use crate::support::{command, fixture_lines, succeed};

#[test]
fn every_command_line_parses() {
    let dir = tempfile::tempdir().unwrap();
    // The parser rejects an invalid argument before it reaches --help, and then exits without running anything.
    let parse = |line: &str| command(dir.path(), &format!("{line} --help"));
    for invalid in [
        "headwater bogus",
        "headwater head s --from bogus",
        "headwater status --bogus",
        "rw-node --bogus",
        "ro-node --bogus",
    ] {
        assert_eq!(parse(invalid).output().unwrap().status.code(), Some(2), "{invalid}");
    }
    for line in fixture_lines("flags.txt") {
        let words: Vec<Vec<_>> = line.split(' ').map(|word| word.split('|').collect()).collect();
        for round in 0..words.iter().map(Vec::len).max().unwrap() {
            let chosen: Vec<_> = words.iter().map(|choices| choices[round % choices.len()]).collect();
            succeed(&mut parse(&chosen.join(" ")));
        }
    }
}

/// Scripts take the version from the second word.
#[test]
fn every_program_prints_its_version_and_commit() {
    let dir = tempfile::tempdir().unwrap();
    for program in ["headwater", "rw-node", "ro-node"] {
        let text =
            String::from_utf8(succeed(&mut command(dir.path(), &format!("{program} --version")))).unwrap();
        let rest = text.strip_prefix(&format!("{program} {} (", env!("CARGO_PKG_VERSION")));
        let (commit, _) = rest.and_then(|rest| rest.split_once(") features: ")).expect(&text);
        assert_eq!(text.lines().count(), 1, "{text}");
        let is_hash = commit.len() == 7 && commit.bytes().all(|digit| digit.is_ascii_hexdigit());
        assert!(is_hash || commit == "unknown commit", "{text}");
    }
}
