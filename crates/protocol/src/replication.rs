//! The replication handshake, exchanged once per connection before the link takes over.
//!
//! ```text
//! RO                                   RW
//! preamble (REPLICATION)       ->
//!                              <-      preamble
//! hello                        ->
//!                              <-      welcome | refused
//! attach | probe | checkpoint  ->
//!                              <-      attached | checkpoint | refused
//! ```
//!
//! # Encoding
//!
//! After the [preamble and any login](crate::frame), each message is a little-endian u32 length and up to 64
//! MiB of JSON. The handshake is small and runs once per link, so it uses JSON, which can gain fields.
//!
//! - A message is one object. Its field `say` is the variant of [`ToRw`] or [`ToRo`], in kebab-case. The
//!   other fields are those of the variant or its struct. [`Refusal`] and [`Transport`] are kebab-case
//!   strings.
//! - LSNs, epochs and checksums are 64-bit integers, so a parser must not read them as doubles.
//! - Ids, addresses and the commit mode are strings. `None` is `null`.
//!
//! # Opening the link
//!
//! - shm: if the RW's `boot_id` is its own, the RO repeats the handshake on `shm_socket`, without the
//!   preamble. After `attached`, the two sides exchange their regions on that socket.
//! - tcp: after `attached`, the RO opens a second connection and sends the preamble and [`ToRw::Join`]. The
//!   first connection then carries the RW's frames, and the second the RO's.
//! - verbs: after `attached`, the RO connects with the token to an address in `verbs`. The two sides exchange
//!   their regions over the handshake's TCP connection.
//!
//! `headwater_rdma` specifies the traffic from there on, and [`regions`](crate::regions) what each side
//! exports.
//!
//! # Standby links
//!
//! A `probe` opens a link with the regions of an attach, and each side also exports region 5.
//! Both sides then prove the link, as `proof.rs` in `headwater_rdma` specifies. The RW ships nothing on it until a later
//! handshake sends `attach` with the link's token in the field `link`. It closes an unused one after 60 s.
//!
//! An RW with an RDMA device adds the object `fabric` to `welcome`. Its `mtus` has the MTU of each address in `verbs`.

pub mod layers;
pub mod standby;

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::standby::Fabric;
use crate::annotations::Annotations;
use crate::formats::Formats;
use crate::limits::{CLUSTER_NAME_BYTES_MAX, SEGMENT_BYTES};
use crate::status::LogPosition;
use crate::{CommitMode, Epoch, EpochStart, History, LastRecord, Lsn};

/// The timeout for each step of the handshake. There are two exceptions: an RO waits 1 s for the connection
/// and the preamble, and the RW waits 60 s after `welcome`, while the RO allocates its ring buffer.
pub const STEP_MAX: Duration = Duration::from_secs(5);
/// A link's peer is considered dead after this many leases of silence.
pub const SILENT_LEASES: u32 = 6;
/// The valid ring buffer sizes. The size must be a power of two.
pub const RING_BYTES: RangeInclusive<u64> = 64 << 10..=16 << 30;
/// The valid lease durations.
pub const LEASE: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(60);
/// Bytes of one message at most: the history of some 400,000 epochs.
const MESSAGE_BYTES_MAX: u32 = 64 << 20;

/// A handshake message from an RO.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub enum ToRw {
    /// Identifies the RO.
    Hello(Hello),
    /// Requests a link for replication.
    Attach(Attach),
    /// Requests a standby link.
    Probe {
        /// The transport.
        transport: Transport,
        /// It must be true.
        #[serde(default)]
        standby: bool,
    },
    /// Requests the newest checkpoint, because the RO is behind the start of the RW's log. Can resume a
    /// partial download.
    Checkpoint {
        /// The start LSN of the partially downloaded checkpoint; zero if there is none.
        from: Lsn,
        /// The number of bytes already downloaded.
        have: u64,
    },
    /// The second connection of a tcp link.
    Join {
        /// From [`ToRo::Attached`].
        token: Uuid,
    },
}

/// An RO's identity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// Its node id, which lets the RW detect a connection to itself or a duplicate id.
    pub node: Uuid,
    /// Its display name.
    pub name: String,
    /// Where its clients reach it.
    pub address: String,
    /// The cluster's name, as configured.
    pub cluster: String,
    /// The cluster id of its state, if it has any.
    pub cluster_id: Option<Uuid>,
    /// Whether it is a voter: it keeps a log, and can be promoted.
    pub keeps_log: bool,
    /// The epoch that it has promised. It follows no earlier one.
    pub pledged: Epoch,
    /// The newest log format that it reads.
    #[serde(default, skip_serializing_if = "Formats::is_empty")]
    pub formats: Formats,
}

