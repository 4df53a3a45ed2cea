//! Reads the states of many shards at one LSN (R7).

use headwater_protocol::limits::HEADS_BYTES_MAX;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, ShardName};
use headwater_shard_log::ShardLog;

use crate::Reply;

pub(super) fn heads(log: &ShardLog, shards: &[ShardName], with_data: bool, barrier: Reflects) -> Reply {
    let (snapshot, mut bytes) = (log.snapshot(), 0);
    let mut wants_data = |size: usize| {
        bytes += size;
        with_data
    };
    let shards = shards.iter().map(|shard| snapshot.info(shard, &mut wants_data)).collect();
    if with_data && bytes > HEADS_BYTES_MAX {
        let why =
            format!("the heads have {bytes} bytes, but the limit is {HEADS_BYTES_MAX}; read fewer shards");
        return Error::InvalidArgument(why).into();
    }
    Reply::Heads { shards, reflects: Reflects { lsn: barrier.lsn.max(snapshot.lsn()), ..barrier } }
}

pub(super) fn list(
    log: &ShardLog,
    prefix: &str,
    after: &str,
    limit: u32,
    with_deleted: bool,
    barrier: Reflects,
) -> Reply {
    let snapshot = log.snapshot();
    let (names, more) = snapshot.names(prefix, Some(after), limit, with_deleted);
    let shards = names.iter().filter_map(|name| snapshot.info(name, |_| false)).collect();
    Reply::List { shards, more, reflects: Reflects { lsn: barrier.lsn.max(snapshot.lsn()), ..barrier } }
}
