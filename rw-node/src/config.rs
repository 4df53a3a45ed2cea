use std::ops::RangeInclusive;
use std::time::Duration;

use bytesize::ByteSize;
use headwater_failover::commit_mode::EpochMode;
use headwater_node::config::{ConfigError, Setting, Switch};
use headwater_protocol::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_MAX_DEFAULT, SEGMENT_BYTES};
use headwater_protocol::replication::{LEASE, RING_BYTES};
use headwater_protocol::{CommitMode, formats};
use headwater_settings::de;
use headwater_timestamp::Layout;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The ring holds at least this many entries of the largest size, so that one never fills it.
pub(crate) const RING_ENTRIES_MIN: u64 = 4;

const READ_LEASE_DURATION: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(10);

const RETENTION_EVERY: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(24 * 60 * 60);

fn default_read_lease_duration() -> Duration {
    Duration::from_millis(100)
}

fn default_embedded_max() -> u16 {
    64
}

fn default_log_format_max() -> u32 {
    formats::NEWEST
}

fn default_retention_every() -> Option<Duration> {
    Some(Duration::from_secs(5))
}

fn duration_or_off<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    de::optional(input, headwater_settings::duration)
}

fn put_duration_or_off<S: Serializer>(value: &Option<Duration>, out: S) -> Result<S::Ok, S::Error> {
    if value.is_some() { humantime_serde::serialize(value, out) } else { out.serialize_str("off") }
}

/// The settings of the RW role.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    #[serde(deserialize_with = "de::bytes")]
    pub(crate) segment_bytes: ByteSize,
    #[serde(deserialize_with = "de::bytes")]
    pub(crate) ring_bytes: ByteSize,
    #[serde(deserialize_with = "de::bytes")]
    pub(crate) entry_bytes_max: ByteSize,
    #[serde(deserialize_with = "de::number")]
    pub(crate) in_flight_max: usize,
    #[serde(deserialize_with = "de::number")]
    pub(crate) shard_slots: u32,
    #[serde(deserialize_with = "de::number")]
    pub(crate) page_slots: u32,
    #[serde(deserialize_with = "de::number")]
    pub(crate) page_entries: u32,
    #[serde(serialize_with = "humantime_serde::serialize", deserialize_with = "de::duration")]
    pub(crate) lease: Duration,
    pub(crate) commit: CommitMode,
    /// Whether `commit` overrides the settings of later RWs.
    #[serde(skip)]
    pub(crate) commit_pinned: bool,
    #[serde(deserialize_with = "de::keyword")]
    pub(crate) commit_when_short: WhenShort,
    #[serde(serialize_with = "humantime_serde::serialize", deserialize_with = "de::duration")]
    #[serde(default = "default_read_lease_duration")]
    pub(crate) read_lease_duration: Duration,
    #[serde(default = "default_embedded_max", deserialize_with = "de::number")]
    pub(crate) embedded_max: u16,
    #[serde(default, deserialize_with = "de::keyword")]
    pub(crate) embedded_read_leases: Switch,
    #[serde(default = "default_log_format_max", deserialize_with = "de::number")]
    pub(crate) log_format_max: u32,
    #[serde(serialize_with = "put_duration_or_off", deserialize_with = "duration_or_off")]
    #[serde(default = "default_retention_every")]
    pub(crate) retention_every: Option<Duration>,
}

/// What to do with a write that waits for more ROs than are attached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum WhenShort {
    /// The write waits for them.
    Wait,
    /// The write is rejected before it enters the log.
    Refuse,
}

impl Config {
    /// The settings and their help.
    pub const SETTINGS: [Setting; 10] = [
        Setting(
            "segment_bytes",
            "SIZE",
            "Size of log segment files, fixed at bootstrap: a power of two from 64KiB to 1GiB",
        ),
        Setting(
            "ring_bytes",
            "SIZE",
            "Size of the ring buffer on the RW and every RO: a power of two from 64KiB to 16GiB\n\n\
             ROs adopt the RW's size. It bounds the uncommitted log, and how far an RO can lag before the \
             RW ships from segment files. It may change between starts, but must hold the largest \
             record in the log.",
        ),
        Setting(
            "entry_bytes_max",
            "SIZE",
            "Maximum size of an entry\n\n\
             At most 64MiB, and at most a quarter of `ring_bytes`.",
        ),
        Setting(
            "in_flight_max",
            "N",
            "Maximum number of uncommitted writes; further writes fail as overloaded",
        ),
        Setting(
            "shard_slots",
            "N",
            "Slots for the shards' modification timestamps; with more, fewer reads wait\n\n\
             Any number from 1 to 16777216 gives correct results, because a collision only makes a read \
             wait.",
        ),
        Setting(
            "page_slots",
            "N",
            "Slots for the pages' modification timestamps; with more, fewer reads wait\n\n\
             Any number from 1 to 16777216 gives correct results, because a collision only makes a read \
             wait.",
        ),
        Setting("page_entries", "N", "Consecutive seqnos that share one page timestamp"),
        Setting(
            "lease",
            "TIME",
            "How long an RO may serve strong reads without contact with the RW\n\n\
             From 20ms to 60s. A restarted or promoted RW waits 1.25 leases before it serves. That wait \
             uses the previous RW's value, so a new value changes it one restart later.",
        ),
        Setting(
            "commit",
            "MODE",
            "Default commit mode: local, or received:N, flushed:N or applied:N to wait for N ROs\n\n\
             It is the mode of a new cluster. A node without this setting keeps the cluster's mode when it becomes \
             the RW. Change the mode with `headwater commit-mode`, which overrides this setting from then on.",
        ),
        Setting(
            "commit_when_short",
            "wait|refuse",
            "What happens to a write that needs more ROs than are attached",
        ),
    ];

