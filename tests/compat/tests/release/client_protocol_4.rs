//! The bytes that client protocol 4 adds.

use std::time::Duration;

use headwater_client::{FeedStart, RetentionPolicy};
use headwater_protocol::commit::Outcome;
use headwater_protocol::forwarding::{Author, Hop};
use headwater_protocol::request::Request;
use headwater_protocol::request_id::{RequestId, WriteAttempt};
use headwater_protocol::response::Response;
use headwater_protocol::shard_write::{Action, Precondition, ShardWrite};
use headwater_protocol::{CommitMode, Consistency, Lsn};
use headwater_tests::kit::{seqno, shard};

use crate::client_protocol_2::{assert_request, assert_response};

const FILE: &str = "client-frames-4.txt";
const LSN: Lsn = Lsn::new(64);

fn write(action: Action, precondition: Option<Precondition>) -> Request {
    let mut write = ShardWrite::new(&shard("s"), action);
    write.precondition = precondition.map(Box::new);
    Request::WriteShard { write, mode: Some(CommitMode::Flushed(2)) }
}

fn with_id(id: RequestId, retried_since: Option<Lsn>) -> Request {
    let mut attempt = WriteAttempt::first(id);
    attempt.since = retried_since;
    attempt.is_retry = retried_since.is_some();
    Request::WithId(Box::new((attempt, write(Action::Delete, None))))
}

fn forwarded(hop: Hop) -> Request {
    Request::Forwarded(Box::new((hop, Request::LogEnd)))
}

#[test]
fn requests() {
    let consistency = Consistency::Strong;
    let policy = RetentionPolicy::new("p").with_tombstone_age(Duration::from_secs(1));
    for (name, request) in [
        ("append", write(Action::Append("x".into()), None)),
        ("put", write(Action::Put("x".into()), Some(Precondition::Absent))),
        ("truncate", write(Action::Truncate(seqno(3)), Some(Precondition::Exists))),
        ("delete", write(Action::Delete, Some(Precondition::HeadIn(vec![seqno(3)])))),
        ("recreate", write(Action::Recreate("x".into()), None)),
        ("generated-id", with_id(RequestId::Generated(9), Some(LSN))),
        ("chosen-id", with_id(RequestId::Chosen { text: "r".into(), user: None }, None)),
        ("forwarded-id", with_id(RequestId::Chosen { text: "r".into(), user: Some("u".into()) }, None)),
        ("producer", with_id(RequestId::Producer { shard: shard("p"), sequence: seqno(3) }, None)),
        ("log-end", Request::LogEnd),
        ("view-heads", Request::View { prefix: "p".into(), start: None, consistency }),
        (
            "view-feed",
            Request::View { prefix: "p".into(), start: Some(FeedStart::Beginning.into()), consistency },
        ),
        ("sync", Request::Sync { consistency, floor: LSN }),
        ("tombstone-age", Request::SetRetention { policy: policy.into(), mode: None }),
        ("to-any-node", forwarded(Hop::ToAnyNode)),
        ("to-rw", forwarded(Hop::ToRw(Author { user: "u".into(), is_sql: true }))),
    ] {
        assert_request(FILE, name, request);
    }
}

#[test]
fn responses() {
    let response = Response::Commit(Outcome::Committed { lsn: LSN, effects: vec![] }).into();
    assert_response(FILE, "recorded", Response::Recorded { repeated: true, response });
    assert_response(FILE, "mark", Response::Mark { lsn: LSN, synced: true });
}
