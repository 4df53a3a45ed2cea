//! A client that fills the memory quota, so that other clients' writes are refused, and then frees it.
//!
//! Its own writes are not recorded.

use std::time::Duration;

use headwater_client::{Client, ClientError};
use headwater_protocol::commit::Commit;
use headwater_protocol::{Error, ShardName};
use tokio::time::sleep;

use super::Context;
use crate::history::atomic::PREFIX;
use crate::load::ask_again;

/// The entry sizes, each of which is appended until the quota refuses it.
const SIZES: [usize; 3] = [7000, 500, 30];

pub(super) async fn run(mut context: Context, client: Client) {
    let shard = ShardName::new(&format!("{PREFIX}ballast")).expect("the name is valid");
    while !context.is_stopping() {
        sleep(Duration::from_millis(context.rng.u64(200..1000))).await;
        for bytes in SIZES {
            while !context.is_stopping() {
                let in_flight = context.writing.read().await;
                let result = append(&client, &shard, bytes).await;
                drop(in_flight);
                match result {
                    Ok(()) => {}
                    Err(error) if error.is_memory_quota() => break,
                    Err(error) => ask_again(&error).await,
                }
            }
        }
        sleep(Duration::from_millis(context.rng.u64(50..200))).await;
        while !context.must_give_up() {
            let in_flight = context.writing.read().await;
            let result = client.delete(&shard).await;
            drop(in_flight);
            match result {
                Ok(_) | Err(ClientError::Refused(Error::UnknownShard)) => break,
                Err(error) if error.is_memory_quota() => {
                    panic!("the quota refused a deletion: {error}")
                }
                Err(error) => ask_again(&error).await,
            }
        }
    }
}

async fn append(client: &Client, shard: &ShardName, bytes: usize) -> Result<(), ClientError> {
    match client.commit(&Commit::new().append(shard, vec![b'.'; bytes])).await {
        Err(error) if error.is_shard_deleted() => {
            client.recreate(shard, vec![b'.'; bytes].into()).await.map(drop)
        }
        result => result.map(drop),
    }
}
