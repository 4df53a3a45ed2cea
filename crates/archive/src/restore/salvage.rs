//! Restores as much as a damaged archive allows, and reports what is lost.

use std::cmp::Reverse;
use std::ops::Range;

use headwater_protocol::{Lsn, Seqno, ShardName};
use tracing::warn;

use super::request::{RestoreOutcome, RestoreRequest};
use super::staging::Staging;
use super::{Job, Restored, Until, replay_bytes};
use crate::contents::Checkpoint;
use crate::{Archive, ArchiveError, ArchivedLayer, coverage};

/// What a restore has written, and what a salvage has lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvaged {
    /// What was restored. Its counts include the lost entries.
    pub restored: Restored,
    /// Why the requested time may mean another point.
    pub ambiguities: Vec<String>,
    /// The ranges `(start, end]` that have no history file.
    pub lost_ranges: Vec<Range<Lsn>>,
    /// The seqnos in those ranges that cannot be read, by shard.
    pub lost_entries: Vec<(ShardName, Range<u64>)>,
    /// The heads in those ranges. One is lost if it gets a successor and is evicted before the lost entries are truncated.
    pub endangered_heads: Vec<(ShardName, Seqno)>,
    /// The errors of the corrupt objects that were skipped.
    pub damage: Vec<String>,
}

/// A place to start from.
#[derive(Clone, Copy)]
struct Base<'a> {
    /// `None` is the start of the log.
    checkpoint: Option<&'a Checkpoint>,
    /// How far a replay from it gets, as far as is known.
    reach: Lsn,
}

/// The index of the base that reaches furthest. Among those, it needs the least missing history, and then is newest.
fn best(bases: &[Base<'_>], layers: &[ArchivedLayer]) -> Option<usize> {
    let is_usable = |base: &Base<'_>| base.reach >= base.checkpoint.map_or(Lsn::new(1), |begin| begin.whole);
    let reach = bases.iter().filter(|base| is_usable(base)).map(|base| base.reach).max()?;
    let (_, gaps) = coverage::available(layers, Lsn::ZERO..reach, reach);
    let candidates = bases.iter().enumerate().filter(|(_, base)| is_usable(base) && base.reach == reach);
    let cost = |(_, base): &(usize, &Base<'_>)| {
        let (from, end) = base.checkpoint.map(|begin| (begin.from, begin.layers_end)).unwrap_or_default();
        (gaps.iter().map(|gap| gap.end.min(end).since(gap.start.min(end))).sum::<u64>(), Reverse(from))
    };
    candidates.min_by_key(cost).map(|(index, _)| index)
}

impl Archive {
    pub(super) async fn salvage(
        &self,
        request: RestoreRequest<'_>,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<RestoreOutcome, ArchiveError> {
        let until = request.until;
        let job = Job::new(self, request).await?;
        let (mut layers, mut damage) = (job.layers(true), Vec::<ArchiveError>::new());
        let mut bases =
            Vec::from_iter(job.bases().into_iter().map(|checkpoint| Base {
                checkpoint,
                reach: job.log_from(checkpoint).1.min(job.target.lsn),
            }));
        // This ends, because each repetition drops a layer or a base, or lowers a base's reach.
        while let Some(index) = best(&bases, &layers.usable) {
            let Base { checkpoint: begin, reach } = bases[index];
            let (extents, end) = job.log_from(begin);
            let (whole, layers_end) = begin.map(|begin| (begin.whole, begin.layers_end)).unwrap_or_default();
            let staging = Staging::new(&job.to.dir, whole)?;
            let rest = replay_bytes(begin, &extents);
            let advance = |fetched, total| progress(fetched, total + rest);
            let fetched = layers.fetch(&staging, layers_end, reach, advance).await?;
            let fetched = fetched.expect("a salvage accepts gaps");
            if best(&bases, &layers.usable) != Some(index) {
                continue;
            }
            let progress = |done, total| progress(fetched + done, fetched + total);
            let mut replay = match job.replay(&staging, begin, &extents, &progress).await {
                Err(error) if error.is_corruption() => {
                    warn!(%error, "skipping an unreadable checkpoint in the archive");
                    damage.push(error);
                    bases.remove(index);
                    continue;
                }
                replay => replay?,
            };
            let (last, is_damaged) = (replay.last.lsn, replay.damage.is_some());
            damage.extend(replay.damage.take());
            let is_consistent = last >= whole.max(staging.store.horizon());
            if last < reach && (is_damaged || !is_consistent) {
                for base in &mut bases {
                    if base.checkpoint.is_none_or(|other| other.from <= last) {
                        base.reach = base.reach.min(last);
                    }
                }
                bases[index].reach = last;
                if !is_consistent || best(&bases, &layers.usable) != Some(index) {
                    continue;
                }
            }
            let is_cut_short = is_damaged || job.is_cut_short(&replay, end);
            if !is_cut_short && matches!(until, Until::Lsn(lsn) if end < lsn) {
                return Err(ArchiveError::TooShort { end });
            }
            let mut outcome = job
                .finish(&staging, &replay, &layers, is_cut_short, |done, total| {
                    progress(rest + done, rest + total)
                })
                .await?;
            outcome.data.restored.is_last &= !is_damaged;
            outcome.data.damage.extend(damage.iter().map(ToString::to_string));
            outcome.data.damage.dedup();
            return Ok(outcome);
        }
        Err(damage.pop().unwrap_or(ArchiveError::Nothing))
    }
}
