//! Finds a time in a log whose clock may have jumped.
//!
//! Reading a whole archive would take too long. So the log between two checkpoints is read only if their times, or
//! its objects' upload times, pass the time or suggest a jump.

mod crossing;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, UNIX_EPOCH};

use headwater_protocol::{History, LastRecord, Lsn};

use self::crossing::Search;
use crate::contents::{Checkpoint, Contents};
use crate::{Archive, ArchiveError};

/// How far the RW's clock may be ahead of the store's or this host's.
pub(crate) const SKEW_MS_MAX: u64 = 60_000;

impl Archive {
    /// The end of the last record up to `time_ms`, and the reasons to doubt it.
    pub(crate) async fn find_time(
        &self,
        contents: &Contents,
        history: &History,
        time_ms: u64,
    ) -> Result<(Lsn, Vec<String>), ArchiveError> {
        let checkpoints = Vec::from_iter(contents.checkpoints_of(history).rev());
        let (mut search, mut doubts) = (Search::new(time_ms), Vec::new());
        let extents = || contents.extents(history, Lsn::ZERO);
        let uploads = extents().zip(extents().skip(1));
        let uploads = uploads
            .filter(|(this, next)| (this.object.uploaded_ms..next.object.uploaded_ms).contains(&time_ms));
        let by_upload = uploads.flat_map(|(_, next)| [next.from, next.to]);
        let by_upload =
            BTreeSet::from_iter(by_upload.map(|lsn| checkpoints.partition_point(|base| base.from <= lsn)));
        for index in 0..=checkpoints.len() {
            let (earlier, next) = (&checkpoints[..index], checkpoints.get(index).copied());
            let (from_ms, to_ms) =
                (earlier.last().map_or(0, |base| base.time_ms), next.map(|next| next.time_ms));
            let has_time = from_ms <= time_ms && to_ms.is_none_or(|to_ms| time_ms < to_ms);
            // No checkpoint shows whether the time falls in the last interval.
            if has_time || by_upload.contains(&index) || to_ms.is_none_or(|to_ms| to_ms < from_ms) {
                match self.search_interval(contents, history, earlier, next, &mut search).await {
                    Ok(()) => {}
                    // The restore reports corruption if it needs that log.
                    Err(error) if error.is_corruption() => {}
                    Err(error) if has_time && !search.has_crossed() => return Err(error),
                    Err(error) => {
                        doubts.push(format!("part of the log was not checked for clock jumps: {error}"))
                    }
                }
            }
        }
        let crossing = search.finish(&mut doubts);
        let later = || contents.extents(history, crossing.lsn);
        if let Some(next_ms) = crossing.next_ms
            && later().any(|extent| extent.object.uploaded_ms + SKEW_MS_MAX < next_ms)
        {
            let uploaded = later().filter(|extent| extent.object.uploaded_ms <= time_ms).last();
            doubts.push(format!(
                "the next record is dated {}, after its upload; by the store's clock, the log had reached at least LSN {}",
                format_time(next_ms),
                uploaded.map_or(crossing.lsn, |extent| extent.to),
            ));
        }
        Ok((crossing.lsn, doubts))
    }

    /// Reads the log from the last intact checkpoint in `earlier` up to `next`.
    async fn search_interval(
        &self,
        contents: &Contents,
        history: &History,
        earlier: &[&Checkpoint],
        next: Option<&Checkpoint>,
        search: &mut Search,
    ) -> Result<(), ArchiveError> {
        let mut last = LastRecord::default();
        for base in earlier.iter().rev() {
            if let Some(about) = self.header(base).await? {
                last = about.from;
                break;
            }
        }
        search.observe(last.lsn, last.time_ms, last.lsn);
        let (extents, _) = contents.log_from(history, last.lsn);
        let mut index = 0;
        let read = self.read_log(history, &extents, &mut last, drop, |info, _| {
            index += extents[index..].iter().take_while(|extent| extent.to < info.end).count();
            search.observe(info.end, info.time_ms, extents[index].from);
            // A checkpoint's time can be that of a later record.
            let is_done = next.is_some_and(|next| {
                info.end > next.whole && (info.time_ms > search.time_ms || next.time_ms <= search.time_ms)
            });
            Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        });
        read.await.map(drop)
    }
}

pub(crate) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

pub(crate) fn format_time(unix_ms: u64) -> impl std::fmt::Display {
    const END_OF_9999: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms.min(END_OF_9999)))
}

/// Describes a record whose time is less than that of the record that ends at `lsn`.
pub(crate) fn describe_fall(lsn: Lsn, from_ms: u64, to_ms: u64) -> String {
    format!("the clock went back from {} to {} after LSN {lsn}", format_time(from_ms), format_time(to_ms))
}
