//! The API of `headwater-protocol`.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use headwater_protocol::frame::{Frame, Outgoing, Versions};
use headwater_protocol::order::{Obeyed, Order, Pledge};
use headwater_protocol::regions::{self, log, progress, region, state};
use headwater_protocol::replication::{
    Attach, Hello, Member, Members, Refusal, Stand, ToRo, ToRw, Transport, Welcome,
};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::status::{Doors, NodeStatus, Positions, ReplicaStatus, Role, Timing, UpstreamStatus};
use headwater_protocol::{
    COMMIT_REPLICAS_MAX, CommitMode, Consistency, Entry, Epoch, EpochStart, Error, ErrorKind, History,
    InvalidCommitMode, InvalidConsistency, InvalidName, InvalidSeqno, LastRecord, Lsn, Malformed, Seqno,
    Served, ShardName,
};
use headwater_protocol::{frame, limits, replication};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

structs! {
    EpochStart { epoch: Epoch, start: Lsn, previous_end: Lsn, previous_chain: u64, lease_ms: u64, node: Uuid }
    LastRecord { lsn: Lsn, start: Lsn, chain: u64, epoch: Epoch, time_ms: u64 }
    Versions { oldest: u16, newest: u16 }
    Frame { kind: u8, id: u64, body: Bytes }
    Pledge { epoch: Epoch, by: Uuid }
    Obeyed { received: LastRecord }
    Hello {
        node: Uuid, name: String, address: String, cluster: String, cluster_id: Option<Uuid>,
        keeps_log: bool, pledged: Epoch,
    }
    Member { node: Uuid, name: String, address: String, counts: bool }
    Members { epoch: Epoch, revision: u64, nodes: Vec<Member> }
    Stand { applied: LastRecord, received: LastRecord }
    Attach { stand: Stand, transport: Transport, why: String }
    Welcome {
        node: Uuid, name: String, address: String, cluster: String, cluster_id: Uuid, members: Members,
        commit: CommitMode, history: History, segment_bytes: u64, ring_bytes: u64, shard_slots: u32,
        page_slots: u32, page_entries: u32, boot_id: String, shm_socket: Option<String>,
        verbs: Vec<SocketAddr>, no_verbs: String,
    }
    RequestFrame { id: u64, deadline_ms: u32, request: Request }
    Reflects { lsn: Lsn, served: Served }
    Entry { seqno: Seqno, data: Bytes }
    NodeStatus {
        node: Uuid, role: Role, name: String, address: String, doors: Doors, cluster: String,
        cluster_id: Option<Uuid>, version: String, uptime_s: u64, epoch: Epoch, positions: Positions,
        shards: u64, entries: u64, data_bytes: u64, connections: u64, served: BTreeMap<String, u64>,
        timed_out: u64, strong_reads: u64, fetches: u64, errors: BTreeMap<String, u64>,
        timings: BTreeMap<String, Timing>, ring_bytes: u64, disk_full: bool, fsync_off: bool, pledged: Epoch,
        keeps_log: bool, members: Members, commit: Option<CommitMode>, replicas: Vec<ReplicaStatus>,
        upstream: Option<UpstreamStatus>,
    }
    Timing { counts: Vec<u64>, sum_s: f64 }
    Doors { pg: Option<String>, http: Option<String> }
    Positions {
        appended: Option<Lsn>, flushed: Option<Lsn>, visible: Option<Lsn>, archived: Option<Lsn>,
        received: Option<Lsn>, applied: Option<Lsn>,
    }
    ReplicaStatus {
        name: String, address: String, transport: String, why: String, shipped: Lsn, source: String,
        received: Lsn, applied: Lsn, persisted: Lsn, uncounted: String, lag_bytes: u64, silent_ms: u64,
    }
    UpstreamStatus {
        address: String, connected: bool, transport: String, why: String, lease_ms: u64, lag_bytes: u64,
        lag_ms: Option<u64>,
    }
}

