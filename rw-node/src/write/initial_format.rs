//! Moves a new log, or one of an earlier format, to the current format (W11, E6).

use headwater_protocol::{CommitMode, Error, formats};
use tracing::info;

use crate::write::commit::Committer;
use crate::write::condition::CommitCondition;

/// Appends the format record unless the log has it. Call it before any client connects, so that every write follows it.
///
/// It is an ordinary record: if a failover loses it, the next RW appends its own.
pub(crate) async fn write(committer: &Committer, is_bootstrap: bool) -> Result<(), Error> {
    let previous = committer.log.format();
    if previous == formats::NEWEST {
        return Ok(());
    }
    // Like the first epoch's start, a new cluster's record waits for no RO.
    let mode = if is_bootstrap { CommitMode::Local } else { committer.default_mode() };
    let lsn = committer.writer.start_format(CommitCondition { mode, fallback: None })?;
    committer.wal.wake_flusher();
    if !is_bootstrap {
        info!(previous, format = formats::NEWEST, %lsn, "raising the log format");
    }
    // ROs cannot attach yet, so wait only for a record that needs none.
    if mode == CommitMode::Local && committer.is_confirmed() {
        committer.visible().reached(lsn).await;
    }
    Ok(())
}
