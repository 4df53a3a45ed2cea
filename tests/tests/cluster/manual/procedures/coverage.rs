//! Every section of docs/operations with commands or numbered steps has a test, or is listed as lacking one.

use super::section::Section;
use crate::manual::commands::{PROGRAMS, inline_code, program_of};
use crate::manual::examples::PROCEDURES;
use crate::manual::{pages, read};

/// The page and heading of each tested section, and the modules in this directory that follow it.
const TESTED: &[(&str, &str, &[&str])] = &[
    ("backup.md", "Verify and prune", &["backup"]),
    ("backup.md", "Commit mode", &["backup"]),
    ("backup.md", "Restore a data directory", &["backup"]),
    ("backup.md", "Salvage", &["backup"]),
    ("backup.md", "Diverged archives", &["rollback"]),
    ("cluster.md", "Starting and stopping", &["restarts"]),
    ("cluster.md", "Promotion", &["restarts"]),
    ("cluster.md", "Membership", &["restarts"]),
    ("cluster.md", "Addresses", &["restarts"]),
    ("cluster.md", "Disk", &["disk"]),
    ("elections.md", "Move a running cluster to or from etcd", &["elections"]),
    ("etcd.md", "Automatic failover with etcd", &["etcd"]),
    ("etcd.md", "TLS and authentication", &["etcd"]),
    ("etcd.md", "Outages", &["etcd"]),
    ("etcd.md", "Quota", &["etcd"]),
    ("runbooks.md", "Repair replication", &["site", "rollback", "restarts", "troubleshooting"]),
    ("runbooks.md", "Repair a disk", &["disk"]),
    ("runbooks.md", "Repair history files", &["history"]),
    ("runbooks.md", "Free memory", &["memory"]),
    ("runbooks.md", "Resume retention", &["retention"]),
    ("runbooks.md", "Check the clock for retention", &["retention"]),
    ("runbooks.md", "Reduce overload", &["memory"]),
    ("runbooks.md", "Repair the archive", &["archive_repair"]),
    ("runbooks.md", "Replace a node", &["replace"]),
    ("runbooks.md", "Recover from a lost quorum", &["lost_quorum"]),
    ("runbooks.md", "Restore a cluster", &["restore"]),
    ("runbooks.md", "Rehearse a restore", &["restore"]),
    ("runbooks.md", "Recover from a rolled-back disk", &["rollback"]),
    ("runbooks.md", "Recover from an aborted promotion", &["aborted_promotion"]),
    ("security.md", "Rotate secrets and certificates", &["rotation"]),
    ("security.md", "The cluster secret", &["rotation"]),
    ("security.md", "Certificate expiry", &["rotation"]),
    ("shared-storage.md", "Turn it off", &["shared_storage"]),
    ("shared-storage.md", "Move the archive", &["shared_storage"]),
    ("shared-storage.md", "Restore", &["shared_storage"]),
    ("troubleshooting.md", "Corrupt or diverged data", &["troubleshooting"]),
    ("troubleshooting.md", "An RO uses the wrong transport", &["troubleshooting"]),
    ("troubleshooting.md", "Log lines", &["archive_repair", "etcd", "troubleshooting"]),
];

/// Sections whose shell blocks `examples` or the `security` tests run, on a cluster of the page's own.
const EXAMPLES: &[(&str, &[&str])] = &[
    ("backup.md", &["Restore"]),
    (
        "deploy.md",
        &["Debian, Ubuntu", "Add a user", "Add a host", "Renew the certificates", "Change a setting"],
    ),
    ("read-leases.md", &["Read leases"]),
    ("security.md", &["Enable authentication and TLS"]),
];

/// Sections that mention a command, but give no procedure.
const DESCRIPTIONS: &[(&str, &[&str])] = &[
    ("backup.md", &["Backup and restore"]),
    ("cluster.md", &["Running a cluster", "Status"]),
    ("elections.md", &["Automatic failover", "Timing", "Other effects"]),
    ("history.md", &["Querying the files"]),
    ("monitoring.md", &["Monitoring", "Problems", "Embedded replicas", "Data browser"]),
    ("runbooks.md", &["Runbooks"]),
    ("shared-storage.md", &["Shared storage"]),
    ("troubleshooting.md", &["Troubleshooting", "Requests fail"]),
];

/// Procedures that `scripts/test-deploy systemd` follows.
const UNDER_SYSTEMD: &[(&str, &[&str])] =
    &[("etcd.md", &["Set up etcd", "Replace a member"]), ("security.md", &["Add TLS to a running cluster"])];

/// Procedures that need a container engine, Kubernetes, an RDMA device or a release build, so that no test follows them
/// on the recommended configuration. `rdma::fallback` tests the causes of a fallback and their remedies.
const UNTESTED: &[(&str, &[&str])] = &[
    ("deploy.md", &["With Cargo", "Containers", "Kubernetes"]),
    ("rdma.md", &["Setup", "When RDMA is not used"]),
];

/// The commands in running text and tables. A program's name alone is none.
fn inline_commands(section: &Section) -> Vec<String> {
    let is_command = |code: &String| PROGRAMS.contains(&program_of(code)) && code.contains(' ');
    inline_code(&section.markdown).filter(is_command).collect()
}

#[test]
fn every_section_with_steps_is_listed() {
    let others = [EXAMPLES, DESCRIPTIONS, UNDER_SYSTEMD, UNTESTED].concat();
    let others = others.iter().flat_map(|(page, headings)| headings.iter().map(|heading| (*page, *heading)));
    let listed = Vec::from_iter(TESTED.iter().map(|(page, heading, ..)| (*page, *heading)).chain(others));
    listed.iter().for_each(|(page, heading)| _ = Section::new(page, heading));

    let mut missing = Vec::new();
    for path in pages("docs/operations") {
        let page = path.file_name().unwrap().to_str().unwrap();
        for section in Section::all(page) {
            let has_commands = !section.commands().is_empty() || !inline_commands(&section).is_empty();
            if (has_commands || section.markdown.contains("\n1. "))
                && !listed.contains(&(page, &section.heading))
            {
                missing.push(format!("{page}: {}", section.heading));
            }
        }
    }
    assert!(missing.is_empty(), "add a test for these sections, and list them: {missing:#?}");
}

/// A test fails if a command that it runs leaves the page. This fails if the page gains one.
#[test]
fn the_tests_quote_their_sections_commands() {
    for (page, heading, modules) in TESTED {
        let path = |module| format!("tests/tests/cluster/manual/procedures/{module}.rs");
        let source = String::from_iter(modules.iter().map(|module| read(path(module))));
        let section = Section::new(page, heading);
        let mut quoted = inline_commands(&section);
        // The blocks of the other pages also run as examples.
        if PROCEDURES.iter().any(|path| path.ends_with(page)) {
            quoted.extend(section.commands());
        }
        for text in quoted.into_iter().chain([section.heading]) {
            assert!(source.contains(&format!("\"{text}\"")), "{page}, {heading}: {modules:?} lack `{text}`");
        }
    }
}
