//! The settings that the roles read from their [`Host`](crate::Host), besides [`Common`](super::Common).

use std::num::NonZero;
use std::time::Duration;

use headwater_settings::{de, number};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::Switch;
use super::common::TIME_MAX;
use crate::internal::settings::{
    Settings, declare_settings, duration_or_off, off_or_within, show_duration_or_off,
};
use crate::memory::Quota;

/// The longest `busy_poll`. `headwater-server` asserts that it equals the limit of `headwater-rdma`, on which this
/// crate does not depend.
pub const BUSY_POLL_MAX: Duration = Duration::from_secs(1);

declare_settings! {
    /// The settings of the host, of both roles or of their storage that are not in [`Common`](super::Common).
    #[derive(Clone, Debug)]
    #[non_exhaustive]
    pub struct HostSettings {
        pub session_threads: Option<NonZero<usize>> {
            default: None,
            parse: "session_threads",
            section: (Node, 60),
            placeholder: "N|auto",
            help: "Threads that serve clients [default: auto]\n\n\
                   From 1 to 1024. auto is one fewer than the cores, but at least 1.",
        },
        pub rdma_tos: Option<u8> {
            default: None,
            parse: "rdma_tos",
            section: (Network, 120),
            placeholder: "0..255|auto",
            help: "Type of service of RDMA links [default: auto]\n\n\
                   It is 4 x DSCP + ECN, and selects the lossless traffic class on RoCE. Set the same on \
                   all nodes. auto keeps the system's.",
        },
        pub busy_poll: Option<Duration> {
            default: None,
            parse: "duration_or_off",
            show: "show_duration_or_off",
            check: |time| off_or_within(*time, ..=BUSY_POLL_MAX, format!("at most {BUSY_POLL_MAX:?}")),
            section: (Network, 130),
            placeholder: "TIME|off",
            help: "How long replication threads poll after the last record\n\n\
                   Up to 1s; then they sleep. Polling lowers latency, and takes a core for each link.",
        },
        pub disk_headroom: Quota {
            default: Quota::Auto,
            section: (Storage, 60),
            placeholder: "SIZE|auto|off",
            help: "Space that appends leave free, so that a full disk can be emptied\n\n\
                   Truncates, deletes and retention can use it. auto is what new checkpoints and a \
                   compaction need.",
        },
        pub scrub_every: Option<Duration> {
            default: Some(Duration::from_hours(24)),
            parse: "duration_or_off",
            show: "show_duration_or_off",
            check: |every| off_or_within(*every, Duration::from_millis(10)..=TIME_MAX, "10ms to 30 days"),
            section: (Storage, 100),
            placeholder: "TIME|off",
            help: "Interval at which the node verifies and repairs its files\n\n\
                   From 10ms to 30 days. A pass covers the log, checkpoints and history files. It also \
                   follows each start, and reads 4MiB per second. In each pass, the RW downloads 1/30 of \
                   the offloaded history files.",
        },
        pub feed_wal: Switch {
            default: Switch::On,
            parse: "de::keyword",
            section: (Storage, 110),
            placeholder: "on|off",
            help: "Serve recent feed positions from the WAL, including removed entries\n\n\
                   With off, a feed never has a removed entry, and reports a gap instead.",
        },
    }
}

fn rdma_tos<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u8>, D::Error> {
    let tos = de::optional(input, |text| {
        if text.trim().eq_ignore_ascii_case("auto") {
            return Ok(None);
        }
        let tos = number(text).ok().and_then(|tos| u8::try_from(tos).ok());
        tos.map(Some)
            .ok_or_else(|| Error::custom("expected auto or a number from 0 to 255, such as 104 for DSCP 26"))
    });
    Ok(tos?.flatten())
}

fn session_threads<'de, D: Deserializer<'de>>(input: D) -> Result<Option<NonZero<usize>>, D::Error> {
    let Some(value) = Option::<serde_json::Value>::deserialize(input)? else { return Ok(None) };
    let threads = de::parsed(value, |text| match number(text) {
        Ok(threads @ 1..=1024) => Ok(NonZero::new(threads as usize)),
        _ if text.trim().eq_ignore_ascii_case("auto") => Ok(None),
        _ => Err("expected auto or a number from 1 to 1024"),
    });
    threads.map_err(Error::custom)
}
