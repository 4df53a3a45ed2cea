//! How an RO attaches to an RW: a conversation in JSON behind a length, once per connection; then the link takes over.
//!
//! ```text
//! RO                                   RW
//! opening (REPLICATION)        ->
//!                              <-      opening
//! Hello                        ->
//!                              <-      Welcome | Refused
//! Attach                       ->
//!                              <-      Attached | Refused
//! ```
//!
//! On tcp the RO then opens a second connection and says [`ToRw::Join`] on it; on shm the two exchange their regions over
//! the UNIX socket on which they spoke; on verbs the RO connects to the RW's RDMA address with the token, and the two exchange their
//! regions over the TCP connection on which they spoke.
//!
//! With [`ToRw::Probe`] in place of Attach the same makes a link that is only tried out.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::limits::{CLUSTER_NAME_BYTES_MAX, SEGMENT_BYTES};
use crate::{CommitMode, Epoch, EpochStart, History, LastRecord, Lsn};

/// How long the other side may take for each step of the conversation.
pub const STEP_MAX: Duration = Duration::from_secs(5);
/// On a link, a peer that says nothing for this many leases is dead.
pub const SILENT_LEASES: u32 = 6;
/// Bytes that a ring can have, a power of two.
pub const RING_BYTES: RangeInclusive<u64> = 64 << 10..=16 << 30;
/// How long a lease can be.
pub const LEASE: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(60);
/// Bytes of one message at most: the history of some 400,000 epochs.
const MESSAGE_BYTES_MAX: u32 = 64 << 20;

/// What an RO says.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub enum ToRw {
    /// Who it is.
    Hello(Hello),
    /// Where it stands, and by which transport it goes on.
    Attach(Attach),
    /// It only wants to try out a transport.
    Probe {
        /// Which.
        transport: Transport,
    },
    /// It is further back than the log that the RW has: it wants the newest checkpoint. What it has of one already it does not want again.
    Checkpoint {
        /// Which one it has begun to fetch: where that one is from; zero if none.
        from: Lsn,
        /// Bytes of it that it has.
        have: u64,
    },
    /// The second connection of a tcp link.
    Join {
        /// From [`ToRo::Attached`].
        token: Uuid,
    },
}

/// Who an RO is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// This process; a node that meets itself knows it by this.
    pub node: Uuid,
    /// Its name, for people.
    pub name: String,
    /// Where its clients reach it.
    pub address: String,
    /// The cluster's name, as configured.
    pub cluster: String,
    /// The cluster that its state is of, if it has any.
    pub cluster_id: Option<Uuid>,
    /// Whether it keeps a log, and can be promoted.
    pub keeps_log: bool,
    /// The epoch that it has pledged itself to: it follows none before it.
    pub pledged: Epoch,
}

/// A node of the cluster that keeps a log: one that can be followed, or be promoted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node, as its data directory names it.
    pub node: Uuid,
    /// Its name, for people.
    pub name: String,
    /// Where its clients and ROs reach it.
    pub address: String,
    /// Whether a commit may rest on it: whoever can be promoted without it would know that it is missing (E4).
    pub counts: bool,
}

/// The nodes of a cluster that keep a log, as an RW has written them down. Of two lists the later one holds.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Members {
    /// The epoch of that RW.
    pub epoch: Epoch,
    /// How often it had changed the list by then.
    pub revision: u64,
    /// All of them: the RW is one, and so is whoever has the list.
    pub nodes: Vec<Member>,
}

impl Members {
    /// Grows from one list to the next.
    pub fn version(&self) -> (Epoch, u64) {
        (self.epoch, self.revision)
    }

    /// All but `node`, and but whoever was at its address before it, with a disk that is lost: there it would find itself.
    pub fn others<'a>(&'a self, node: Uuid, address: &'a str) -> impl Iterator<Item = &'a Member> {
        self.nodes.iter().filter(move |member| member.node != node && member.address != address)
    }
}

/// Where an RO stands (E1).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Stand {
    /// The last record that it applied.
    pub applied: LastRecord,
    /// The last record that it received and keeps: that one, or one of the unapplied records after it.
    pub received: LastRecord,
}

/// How an RO attaches.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attach {
    /// Where it stands.
    #[serde(flatten)]
    pub stand: Stand,
    /// By which transport it goes on.
    pub transport: Transport,
    /// Why not a better one; empty if there is none.
    pub why: String,
}

/// What a link is carried by.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// Shared memory, on one host.
    Shm,
    /// RDMA.
    Verbs,
    /// TCP.
    Tcp,
}

