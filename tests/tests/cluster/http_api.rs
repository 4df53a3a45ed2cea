//! The HTTP API. `security/http_api.rs` and `memory/http_api.rs` test its users and its memory.

mod connections;
mod faults;
mod keys;
mod operations;
mod streams;

use std::time::Duration;

use futures_util::future::join_all;
use headwater_tests::cluster::{Cluster, eventually};
use headwater_tests::kit::flags::API;
use headwater_tests::promotion::hand_over;
use serde_json::{Value, json};

/// An RW and `ros` ROs, all with the API and these flags.
async fn cluster(flags: &[(&'static str, &str)], ros: usize) -> Cluster {
    Cluster::start_of_equals(&[&API, flags].concat(), &vec!["tcp"; ros]).await
}

/// One field of each item in a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}
