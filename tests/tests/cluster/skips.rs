//! `scripts/internal/check-skips` finds what `report_skipped` prints.

use std::process::Command;
use std::{env, fs};

#[test]
#[ignore = "the child process of another test"]
fn child() {
    headwater_tests::cluster::report_skipped("no device");
}

#[test]
fn skips_are_listed_and_unexpected_ones_fail_in_ci() {
    const CHILD: &str = "skips::child";
    let check = |output: &[u8], ci, expected| {
        let log = tempfile::NamedTempFile::new().unwrap();
        fs::write(&log, output).unwrap();
        let mut script =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/internal/check-skips"));
        let result = script.arg(log.path()).env("CI", ci).env("EXPECTED_SKIPS", expected).output().unwrap();
        (result.status.success(), String::from_utf8(result.stdout).unwrap())
    };
    let child =
        Command::new(env::current_exe().unwrap()).args(["--ignored", "--exact", CHILD]).output().unwrap();
    assert_eq!(check(&child.stdout, "1", ""), (true, "all checks passed, none skipped\n".into()));

    let (output, listed) = ([b"..\xff", &*child.stderr].concat(), format!("skipped: {CHILD}: no device\n"));
    assert_eq!(check(&output, "", ""), (true, format!("{listed}the other checks passed\n")));
    assert_eq!(check(&output, "1", "skips child"), (false, listed));
    assert!(check(&output, "1", CHILD).0);
    assert_eq!(check(b"SKIPPED [2] a.py:7: why\n", "1", ""), (false, "skipped: a.py:7: why\n".into()));
}
