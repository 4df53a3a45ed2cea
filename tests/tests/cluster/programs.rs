//! The harness builds the programs under test. The test scripts run this first, to build them once.

use std::fs;
use std::path::Path;

use headwater_tests::cluster::program;

#[test]
fn programs_are_newer_than_their_sources() {
    let modified = |path: &Path| fs::metadata(path).unwrap().modified().unwrap();
    let names =
        ["rw-node", "ro-node", "headwater", "ro-node-ablations", "embedded-test-app", "released-program"];
    for binary in names.map(program) {
        // Cargo lists a binary's sources in a Makefile rule beside it.
        let rule = fs::read_to_string(binary.with_extension("d")).unwrap().replace("\\ ", "\0");
        let sources = rule.split_whitespace().skip(1).map(|source| source.replace('\0', " "));
        let newest = sources.map(|source| (modified(source.as_ref()), source)).max().unwrap();
        assert!(newest.0 <= modified(&binary), "{} is older than {}", binary.display(), newest.1);
    }
}
