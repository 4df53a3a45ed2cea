//! Superseded public items. The product does not call them.
#![allow(deprecated)]

use headwater_archive::Archive;
use headwater_node::config::Setting;
use headwater_node::internal::settings::released_settings;
use headwater_node::{Host, Server};
use headwater_protocol::{CommitMode, formats};
use headwater_wal::{EpochOptions, LogState};

use crate::internal::{EpochEnd, FinalState, serve_epoch};
use crate::{Config, Ended, HeldLease, LeaderLease, RwError};

impl Config {
    /// The settings of the first releases, and their help.
    #[deprecated(note = "the node uses the settings' declarations")]
    pub const SETTINGS: [Setting; 10] = released_settings::<Config, 10>([
        "segment_bytes",
        "ring_bytes",
        "entry_bytes_max",
        "in_flight_max",
        "shard_slots",
        "page_slots",
        "page_entries",
        "lease",
        "commit",
        "commit_when_short",
    ]);

    /// The settings that were added up to release 1cc7b16e.
    #[deprecated(note = "the node uses the settings' declarations")]
    pub const MORE_SETTINGS: &[Setting] = &released_settings::<Config, 5>([
        "read_lease_duration",
        "embedded_max",
        "embedded_read_leases",
        "log_format_max",
        "retention_every",
    ]);
}

/// The next epoch of an RW that changes the commit mode.
#[non_exhaustive]
pub struct ModeChange {
    /// Its mode.
    pub mode: CommitMode,
    /// Its initial state, so that the pause does not grow with the data. `None` if the log must be recovered.
    pub state: Option<LogState>,
}

/// Starts a new epoch from `initial`, and serves as the RW until the process shuts down or the node steps
/// down. If it stepped down to change the commit mode, it also returns how to start the next epoch.
#[deprecated(note = "run a node with `headwater_server::run_with`")]
pub fn run_epoch(
    host: &Host,
    server: Server,
    config: &Config,
    initial: LogState,
    options: &EpochOptions,
    lease: Option<LeaderLease>,
    archive: Option<Archive>,
) -> Result<(Ended, Option<ModeChange>), RwError> {
    Ok(match serve_epoch(host, server, config, initial, options, lease, archive)? {
        EpochEnd::Stopped => (Ended::Stopped, None),
        EpochEnd::SteppedDown { next_commit, state } => {
            let state = state.map(FinalState::into_log_state);
            (Ended::StoodDown, next_commit.map(|mode| ModeChange { mode, state }))
        }
    })
}

#[deprecated(note = "run a node with `headwater_server::run_with`")]
#[doc(hidden)]
pub fn run(
    host: &Host,
    server: Server,
    config: &Config,
    initial: LogState,
    options: &EpochOptions,
    lease: Option<LeaderLease>,
    archive: Option<Archive>,
) -> Result<Ended, RwError> {
    Ok(run_epoch(host, server, config, initial, options, lease, archive)?.0)
}

/// Like [`run_epoch`], for an RW that steps down as soon as it loses `mandate`.
///
/// It never starts log format 3: the released ways to recover a `standing` drop the entries' times.
#[deprecated(note = "run a node with `headwater_server::run_with`")]
#[doc(hidden)]
pub fn reign(
    host: &Host,
    server: Server,
    config: &Config,
    standing: LogState,
    options: &EpochOptions,
    mandate: Option<HeldLease>,
    archive: Option<Archive>,
) -> Result<Ended, RwError> {
    let lease = mandate.map(|held| LeaderLease { held, key: None });
    let config = Config { log_format_max: config.log_format_max.min(formats::COMMITS), ..config.clone() };
    Ok(run_epoch(host, server, &config, standing, options, lease, archive)?.0)
}

#[deprecated(note = "use `LeaseCheck`")]
#[doc(hidden)]
pub type Holds = crate::LeaseCheck;

#[deprecated(note = "use `HeldLease`")]
#[doc(hidden)]
pub type Mandate = crate::HeldLease;

// A type alias would break imports of the variants. The compiler does not warn about a deprecated re-export.
#[deprecated(note = "use `RwError`")]
#[doc(hidden)]
pub use crate::RwError as ReignError;
