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
