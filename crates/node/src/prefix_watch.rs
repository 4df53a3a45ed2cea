//! Streams the states of the shards with a prefix: first all of them, then those that change.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::limits::SHARDS_NAMES_MAX;
use headwater_protocol::{Error, Lsn, ShardName, v2};
use headwater_shard_log::{PrefixWatch, ShardLog};

use crate::snapshot_read::loading;

/// Prefix watches per node. Every write is compared with each of them.
const WATCHES_MAX: usize = 1024;
/// The largest head that is sent with its data, which saves the client a scan.
const HEAD_BYTES_MAX: usize = 4 << 10;
/// The data in one response.
const DATA_BYTES_MAX: usize = 1 << 20;

/// Invariant: each shard with the prefix was sent in its current state, or is noted in `changes`, or is still
/// ahead of `listing`.
struct Feed {
    log: Arc<ShardLog>,
    prefix: String,
    changes: PrefixWatch,
    /// While the whole prefix is being listed: the last name sent, or an empty string.
    listing: Option<String>,
}

impl Feed {
    /// The next response. `position` must have been applied before the call.
    fn next(&mut self, position: Lsn) -> v2::Response {
        let snapshot = self.log.snapshot();
        let names: Vec<ShardName> = match &self.listing {
            Some(after) => {
                let (names, more) = snapshot.names(&self.prefix, Some(after), SHARDS_NAMES_MAX, true);
                self.listing = names.last().filter(|_| more).map(ShardName::to_string);
                names
            }
            None => self.changes.take(SHARDS_NAMES_MAX as usize).unwrap_or_else(|| {
                self.listing = Some(String::new());
                Vec::new()
            }),
        };
        let mut room = DATA_BYTES_MAX;
        let mut wants_data = |bytes: usize| {
            let fits = bytes <= HEAD_BYTES_MAX.min(room);
            room -= if fits { bytes } else { 0 };
            fits
        };
        let shards = names.iter().filter_map(|name| snapshot.info(name, &mut wants_data)).collect();
        // Decided within the snapshot, so that no commit is split across a response without `more`.
        let more = self.listing.is_some() || !self.changes.is_quiet();
        v2::Response::Changed { shards, more, lsn: snapshot.lsn().max(position) }
    }
}

/// The responses to a [`v2::Request::WatchPrefix`].
///
/// `position` returns the LSN up to which `log` has every record, or `None` while its shards are at different
/// LSNs. The stream then ends with an error.
pub fn watch_prefix(
    log: Arc<ShardLog>,
    prefix: String,
    position: impl Fn() -> Option<Lsn> + Send + 'static,
) -> BoxStream<'static, v2::Response> {
    if log.prefix_watches() >= WATCHES_MAX {
        let refused = Error::Overloaded(format!("this node already serves {WATCHES_MAX} prefix watches"));
        return stream::iter([refused.into()]).boxed();
    }
    let feed = Feed { changes: log.watch_prefix(&prefix), log, prefix, listing: Some(String::new()) };
    stream::unfold(Some((feed, position)), |state| async move {
        let (mut feed, position) = state?;
        if feed.listing.is_none() {
            feed.changes.changed().await;
        }
        let loads = feed.log.loads();
        match position().map(|position| feed.next(position)) {
            Some(response) if feed.log.loads() == loads => Some((response, Some((feed, position)))),
            _ => Some((loading(Lsn::ZERO).into(), None)),
        }
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;
    use headwater_protocol::Seqno;
    use headwater_shard_log::{Step, StepKind};

    use super::*;

    fn create(log: &ShardLog, shards: std::ops::Range<u32>, lsn: u64) {
        let name = |n| ShardName::new(&format!("p/{n}")).unwrap();
        let steps = shards.map(|n| Step::adding(StepKind::Append, name(n), Seqno::ZERO, Bytes::new()));
        log.apply_commit(steps.collect(), Lsn::new(lsn)).unwrap();
    }

    /// The number of shards and the flag `more` of each response that is ready.
    fn ready(watch: &mut BoxStream<'static, v2::Response>) -> Vec<(usize, bool)> {
        let summary = |response| match response {
            v2::Response::Changed { shards, more, .. } => (shards.len(), more),
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(|| watch.next().now_or_never().flatten()).map(summary).collect()
    }

    #[test]
    fn a_response_without_more_never_splits_a_commit() {
        let log = Arc::new(ShardLog::new());
        create(&log, 0..10_001, 8);
        let mut watch = watch_prefix(log.clone(), "p/".into(), || Some(Lsn::ZERO));
        assert_eq!(ready(&mut watch), [(10_000, true), (1, false)]);
        create(&log, 20_000..30_002, 16);
        assert_eq!(ready(&mut watch), [(10_000, true), (2, false)]);
    }

    #[test]
    fn watches_are_bounded_and_list_again_after_an_overflow() {
        let log = Arc::new(ShardLog::new());
        let start = || watch_prefix(log.clone(), "p/".into(), || Some(Lsn::ZERO));
        let mut watch = start();
        assert_eq!(ready(&mut watch), [(0, false)]);
        let others: Vec<_> = (1..WATCHES_MAX).map(|_| log.watch_prefix("q/")).collect();
        let refused = start().next().now_or_never().flatten().unwrap();
        assert!(matches!(refused.error(), Some(Error::Overloaded(_))), "{refused:?}");
        create(&log, 0..1000, 8);
        assert_eq!(ready(&mut watch), [(0, true), (1000, false)]);
        drop(others);
        assert_eq!(ready(&mut start()), [(1000, false)]);
    }

    #[test]
    fn r7_it_ends_while_a_checkpoint_is_inconsistent() {
        let mut watch = watch_prefix(Arc::default(), String::new(), || None);
        let ended = watch.next().now_or_never().flatten().unwrap();
        assert!(matches!(ended.error(), Some(Error::ReplicaBehind { .. })), "{ended:?}");
    }
}
