mod file_system;
mod machine;
mod measure;
mod nodes;
mod rdma;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Output, Verdict};

/// Arguments of `doctor`.
#[derive(Args, Debug)]
pub(crate) struct DoctorArgs {
    /// A node's current or future data directory; its file system and flush latency are checked
    #[arg(long, value_name = "DIR", default_value = ".")]
    data_dir: PathBuf,
}

/// One thing that was looked at.
#[derive(Serialize, Debug)]
struct Check {
    check: String,
    verdict: Verdict,
    found: String,
    /// What to do about it; empty if nothing.
    advice: String,
}

impl Check {
    fn ok(check: &str, found: String) -> Check {
        Check { check: check.into(), verdict: Verdict::Ok, found, advice: String::new() }
    }

    fn warn(check: &str, found: String, advice: &str) -> Check {
        Check { check: check.into(), verdict: Verdict::Warn, found, advice: advice.into() }
    }

    fn fail(check: &str, found: String, advice: &str) -> Check {
        Check { check: check.into(), verdict: Verdict::Fail, found, advice: advice.into() }
    }

    /// Good if `is_good`, else a warning with that advice.
    fn good_if(is_good: bool, check: &str, found: String, advice: &str) -> Check {
        if is_good { Check::ok(check, found) } else { Check::warn(check, found, advice) }
    }
}

#[derive(Serialize, Debug)]
struct Report {
    worst: Verdict,
    checks: Vec<Check>,
}

/// Checks this machine, and the cluster of the named nodes or of the local node.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: DoctorArgs) -> Result<Exit, Failure> {
    let (nodes, identity, deadline) = (cluster.nodes_if_any()?, cluster.identity()?, cluster.deadline()?);
    let mut checks = machine::checks();
    checks.extend(rdma::checks());
    checks.push(file_system::copy_on_write(&args.data_dir));
    checks.extend(file_system::creation_times(&args.data_dir));
    // Before any traffic of its own: both measure what others would notice.
    let measured =
        tokio::task::spawn_blocking(move || [measure::fdatasync(&args.data_dir), measure::loopback()]);
    checks.extend(measured.await.map_err(|e| Failure::Failed(format!("a measurement failed: {e}")))?);
    checks.extend(if nodes.is_empty() {
        nodes::local_checks(cluster.nodes()?, identity, deadline).await?
    } else {
        nodes::checks(nodes, identity, deadline).await?
    });
    let worst = checks.iter().map(|check| check.verdict).max().unwrap_or(Verdict::Ok);
    let report = Report { worst, checks };
    out.emit(&report, || report.people(out))?;
    Ok(if worst == Verdict::Fail { Exit::Failed } else { Exit::Done })
}

impl Report {
    fn people(&self, out: Output) -> String {
        let mut table = out.table(["", "check", "result", "advice"], &[]);
        for check in &self.checks {
            let word = match check.verdict {
                Verdict::Ok => "ok",
                Verdict::Warn => "warn",
                Verdict::Fail => "fail",
            };
            let verdict = out.verdict(check.verdict, word);
            table.add_row([verdict, (&check.check).into(), (&check.found).into(), (&check.advice).into()]);
        }
        table.to_string()
    }
}