enums! {
    CommitMode { Local, Received(a: u8), Flushed(a: u8), Applied(a: u8) }
    InvalidCommitMode { Replicas(a: u8), Text(a: String) }
    Consistency { Strong, AtLeast(a: Lsn), Bounded(a: Duration), Eventual }
    Served { Rw, Local, ReusedGlobal, FetchedGlobal, Shard, Page, Waited }
    ErrorKind { Determinate, Indeterminate }
    Error {
        Overloaded(a: String), DiskFull, NotWritable { rw: String },
        ReplicaBehind { applied: Lsn, why: String }, InvalidArgument(a: String), UnknownShard,
        CutAboveHead { head: Seqno }, NotEmpty { head: Seqno }, TooFarBack { lo: Seqno }, Stopping,
        Unknown(a: String), TooFewReplicas { attached: u32, needed: u32 }, Denied(a: String),
    }
    Order {
        StandDown(a: Pledge), Pledge(a: Pledge), Reign { pledge: Pledge, handed_out: Lsn, members: Members },
        Release(a: Pledge), Members(a: Members), Forget { node: String }, Follow { rw: String },
    }
    ToRw {
        Hello(a: Hello), Attach(a: Attach), Probe { transport: Transport },
        Checkpoint { from: Lsn, have: u64 }, Join { token: Uuid },
    }
    Transport { Shm, Verbs, Tcp }
    ToRo {
        Welcome(a: Box<Welcome>), Attached { token: Uuid, keeps: bool },
        Checkpoint { from: Lsn, at: u64, bytes: u64 },
        Refused { refusal: Refusal, message: String, rw: String },
    }
    Refusal { NotRw, Itself, OtherCluster, Diverged, Invalid, Stopping, TooFarBack }
    Request {
        Head { shard: ShardName, consistency: Consistency },
        Scan { shard: ShardName, from: Seqno, limit: u32, bytes_max: u32, consistency: Consistency },
        Shards { prefix: String, after: String, limit: u32, consistency: Consistency },
        CompareAndSet { shard: ShardName, expected: Option<Seqno>, data: Bytes, commit: Option<CommitMode> },
        Begin { shard: ShardName, seqno: Seqno, data: Bytes, commit: Option<CommitMode> },
        Truncate { shard: ShardName, cut: Seqno, commit: Option<CommitMode> },
        Watch { shard: ShardName, from: Seqno }, Unwatch { watch: u64 }, Status, Order(a: Bytes),
    }
    Response {
        Head { entry: Option<Entry>, reflects: Reflects },
        Scan { entries: Vec<Entry>, more: bool, reflects: Reflects },
        Shards { names: Vec<ShardName>, more: bool, reflects: Reflects },
        Committed { seqno: Seqno, lsn: Lsn }, Mismatch { head: Option<Seqno>, lsn: Lsn },
        Truncated { removed: u64, lsn: Lsn }, Watched { entries: Vec<Entry>, lsn: Lsn }, WatchEnded,
        Status(a: Bytes), Obeyed(a: Bytes), Error(a: Error),
    }
    InvalidName { Empty, TooLong(a: usize), NotUtf8(a: usize) }
    Role { Rw, Ro }
    Malformed {
        Short(a: usize), Long(a: usize), FrameBytes(a: u64), Unknown { what: &'static str, code: u64 },
        Name(a: InvalidName), Seqno(a: InvalidSeqno), CommitMode(a: InvalidCommitMode), NotUtf8,
    }
}

traits! {
    CommitMode: Copy, Eq, Debug, Default, Display, FromStr, Serialize, DeserializeOwned;
    InvalidCommitMode: Clone, Eq, std::error::Error;
    Consistency: Copy, Eq, Debug, Default, FromStr, Display;
    InvalidConsistency: Clone, Eq, std::error::Error;
    Served: Copy, Eq, Hash, Debug, Serialize, DeserializeOwned;
    Epoch: Copy, Ord, Hash, Default, Debug, Serialize, DeserializeOwned, Display;
    EpochStart: Copy, Eq, Debug, Serialize, DeserializeOwned;
    History: Clone, Eq, Debug, Default, Serialize, DeserializeOwned;
    LastRecord: Copy, Eq, Default, Debug, Serialize, DeserializeOwned;
    ErrorKind: Copy, Eq, Debug;
    Error: Clone, Eq, std::error::Error;
    Versions: Copy, Eq, Debug, Display;
    Frame: Debug, Eq;
    Outgoing: Default, Buf;
    Lsn: Copy, Ord, Hash, Default, Debug, Serialize, DeserializeOwned, Display;
    Pledge: Copy, Eq, Debug, Default, Serialize, DeserializeOwned;
    Order: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Obeyed: Copy, Eq, Debug, Serialize, DeserializeOwned;
    ToRw: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Hello: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Member: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Members: Clone, Eq, Default, Debug, Serialize, DeserializeOwned;
    Stand: Copy, Eq, Default, Debug, Serialize, DeserializeOwned;
    Attach: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Transport: Copy, Eq, Debug, Serialize, DeserializeOwned;
    ToRo: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Welcome: Clone, Eq, Debug, Serialize, DeserializeOwned;
    Refusal: Copy, Eq, Debug, Serialize, DeserializeOwned;
    RequestFrame: Clone, Eq, Debug;
    Request: Clone, Eq, Debug;
    Reflects: Copy, Eq, Debug;
    Response: Clone, Eq, Debug;
    ShardName: Clone, Ord, Hash, Serialize, Borrow<str>, Display, Debug;
    InvalidName: Clone, Eq, std::error::Error;
    Seqno: Copy, Ord, Hash, Default, Debug, Serialize, DeserializeOwned, Display;
    InvalidSeqno: Copy, Eq, std::error::Error;
    Entry: Clone, Eq, Debug;
    Role: Copy, Eq, Debug, Serialize, DeserializeOwned;
    NodeStatus: Clone, PartialEq, Debug, Serialize, DeserializeOwned;
    Timing: Clone, PartialEq, Debug, Default, Serialize, DeserializeOwned;
    Doors: Clone, Eq, Debug, Default, Serialize, DeserializeOwned;
    Positions: Copy, Eq, Debug, Default, Serialize, DeserializeOwned;
    ReplicaStatus: Clone, PartialEq, Debug, Serialize, DeserializeOwned;
    UpstreamStatus: Clone, PartialEq, Debug, Serialize, DeserializeOwned;
    Malformed: Clone, Eq, std::error::Error, From<InvalidName>, From<InvalidSeqno>, From<InvalidCommitMode>;
}

functions! {
    CommitMode::replicas(this: CommitMode) -> u8;
    CommitMode::checked(this: CommitMode) -> Result<CommitMode, InvalidCommitMode>;
    Served::from_code(code: u8) -> Option<Served>;
    EpochStart::outlives_rw(this: &EpochStart) -> Duration;
    History::is_sound(this: &History, segment_bytes: u64) -> bool;
    History::current(this: &History) -> Option<&EpochStart>;
    History::epoch(this: &History) -> Epoch;
    History::next_start(this: &History, end: Lsn) -> Lsn;
    History::continues(this: &History, last: &LastRecord) -> bool;
    History::has(this: &History, end: Lsn) -> bool;
    History::place(this: &History, at: Lsn) -> Option<(Lsn, &EpochStart)>;
    History::excludes(this: &History, last: &LastRecord) -> bool;
    History::epoch_at(this: &History, start: Lsn) -> Option<&EpochStart>;
    History::end_of_epoch_at(this: &History, start: Lsn) -> Option<Lsn>;
    History::bytes_between(this: &History, from: Lsn, to: Lsn) -> u64;
    History::back(this: &History, to: Lsn, bytes: u64) -> Lsn;
    Error::kind(this: &Error) -> ErrorKind;
    Error::is_transient(this: &Error) -> bool;
    Error::code(this: &Error) -> (u16, &'static str);
    Versions::common(this: Versions, other: Versions) -> Option<u16>;
    frame::opening(protocol: [u8; 8]) -> [u8; 16];
    frame::read_opening(bytes: &[u8; 16]) -> ([u8; 8], Versions);
    frame::split(bytes: &mut BytesMut, frame_bytes_max: usize) -> Result<Option<Frame>, Malformed>;
    frame::oversized(bytes: &[u8], frame_bytes_max: usize) -> Option<(u64, usize)>;
    Members::version(this: &Members) -> (Epoch, u64);
    Welcome::nonsense(this: &Welcome) -> Option<String>;
    Welcome::epoch(this: &Welcome) -> Option<&EpochStart>;
    Welcome::lease(this: &Welcome) -> Duration;
    Refusal::is_transient(this: Refusal) -> bool;
    replication::send(stream: &mut impl Write, message: &ToRw) -> io::Result<()>;
    replication::receive(stream: &mut impl Read) -> io::Result<ToRw>;
    RequestFrame::encode(this: &RequestFrame, out: &mut BytesMut) -> ();
    RequestFrame::decode(kind: u8, id: u64, body: Bytes) -> Result<RequestFrame, Malformed>;
    Response::encode(this: &Response, id: u64, out: &mut Outgoing) -> ();
    Response::decode(kind: u8, body: Bytes) -> Result<Response, Malformed>;
    ShardName::new(name: &str) -> Result<ShardName, InvalidName>;
    ShardName::from_bytes(name: &[u8]) -> Result<ShardName, InvalidName>;
    ShardName::as_str(this: &ShardName) -> &str;
    Malformed::is_argument(this: &Malformed) -> bool;
}

functions! {
    const:
    Served::name(this: Served) -> &'static str;
    Epoch::new(number: u64) -> Epoch;
    Epoch::get(this: Epoch) -> u64;
    Epoch::next(this: Epoch) -> Epoch;
    Epoch::next_term(this: Epoch) -> Epoch;
    Epoch::begins_term(this: Epoch) -> bool;
    Lsn::new(bytes: u64) -> Lsn;
    Lsn::get(this: Lsn) -> u64;
    Lsn::is_possible(this: Lsn) -> bool;
    Lsn::advance(this: Lsn, bytes: u64) -> Lsn;
    Lsn::since(this: Lsn, earlier: Lsn) -> u64;
    progress::bit(word: usize) -> u64;
    Seqno::new(number: u64) -> Result<Seqno, InvalidSeqno>;
    Seqno::get(this: Seqno) -> u64;
    Seqno::next(this: Seqno) -> Option<Seqno>;
}

constants! {
    u8: COMMIT_REPLICAS_MAX, frame::LOGIN, frame::TLS_ONLY;
    [Served; 7]: Served::ALL;
    Epoch: Epoch::NONE;
    u64: Epoch::TERM, state::UNSET, state::RUNNING, state::STOPPING;
    usize: frame::OPENING_BYTES, frame::LOGIN_BYTES_MAX, frame::FLAGS_AT, limits::SHARD_NAME_BYTES_MAX,
        limits::ENTRY_BYTES_MAX_DEFAULT, limits::ENTRY_BYTES_MAX, limits::CLUSTER_NAME_BYTES_MAX,
        limits::FRAME_BYTES_MAX, regions::BELL_WORDS, regions::PROBE_WORDS, log::EPOCH, log::TAIL,
        log::FLUSHED, log::STATE, log::AWAITED, log::CONTROL_WORDS, log::CLOCK_ECHO, log::CLOCK, log::RING,
        progress::RECEIVED, progress::APPLIED, progress::PERSISTED, progress::POSITIONS, progress::CLOCK,
        progress::CLOCK_ECHO, progress::PROGRESS_WORDS, progress::WORDS;
    [u8; 8]: frame::CLIENT, frame::REPLICATION;
    Versions: frame::VERSIONS;
    RangeInclusive<u64>: limits::SEGMENT_BYTES, replication::RING_BYTES;
    u32: limits::SCAN_ENTRIES_MAX, limits::SCAN_BYTES_MAX, limits::SHARDS_NAMES_MAX, region::LOG,
        region::TIMESTAMPS, region::PROGRESS, region::PROBE, replication::SILENT_LEASES;
    Lsn: Lsn::ZERO;
    Duration: replication::STEP_MAX;
    RangeInclusive<Duration>: replication::LEASE;
    Seqno: Seqno::ZERO, Seqno::MAX;
}

const _: fn(Vec<EpochStart>) -> History = History;
const _: fn(u64) -> InvalidSeqno = InvalidSeqno;
const _: fn(&Members) -> Option<&Member> = |members| members.others(Uuid::nil(), "").next();