/// What an RW says.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub enum ToRo {
    /// What there is to attach to.
    Welcome(Box<Welcome>),
    /// The link can be made.
    Attached {
        /// Names the link on its second connection.
        token: Uuid,
        /// Whether the RO may keep what it received and did not apply: it is in this log, which goes on after it. If not, the RO drops it, and
        /// the log goes on after what it applied.
        keeps: bool,
    },
    /// The checkpoint follows, as it is in its file, on the same connection.
    Checkpoint {
        /// Where it is from.
        from: Lsn,
        /// The byte at which it goes on: what the RO has, if it is the same; else 0.
        at: u64,
        /// Bytes of the whole file.
        bytes: u64,
    },
    /// It cannot.
    Refused {
        /// Why, as the RO should take it.
        refusal: Refusal,
        /// Why, for people.
        message: String,
        /// Where the RW is, if another node is known to be it; else empty.
        rw: String,
    },
}

/// What there is to attach to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The RW's process.
    pub node: Uuid,
    /// Its name, for people.
    pub name: String,
    /// Where clients reach it.
    pub address: String,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster.
    pub cluster_id: Uuid,
    /// The nodes of the cluster that keep a log, the RO among them if it does.
    pub members: Members,
    /// What a write waits for that does not say.
    pub commit: CommitMode,
    /// Every epoch up to the RW's own.
    pub history: History,
    /// Bytes of the log in one segment file, the same on both sides.
    pub segment_bytes: u64,
    /// Bytes of the ring, the same on both sides.
    pub ring_bytes: u64,
    /// Slots of the timestamp table for shards.
    pub shard_slots: u32,
    /// Slots of the timestamp table for pages.
    pub page_slots: u32,
    /// Seqnos of a page.
    pub page_entries: u32,
    /// The boot of the RW's host: the same as the RO's where both are on one host.
    pub boot_id: String,
    /// The UNIX socket by which the RO reaches the RW on that host.
    pub shm_socket: Option<String>,
    /// Where the RW takes RDMA connections: addresses of its devices' ports, to be tried in this order. The port is rdma_cm's, not TCP's.
    pub verbs: Vec<SocketAddr>,
    /// Why there are none, if so.
    pub no_verbs: String,
}

impl Welcome {
    /// What in it cannot be, for people; none if it makes sense. The layout of the timestamp table is not looked at.
    pub fn nonsense(&self) -> Option<String> {
        if !(1..=CLUSTER_NAME_BYTES_MAX).contains(&self.cluster.len()) {
            Some(format!("invalid cluster name length: {} bytes", self.cluster.len()))
        } else if !SEGMENT_BYTES.contains(&self.segment_bytes) || !self.segment_bytes.is_power_of_two() {
            Some(format!("invalid segment size: {} bytes", self.segment_bytes))
        } else if self.history.0.is_empty() || !self.history.is_sound(self.segment_bytes) {
            Some("the epoch history is empty or inconsistent".into())
        } else if !RING_BYTES.contains(&self.ring_bytes) || !self.ring_bytes.is_power_of_two() {
            Some(format!("invalid ring buffer size: {} bytes", self.ring_bytes))
        } else if !LEASE.contains(&self.lease()) {
            Some(format!("invalid lease duration: {:?}", self.lease()))
        } else {
            None
        }
    }

    /// The RW's epoch; none of a peer that makes no sense.
    pub fn epoch(&self) -> Option<&EpochStart> {
        self.history.current()
    }

    /// How long an RO may read strongly after the clock that the RW last gave back to it (E3, R6).
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.epoch().map_or(0, |epoch| epoch.lease_ms))
    }
}

/// Why an RO may not attach.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Refusal {
    /// The node is no RW.
    NotRw,
    /// The RW or an attached RO has the same node id (F3).
    Itself,
    /// Another cluster.
    OtherCluster,
    /// The RO's history is not a prefix of the RW's (E1).
    Diverged,
    /// Something in the message cannot be.
    Invalid,
    /// The RW is stopping.
    Stopping,
    /// The log that the RW has begins after where the RO stands: it is to fetch a checkpoint (S4).
    TooFarBack,
}

impl Refusal {
    /// Whether asking again can end otherwise without anyone doing anything.
    pub fn is_transient(self) -> bool {
        matches!(self, Refusal::Stopping | Refusal::NotRw)
    }
}

/// Writes one message; none of it if it is longer than what is received.
pub fn send<M: Serialize>(stream: &mut impl Write, message: &M) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    check_length(length)?;
    let mut bytes = length.to_le_bytes().to_vec();
    bytes.extend_from_slice(&json);
    stream.write_all(&bytes)
}

/// Reads one message.
pub fn receive<M: DeserializeOwned>(stream: &mut impl Read) -> io::Result<M> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    check_length(length)?;
    // Memory is taken for what has come, not for what was announced.
    let mut json = Vec::new();
    if stream.take(length.into()).read_to_end(&mut json)? < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_slice(&json)?)
}

fn check_length(length: u32) -> io::Result<()> {
    if length > MESSAGE_BYTES_MAX {
        let why = format!("a handshake message of {length} bytes exceeds the limit of {MESSAGE_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(())
}
