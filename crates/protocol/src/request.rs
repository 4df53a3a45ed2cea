//! Client requests.

mod peek;

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use crate::frame::{FRAME_FIXED_BYTES, put_frame_start};
use crate::wire::{Fields, put_name, put_optional_seqno, put_text};
use crate::{CommitMode, Consistency, Lsn, Malformed, Seqno, ShardName};
pub use peek::PeekedRead;

/// A request with its id and deadline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestFrame {
    /// Chosen by the client and echoed in the response; unique among a connection's requests in flight.
    pub id: u64,
    /// The timeout in ms from the request's arrival at the node; 0 selects the node's default.
    pub deadline_ms: u32,
    /// The operation.
    pub request: Request,
}

/// The shard operations and the administrative requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// The entry with the largest seqno.
    Head {
        /// The shard.
        shard: ShardName,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Entries with seqno ≥ `from`, ascending.
    Scan {
        /// The shard.
        shard: ShardName,
        /// Lowest seqno wanted.
        from: Seqno,
        /// The maximum number of entries.
        limit: u32,
        /// The maximum data size. The first entry is returned whatever its size.
        bytes_max: u32,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Names of shards, in order.
    Shards {
        /// The prefix of the names; empty for all.
        prefix: String,
        /// Names after this one; empty for the first page.
        after: String,
        /// The maximum number of names.
        limit: u32,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Appends `data` iff `expected` is the head, or the shard was never written and `expected` is none.
    CompareAndSet {
        /// The shard.
        shard: ShardName,
        /// The expected head.
        expected: Option<Seqno>,
        /// The new entry's bytes.
        data: Bytes,
        /// The commit mode; `None` selects the RW's default.
        commit: Option<CommitMode>,
    },
    /// The administrative first write at a given seqno, for a log that begins past 0. The shard must never have been written.
    Begin {
        /// The shard.
        shard: ShardName,
        /// The first entry's seqno.
        seqno: Seqno,
        /// The first entry's bytes.
        data: Bytes,
        /// The commit mode; `None` selects the RW's default.
        commit: Option<CommitMode>,
    },
    /// Removes entries below `cut`, never the head.
    Truncate {
        /// The shard.
        shard: ShardName,
        /// The new lowest seqno.
        cut: Seqno,
        /// The commit mode; `None` selects the RW's default.
        commit: Option<CommitMode>,
    },
    /// Every entry from `from` on, as each becomes visible, until [`Request::Unwatch`] or the connection ends.
    Watch {
        /// The shard.
        shard: ShardName,
        /// The first entry wanted.
        from: Seqno,
    },
    /// Ends a watch. The response, [`Response::WatchEnded`](crate::response::Response::WatchEnded), has the
    /// watch's request id.
    Unwatch {
        /// The watch's request id.
        watch: u64,
    },
    /// The node's status.
    Status,
    /// JSON of an [`Order`](crate::order::Order).
    Order(Bytes),
}

pub(crate) mod kind {
    pub(super) const HEAD: u8 = 1;
    pub(super) const SCAN: u8 = 2;
    pub(super) const SHARDS: u8 = 3;
    pub(super) const COMPARE_AND_SET: u8 = 4;
    pub(super) const BEGIN: u8 = 5;
    pub(super) const TRUNCATE: u8 = 6;
    pub(super) const WATCH: u8 = 7;
    pub(super) const UNWATCH: u8 = 8;
    pub(super) const STATUS: u8 = 9;
    pub(super) const ORDER: u8 = 10;
    /// The bit that requests entry metadata.
    pub(crate) const WITH_META: u8 = 64;
}

impl RequestFrame {
    /// Appends the frame to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let kind = match &self.request {
            Request::Head { .. } => kind::HEAD,
            Request::Scan { .. } => kind::SCAN,
            Request::Shards { .. } => kind::SHARDS,
            Request::CompareAndSet { .. } => kind::COMPARE_AND_SET,
            Request::Begin { .. } => kind::BEGIN,
            Request::Truncate { .. } => kind::TRUNCATE,
            Request::Watch { .. } => kind::WATCH,
            Request::Unwatch { .. } => kind::UNWATCH,
            Request::Status => kind::STATUS,
            Request::Order(_) => kind::ORDER,
        };
        let start = out.len();
        put_frame_start(out, kind, self.id, 0);
        out.put_u32_le(self.deadline_ms);
        match &self.request {
            Request::Head { shard, consistency } => {
                put_consistency(out, *consistency);
                put_name(out, shard);
            }
            Request::Scan { shard, from, limit, bytes_max, consistency } => {
                put_consistency(out, *consistency);
                put_name(out, shard);
                out.put_u64_le(from.get());
                out.put_u32_le(*limit);
                out.put_u32_le(*bytes_max);
            }
            Request::Shards { prefix, after, limit, consistency } => {
                put_consistency(out, *consistency);
                put_text(out, prefix);
                put_text(out, after);
                out.put_u32_le(*limit);
            }
            Request::CompareAndSet { shard, expected, data, commit } => {
                put_commit_mode(out, *commit);
                put_name(out, shard);
                put_optional_seqno(out, *expected);
                put_data(out, data);
            }
            Request::Begin { shard, seqno, data, commit } => {
                put_commit_mode(out, *commit);
                put_name(out, shard);
                out.put_u64_le(seqno.get());
                put_data(out, data);
            }
            Request::Truncate { shard, cut, commit } => {
                put_commit_mode(out, *commit);
                put_name(out, shard);
                out.put_u64_le(cut.get());
            }
            Request::Watch { shard, from } => {
                put_name(out, shard);
                out.put_u64_le(from.get());
            }
            Request::Unwatch { watch } => out.put_u64_le(*watch),
            Request::Status => {}
            Request::Order(json) => put_data(out, json),
        }
        let length = u32::try_from(out.len() - start - 4).expect("a request is bounded by FRAME_BYTES_MAX");
        debug_assert!(length as usize >= FRAME_FIXED_BYTES);
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// Reads the frame of that kind, id and body (see [`frame::split`](crate::frame::split)).
    pub fn decode(kind: u8, id: u64, body: Bytes) -> Result<RequestFrame, Malformed> {
        let mut f = Fields(body);
        let deadline_ms = f.u32()?;
        let request = match kind {
            kind::HEAD => {
                let consistency = consistency(&mut f)?;
                Request::Head { shard: f.name()?, consistency }
            }
            kind::SCAN => {
                let consistency = consistency(&mut f)?;
                Request::Scan {
                    shard: f.name()?,
                    from: f.seqno()?,
                    limit: f.u32()?,
                    bytes_max: f.u32()?,
                    consistency,
                }
            }
            kind::SHARDS => {
                let consistency = consistency(&mut f)?;
                Request::Shards { prefix: f.text()?, after: f.text()?, limit: f.u32()?, consistency }
            }
            kind::COMPARE_AND_SET => {
                let commit = commit_mode(&mut f)?;
                let (shard, expected, data) = (f.name()?, f.optional_seqno()?, own(&f.data()?));
                Request::CompareAndSet { shard, expected, data, commit }
            }
            kind::BEGIN => {
                let commit = commit_mode(&mut f)?;
                Request::Begin { shard: f.name()?, seqno: f.seqno()?, data: own(&f.data()?), commit }
            }
            kind::TRUNCATE => {
                let commit = commit_mode(&mut f)?;
                Request::Truncate { shard: f.name()?, cut: f.seqno()?, commit }
            }
            kind::WATCH => Request::Watch { shard: f.name()?, from: f.seqno()? },
            kind::UNWATCH => Request::Unwatch { watch: f.u64()? },
            kind::STATUS => Request::Status,
            kind::ORDER => Request::Order(own(&f.data()?)),
            code => return Err(Malformed::Unknown { what: "request", code: code.into() }),
        };
        f.end()?;
        Ok(RequestFrame { id, deadline_ms, request })
    }
}

/// An allocation of its own: an entry lives long and must not pin the connection's read buffer.
pub(crate) fn own(data: &Bytes) -> Bytes {
    Bytes::copy_from_slice(data)
}

pub(crate) fn put_data(out: &mut BytesMut, data: &Bytes) {
    out.put_u32_le(
        u32::try_from(data.len()).expect("an entry is checked against its bound before it is sent"),
    );
    out.put_slice(data);
}

pub(crate) fn put_consistency(out: &mut BytesMut, consistency: Consistency) {
    let (code, number) = match consistency {
        Consistency::Strong => (0, 0),
        Consistency::AtLeast(lsn) => (1, lsn.get()),
        Consistency::Bounded(age) => (2, u64::try_from(age.as_micros()).unwrap_or(u64::MAX)),
        Consistency::Eventual => (3, 0),
    };
    out.put_u8(code);
    out.put_u64_le(number);
}

pub(crate) fn consistency(f: &mut Fields) -> Result<Consistency, Malformed> {
    consistency_of(f.u8()?, f.u64()?)
}

#[inline]
fn consistency_of(code: u8, number: u64) -> Result<Consistency, Malformed> {
    Ok(match code {
        0 if number == 0 => Consistency::Strong,
        1 => Consistency::AtLeast(Lsn::new(number)),
        2 => Consistency::Bounded(Duration::from_micros(number)),
        3 if number == 0 => Consistency::Eventual,
        code => return Err(Malformed::Unknown { what: "consistency", code: code.into() }),
    })
}

pub(crate) fn put_commit_mode(out: &mut BytesMut, commit: Option<CommitMode>) {
    let kind = match commit {
        None => 0,
        Some(CommitMode::Local) => 1,
        Some(CommitMode::Received(_)) => 2,
        Some(CommitMode::Flushed(_)) => 3,
        Some(CommitMode::Applied(_)) => 4,
    };
    out.put_u8(kind);
    out.put_u8(commit.unwrap_or_default().replicas());
}

pub(crate) fn commit_mode(f: &mut Fields) -> Result<Option<CommitMode>, Malformed> {
    let mode = match (f.u8()?, f.u8()?) {
        (0, 0) => return Ok(None),
        (1, 0) => CommitMode::Local,
        (2, replicas) => CommitMode::Received(replicas),
        (3, replicas) => CommitMode::Flushed(replicas),
        (4, replicas) => CommitMode::Applied(replicas),
        (kind, _) => return Err(Malformed::Unknown { what: "commit mode", code: kind.into() }),
    };
    Ok(Some(mode.checked()?))
}
