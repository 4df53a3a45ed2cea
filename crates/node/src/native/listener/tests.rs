use bytes::BytesMut;
use headwater_protocol::frame::{CLIENT, OPENING_BYTES, opening};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Error, ShardName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::native::session::tests::{Node, round_trip};
use crate::{Current, Server};

fn head() -> Request {
    Request::Head { shard: ShardName::new("s").unwrap(), consistency: Consistency::Eventual }
}

/// Otherwise too many clients could prevent a promotion.
#[tokio::test]
async fn an_admin_is_served_while_clients_hold_all_permits() {
    let server = Server::bind("127.0.0.1:0").await.unwrap();
    let address = server.address();
    let listener = server.listen().unwrap();
    let serving = async move {
        let (node, common) = (Arc::new(Node::default()), Common::new("n", "127.0.0.1:0"));
        let permits = ConnectionPermits::new(0, Current::default());
        listener.run(node, &common, permits, Guard::default(), 1 << 10, Stop::default()).await;
    };
    tokio::spawn(serving);
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(&opening(CLIENT)).await.unwrap();
    client.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
    let mut responses = BytesMut::new();
    for request in [Request::Status, Request::Order("{}".into())] {
        assert!(matches!(round_trip(&mut client, &mut responses, request).await, Response::Status(_)));
    }
    let refused = round_trip(&mut client, &mut responses, head()).await;
    assert!(matches!(refused, Response::Error(Error::Overloaded(_))), "{refused:?}");
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);

    let mut idle = TcpStream::connect(address).await.unwrap();
    idle.write_all(&opening(CLIENT)).await.unwrap();
    assert_eq!(
        idle.read_to_end(&mut Vec::new()).await.unwrap(),
        OPENING_BYTES,
        "the node closes it when idle"
    );
}
