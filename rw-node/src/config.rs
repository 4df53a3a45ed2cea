use std::ops::RangeInclusive;
use std::time::Duration;

use bytesize::ByteSize;
use headwater_failover::commit_mode::EpochMode;
use headwater_node::config::{
    ConfigError, Settings, Switch, declare_settings, duration_or_off, off_or_within, require, show_duration,
    show_duration_or_off, within,
};
use headwater_protocol::election::ElectionMethod;
use headwater_protocol::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_MAX_DEFAULT, SEGMENT_BYTES};
use headwater_protocol::replication::{LEASE, RING_BYTES};
use headwater_protocol::{CommitChoice, CommitMode};
use headwater_settings::de;
use headwater_timestamp::Layout;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The ring holds at least this many entries of the largest size, so that one never fills it.
pub(crate) const RING_ENTRIES_MIN: u64 = 4;

declare_settings! {
    /// The settings of the RW role.
    #[derive(Clone, Debug)]
    pub struct Config {
        pub(crate) segment_bytes: ByteSize {
            default: ByteSize::mib(16),
            parse: "de::bytes",
            check: |size| power_of_two(*size, SEGMENT_BYTES, "64KiB to 1GiB"),
            section: (Storage, 20),
            placeholder: "SIZE",
            help: "Size of log segment files, fixed at bootstrap: a power of two from 64KiB to 1GiB",
        },
        pub(crate) retention_every: Option<Duration> {
            default: Some(Duration::from_secs(5)),
            parse: "duration_or_off",
            show: "show_duration_or_off",
            check: |every| {
                let range = Duration::from_millis(10)..=Duration::from_hours(24);
                off_or_within(*every, range, "10ms to 24h")
            },
            section: (Storage, 40),
            placeholder: "TIME|off",
            help: "How often this node enforces the retention policies as the RW; with off, it removes \
                   nothing\n\n\
                   From 10ms to 24h.",
        },
        pub commit: CommitChoice {
            default: CommitChoice::Auto,
            section: (Commits, 10),
            placeholder: "MODE",
            help: "Default commit mode: auto, local, or received:N, flushed:N or applied:N to wait for N ROs\n\n\
                   auto follows the number of voters, so that no failover loses a write: local for one, \
                   flushed:1 for two to four, and flushed:2 for five.\n\n\
                   It is the mode of a new cluster. A node without this setting keeps the cluster's mode \
                   when it becomes the RW. Change the mode with `headwater commit-mode`, which overrides \
                   this setting from then on.",
        },
        pub(crate) commit_when_short: WhenShort {
            default: WhenShort::Wait,
            parse: "de::keyword",
            section: (Commits, 20),
            placeholder: "wait|refuse",
            help: "What happens to a write that needs more ROs than are attached",
        },
        pub(crate) ring_bytes: ByteSize {
            default: ByteSize::mib(64),
            parse: "de::bytes",
            check: |size| power_of_two(*size, RING_BYTES, "64KiB to 16GiB"),
            section: (Commits, 30),
            placeholder: "SIZE",
            help: "Size of the ring buffer on the RW and every RO: a power of two from 64KiB to 16GiB\n\n\
                   ROs adopt the RW's size. It bounds the uncommitted log, and how far an RO can lag before \
                   the RW ships from segment files. It may change between starts, but must hold the largest \
                   record in the log.",
        },
        pub(crate) entry_bytes_max: ByteSize {
            default: ByteSize(ENTRY_BYTES_MAX_DEFAULT as u64),
            parse: "de::bytes",
            check: |size| {
                within(size.as_u64(), 1..=ENTRY_BYTES_MAX as u64, format!("1 to {ENTRY_BYTES_MAX} bytes"))
            },
            section: (Commits, 40),
            placeholder: "SIZE",
            help: "Maximum size of an entry\n\n\
                   At most 64MiB, and at most a quarter of `ring_bytes`.",
        },
        pub(crate) in_flight_max: usize {
            default: 8192,
            parse: "de::number",
            check: |writes| require(*writes > 0, "must be at least 1"),
            section: (Commits, 50),
            placeholder: "N",
            help: "Maximum number of uncommitted writes; further writes fail as overloaded",
        },
        pub(crate) lease: Duration {
            default: Duration::from_millis(500),
            parse: "de::duration",
            show: "show_duration",
            check: |lease| within(*lease, LEASE, "20ms to 60s"),
            section: (Commits, 60),
            placeholder: "TIME",
            help: "How long an RO may serve strong reads without contact with the RW\n\n\
                   From 20ms to 60s. A restarted or promoted RW waits 1.25 leases before it serves. That \
                   wait uses the previous RW's value, so a new value changes it one restart later.",
        },
        pub(crate) read_lease_duration: Duration {
            default: Duration::from_millis(100),
            parse: "de::duration",
            show: "show_duration",
            check: |time| within(*time, Duration::from_millis(20)..=Duration::from_secs(10), "20ms to 10s"),
            section: (Commits, 80),
            placeholder: "TIME",
            help: "Duration of the read leases that this node grants as the RW; a crashed holder pauses \
                   writes for up to 1.25 times as long",
        },
        pub(crate) embedded_max: u16 {
            default: 64,
            parse: "de::number",
            section: (Commits, 90),
            placeholder: "N",
            help: "Maximum number of embedded replicas that this node serves as the RW; 0 refuses them",
        },
        pub(crate) embedded_read_leases: Switch {
            default: Switch::Off,
            parse: "de::keyword",
            section: (Commits, 100),
            placeholder: "on|off",
            help: "Whether embedded replicas may hold read leases; every commit then waits for those \
                   applications",
        },
        pub(crate) shard_slots: u32 {
            default: 16_384,
            parse: "de::number",
            section: (Commits, 110),
            placeholder: "N",
            help: "Slots for the shards' modification timestamps; with more, fewer reads wait\n\n\
                   Any number from 1 to 16777216 gives correct results, because a collision only makes a \
                   read wait.",
        },
        pub(crate) page_slots: u32 {
            default: 65_536,
            parse: "de::number",
            section: (Commits, 120),
            placeholder: "N",
            help: "Slots for the pages' modification timestamps; with more, fewer reads wait\n\n\
                   Any number from 1 to 16777216 gives correct results, because a collision only makes a \
                   read wait.",
        },
        pub(crate) page_entries: u32 {
            default: 64,
            parse: "de::number",
            section: (Commits, 130),
            placeholder: "N",
            help: "Consecutive seqnos that share one page timestamp",
        },
    }
    other_fields {
        /// What the epoch starts with, in place of `commit`.
        #[serde(skip)]
        pub(crate) plan: EpochPlan = EpochPlan::default(),
        /// Unless `election_timeout` is off: the method by which the RW permits elections (F25).
        #[serde(skip)]
        pub election_method: Option<ElectionMethod> = None,
        /// The setting `read_lease`: whether strong reads rely on the quorum lease alone (E7).
        #[serde(skip)]
        pub trusts_clock: bool = false,
    }
}

