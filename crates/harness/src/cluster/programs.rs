//! Locates `rw-node`, `ro-node`, `headwater` and the programs that only tests use.
//!
//! Invariant: a test never runs a stale binary. Cargo does not rebuild another package's binaries for a test,
//! so the test process has Cargo build them before their first use. To test prebuilt binaries instead, set
//! `TEST_PROGRAMS` to their directory. Other programs, such as the CLI, use the binaries beside them.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Built separately, so that the `ro-node` under test is compiled without its feature, as it is shipped.
const ABLATIONS: &str = "ro-node-ablations";
pub(crate) const TEST_APPLICATION: &str = "embedded-test-app";

/// The path of a program, or `None` if it is missing. In a test, panics if the program does not compile.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let executable = env::current_exe().ok()?;
    if let Some(output_dir) = test_output_dir(&executable) {
        if let Some(prebuilt) = env::var_os("TEST_PROGRAMS") {
            return Some(Path::new(&prebuilt).join(name)).filter(|path| path.is_file());
        }
        build_once(output_dir, name == ABLATIONS);
        return Some(output_dir.join(name)).filter(|path| path.is_file());
    }
    // Examples are one directory below the programs.
    executable.ancestors().skip(1).take(2).map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Like [`find_program`], but panics if the program is missing.
pub fn program(name: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| panic!("{name} is missing: run `cargo build --workspace` first"))
}

/// `<target>/<profile>`, if `executable` is a test: `<target>/<profile>/build/<package>/<hash>/out/<name>-<hash>`.
fn test_output_dir(executable: &Path) -> Option<&Path> {
    let (_, hash) = executable.file_name()?.to_str()?.rsplit_once('-')?;
    let build_dir = executable.ancestors().nth(4)?;
    let is_test = build_dir.ends_with("build") && executable.parent()?.ends_with(Path::new(hash).join("out"));
    build_dir.parent().filter(|_| is_test)
}

fn build_once(output_dir: &Path, ablations: bool) {
    static BUILDS: [OnceLock<Result<(), String>>; 2] = [const { OnceLock::new() }; 2];
    if let Err(why) = BUILDS[usize::from(ablations)].get_or_init(|| build(output_dir, ablations)) {
        panic!("cannot build the programs under test (TEST_PROGRAMS=DIR selects prebuilt ones): {why}");
    }
}

fn build(output_dir: &Path, ablations: bool) -> Result<(), String> {
    let (target_dir, profile) =
        output_dir.parent().zip(output_dir.file_name()).ok_or("no target directory")?;
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    // A test runs this example. Selecting it also makes Cargo unify features as `cargo test --workspace` does, and
    // reuse that build.
    cargo.args(["build", "--workspace", "--example=leader_election", "--target-dir"]).arg(target_dir);
    if profile != "debug" {
        cargo.arg("--profile").arg(profile);
    }
    if ablations {
        cargo.args(["--bin", ABLATIONS, "--features=headwater-server/ablations"]);
        // The feature makes Cargo compile these crates again, and one short test does not repay optimizing them.
        for package in ["headwater-ro-node", "headwater-rw-node"] {
            cargo.arg(format!("--config=profile.dev.package.{package}.opt-level=0"));
        }
    } else {
        cargo.args(["--bin=rw-node", "--bin=ro-node", "--bin=headwater", "--bin", TEST_APPLICATION]);
        cargo.arg("--bin=released-program");
    }
    if cfg!(feature = "verbs") {
        cargo.arg("--features=verbs");
    }
    // Cargo set these for the test. Some build scripts watch them, and would rerun.
    for (variable, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"]
            .iter()
            .any(|prefix| variable.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(variable);
        }
    }
    let output = cargo.output().map_err(|error| format!("cannot run cargo: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_build_programs() {
        let this_test = env::current_exe().unwrap();
        assert_eq!(test_output_dir(&this_test), this_test.ancestors().nth(5));
        for other in [
            "/usr/bin/headwater",
            "/opt/build/a/b/out/headwater",
            "/opt/build/a/b/out/headwater-cli",
            "/opt/headwater-2",
        ] {
            assert_eq!(test_output_dir(Path::new(other)), None, "{other}");
        }
    }
}
