//! A client that repeats each idempotent append until it succeeds, and sometimes once more.

use std::time::Duration;

use bytes::Bytes;
use headwater_client::Client;
use headwater_protocol::ShardName;

use super::Context;
use crate::history::atomic::{APPENDED, PREFIX, What};
use crate::load::{ask_again, rest};

pub(super) async fn run(mut context: Context, client: Client, number: usize, pace: Duration) {
    let producer = ShardName::new(&format!("{PREFIX}producer/{number}")).expect("the name is valid");
    let shard = ShardName::new(APPENDED).expect("the name is valid");
    let (mut sequence, mut is_repetition) = (0, false);
    while !context.is_stopping() {
        let data = Bytes::from(format!("{number}/{sequence}"));
        let write = context.recorder.begin_write();
        let appended = loop {
            let in_flight = context.writing.read().await;
            let result = client.append_once(&producer, sequence, &shard, data.clone()).await;
            drop(in_flight);
            match result {
                Ok(appended) => break appended,
                Err(_) if context.must_give_up() => return,
                Err(error) => ask_again(&error).await,
            }
        };
        let was_unknown = appended.repeated && !is_repetition;
        context.recorder.end_write(write, What::Append { data, seqno: appended.seqno, was_unknown });
        is_repetition = context.rng.u32(..5) == 0;
        sequence += u64::from(!is_repetition);
        rest(pace).await;
    }
}
