use std::ops::RangeInclusive;
use std::time::Duration;

use bytesize::ByteSize;
use headwater_node::config::{ConfigError, Setting};
use headwater_protocol::CommitMode;
use headwater_protocol::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_MAX_DEFAULT, SEGMENT_BYTES};
use headwater_protocol::replication::{LEASE, RING_BYTES};
use headwater_timestamp::Layout;
use serde::{Deserialize, Serialize};

/// The ring holds at least this many entries of the largest size, so that one never fills it.
const RING_ENTRIES_MIN: u64 = 4;

const READ_LEASE_DURATION: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(10);

fn default_read_lease_duration() -> Duration {
    Duration::from_millis(100)
}

/// What an RW is told.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    pub(crate) segment_bytes: ByteSize,
    pub(crate) ring_bytes: ByteSize,
    pub(crate) entry_bytes_max: ByteSize,
    pub(crate) in_flight_max: usize,
    pub(crate) shard_slots: u32,
    pub(crate) page_slots: u32,
    pub(crate) page_entries: u32,
    #[serde(with = "humantime_serde")]
    pub(crate) lease: Duration,
    pub(crate) commit: CommitMode,
    pub(crate) commit_when_short: WhenShort,
    #[serde(with = "humantime_serde", default = "default_read_lease_duration")]
    pub(crate) read_lease_duration: Duration,
}

/// What to do with a write that waits for more ROs than are attached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum WhenShort {
    /// It waits for them.
    Wait,
    /// It is refused before it is in the log.
    Refuse,
}

impl Config {
    /// The settings and their help.
    pub const SETTINGS: [Setting; 10] = [
        Setting(
            "segment_bytes",
            "SIZE",
            "size of a new log's segment files: a power of two from 64KiB to 1GiB",
        ),
        Setting("ring_bytes", "SIZE", "size of the ring, here and on every RO: a power of two"),
        Setting("entry_bytes_max", "SIZE", "bytes of an entry at most"),
        Setting("in_flight_max", "N", "writes in flight at most; past it a write is refused at once"),
        Setting("shard_slots", "N", "slots of the timestamp table for shards"),
        Setting("page_slots", "N", "slots of the timestamp table for pages"),
        Setting("page_entries", "N", "seqnos of a page"),
        Setting("lease", "TIME", "how long an RO may read strongly without hearing from the RW"),
        Setting(
            "commit",
            "MODE",
            "what a write waits for that does not say: local, received N, flushed N or applied N",
        ),
        Setting(
            "commit_when_short",
            "wait|refuse",
            "what a write does that waits for more ROs than are attached",
        ),
    ];

    /// Further settings. The length of [`Config::SETTINGS`] is part of its released type.
    pub const MORE_SETTINGS: &[Setting] = &[Setting(
        "read_lease_duration",
        "TIME",
        "duration of the read leases that this node grants as the RW; a crashed holder pauses writes for up to 1.25 times as long",
    )];

    /// Bytes of the segments of a log that this node begins.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes.as_u64()
    }

    /// Bytes of the ring, unless the log needs a larger one.
    pub fn ring_bytes(&self) -> u64 {
        self.ring_bytes.as_u64()
    }

    /// Bytes of an entry at most.
    pub fn entry_bytes_max(&self) -> usize {
        self.entry_bytes_max.as_u64() as usize
    }

    /// How long an RO may read strongly without hearing from this node.
    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// How the timestamp table is laid out.
    pub(crate) fn layout(&self) -> Layout {
        Layout { shard_slots: self.shard_slots, page_slots: self.page_slots, page_entries: self.page_entries }
    }

    /// Checks what types cannot.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |text: String| Err(ConfigError(text));
        let segment = self.segment_bytes.as_u64();
        if !segment.is_power_of_two() || !SEGMENT_BYTES.contains(&segment) {
            return wrong(format!("segment_bytes: a power of two from 64KiB to 1GiB, not {segment}"));
        }
        let entry = self.entry_bytes_max.as_u64();
        if entry == 0 || entry > ENTRY_BYTES_MAX as u64 {
            return wrong(format!("entry_bytes_max: 1 to {ENTRY_BYTES_MAX} bytes, not {entry}"));
        }
        let ring = self.ring_bytes.as_u64();
        if !ring.is_power_of_two() || !RING_BYTES.contains(&ring) {
            return wrong(format!("ring_bytes: a power of two from 64KiB to 16GiB, not {ring}"));
        }
        if ring < entry * RING_ENTRIES_MIN {
            return wrong(format!(
                "ring_bytes: at least {RING_ENTRIES_MIN} times entry_bytes_max ({entry}), not {ring}"
            ));
        }
        if self.in_flight_max == 0 {
            return wrong("in_flight_max: at least 1".into());
        }
        if !LEASE.contains(&self.lease) {
            return wrong(format!("lease: 20ms to 60s, not {:?}", self.lease));
        }
        if !READ_LEASE_DURATION.contains(&self.read_lease_duration) {
            return wrong(format!("read_lease_duration: 20ms to 10s, not {:?}", self.read_lease_duration));
        }
        self.layout().validate().map_err(|e| ConfigError(e.to_string()))
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            segment_bytes: ByteSize::mib(16),
            ring_bytes: ByteSize::mib(64),
            entry_bytes_max: ByteSize(ENTRY_BYTES_MAX_DEFAULT as u64),
            in_flight_max: 8192,
            shard_slots: 16_384,
            page_slots: 65_536,
            page_entries: 64,
            lease: Duration::from_millis(500),
            commit: CommitMode::Local,
            commit_when_short: WhenShort::Wait,
            read_lease_duration: default_read_lease_duration(),
        }
    }
}
