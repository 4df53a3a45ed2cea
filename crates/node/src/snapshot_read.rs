//! The reads of protocol version 2: many heads, a listing with bounds, and a shard's last entries.
//!
//! Each first passes a [barrier](Query::barrier) at the requested consistency level, and then reads the state,
//! which is at least as new.

use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::limits::{
    HEADS_BYTES_MAX, HEADS_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, SHARDS_NAMES_MAX,
};
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::{Consistency, Entry, Error, Seqno, ShardName, v2};
use headwater_shard_log::{Bounds, Entries, ShardLog};

use crate::{Answer, AnswerV2, Query};

/// A read that is new in protocol version 2.
#[derive(Debug)]
pub struct SnapshotQuery(Read);

#[derive(Debug)]
enum Read {
    Heads { shards: Vec<ShardName>, with_data: bool },
    Tail { shard: ShardName, limit: u32, bytes_max: u32 },
    List { prefix: String, after: String, limit: u32, with_deleted: bool },
}

impl SnapshotQuery {
    /// Splits a read into its query and consistency level. Returns any other request as the error.
    pub fn of(request: v2::Request) -> Result<(SnapshotQuery, Consistency), v2::Request> {
        let (read, consistency) = match request {
            v2::Request::Heads { shards, with_data, consistency } => {
                (Read::Heads { shards, with_data }, consistency)
            }
            v2::Request::Tail { shard, limit, bytes_max, consistency } => {
                let (limit, bytes_max) = (limit.min(SCAN_ENTRIES_MAX), bytes_max.min(SCAN_BYTES_MAX));
                (Read::Tail { shard, limit, bytes_max }, consistency)
            }
            v2::Request::List { prefix, after, limit, with_deleted, consistency } => {
                (Read::List { prefix, after, limit: limit.min(SHARDS_NAMES_MAX), with_deleted }, consistency)
            }
            other => return Err(other),
        };
        Ok((SnapshotQuery(read), consistency))
    }

    /// Executes the query on `log`, once `serve` has served the barrier that it is given.
    pub fn answer(self, log: &Arc<ShardLog>, serve: impl FnOnce(Query) -> Answer) -> AnswerV2 {
        if matches!(&self.0, Read::Heads { shards, .. } if shards.len() > HEADS_MAX) {
            let why = format!("a read of heads exceeds the limit of {HEADS_MAX} shards");
            return AnswerV2::Now(Error::InvalidArgument(why).into());
        }
        let (log, loads) = (log.clone(), log.loads());
        AnswerV2::after(serve(Query::barrier()), move |barrier| {
            let Response::Shards { reflects, .. } = barrier else { unreachable!("a barrier is a listing") };
            let response = self.read(&log, reflects);
            if log.loads() == loads { response } else { loading(reflects.lsn).into() }
        })
    }

    /// `log` must contain every record up to `barrier`.
    fn read(self, log: &ShardLog, barrier: Reflects) -> v2::Response {
        let at = |lsn| Reflects { lsn: barrier.lsn.max(lsn), ..barrier };
        match self.0 {
            Read::Heads { shards, with_data } => {
                let (snapshot, mut bytes) = (log.snapshot(), 0);
                let mut wants_data = |size: usize| {
                    bytes += size;
                    with_data
                };
                let shards = shards.iter().map(|shard| snapshot.info(shard, &mut wants_data)).collect();
                if with_data && bytes > HEADS_BYTES_MAX {
                    let why = format!(
                        "the heads have {bytes} bytes, but the limit is {HEADS_BYTES_MAX}; read fewer shards"
                    );
                    return Error::InvalidArgument(why).into();
                }
                v2::Response::Heads { shards, reflects: at(snapshot.lsn()) }
            }
            Read::List { prefix, after, limit, with_deleted } => {
                let snapshot = log.snapshot();
                let (names, more) = snapshot.names(&prefix, Some(&after), limit, with_deleted);
                let shards = names.iter().filter_map(|name| snapshot.info(name, |_| false)).collect();
                v2::Response::List { shards, more, reflects: at(snapshot.lsn()) }
            }
            Read::Tail { shard, limit, bytes_max } => {
                let read = |bounds: Bounds, all: Entries<'_>| (tail(bounds, all, limit, bytes_max), bounds);
                let (entries, more, lsn) = match log.visit(shard.as_str(), Seqno::ZERO, read) {
                    Some((entries, bounds)) => {
                        let more = entries.first().is_none_or(|first| first.seqno > bounds.lo);
                        (entries, more, bounds.lsn)
                    }
                    None => (Vec::new(), false, log.deleted()),
                };
                Response::Scan { entries, more, reflects: at(lsn) }.into()
            }
        }
    }
}

/// The last entries within both limits, ascending. The head is included whatever its size.
fn tail(bounds: Bounds, all: Entries<'_>, limit: u32, bytes_max: u32) -> Vec<Entry> {
    let seqnos = (0..=bounds.head.get()).rev().filter_map(|seqno| Seqno::new(seqno).ok());
    let mut bytes = 0;
    let fits = |(seqno, data): &(Seqno, &Bytes)| {
        bytes += data.len();
        bytes <= bytes_max as usize || *seqno == bounds.head
    };
    let newest_first = seqnos.zip(all.rev()).take(limit as usize).take_while(fits);
    let mut entries: Vec<Entry> =
        newest_first.map(|(seqno, data)| Entry { seqno, data: data.clone() }).collect();
    entries.reverse();
    entries
}

/// The error of a read that needs one LSN, while a checkpoint leaves the shards at different ones (R7).
pub(crate) fn loading(applied: headwater_protocol::Lsn) -> Error {
    Error::ReplicaBehind { applied, why: "it is catching up from a checkpoint".into() }
}
