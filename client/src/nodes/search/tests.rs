use bytes::Bytes;
use headwater_protocol::request_id::WriteAttempt;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, Epoch};
use uuid::Uuid;

use crate::operation::message::Message;
use crate::scripted::{LONG, Listener, Node, Reply, committed, head, ro_of, rw, seqno, shard};
use crate::{Client, ClientError, Lsn};

const CLUSTER: Uuid = Uuid::from_u128(1);

fn in_epoch(epoch: u64, status: NodeStatus) -> NodeStatus {
    NodeStatus { cluster_id: Some(CLUSTER), epoch: Epoch::new(epoch), ..status }
}

async fn successor() -> Node {
    Node::start(in_epoch(2, rw(&[])), |_, request| {
        Reply::Respond(if request.is_write() { committed(0, 8) } else { head(0, 8) })
    })
    .await
}

/// A client that takes the first address for the RW's.
fn client(addresses: impl IntoIterator<Item = String>) -> Client {
    Client::of_known(addresses.into_iter().collect(), CLUSTER, Default::default()).with_deadline(LONG)
}

async fn write(client: &Client) -> Result<Lsn, ClientError> {
    client.begin(&shard(), seqno(0), Bytes::new()).await
}

#[tokio::test]
async fn requests_leave_a_silent_rw_once_an_ro_knows_its_successor() {
    let (old, new) = (Node::start(in_epoch(1, rw(&[])), |_, _| Reply::Hang).await, successor().await);
    let mut status = in_epoch(2, ro_of(&new.address()));
    status.upstream.as_mut().unwrap().connected = true;
    let ro = Node::start(status, |_, _| Reply::Hang).await;
    let (client, shard) = (client([old.address(), ro.address()]), shard());
    let (written, read) = tokio::join!(write(&client), client.head(&shard, Consistency::Strong));
    written.unwrap();
    read.unwrap();
    let first = &old.attempts()[0];
    assert_eq!(new.attempts(), [WriteAttempt { is_retry: true, ..first.clone() }]);
    write(&client).await.unwrap();
}

#[tokio::test]
async fn a_write_finds_the_rw_although_no_survey_ends() {
    let (frozen, new) = (Listener::with_handshake(|peer| peer.hang()).await, successor().await);
    let client = client([frozen.address.clone(), new.address()]);
    let _survey = client.nodes().survey_lock.lock().await;
    write(&client).await.unwrap();
}

#[tokio::test]
async fn a_write_for_one_epoch_is_not_sent_to_another() {
    let new = successor().await;
    let client = client([new.address()]);
    assert_eq!(write(&client.in_epoch(Epoch::new(1))).await.unwrap_err().code(), "not-writable");
    assert!(new.seen().is_empty());
    write(&client.in_epoch(Epoch::new(2))).await.unwrap();
}
