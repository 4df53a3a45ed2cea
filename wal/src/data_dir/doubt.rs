//! Records that the log may have lost acknowledged records at its end (F17).
//!
//! A node cannot tell a torn write from damage to its last flushed records. Continuing the log erases the evidence, so
//! recovery persists the doubt first.

use headwater_protocol::{Epoch, Lsn};
use serde::{Deserialize, Serialize};

use super::DataDir;
use super::small_files::{DOUBT, DOUBT_LIMIT};
use crate::durable::flushing_is_off;
use crate::error::{FileError, Flaw, OpenError};
use crate::flush_mark::FlushMark;
use crate::recover::{Doubt, LogFiles, Report};

/// No record that the log has lost in `epoch` ends after `lsn`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Limit {
    epoch: Epoch,
    lsn: Lsn,
}

impl DataDir {
    /// The latest epoch in which this node may have acknowledged records that its log has since lost.
    ///
    /// A log that reaches a later epoch has every committed one of them, so the doubt no longer applies to it. In a copy
    /// of a directory, it is [`Epoch::MAX`].
    pub fn doubt(&self) -> Result<Option<Epoch>, OpenError> {
        self.read_json(DOUBT)
    }

    /// Ends the doubt. The log on this disk must have caught up with an RW, or be the RW's.
    pub fn clear_doubt(&self) -> Result<(), FileError> {
        self.write_json(DOUBT, &None::<Epoch>)
    }

    /// Whether the log once reached beyond `end` on this disk. Valid from recovery until the log is continued.
    pub fn has_lost_records_after(&self, end: Lsn) -> bool {
        !flushing_is_off() && end < FlushMark::read(&self.path).lsn
    }

    /// Doubts the recovered `log` if there is any sign that flushed records followed its end. If that is certain and
    /// no other member can have them, the log is corrupt, unless the directory is a copy.
    pub(crate) fn check_end(&self, log: &LogFiles, report: &Report) -> Result<(), OpenError> {
        self.load_limit(log, report)?;
        if self.has_lost_records_after(report.end) {
            let is_alone = matches!(&self.members()?.nodes[..], [only] if only.node == self.node());
            let mark = FlushMark::read(&self.path);
            if is_alone && mark.is_copy {
                // The files of a running node are copied at different times.
                tracing::warn!(end = %report.end, flushed = %mark.lsn, "the data directory is a copy that lacks the last writes");
            } else if is_alone {
                tracing::error!(
                    end = %report.end,
                    "the log ends before the LSN in log.flushed; to start without the missing writes, delete that file"
                );
                return Err(
                    log.corrupt(report.end, report.torn.as_ref().map_or(Flaw::Missing, |torn| torn.what))
                );
            }
            // A sentinel before the flushed LSN is from an older version of the segment.
            let limit = log.flushed_limit(report)?.filter(|limit| *limit >= mark.lsn);
            self.raise_doubt(log.history.epoch(), Doubt { why: "it ends before its flushed LSN", limit })?;
        } else if let Some(doubt) = log.doubt(report, self.origin()?)? {
            self.raise_doubt(log.history.epoch(), doubt)?;
        }
        if self.is_copied() {
            self.raise_doubt(Epoch::MAX, Doubt::unlimited("the data directory is a copy"))?;
        }
        Ok(())
    }

    /// Takes over the stored limit, or withdraws it.
    ///
    /// A release before db3af3b2 may have kept that limit, continued the log and lost more. It erased all sentinels before
    /// it did so, and wrote none. The limit therefore holds as long as every recovery finds a sentinel.
    fn load_limit(&self, log: &LogFiles, report: &Report) -> Result<(), OpenError> {
        let doubt = self.doubt()?;
        let stored: Option<Limit> = self.read_json(DOUBT_LIMIT)?;
        let Some(stored) = stored.filter(|stored| Some(stored.epoch) == doubt) else {
            *self.doubt_limit.lock() = None;
            return Ok(());
        };
        let holds = log.history.epoch() == stored.epoch && log.flushed_limit(report)?.is_some();
        self.set_limit(holds.then_some(stored))
    }

    fn set_limit(&self, limit: Option<Limit>) -> Result<(), OpenError> {
        *self.doubt_limit.lock() = limit.map(|limit| limit.lsn);
        if self.read_json::<Option<Limit>>(DOUBT_LIMIT)? != limit {
            self.write_or_remember(DOUBT_LIMIT, &limit)?;
        }
        Ok(())
    }

    /// Starts to doubt a log whose last known epoch is `log_epoch`. A node without other members has none to ask.
    pub(crate) fn raise_doubt(&self, log_epoch: Epoch, doubt: Doubt) -> Result<(), OpenError> {
        let members = self.members()?;
        let is_copy = self.is_copied();
        // A node persists an epoch's member list before it acknowledges anything in that epoch. A copy's list is as old as
        // its log, so any epoch and any member can have followed.
        let epoch = if is_copy { Epoch::MAX } else { log_epoch.max(members.epoch) };
        let is_member = members.nodes.iter().any(|member| member.node == self.node());
        let can_ask = is_member && (members.nodes.len() > 1 || is_copy);
        let stored = self.doubt()?;
        let limit = doubt.limit.filter(|_| can_ask && epoch == log_epoch);
        // The limit must hold for an earlier doubt that still applies, too.
        let limit = match stored {
            Some(stored) if stored == epoch => self.doubt_limit().zip(limit).map(|(old, new)| old.max(new)),
            Some(stored) if stored > epoch => None,
            _ => limit,
        };
        // This is stored first, so that no crash leaves the doubt beside the limit of one that has ended.
        self.set_limit(limit.map(|lsn| Limit { epoch, lsn }))?;
        if !can_ask || stored >= Some(epoch) {
            return Ok(());
        }
        tracing::warn!(why = doubt.why, "the log may have lost acknowledged records");
        // On a full disk without a reserve, the node cannot promise either, but it can serve reads.
        Ok(self.write_or_remember(DOUBT, &epoch)?)
    }

    /// In the epoch of [`DataDir::doubt`], no lost record ends after this LSN. Valid once the log has been recovered.
    pub fn doubt_limit(&self) -> Option<Lsn> {
        *self.doubt_limit.lock()
    }
}
