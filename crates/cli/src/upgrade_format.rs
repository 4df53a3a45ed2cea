//! `headwater upgrade-format`: moves the cluster to the newest log format.

use headwater_client::{FormatUpgrade, ReadFrom};
use serde_json::json;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

pub(crate) async fn run(out: Output, cluster: &ClusterArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    let FormatUpgrade { previous, format, .. } =
        client.upgrade_format().await.map_err(Failure::of("upgrading the log format"))?;
    Ok(out.outcome(Exit::Done, &json!({ "previous_format": previous, "format": format }), || {
        if previous == format {
            format!("the log already has format {format}")
        } else {
            format!("upgraded the log from format {previous} to {format}")
        }
    }))
}