/// The commit mode and the members with which an epoch starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochPlan {
    /// Its default commit mode.
    pub commit: EpochMode,
    /// A stored member that it leaves out (F28).
    pub without: Option<Uuid>,
}

impl From<EpochMode> for EpochPlan {
    fn from(commit: EpochMode) -> EpochPlan {
        EpochPlan { commit, without: None }
    }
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

    /// These settings, for the epoch that starts with `plan`.
    pub fn for_epoch(&self, plan: EpochPlan) -> Config {
        Config { plan, ..self.clone() }
    }

    /// The epoch's default commit mode.
    pub(crate) fn mode(&self) -> CommitMode {
        self.plan.commit.mode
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
        self.check_each()?;
        let ring = self.ring_bytes.as_u64();
        let entry = self.entry_bytes_max.as_u64();
        if ring < entry * RING_ENTRIES_MIN {
            return Err(ConfigError(format!(
                "ring_bytes: {ring} is less than {RING_ENTRIES_MIN} times entry_bytes_max ({entry}); raise it, or \
                 lower entry_bytes_max"
            )));
        }
        self.layout().validate().map_err(|e| ConfigError(e.to_string()))
    }
}

impl Default for Config {
    fn default() -> Config {
        Config::defaults()
    }
}

fn power_of_two(size: ByteSize, range: RangeInclusive<u64>, expected: &str) -> Result<(), String> {
    let bytes = size.as_u64();
    let is_valid = bytes.is_power_of_two() && range.contains(&bytes);
    require(is_valid, format!("must be a power of two from {expected}, not {bytes}"))
}
