//! The frames of a client connection, as the node and the client decode them.

use std::fmt::Debug;

use bytes::{Buf, BytesMut};
use headwater_protocol::frame::{Frame, Outgoing, VERSIONS, oversized, read_opening, split};
use headwater_protocol::limits::{
    COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX, ENTRY_BYTES_MAX, FRAME_BYTES_MAX, HEADS_MAX,
};
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Every frame in these must decode. Feed positions have checksums, which no mutation would get right.
const VALID_SEEDS: [&[u8]; 5] = [
    include_bytes!("../corpus/frames/request-ids"),
    include_bytes!("../corpus/frames/feed-requests"),
    include_bytes!("../corpus/frames/feed-responses"),
    include_bytes!("../corpus/frames/retention-requests"),
    include_bytes!("../corpus/frames/retention-responses"),
];

pub(crate) fn run(input: &[u8]) {
    if let Some(opening) = input.first_chunk() {
        let (_, theirs) = read_opening(opening);
        VERSIONS.common(theirs);
    }
    oversized(input, 1 << 20);
    let is_valid_seed = VALID_SEEDS.contains(&input);
    let mut bytes = BytesMut::from(input);
    while let Ok(Some(frame)) = split(&mut bytes, FRAME_BYTES_MAX) {
        request(&frame);
        response(&frame);
        any_request(&frame);
        any_response(&frame);
        assert!(!is_valid_seed || is_valid(frame), "a seed does not reach the end of its decoder");
    }
}

fn is_valid(Frame { kind, id, body }: Frame) -> bool {
    RequestFrame::decode(kind, id, body.clone()).is_ok() || Response::decode(kind, body).is_ok()
}

/// What is read has an encoding that says the same.
fn request(frame: &Frame) {
    let Ok(request) = RequestFrame::decode(frame.kind, frame.id, frame.body.clone()) else { return };
    if let Request::Order(json) = &request.request {
        read_json::<Order>(json);
        read_json::<Order>(json);
    }
    let mut encoded = BytesMut::new();
    request.encode(&mut encoded);
    let again = whole(encoded);
    assert_eq!(RequestFrame::decode(again.kind, again.id, again.body), Ok(request));
}

fn response(frame: &Frame) {
    let Ok(response) = Response::decode(frame.kind, frame.body.clone()) else { return };
    match &response {
        Response::Status(json) => read_json::<NodeStatus>(json),
        Response::Obeyed(json) => read_json::<Obeyed>(json),
        _ => {}
    }
    let mut out = Outgoing::default();
    response.encode(frame.id, &mut out);
    let again = whole(BytesMut::from(&out.copy_to_bytes(out.remaining())[..]));
    assert_eq!(Response::decode(again.kind, again.body), Ok(response));
}

/// A new request has exactly one encoding, unless the decoder stopped one item past a limit.
fn any_request(frame: &Frame) {
    let decoded = RequestFrame::decode(frame.kind, frame.id, frame.body.clone());
    let Ok(request) = decoded else { return };
    let is_cut = |items: usize, max: usize| {
        assert!(items <= max + 1, "{items} items were decoded");
        items > max
    };
    let plain = if let Request::WithId(parts) = &request.request { &parts.1 } else { &request.request };
    let plain = if let Request::WithMeta(plain) = plain { plain } else { plain };
    let is_cut = match plain {
        Request::WithMeta(_) | Request::WithId(_) => panic!("a nested request was decoded"),
        Request::Commit { commit, .. } => {
            let is_cut = is_cut(commit.conditions.len(), COMMIT_CONDITIONS_MAX)
                | is_cut(commit.operations.len(), COMMIT_OPERATIONS_MAX);
            assert!(commit.check(ENTRY_BYTES_MAX).is_err() || !is_cut, "a part of a commit is accepted");
            is_cut
        }
        Request::Heads { shards, .. } => is_cut(shards.len(), HEADS_MAX),
        _ => false,
    };
    let mut encoded = BytesMut::new();
    request.encode(&mut encoded);
    assert!(is_cut || whole(encoded) == *frame, "the request has another encoding");
}

fn any_response(frame: &Frame) {
    let Ok(response) = Response::decode(frame.kind, frame.body.clone()) else { return };
    let mut out = Outgoing::default();
    response.encode(frame.id, &mut out);
    let again = whole(BytesMut::from(&out.copy_to_bytes(out.remaining())[..]));
    if matches!(response, Response::WithMeta(..) | Response::Feed { .. } | Response::Retention { .. }) {
        assert_eq!(again, *frame, "the response has another encoding");
    }
    assert_eq!(Response::decode(again.kind, again.body), Ok(response));
}

fn whole(mut encoded: BytesMut) -> Frame {
    let frame = split(&mut encoded, FRAME_BYTES_MAX).ok().flatten().expect("what was encoded is a frame");
    assert!(encoded.is_empty(), "{} bytes follow it", encoded.len());
    frame
}

/// The same for JSON.
pub(crate) fn read_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(json: &[u8]) {
    let Ok(value) = serde_json::from_slice::<T>(json) else { return };
    let again = serde_json::to_vec(&value).expect("what was read can be written");
    assert_eq!(serde_json::from_slice::<T>(&again).ok(), Some(value));
}