/// A cluster member: a voter, which keeps a log and can be the RW or be promoted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node id from its data directory.
    pub node: Uuid,
    /// Its display name.
    pub name: String,
    /// Where its clients and ROs reach it.
    pub address: String,
    /// Whether it counts toward the commit quorum: any promotion without it would know that it is missing
    /// (E4).
    pub counts: bool,
}

impl Member {
    /// Whether `text` is its name, its address or its id.
    pub fn is_named(&self, text: &str) -> bool {
        self.name == text || self.address == text || self.node.to_string() == text
    }
}

const UNKNOWN_PREFIX: &str = "unknown-";

/// Stands in a member list for the address of `node`, which the list's holder does not know (F24).
///
/// It has no port, so programs fail to connect to it, without a name lookup. They then treat the member
/// as unreachable. An empty address would instead read as "there is no previous RW to fence".
pub fn unknown_address(node: Uuid) -> String {
    format!("{UNKNOWN_PREFIX}{node}")
}

/// Whether `address` is a result of [`unknown_address`].
pub fn is_unknown_address(address: &str) -> bool {
    address.starts_with(UNKNOWN_PREFIX) && !address.contains(':')
}

/// The member list, as an RW persisted it. A later list supersedes an earlier one.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Members {
    /// The epoch of that RW.
    pub epoch: Epoch,
    /// How many times that RW had changed the list.
    pub revision: u64,
    /// All members, including the RW and the node that holds the list.
    pub nodes: Vec<Member>,
}

impl Members {
    /// The list's version, which increases with every change.
    pub fn version(&self) -> (Epoch, u64) {
        (self.epoch, self.revision)
    }

    /// The members other than `node`. Also omits any member at `address`, such as a predecessor whose disk
    /// was lost, because that address leads to `node` itself.
    pub fn others<'a>(&'a self, node: Uuid, address: &'a str) -> impl Iterator<Item = &'a Member> {
        self.nodes.iter().filter(move |member| member.node != node && member.address != address)
    }
}

/// The members and what the RW keeps with them, as nodes store and send it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MemberList {
    /// In JSON, its fields are at the top level.
    #[serde(flatten)]
    pub members: Members,
    /// The newest log format that each member reads.
    #[serde(default, skip_serializing_if = "Formats::is_empty")]
    pub formats: Formats,
    /// What else outlasts an RW.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
}

impl From<Members> for MemberList {
    fn from(members: Members) -> MemberList {
        MemberList { members, ..MemberList::default() }
    }
}

/// An RO's replication position (E1).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ReplicationPosition {
    /// The last record that it applied.
    pub applied: LastRecord,
    /// The last record that it received and keeps: `applied`, or an unapplied record after it.
    pub received: LastRecord,
}

/// An RO's request to attach.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attach {
    /// Its replication position. In JSON, `applied` and `received` are fields of the message itself.
    #[serde(flatten)]
    pub stand: ReplicationPosition,
    /// The chosen transport.
    pub transport: Transport,
    /// Why no better transport is used; empty if there is none.
    pub why: String,
    /// The last write that it has applied, if any (F23).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_write: Option<LogPosition>,
    /// The token of the standby link to use, instead of a new link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Uuid>,
}

/// A link's transport.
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

/// A handshake message from an RW.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub enum ToRo {
    /// Describes the RW and its log.
    Welcome(Box<Welcome>),
    /// The request is accepted, and the link can be opened.
    Attached {
        /// Identifies the link on its second connection.
        token: Uuid,
        /// Whether the RO's last received record is in the RW's log. Shipping then resumes after it.
        ///
        /// Otherwise shipping resumes at the applied LSN, and the RO drops the unapplied records that are not
        /// in [`Welcome::history`]. If any remain, it attaches again and offers those, because they may have
        /// been acknowledged.
        keeps: bool,
    },
    /// The checkpoint file follows verbatim on the same connection.
    Checkpoint {
        /// The checkpoint's start LSN.
        from: Lsn,
        /// The file offset of the first byte sent: the size of the RO's partial download of this checkpoint,
        /// or 0.
        at: u64,
        /// The size of the whole file.
        bytes: u64,
    },
    /// The request is rejected.
    Refused {
        /// The machine-readable reason.
        refusal: Refusal,
        /// The human-readable reason.
        message: String,
        /// The RW's address, if another node is known to be the RW; otherwise empty.
        rw: String,
    },
}

