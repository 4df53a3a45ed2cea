//! Starts a new cluster in the newest log format.

use headwater_protocol::{CommitMode, Lsn, formats};
use headwater_wal::{FileError, LogState};
use tracing::warn;

use crate::write::commit::Committer;
use crate::write::condition::CommitCondition;

/// The format whose record must begin the epoch, if any. Call it before the epoch starts.
///
/// A bootstrap first raises the format in the node file. If it is interrupted between its two records, the next start
/// can therefore tell the empty log from that of an older cluster.
pub(crate) fn prepare(
    LogState { dir, log, end, .. }: &LogState,
    format_max: u32,
) -> Result<Option<u32>, FileError> {
    if log.format() > format_max {
        warn!(
            format = log.format(),
            format_max, "the log already exceeds log_format_max, and keeps its format"
        );
    }
    if format_max < formats::ENTRY_META || log.format() >= formats::ENTRY_META {
        return Ok(None);
    }
    if end.lsn == Lsn::ZERO {
        dir.raise_format(format_max)?;
    }
    Ok((dir.format() >= formats::ENTRY_META && log.last_name().is_none())
        .then(|| dir.format().min(format_max)))
}

/// Logs the format record before any client or RO connects. Like the first epoch's start, it waits for no RO.
pub(crate) async fn write(committer: &Committer, format: u32) {
    let decided =
        committer.writer.upgrade_format(format, CommitCondition { mode: CommitMode::Local, fallback: None });
    committer.wal.wake_flusher();
    if let Some(error) = decided.reply.error() {
        warn!(%error, "cannot raise the log format; run `headwater upgrade-format`");
    } else if committer.is_confirmed() {
        committer.visible().reached(decided.after).await;
    }
}