    /// Further settings. The length of [`Config::SETTINGS`] is part of its released type.
    pub const MORE_SETTINGS: &[Setting] = &[
        Setting(
            "read_lease_duration",
            "TIME",
            "Duration of the read leases that this node grants as the RW; a crashed holder pauses writes for up to 1.25 times as long",
        ),
        Setting(
            "embedded_max",
            "N",
            "Maximum number of embedded replicas that this node serves as the RW; 0 refuses them",
        ),
        Setting(
            "embedded_read_leases",
            "on|off",
            "Whether embedded replicas may hold read leases; every commit then waits for those applications",
        ),
        Setting(
            "log_format_max",
            "1|2|3|4",
            "Newest format to which this node raises the stored log as the RW; lower it so that older releases can join a new cluster",
        ),
        Setting(
            "retention_every",
            "TIME|off",
            "How often this node enforces the retention policies as the RW; with off, it removes nothing\n\n\
             From 10ms to 24h.",
        ),
    ];

    /// The segment size of a log that this node bootstraps.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes.as_u64()
    }

    /// The size of the ring buffer, unless the log needs a larger one.
    pub fn ring_bytes(&self) -> u64 {
        self.ring_bytes.as_u64()
    }

    /// The maximum size of an entry.
    pub fn entry_bytes_max(&self) -> usize {
        self.entry_bytes_max.as_u64() as usize
    }

    /// These settings, with the commit mode of a new epoch.
    pub fn with_commit(&self, commit: EpochMode) -> Config {
        Config { commit: commit.mode, commit_pinned: commit.pinned, ..self.clone() }
    }

    /// The default commit mode while this node is the RW.
    pub fn commit(&self) -> CommitMode {
        self.commit
    }

    /// How long an RO may serve strong reads without contact with this node.
    pub fn lease(&self) -> Duration {
        self.lease
    }

    pub(crate) fn layout(&self) -> Layout {
        Layout { shard_slots: self.shard_slots, page_slots: self.page_slots, page_entries: self.page_entries }
    }

    /// Checks the ranges of values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |text: String| Err(ConfigError(text));
        let segment = self.segment_bytes.as_u64();
        if !segment.is_power_of_two() || !SEGMENT_BYTES.contains(&segment) {
            return wrong(format!("segment_bytes: must be a power of two from 64KiB to 1GiB, not {segment}"));
        }
        let entry = self.entry_bytes_max.as_u64();
        if entry == 0 || entry > ENTRY_BYTES_MAX as u64 {
            return wrong(format!("entry_bytes_max: must be 1 to {ENTRY_BYTES_MAX} bytes, not {entry}"));
        }
        let ring = self.ring_bytes.as_u64();
        if !ring.is_power_of_two() || !RING_BYTES.contains(&ring) {
            return wrong(format!("ring_bytes: must be a power of two from 64KiB to 16GiB, not {ring}"));
        }
        if ring < entry * RING_ENTRIES_MIN {
            return wrong(format!(
                "ring_bytes: {ring} is less than {RING_ENTRIES_MIN} times entry_bytes_max ({entry}); raise it, or \
                 lower entry_bytes_max"
            ));
        }
        if self.in_flight_max == 0 {
            return wrong("in_flight_max: must be at least 1".into());
        }
        if !LEASE.contains(&self.lease) {
            return wrong(format!("lease: must be 20ms to 60s, not {:?}", self.lease));
        }
        if !READ_LEASE_DURATION.contains(&self.read_lease_duration) {
            return wrong(format!(
                "read_lease_duration: must be 20ms to 10s, not {:?}",
                self.read_lease_duration
            ));
        }
        if !(formats::FIRST..=formats::NEWEST).contains(&self.log_format_max) {
            return wrong(format!(
                "log_format_max: must be 1 to {}, not {}",
                formats::NEWEST,
                self.log_format_max
            ));
        }
        if let Some(every) = self.retention_every.filter(|every| !RETENTION_EVERY.contains(every)) {
            return wrong(format!("retention_every: must be 10ms to 24h, or off, not {every:?}"));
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
            commit_pinned: false,
            commit_when_short: WhenShort::Wait,
            read_lease_duration: default_read_lease_duration(),
            embedded_max: default_embedded_max(),
            embedded_read_leases: Switch::Off,
            log_format_max: default_log_format_max(),
            retention_every: default_retention_every(),
        }
    }
}
