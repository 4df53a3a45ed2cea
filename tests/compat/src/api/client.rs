//! The API of `headwater-client`.

use std::fmt::Debug;
use std::time::Duration;

use headwater_client::{Bytes, CommitMode, Consistency, Entry, ErrorKind, Identity, Lsn, Seqno, ShardName};
use headwater_client::{
    Cas, Client, ClientError, Connection, Head, Options, Promoted, Promotion, PromotionError, ReadFrom, Scan,
    Shards, Truncated, Watch,
};
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::request::Request;
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Epoch, Error};
use serde::Serialize;

structs! {
    Options {
        nodes: Vec<String>, identity: Identity, deadline: Duration, read_from: ReadFrom, forward_to_rw: bool,
    }
    Head { entry: Option<Entry>, reflects: Reflects }
    Scan { entries: Vec<Entry>, more: bool, reflects: Reflects }
    Shards { names: Vec<ShardName>, more: bool, reflects: Reflects }
    Truncated { removed: u64, lsn: Lsn }
    Promotion { to: Option<String>, force: bool, rw_is_fenced: bool, after: Epoch, in_order: bool }
    Promoted {
        name: String, address: String, epoch: Epoch, from: Lsn, whole: bool, pledged: usize, fenced: bool,
        without_rw_ms: u64,
    }
}

enums! {
    ReadFrom { Replicas, Rw, Named }
    ClientError {
        Refused(a: Error), Unreachable { address: String, why: String },
        ConnectionLost { address: String, why: String, in_flight_write: bool },
        Timeout { address: String, after: Duration, in_flight_write: bool },
        NotHeadwater { address: String, why: String }, NotAdmitted { address: String, why: String },
        NoRw { nodes: String }, Malformed { address: String, why: String, in_flight_write: bool },
        InvalidArgument(a: String),
    }
    Cas { Committed(a: Seqno, b: Lsn), Mismatch { head: Option<Seqno>, lsn: Lsn } }
    PromotionError {
        Client(a: ClientError), NoCandidate, MayBeAlive { address: String, why: String },
        TooFewPledges {
            pledged: usize, needed: usize, members: usize, commit: Option<CommitMode>, missing: Vec<String>
        },
        NotFurthest { to: String, at: Lsn, furthest: String, furthest_at: Lsn },
        NobodyFollows { rw: String, candidates: Vec<String> },
        NobodyMayFollow { rw: String, candidates: Vec<String> }, NoSuchNode(a: String),
        Unfinished(a: String),
    }
}

traits! {
    ReadFrom: Copy, Eq, Debug, Default;
    Options: Clone, Debug, Default;
    Client: Clone;
    Connection: Clone;
    ClientError: Clone, Eq, std::error::Error, From<Error>;
    Head: Clone, Eq, Debug;
    Scan: Clone, Eq, Debug;
    Shards: Clone, Eq, Debug;
    Cas: Copy, Eq, Debug;
    Truncated: Copy, Eq, Debug;
    Promotion: Clone, Debug, Default;
    Promoted: Clone, Debug, Serialize;
    PromotionError: std::error::Error, From<ClientError>;
    Watch: ;
}

functions! {
    Client::of(options: Options) -> Client;
    Client::session(this: &Client) -> Client;
    Client::with_commit(this: &Client, mode: impl Into<Option<CommitMode>>) -> Client;
    Client::position(this: &Client) -> Lsn;
    Connection::address(this: &Connection) -> &str;
    Connection::is_closed(this: &Connection) -> bool;
    ClientError::kind(this: &ClientError) -> ErrorKind;
    ClientError::is_transient(this: &ClientError) -> bool;
}

functions! {
    async:
    Client::connect(options: Options) -> Result<Client, ClientError>;
    Client::head(this: &Client, shard: &ShardName, consistency: Consistency) -> Result<Head, ClientError>;
    Client::scan(this: &Client, shard: &ShardName, from: Seqno, limit: u32, consistency: Consistency)
        -> Result<Scan, ClientError>;
    Client::shards(this: &Client, prefix: &str, after: &str, limit: u32, consistency: Consistency)
        -> Result<Shards, ClientError>;
    Client::compare_and_set(this: &Client, shard: &ShardName, expected: Option<Seqno>, data: Bytes)
        -> Result<Cas, ClientError>;
    Client::append(this: &Client, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError>;
    Client::begin(this: &Client, shard: &ShardName, seqno: Seqno, data: Bytes) -> Result<Lsn, ClientError>;
    Client::truncate(this: &Client, shard: &ShardName, cut: Seqno) -> Result<Truncated, ClientError>;
    Client::watch(this: &Client, shard: &ShardName, from: Seqno) -> Result<Watch, ClientError>;
    Client::status(this: &Client) -> Vec<(String, Result<NodeStatus, ClientError>)>;
    Connection::open(address: &str, timeout: Duration) -> Result<Connection, ClientError>;
    Connection::open_as(identity: &Identity, address: &str, timeout: Duration)
        -> Result<Connection, ClientError>;
    Connection::call(this: &Connection, request: Request, deadline: Duration)
        -> Result<Response, ClientError>;
    Connection::head(this: &Connection, shard: &ShardName, consistency: Consistency, deadline: Duration)
        -> Result<Head, ClientError>;
    Connection::scan(
        this: &Connection, shard: &ShardName, from: Seqno, limit: u32, consistency: Consistency, deadline: Duration
    ) -> Result<Scan, ClientError>;
    Connection::shards(
        this: &Connection, prefix: &str, after: &str, limit: u32, consistency: Consistency, deadline: Duration
    ) -> Result<Shards, ClientError>;
    Connection::compare_and_set(
        this: &Connection, shard: &ShardName, expected: Option<Seqno>, data: Bytes, deadline: Duration
    ) -> Result<Cas, ClientError>;
    Connection::begin(this: &Connection, shard: &ShardName, seqno: Seqno, data: Bytes, deadline: Duration)
        -> Result<Lsn, ClientError>;
    Connection::truncate(this: &Connection, shard: &ShardName, cut: Seqno, deadline: Duration)
        -> Result<Truncated, ClientError>;
    Connection::status(this: &Connection, deadline: Duration) -> Result<NodeStatus, ClientError>;
    Connection::order(this: &Connection, order: &Order, deadline: Duration) -> Result<Obeyed, ClientError>;
    Connection::watch(this: &Connection, shard: &ShardName, from: Seqno) -> Result<Watch, ClientError>;
    Client::forget(this: &Client, node: &str) -> Result<(), ClientError>;
    Client::promote(this: &Client, promotion: &Promotion) -> Result<Promoted, PromotionError>;
    Watch::next(this: &mut Watch) -> Option<Result<Entry, ClientError>>;
}
