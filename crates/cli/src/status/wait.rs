//! `status --wait`: waits for a cluster that is starting or recovering.

use std::time::{Duration, Instant};

use headwater_client::{ClientError, ReadFrom};

use super::Report;
use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Prints the first status without problems, or else the last one within `limit`.
pub(super) async fn until_healthy(
    out: Output,
    cluster: &ClusterArgs,
    limit: Duration,
) -> Result<Exit, Failure> {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() >= limit;
        // A new client each time: no node may be listening yet, or the cluster may not have its id.
        match cluster.client(ReadFrom::Replicas).await {
            Ok(client) => {
                let report = Report::of(client.status().await);
                let is_healthy = report.any_known() && report.problems.is_empty();
                if is_healthy || is_last {
                    let exit = if is_healthy { Exit::Done } else { Exit::Failed };
                    return Ok(out.outcome(exit, &report, || report.people(out)));
                }
            }
            Err(failure) if is_last || is_permanent(&failure) => return Err(failure),
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_permanent(failure: &Failure) -> bool {
    matches!(failure, Failure::Client { source: ClientError::NotAdmitted { .. }, .. })
}