/// An RW's description of itself and its log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The RW's node id.
    pub node: Uuid,
    /// Its display name.
    pub name: String,
    /// Where clients reach it.
    pub address: String,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster id.
    pub cluster_id: Uuid,
    /// The member list, including the RO if it keeps a log.
    pub members: Members,
    /// The default commit mode.
    pub commit: CommitMode,
    /// Every epoch up to the RW's own.
    pub history: History,
    /// The log bytes per segment, the same on both sides.
    pub segment_bytes: u64,
    /// The ring buffer size, the same on both sides.
    pub ring_bytes: u64,
    /// The number of shard slots in the timestamp table.
    pub shard_slots: u32,
    /// The number of page slots in the timestamp table.
    pub page_slots: u32,
    /// The number of seqnos per page.
    pub page_entries: u32,
    /// The boot id of the RW's host. It equals the RO's if both are on one host.
    pub boot_id: String,
    /// The UNIX socket by which the RO reaches the RW on that host.
    pub shm_socket: Option<String>,
    /// The RW's RDMA listener addresses, in its order of preference. The ports belong to rdma_cm, not TCP.
    pub verbs: Vec<SocketAddr>,
    /// Why `verbs` is empty, if it is.
    pub no_verbs: String,
    /// Absent if the RW is not meant to use RDMA, because it has no device or the setting is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fabric: Option<Fabric>,
    /// Always true. Replicas of release db3af3b2 request standby links only then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// See [`MemberList::formats`]. For an embedded replica, it lists that replica instead.
    #[serde(default, skip_serializing_if = "Formats::is_empty")]
    pub formats: Formats,
    /// See [`MemberList::annotations`].
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
}

impl Welcome {
    /// The member list with its formats and annotations.
    pub fn member_list(&self) -> MemberList {
        MemberList {
            members: self.members.clone(),
            formats: self.formats.clone(),
            annotations: self.annotations.clone(),
        }
    }

    /// The inverse of [`Welcome::member_list`].
    pub fn set_member_list(&mut self, list: MemberList) {
        self.members = list.members;
        self.formats = list.formats;
        self.annotations = list.annotations;
    }

    /// Describes the first invalid value, or returns `None` if all are valid. Does not check the layout of
    /// the timestamp table.
    pub fn why_invalid(&self) -> Option<String> {
        if !(1..=CLUSTER_NAME_BYTES_MAX).contains(&self.cluster.len()) {
            Some(format!("invalid cluster name length: {} bytes", self.cluster.len()))
        } else if !SEGMENT_BYTES.contains(&self.segment_bytes) || !self.segment_bytes.is_power_of_two() {
            Some(format!("invalid segment size: {} bytes", self.segment_bytes))
        } else if self.history.0.is_empty() || !self.history.is_valid(self.segment_bytes) {
            Some("the epoch history is empty or inconsistent".into())
        } else if !RING_BYTES.contains(&self.ring_bytes) || !self.ring_bytes.is_power_of_two() {
            Some(format!("invalid ring buffer size: {} bytes", self.ring_bytes))
        } else if !LEASE.contains(&self.lease()) {
            Some(format!("invalid lease duration: {:?}", self.lease()))
        } else {
            None
        }
    }

    /// The RW's epoch; `None` only if the message is invalid.
    pub fn epoch(&self) -> Option<&EpochStart> {
        self.history.current()
    }

    /// The epoch lease: how long an RO may serve strong reads after the clock reading that the RW last echoed
    /// (E3, R6).
    pub fn lease(&self) -> Duration {
        self.epoch().map_or(Duration::ZERO, EpochStart::lease)
    }
}

/// Why an RO is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Refusal {
    /// The node is not the RW.
    NotRw,
    /// The RW or an attached RO has the same node id (F3).
    Itself,
    /// The RO belongs to another cluster.
    OtherCluster,
    /// The RO's history is not a prefix of the RW's (E1).
    Diverged,
    /// The message is invalid, or the RW has no checkpoint to send.
    Invalid,
    /// The RW is stopping.
    Stopping,
    /// The RO is behind the start of the RW's log, and must fetch a checkpoint (S4).
    TooFarBack,
}

/// In the message of a [`Refusal::Invalid`], this phrase says that the user's role is the cause. A new variant would fail
/// to decode in replicas of version 0.1.3.
pub const DENIED: &str = " may not replicate";

impl Refusal {
    /// Whether a retry can succeed without operator action.
    pub fn is_transient(self) -> bool {
        matches!(self, Refusal::Stopping | Refusal::NotRw)
    }
}

/// Writes one message. Writes nothing if it exceeds the receiver's size limit.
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
