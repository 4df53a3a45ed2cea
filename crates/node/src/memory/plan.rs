//! Divides a process's memory between its fixed needs, requests and data, without I/O.

use std::fmt;

use bytesize::ByteSize;
use headwater_settings::{InvalidValue, de};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Limits;
use crate::threads::{STACK_BYTES, session_threads};

const MIB: u64 = 1 << 20;
const QUOTA_MIN: u64 = 64 << 10;
/// The heap of an empty node, with the buffers for its WAL and checkpoints.
const BASE_HEAP: u64 = 16 * MIB;
/// The program's resident pages, and the socket buffers of replication. Those of clients are charged to them.
const BASE_RESIDENT: u64 = 24 * MIB;
/// The stacks of the threads outside the session runtime.
const OTHER_STACKS: u64 = 16 * MIB;
/// The session runtime's threads for blocking calls, whose stacks are as large as those of its workers. Flushes and
/// `unblock` need two or three; the rest covers the small stacks of the control and listener runtimes.
const BLOCKING_THREADS: u64 = 4;
/// The memory for archive objects that are being uploaded or downloaded.
const ARCHIVE_BUFFERS: u64 = 32 * MIB;

/// A size that can also be `auto` or `off`, such as the setting `memory_quota`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Quota {
    /// Derived from the process's limits.
    #[default]
    Auto,
    /// No bounds at all.
    Off,
    /// This number of bytes.
    Bytes(u64),
}

impl Quota {
    /// The number of bytes, or `off` if it is off. `None` if it is derived.
    pub fn bytes_or(self, off: u64) -> Option<u64> {
        match self {
            Quota::Auto => None,
            Quota::Off => Some(off),
            Quota::Bytes(bytes) => Some(bytes),
        }
    }
}

/// What a node needs besides its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Needs {
    /// The setting `ring_bytes`.
    pub ring: u64,
    /// The setting `entry_bytes_max`.
    pub entry: u64,
    /// Whether the node has an archive.
    pub has_archive: bool,
    /// The runtime's worker threads.
    pub workers: u64,
}

/// The bounds on a node's memory, in bytes. The default has none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The usage beyond which the RW rejects appends.
    pub quota: u64,
    /// What commits that also free memory may use beyond the quota.
    pub reserve: u64,
    /// The usage beyond which an RO stops replicating. An RW with the same quota stays below it.
    pub replica_max: u64,
    /// The usage that a serving RO may reach while it loads a checkpoint. It ignores a configured quota.
    pub recovery_max: u64,
    /// The usage beyond which a start fails. It is all that the limits can hold, whatever the quota, so that data
    /// written under a higher quota or under none still opens and can be truncated.
    pub startup_max: u64,
    /// The memory that clients have whatever the usage.
    pub buffers: u64,
    /// The usage below which clients may also borrow from the memory for data.
    pub lendable: u64,
    /// How far the heap may exceed the usage before the excess counts toward the quota.
    pub tolerance: u64,
    /// The limits that the bounds derive from.
    pub limits: Limits,
    /// Where the quota comes from; `None` if there is none.
    pub source: Option<String>,
    /// Why the node may run out of memory despite the quota.
    pub warning: Option<String>,
}

/// One limit, and how much of it the node needs besides data and requests.
struct Bound {
    name: &'static str,
    limit: u64,
    fixed: u64,
    /// Whether it counts resident memory, as opposed to address space.
    is_resident: bool,
}

impl Needs {
    /// The needs on this host.
    pub fn new(ring: u64, entry: u64, has_archive: bool) -> Needs {
        Needs { ring, entry, has_archive, workers: session_threads() as u64 }
    }

    /// The needs with this number of session threads.
    pub fn with_threads(self, threads: usize) -> Needs {
        Needs { workers: threads as u64, ..self }
    }

    fn bounds(&self, limits: &Limits) -> impl Iterator<Item = Bound> {
        let heap = BASE_HEAP + if self.has_archive { ARCHIVE_BUFFERS } else { 0 };
        // A new link or role allocates its ring buffer while the previous one may still exist.
        let resident = heap + BASE_RESIDENT + 2 * self.ring;
        // Rlimits count whole stacks. `RLIMIT_DATA` omits the ring buffers, which are shared mappings.
        let private = heap + OTHER_STACKS + (self.workers + BLOCKING_THREADS) * STACK_BYTES as u64;
        // The RW also maps the ring buffers of ROs on its host.
        let mapped = private + limits.program + 3 * self.ring;
        [
            ("RAM", limits.ram, resident + limits.ram.unwrap_or(0) / 8, true),
            ("cgroup limit", limits.cgroup, resident, true),
            ("RLIMIT_DATA", limits.data, private, false),
            ("RLIMIT_AS", limits.address_space, mapped, false),
        ]
        .into_iter()
        .filter_map(|(name, limit, fixed, is_resident)| {
            Some(Bound { name, limit: limit?, fixed, is_resident })
        })
    }
}

