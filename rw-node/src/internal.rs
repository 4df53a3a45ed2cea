//! Shared between this workspace's crates, without any promise of stability.

use headwater_archive::Archive;
use headwater_node::{Host, Server};
use headwater_protocol::CommitMode;
use headwater_protocol::internal::ElectionMethod;
use headwater_wal::{EpochOptions, LogState};

pub use crate::final_state::FinalState;
use crate::{Config, LeaderLease, RwError};

/// Why the RW role has ended without an error.
#[expect(clippy::large_enum_variant, reason = "there is one value per epoch")]
pub enum EpochEnd {
    /// The process is shutting down.
    Stopped,
    /// The node has stepped down.
    SteppedDown {
        /// The commit mode with which it continues as the RW, if an operator has requested a change (F21).
        next_commit: Option<CommitMode>,
        /// Its state; `None` if the log must be recovered.
        state: Option<FinalState>,
    },
}

/// Starts a new epoch from `initial`, and serves as the RW until the process shuts down or the node steps down.
pub fn serve_epoch(
    host: &Host,
    server: Server,
    config: &Config,
    initial: LogState,
    options: &EpochOptions,
    lease: Option<LeaderLease>,
    archive: Option<Archive>,
) -> Result<EpochEnd, RwError> {
    crate::serve_epoch(host, server, config, initial, options, lease, archive)
}

/// Makes an RW with this `config` permit elections by `method` (F25).
pub fn set_election_method(config: &mut Config, method: Option<ElectionMethod>) {
    config.election_method = method;
}
