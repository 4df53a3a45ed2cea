//! Finds a time in a log whose clock may have jumped.
//!
//! Reading a whole archive would take too long. So the log between two checkpoints is read only if their times, or
//! its objects' upload times, pass the time or suggest a jump.

mod crossing;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, UNIX_EPOCH};

use headwater_protocol::{History, LastRecord, Lsn};
use headwater_wal::LogReader;

use self::crossing::{Crossing, Search};
use crate::contents::{Checkpoint, Contents};
use crate::{Archive, ArchiveError};

/// How far the RW's clock may differ from the store's or this host's.
pub(crate) const SKEW_MS_MAX: u64 = 60_000;
/// Stores round upload times down to seconds.
const ROUNDING_MS: u64 = 2000;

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
        let by_upload = intervals_uploaded_at(contents, history, &checkpoints, time_ms);
        let (start_ms, mut had_time) = (self.start_time(contents, history).await.unwrap_or(0), false);
        for index in 0..=checkpoints.len() {
            let (earlier, next) = (&checkpoints[..index], checkpoints.get(index).copied());
            let (from_ms, to_ms) =
                (earlier.last().map_or(start_ms, |base| base.time_ms), next.map(|next| next.time_ms));
            let has_time = (index == 0 || from_ms <= time_ms) && to_ms.is_none_or(|to_ms| time_ms < to_ms);
            // The checkpoint that ends the interval with the time may have been ahead.
            let follows_time = std::mem::replace(&mut had_time, has_time);
            // No checkpoint shows whether the times fall in the last interval.
            let may_fall = to_ms.is_none_or(|to_ms| to_ms < from_ms);
            if has_time || follows_time || may_fall || by_upload.contains(&index) {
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
        doubts.extend(check_uploads(contents, history, &crossing, time_ms));
        Ok((crossing.lsn, doubts))
    }

    /// The time of the log's first record, if it can still be read.
    async fn start_time(&self, contents: &Contents, history: &History) -> Option<u64> {
        let first = contents.extents(history, Lsn::ZERO).next().filter(|first| first.from == Lsn::ZERO)?;
        let mut reader = LogReader::new(history.clone(), LastRecord::default());
        reader.push(&self.get_range(&first.object.path, 0..LogReader::EPOCH_START_BYTES as u64).await.ok()?);
        Some(reader.next_record().ok()??.0.time_ms)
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
        let mut last = self.last_start(earlier).await?;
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

/// The intervals in which the upload times pass `time_ms`. Interval *n* ends at checkpoint *n*.
fn intervals_uploaded_at(
    contents: &Contents,
    history: &History,
    checkpoints: &[&Checkpoint],
    time_ms: u64,
) -> BTreeSet<usize> {
    let extents = || contents.extents(history, Lsn::ZERO);
    extents()
        .zip(extents().skip(1))
        .filter(|(this, next)| (this.object.uploaded_ms..next.object.uploaded_ms).contains(&time_ms))
        .flat_map(|(_, next)| [next.from, next.to])
        .map(|lsn| checkpoints.partition_point(|base| base.from <= lsn))
        .collect()
}

/// Checks a crossing against the store's clock and this host's. In the records alone, a jump forward looks like idle time.
fn check_uploads(
    contents: &Contents,
    history: &History,
    crossing: &Crossing,
    time_ms: u64,
) -> Option<String> {
    let next_ms = crossing.next_ms?;
    let uploads = |from| contents.extents(history, from).map(|extent| extent.object.uploaded_ms);
    let next_upload = uploads(crossing.lsn).min().unwrap_or(u64::MAX);
    let last_upload = uploads(Lsn::new(crossing.lsn.get().saturating_sub(8))).min().unwrap_or(0);
    let what = if next_ms > now_ms() + SKEW_MS_MAX {
        format!("the next record is dated {}, in the future", format_time(next_ms))
    } else if next_upload < next_ms.saturating_sub(ROUNDING_MS) {
        format!("the next record is dated {}, after its upload", format_time(next_ms))
    } else if last_upload > time_ms.max(crossing.last_ms + 2 * SKEW_MS_MAX)
        && next_upload < next_ms + SKEW_MS_MAX
    {
        // In a copied archive, the next upload is late too.
        format!("the last restored record is dated {}, long before its upload", format_time(crossing.last_ms))
    } else {
        return None;
    };
    let uploaded =
        contents.extents(history, Lsn::ZERO).filter(|extent| extent.object.uploaded_ms <= time_ms).last();
    Some(match uploaded {
        Some(extent) => {
            format!("{what}; by the store's clock, the log had reached at least LSN {}", extent.to)
        }
        None => what,
    })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contents::tests::{IN_A, contents, history};

    #[test]
    fn upload_times_expose_a_jump_forward_but_not_idle_time_or_a_copy() {
        const FUTURE: u64 = 1 << 36;
        // In seconds: the times of the records on either side of 5,000, and those of their uploads.
        for (times, uploads, expected) in [
            ([1000, 9000], [1010, 9010], ""),
            ([4999, 5001], [5009, 5009], ""),
            ([1000, 9000], [99_000, 99_000], ""),
            ([4980, 5030], [4981, 4986], "after its upload"),
            ([4999, 5045], [5009, 5009], "after its upload"),
            ([4999, FUTURE], [4999, FUTURE], "in the future"),
            ([1500, 5200], [5100, 5210], "long before its upload"),
        ] {
            let mut contents = contents(&[(IN_A, "0-1.log", 80), (IN_A, "80-1.log", 80)]);
            let mut search = Search::new(5_000_000);
            for (i, object) in contents.dirs.get_mut(&IN_A).unwrap().log.iter_mut().enumerate() {
                object.uploaded_ms = uploads[i] * 1000;
                search.observe(object.to, times[i] * 1000, object.from);
            }
            let doubt = check_uploads(&contents, &history(), &search.finish(&mut Vec::new()), 5_000_000)
                .unwrap_or_default();
            assert!(
                doubt.contains(expected) && doubt.is_empty() == expected.is_empty(),
                "{times:?}: {doubt}"
            );
        }
    }
}
