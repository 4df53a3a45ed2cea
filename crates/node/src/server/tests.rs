use bytes::BytesMut;
use headwater_protocol::frame::opening;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, ShardName};

use super::*;
use crate::Current;
use crate::session::tests::{Node, ask};

fn head() -> Request {
    Request::Head { shard: ShardName::new("s").unwrap(), consistency: Consistency::Eventual }
}

/// Else nobody could change the RW of a cluster that has too many clients.
#[tokio::test]
async fn who_sees_to_a_node_is_answered_while_clients_have_all_places() {
    let server = Server::bind("127.0.0.1:0").await.unwrap();
    let address = server.address();
    let serving = async move {
        let (node, common) = (Arc::new(Node::default()), Common::new("n", "127.0.0.1:0"));
        let places = Places::new(0, Current::default());
        let listener = server.listen().unwrap();
        listener.run(node, &common, places, Guard::default(), 1 << 10, Stop::default()).await;
    };
    tokio::spawn(serving);
    let mut client = loop {
        match TcpStream::connect(address).await {
            Ok(client) => break client,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    client.write_all(&opening(CLIENT)).await.unwrap();
    client.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
    let mut answers = BytesMut::new();
    for request in [Request::Status, Request::Order("{}".into())] {
        assert!(matches!(ask(&mut client, &mut answers, request).await, Response::Status(_)));
    }
    let refused = ask(&mut client, &mut answers, head()).await;
    assert!(matches!(refused, Response::Error(Error::Overloaded(_))), "{refused:?}");
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn only_an_admin_is_answered_then() {
    for (is_admin, request, is_answered) in [
        (true, Operation::Status, true),
        (false, Operation::Status, false),
        (true, Operation::WatchPrefix { prefix: String::new() }, false),
    ] {
        let leave = Stop::default();
        let attendance = Arc::new(Attendance {
            service: Arc::new(Node::default()),
            is_admin,
            calls: AtomicUsize::new(0),
            leave,
        });
        let now = std::time::Instant::now();
        let answer = attendance
            .handle(request, Origin::new(now, now, &crate::memory::Account::unbounded()))
            .reply()
            .await;
        assert_eq!(matches!(answer, crate::Reply::Status(_)), is_answered, "{answer:?}");
        assert_eq!(attendance.leave.is_stopped(), !is_answered);
    }
}
