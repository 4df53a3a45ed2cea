//! Runs a suite's verbs cases in `scripts/soft-roce`, and runs perftest.

use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs, io};

use benches::system::program;
use serde_json::{Value, json};

use crate::engine::Run;
use crate::{Result, raw};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Runs this program with `args` in the virtual machine, and records its samples.
pub(crate) fn delegate(run: &mut Run, args: &[&str], decode: raw::Decode) -> Result {
    // The guest always sees its working directory, but not the rest of the host's temporary directory.
    let dir = tempfile::tempdir()?;
    fs::copy(env::current_exe()?, dir.path().join("runner"))?;
    for name in ["rw-node", "ro-node"] {
        fs::copy(program(None, name)?, dir.path().join(name))?;
    }
    let guest = r#"./runner "$@" --raw "$OUT/raw.jsonl" >/dev/null"#;
    let mut command = Command::new(Path::new(ROOT).join("scripts/soft-roce"));
    command.args(["--timeout", "3600", "--out", "out", "--", "sh", "-c", guest, "sh"]).args(args);
    let status = command.current_dir(&dir).env_remove("TEST_PROGRAMS").stdout(io::stderr()).status()?;
    let recorded = raw::read(&dir.path().join("out/host0/raw.jsonl"), decode)
        .and_then(|results| results.0.into_iter().try_for_each(|sample| run.record(sample)));
    if !status.success() {
        return Err(format!("scripts/soft-roce failed ({status}); see --help to leave out verbs").into());
    }
    recorded
}

pub(crate) fn ib_read_lat() -> Result<Value> {
    let output = Command::new(Path::new(ROOT).join("scripts/internal/soft-roce/perftest"))
        .args(["ib_read_lat", "-s", "8", "-n", "1000"])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|e| format!("cannot run ib_read_lat: {e}"))?;
    let row = String::from_utf8_lossy(&output.stdout);
    let columns: Vec<f64> = row.split_whitespace().map_while(|column| column.parse().ok()).collect();
    let [_bytes, _count, _min, _max, p50_us, mean_us, _deviation, p99_us, ..] = columns[..] else {
        return Err(format!("unexpected output from ib_read_lat ({}): {row:?}", output.status).into());
    };
    Ok(json!({ "reads": { "p50_us": p50_us, "p99_us": p99_us, "per_s": 1e6 / mean_us } }))
}
