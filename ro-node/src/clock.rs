//! Stores the RW's trusted time, by which this node judges its own clock if it is promoted (T5).

use std::sync::Arc;

use headwater_node::Reply;
use headwater_protocol::Error;
use headwater_protocol::clock::ClockRecord;
use headwater_wal::{DataDir, now_ms};

/// Responds with the record that this node now has.
pub(crate) async fn store(dir: Option<Arc<DataDir>>, shared: ClockRecord) -> Reply {
    let wall_ms = now_ms();
    let write = move || {
        let dir = dir.ok_or("this node has no data directory")?;
        let record = dir.clock().unwrap_or_default().following(&shared, wall_ms);
        dir.set_clock(&record).map_err(|error| error.to_string())?;
        serde_json::to_vec(&record).map_err(|error| error.to_string())
    };
    match tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(json) => Reply::Acknowledged(json.into()),
        Err(why) => Reply::Error(Error::InvalidArgument(format!("cannot store the trusted time: {why}"))),
    }
}
