//! Keeps the nodes' addresses and the latest epoch current.
//!
//! A link carries no member list, and the next RW may join after the handshake.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_client::{Client, ClientError};
use headwater_protocol::status::Role;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::OpenError;
use crate::shared::Shared;

/// The time between status requests while the RW is unavailable.
const TICK: Duration = Duration::from_secs(1);
/// The ticks between them otherwise.
const TICKS: u32 = 10;

/// Polls the nodes on the current runtime, until the result is dropped.
pub(crate) fn start(client: Client, shared: Arc<Shared>) -> watch::Receiver<Vec<String>> {
    let (sender, receiver) = watch::channel(Vec::new());
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = poll(&client, &shared, &sender) => {}
        }
    });
    receiver
}

/// Whether a request failed because no node responded.
pub(crate) fn is_silence(error: &ClientError) -> bool {
    error.is_transient() && !matches!(error, ClientError::Refused(_))
}

async fn poll(client: &Client, shared: &Shared, known: &watch::Sender<Vec<String>>) {
    for tick in (1..=TICKS).cycle() {
        sleep(TICK).await;
        let may_be_offline = shared.options.offline_reads
            && (shared.status().problem.is_some() || *shared.is_offline.borrow());
        if tick == TICKS
            || may_be_offline
            || matches!(*shared.failure.lock(), Some(OpenError::Unavailable(_)))
        {
            let reports = client.status().await;
            let are_silent = reports.iter().all(|(_, report)| report.as_ref().is_err_and(is_silence));
            shared.is_offline.send_replace(shared.options.offline_reads && are_silent);
            for report in
                reports.iter().flat_map(|(_, report)| report).filter(|report| report.role == Role::Rw)
            {
                shared.latest_epoch.fetch_max(report.epoch.get(), Ordering::Relaxed);
            }
            let mut addresses: Vec<_> = reports.into_iter().map(|(address, _)| address).collect();
            addresses.sort();
            if addresses != *known.borrow() {
                known.send_replace(addresses);
            }
        }
    }
}
