//! Encoded requests for the native or the SQL endpoint, and a client that sends them at any pace.
//!
//! Unlike a driver, the client neither retries, nor limits its requests in flight, nor reads ahead. It reduces the
//! responses of both protocols to *items*:
//!
//! | Response | Items |
//! | --- | --- |
//! | Head, scan, tail, watch | Each entry's data |
//! | Heads, listing, prefix watch | Each shard's name |
//! | Commit | [`COMMITTED`] |
//! | SQL | The first column of each row or `COPY` line, and each command tag |

mod client;

use bytes::{BufMut, Bytes, BytesMut};
use headwater_protocol::commit::Commit;
use headwater_protocol::limits::SCAN_BYTES_MAX;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::{Consistency, Seqno, ShardName};

pub use client::{BatchClient, BatchError, Pauses};

/// The item of a native commit that succeeded.
pub const COMMITTED: &str = "committed";

const STRONG: Consistency = Consistency::Strong;
const COPY_MESSAGE_BYTES: usize = 64 << 10;

/// A node's endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Endpoint {
    /// The native protocol.
    Native,
    /// The PostgreSQL protocol.
    Sql,
}

/// Requests that are sent without waiting for responses. Reads are strong, and have the node's default deadline.
#[derive(Clone, Debug)]
pub struct Batch {
    endpoint: Endpoint,
    bytes: Bytes,
    end: End,
}

/// When a batch is complete.
#[derive(Clone, Copy, Debug)]
enum End {
    /// After this number of native responses or `ReadyForQuery` messages.
    Responses(usize),
    /// After this number of items. Watches have no last response.
    Items(usize),
}

fn name(shard: &str) -> ShardName {
    ShardName::new(shard).expect("the shard name is valid")
}

/// Appends a PostgreSQL message.
fn put_message(out: &mut BytesMut, kind: u8, parts: &[&[u8]]) {
    out.put_u8(kind);
    out.put_u32(4 + parts.iter().map(|part| part.len() as u32).sum::<u32>());
    parts.iter().for_each(|part| out.put_slice(part));
}

impl Batch {
    /// The endpoint that it is encoded for.
    pub fn endpoint(&self) -> Endpoint {
        self.endpoint
    }

    fn native(requests: impl IntoIterator<Item = Request>) -> Batch {
        let (mut out, mut count) = (BytesMut::new(), 0);
        for request in requests {
            count += 1;
            RequestFrame::new(count as u64, 0, request).encode(&mut out);
        }
        Batch { endpoint: Endpoint::Native, bytes: out.freeze(), end: End::Responses(count) }
    }

    /// `count` reads of one shard's head.
    pub fn head(shard: &str, count: usize) -> Batch {
        Batch::native(vec![Request::Head { shard: name(shard), consistency: STRONG }; count])
    }

    /// One read of several heads, with their data.
    pub fn heads(shards: impl IntoIterator<Item = String>) -> Batch {
        let shards = shards.into_iter().map(|shard| name(&shard)).collect();
        Batch::native([Request::Heads { shards, with_data: true, consistency: STRONG }])
    }

    /// A scan of a shard's first `limit` entries.
    pub fn scan(shard: &str, limit: usize) -> Batch {
        let (shard, limit, bytes_max) = (name(shard), limit as u32, SCAN_BYTES_MAX);
        Batch::native([Request::Scan { shard, from: Seqno::ZERO, limit, bytes_max, consistency: STRONG }])
    }

    /// A read of a shard's last `limit` entries.
    pub fn tail(shard: &str, limit: usize) -> Batch {
        let (shard, limit) = (name(shard), limit as u32);
        Batch::native([Request::Tail { shard, limit, bytes_max: SCAN_BYTES_MAX, consistency: STRONG }])
    }

    /// The first page of a listing.
    pub fn list(prefix: &str, limit: usize) -> Batch {
        let (prefix, after, limit) = (prefix.into(), String::new(), limit as u32);
        Batch::native([Request::List { prefix, after, limit, with_deleted: false, consistency: STRONG }])
    }

    /// An atomic commit.
    pub fn commit(commit: Commit) -> Batch {
        Batch::native([Request::Commit { commit, mode: None }])
    }

    /// An atomic commit that appends each `(shard, data)`.
    pub fn append(entries: impl IntoIterator<Item = (String, Bytes)>) -> Batch {
        let append = |commit: Commit, (shard, data): (String, Bytes)| commit.append(&name(&shard), data);
        Batch::commit(entries.into_iter().fold(Commit::new(), append))
    }

    /// A watch of each shard from seqno 0, until they have delivered `entries` entries in all.
    pub fn watch(shards: impl IntoIterator<Item = String>, entries: usize) -> Batch {
        let watch = |shard: String| Request::Watch { shard: name(&shard), from: Seqno::ZERO };
        Batch { end: End::Items(entries), ..Batch::native(shards.into_iter().map(watch)) }
    }

    /// A prefix watch, until it has delivered the states of `shards` shards.
    pub fn watch_prefix(prefix: &str, shards: usize) -> Batch {
        Batch { end: End::Items(shards), ..Batch::native([Request::WatchPrefix { prefix: prefix.into() }]) }
    }

    /// Several prefix watches, until they have sent as many responses.
    pub fn watch_prefixes(prefixes: impl IntoIterator<Item = String>) -> Batch {
        Batch::native(prefixes.into_iter().map(|prefix| Request::WatchPrefix { prefix }))
    }

    fn sql(messages: BytesMut, responses: usize) -> Batch {
        Batch { endpoint: Endpoint::Sql, bytes: messages.freeze(), end: End::Responses(responses) }
    }

    /// One simple query, which may hold several statements.
    pub fn query(text: impl Into<String>) -> Batch {
        Batch::queries([text.into()])
    }

    /// Several simple queries.
    pub fn queries(texts: impl IntoIterator<Item = String>) -> Batch {
        let (mut out, mut count) = (BytesMut::new(), 0);
        for text in texts {
            count += 1;
            put_message(&mut out, b'Q', &[text.as_bytes(), b"\0"]);
        }
        Batch::sql(out, count)
    }

    /// `COPY consensus FROM STDIN`, with `lines` as its data.
    pub fn copy_in(lines: &str) -> Batch {
        let mut out = BytesMut::new();
        put_message(&mut out, b'Q', &[b"COPY consensus FROM STDIN\0"]);
        lines.as_bytes().chunks(COPY_MESSAGE_BYTES).for_each(|data| put_message(&mut out, b'd', &[data]));
        put_message(&mut out, b'c', &[]);
        Batch::sql(out, 1)
    }

    /// Prepares the statements, under the names `p0`, `p1` and so on.
    pub fn prepare(texts: impl IntoIterator<Item = String>) -> Batch {
        let mut out = BytesMut::new();
        for (number, text) in texts.into_iter().enumerate() {
            put_message(&mut out, b'P', &[format!("p{number}\0{text}\0").as_bytes(), &[0; 2]]);
        }
        put_message(&mut out, b'S', &[]);
        Batch::sql(out, 1)
    }

    /// Executes a statement of [`Batch::prepare`] that has no parameters.
    pub fn execute(number: usize) -> Batch {
        let mut out = BytesMut::new();
        put_message(&mut out, b'B', &[format!("\0p{number}\0").as_bytes(), &[0; 6]]);
        put_message(&mut out, b'E', &[&[0; 5]]);
        put_message(&mut out, b'S', &[]);
        Batch::sql(out, 1)
    }
}
