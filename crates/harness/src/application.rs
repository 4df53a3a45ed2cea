//! Test applications that hold an embedded replica.
//!
//! An application (`tests/src/application.rs`) serves the client protocol's reads from its replica. So a [`Node`] can
//! stand for it, and the history has one clock and survives a kill. [`Load::application_readers`] adds its clients.

mod processes;

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::ClientError;
use headwater_protocol::Consistency;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub use self::processes::Applications;
use crate::cluster::{Node, TEST_APPLICATION};
use crate::history::Connection;
use crate::load::Load;
use crate::wait::PATIENCE;

/// The application's program. It is built for tests, and not shipped.
pub const PROGRAM: &str = TEST_APPLICATION;
const LOCAL_READS: usize = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// An application's response to a status request. The counters restart with the process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ApplicationStatus {
    /// The reads that the replica has served.
    pub local_reads: u64,
    /// The reads that it has sent to a node.
    pub remote_reads: u64,
    /// Whether it holds a read lease.
    pub holds_lease: bool,
    /// Why it is not serving.
    pub problem: Option<String>,
}

/// Waits until the replica itself has served 30 strong reads of the load's shards. Fails after [`PATIENCE`].
pub async fn until_local(application: &Node, load: &Load) -> Result<ApplicationStatus, String> {
    let (began, mut served) = (Instant::now(), 0);
    loop {
        let statuses = async {
            let connection = application.open(PATIENCE).await?;
            let before = status(&connection).await?;
            read_heads(&connection, load).await?;
            Ok::<_, ClientError>((before, status(&connection).await?))
        };
        match statuses.await {
            Ok((before, after)) if after.remote_reads == before.remote_reads => {
                served += load.shards().len();
                if served >= LOCAL_READS {
                    return Ok(after);
                }
            }
            last if began.elapsed() > PATIENCE => {
                return Err(format!(
                    "{} did not read locally within {PATIENCE:?}: {last:?}",
                    application.name()
                ));
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Sends strong reads to a frozen application, and then resumes it. The reads race with the replica's recovery.
pub async fn resume_with_reads(connection: &Connection, load: &Load, resume: impl FnOnce()) {
    let resumed = async {
        sleep(POLL_INTERVAL).await;
        resume();
    };
    // A read may fail. The history checks every response.
    let _ = tokio::join!(read_heads(connection, load), resumed);
}

async fn read_heads(connection: &Connection, load: &Load) -> Result<(), ClientError> {
    let reads = load.shards().iter().map(|shard| connection.head(shard, Consistency::Strong, PATIENCE));
    join_all(reads).await.into_iter().try_for_each(|read| read.map(drop))
}

async fn status(connection: &Connection) -> Result<ApplicationStatus, ClientError> {
    match connection.call(Request::Status, PATIENCE).await? {
        Response::Status(json) => Ok(serde_json::from_slice(&json).expect("the status is an application's")),
        other => panic!("expected a status, got {other:?}"),
    }
}
