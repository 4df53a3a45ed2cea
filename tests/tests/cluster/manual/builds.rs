//! Every documented way to install the programs includes RDMA, and `--version` shows it.

use std::process::Command;

use headwater_tests::cluster::program;

use super::commands::PROGRAMS;
use super::read;

#[test]
fn every_installation_has_verbs() {
    for (file, command) in [
        ("README.md", "cargo build --release"),
        ("docs/operations/deploy.md", "cargo install"),
        ("docs/guides/python.md", "pip install ./"),
        ("docs/guides/python.md", "pip wheel ./"),
        ("client/python/README.md", "pip install ./"),
        ("scripts/package", "cargo build"),
        ("deploy/container/Containerfile", "cargo build"),
    ] {
        let text = read(file);
        let lines = Vec::from_iter(text.lines().filter(|line| line.trim_start().starts_with(command)));
        assert!(!lines.is_empty(), "{file} lacks `{command}`");
        assert!(lines.iter().all(|line| line.contains("--features verbs")), "{file}: {lines:#?}");
        assert!(text.contains("scripts/install-deps --verbs"), "{file} does not install the tools");
    }
}

#[test]
fn the_version_lists_the_features() {
    for name in PROGRAMS {
        let output = Command::new(program(name)).arg("--version").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let features = Vec::from_iter(text.split_once(" features: ").expect(&text).1.split_whitespace());
        assert!(features.contains(&"s3"), "{text}");
        assert_eq!(features.contains(&"etcd"), name != "headwater", "{text}");
        assert_eq!(features.contains(&"verbs"), cfg!(feature = "verbs"), "{text}");
    }
}
