//! Runs the verbs link's share of the benchmark in `scripts/soft-roce`, and runs perftest.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use benches::system::Failure;

use crate::matrix::Link;
use crate::pair::program;
use crate::plan::Plan;
use crate::results::{Latency, Sample};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Runs this program in the virtual machine, and appends its results to `raw`.
pub(crate) fn in_soft_roce(plan: &Plan, raw: &mut File) -> Result<(), Failure> {
    let failed = |e: io::Error| format!("cannot run in scripts/soft-roce: {e}");
    let mut plan = plan.clone();
    plan.links = vec![Link::Verbs];
    let plan = serde_json::to_string(&plan).map_err(|e| e.to_string())?;
    // The guest always sees its working directory, but not the rest of the host's /tmp.
    let dir = tempfile::tempdir().map_err(failed)?;
    fs::copy(std::env::current_exe().map_err(failed)?, dir.path().join("read-latency")).map_err(failed)?;
    for name in ["rw-node", "ro-node"] {
        fs::copy(program(name)?, dir.path().join(name)).map_err(failed)?;
    }
    let guest = r#"./read-latency --guest "$0" --raw "$OUT/raw.jsonl""#;
    let status = Command::new(Path::new(ROOT).join("scripts/soft-roce"))
        .args(["--timeout", "3600", "--out", "out", "--", "sh", "-c", guest, &plan])
        .current_dir(&dir)
        .env_remove("TEST_PROGRAMS")
        .stdout(io::stderr())
        .status()
        .map_err(failed)?;
    let copied =
        File::open(dir.path().join("out/host0/raw.jsonl")).and_then(|mut lines| io::copy(&mut lines, raw));
    if !status.success() {
        return Err(format!("scripts/soft-roce failed ({status}); use --links to leave out verbs"));
    }
    copied.map(drop).map_err(failed)
}

pub(crate) fn ib_read_lat() -> Result<Sample, Failure> {
    let output = Command::new(Path::new(ROOT).join("scripts/soft-roce.d/perftest"))
        .args(["ib_read_lat", "-s", "8", "-n", "1000"])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|e| format!("cannot run ib_read_lat: {e}"))?;
    let row = String::from_utf8_lossy(&output.stdout);
    let columns: Vec<f64> = row.split_whitespace().map_while(|column| column.parse().ok()).collect();
    let [_bytes, _count, _min, _max, p50_us, mean_us, _deviation, p99_us, ..] = columns[..] else {
        return Err(format!("unexpected output from ib_read_lat ({}): {row:?}", output.status));
    };
    Ok(Sample { reads: Some(Latency { p50_us, p99_us, per_s: 1e6 / mean_us }), ..Sample::default() })
}
