//! The JSON messages: the replication handshake, control commands and node status.

use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::replication::{ToRo, ToRw};
use headwater_protocol::status::NodeStatus;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::support::{fixture_lines, fixture_value};

/// Whether `new` equals `old` except for additional fields, which the release ignores.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (_, Value::Object(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| extends(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}

fn round_trip<M: Serialize + DeserializeOwned>(json: &str) {
    let encoded = serde_json::to_value(serde_json::from_str::<M>(json).expect(json)).unwrap();
    assert!(extends(&encoded, &serde_json::from_str(json).unwrap()), "{json} became {encoded}");
}

#[test]
fn every_message_decodes_and_encodes() {
    for line in ["messages.txt", "messages-4.txt"].into_iter().flat_map(fixture_lines) {
        let (name, json) = line.split_once(' ').unwrap();
        match name.split('/').next().unwrap() {
            "to-rw" => round_trip::<ToRw>(json),
            "to-ro" => round_trip::<ToRo>(json),
            "order" => round_trip::<Order>(json),
            "obeyed" => round_trip::<Obeyed>(json),
            "status" => round_trip::<NodeStatus>(json),
            "report" => round_trip::<NodeStatus>(json),
            "admin" => round_trip::<Order>(json),
            other => panic!("unknown message type {other}"),
        }
    }
}

#[test]
fn the_messages_of_db3af3b2_decode_and_encode() {
    let message = |name| fixture_value("messages-db3af3b2.txt", name);
    round_trip::<ToRw>(&message("to-rw/hello"));
    round_trip::<ToRo>(&message("to-ro/welcome"));
    round_trip::<Order>(&message("order/members"));
    round_trip::<NodeStatus>(&message("report/rw"));
    round_trip::<NodeStatus>(&message("report/ro"));
}

/// Covers the fields that `status.txt` cannot, because a healthy cluster leaves them out or null.
#[test]
fn a_report_with_every_optional_field_decodes_and_encodes() {
    round_trip::<NodeStatus>(&fixture_value("messages-3.txt", "report"));
}
