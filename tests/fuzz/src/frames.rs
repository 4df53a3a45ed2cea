//! A client's connection: what a node reads from it, and what the client does.

use std::fmt::Debug;

use bytes::{Buf, BytesMut};
use headwater_protocol::frame::{Frame, Outgoing, VERSIONS, oversized, read_opening, split};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) fn run(input: &[u8]) {
    if let Some(opening) = input.first_chunk() {
        let (_, theirs) = read_opening(opening);
        VERSIONS.common(theirs);
    }
    oversized(input, 1 << 20);
    let mut bytes = BytesMut::from(input);
    while let Ok(Some(frame)) = split(&mut bytes, FRAME_BYTES_MAX) {
        request(&frame);
        response(&frame);
    }
}

/// What is read has an encoding that says the same.
fn request(frame: &Frame) {
    let Ok(request) = RequestFrame::decode(frame.kind, frame.id, frame.body.clone()) else { return };
    if let Request::Order(json) = &request.request {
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