impl Bound {
    /// The memory left for data and requests. It is at least an eighth of the limit, because `fixed` is a worst case.
    fn room(&self) -> u64 {
        self.limit.saturating_sub(self.fixed).max(self.limit / 8)
    }

    /// The most data that a node may load at startup: all that an earlier process can have stored under this limit.
    /// An rlimit counts every fixed allocation. RAM and cgroup limits count only resident pages, mainly the ring buffer.
    fn ceiling(&self, ring: u64) -> u64 {
        let beside_ring = self.limit.saturating_sub(ring.max(BASE_HEAP));
        if self.is_resident { beside_ring.max(self.room()) } else { self.room() }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.name, ByteSize(self.limit))
    }
}

impl Plan {
    /// The bounds for a node with this setting, these limits and these needs.
    pub fn new(setting: Quota, limits: &Limits, needs: &Needs) -> Plan {
        let mut plan = Plan::default();
        if let Some(bound) = needs.bounds(limits).min_by_key(Bound::room).filter(|_| setting != Quota::Off) {
            let room = bound.room();
            plan.limits = *limits;
            // The largest request takes up to four times its size while it is received and decoded.
            plan.buffers = (room / 16).max(4 * (needs.entry + MIB)).min(room / 5 * 2);
            let capacity = room - plan.buffers;
            plan.quota = capacity / 4 * 3;
            plan.lendable = plan.quota;
            plan.recovery_max = capacity + plan.buffers / 4;
            plan.startup_max =
                needs.bounds(limits).map(|bound| bound.ceiling(needs.ring)).min().unwrap_or(room);
            plan.source = Some(format!("from the {bound}"));
            if bound.fixed + room > bound.limit {
                let fixed = ByteSize(bound.fixed);
                plan.warning = Some(format!(
                    "the {bound} is tight: the node may need {fixed} without any data; raise it, or lower ring_bytes"
                ));
            }
            let quota = if let Quota::Bytes(quota) = setting { quota } else { plan.quota };
            if quota > capacity {
                let capacity = ByteSize(capacity);
                plan.warning =
                    Some(format!("memory_quota exceeds the {capacity} that the {bound} leaves for data"));
            }
            plan.tolerance = BASE_HEAP + capacity.saturating_sub(quota).max(quota / 8);
        }
        if let Quota::Bytes(quota) = setting {
            (plan.quota, plan.source) = (quota, Some("set by memory_quota".into()));
        }
        plan.reserve = (plan.quota / 32).clamp(QUOTA_MIN, 64 * MIB);
        plan.replica_max = plan.quota.saturating_add((plan.quota / 8).max(2 * plan.reserve));
        if setting == Quota::Auto {
            // The RW may have more memory, or run a release without a quota. The RO follows as far as it can.
            plan.replica_max = plan.replica_max.max(plan.recovery_max);
        }
        plan
    }

    /// The usage above which recovery skips removed entries. Holes in the heap count toward an rlimit, so under one
    /// it always does: replaying those entries would recreate the fragmentation that a restart is meant to end.
    pub fn lean_recovery_above(&self) -> u64 {
        if self.limits.data.or(self.limits.address_space).is_some() { 0 } else { self.recovery_max }
    }
}

impl Default for Plan {
    fn default() -> Plan {
        Plan {
            quota: u64::MAX,
            reserve: 0,
            replica_max: u64::MAX,
            recovery_max: u64::MAX,
            startup_max: u64::MAX,
            buffers: u64::MAX,
            lendable: 0,
            tolerance: u64::MAX,
            limits: Limits::default(),
            source: None,
            warning: None,
        }
    }
}

impl Serialize for Quota {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Quota::Auto => serializer.serialize_str("auto"),
            Quota::Off => serializer.serialize_str("off"),
            Quota::Bytes(bytes) => serializer.serialize_u64(*bytes),
        }
    }
}

impl<'de> Deserialize<'de> for Quota {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Quota, D::Error> {
        match de::auto_off_or(input, |text| Ok::<_, InvalidValue>(text.into()))?.as_str() {
            "auto" => Ok(Quota::Auto),
            "off" => Ok(Quota::Off),
            text => match headwater_settings::bytes(text).map_err(Error::custom)? {
                bytes @ QUOTA_MIN.. => Ok(Quota::Bytes(bytes)),
                bytes => {
                    Err(Error::custom(format!("must be auto, off or at least 64KiB, not {bytes} bytes")))
                }
            },
        }
    }
}

#[cfg(test)]
mod tests;
