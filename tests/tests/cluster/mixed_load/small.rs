//! The clients whose small requests must all succeed.

use std::time::Duration;

use headwater_tests::batch::{Batch, BatchClient, COMMITTED, Endpoint, Pauses};
use headwater_tests::cluster::PATIENCE;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Target;

const PAUSE: Duration = Duration::from_millis(20);

/// Appends to its own shard, and reads each entry back from both nodes.
pub(super) struct Client {
    endpoint: Endpoint,
    rw: BatchClient,
    ro: BatchClient,
}

async fn assert_response(connection: &mut BatchClient, batch: &Batch, expected: &[&str], what: &str) {
    let mut items = Vec::new();
    let response =
        connection.run(batch, Pauses::default(), |item| items.push(item.escape_ascii().to_string()));
    match timeout(PATIENCE, response).await {
        Ok(Ok(())) => assert_eq!(items, expected, "{:?} {what}", batch.endpoint()),
        failed => panic!("{:?} {what}: {failed:?}", batch.endpoint()),
    }
}

impl Client {
    pub(super) async fn connect(endpoint: Endpoint, [rw, ro]: &[Target; 2]) -> Client {
        Client { endpoint, rw: rw.connect(endpoint).await.unwrap(), ro: ro.connect(endpoint).await.unwrap() }
    }

    /// Runs until `stopped` is set. Panics on any error or stale read.
    pub(super) async fn run(mut self, stopped: watch::Receiver<bool>) {
        for seqno in (0..).map(|seqno: u64| seqno.to_string()) {
            let (write, written, read, head) = if self.endpoint == Endpoint::Sql {
                let insert = format!("INSERT INTO consensus VALUES ('small/sql', {seqno}, 'x')");
                let select = "SELECT sequence_number FROM consensus WHERE shard = 'small/sql' \
                    ORDER BY sequence_number DESC LIMIT 1";
                (Batch::query(insert), "INSERT 0 1", Batch::query(select), vec![&*seqno, "SELECT 1"])
            } else {
                let append = Batch::append([("small/native".into(), seqno.clone().into())]);
                (append, COMMITTED, Batch::head("small/native", 1), vec![&*seqno])
            };
            assert_response(&mut self.rw, &write, &[written], "write").await;
            assert_response(&mut self.ro, &read, &head, "read on the RO").await;
            assert_response(&mut self.rw, &read, &head, "read on the RW").await;
            if *stopped.borrow() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
