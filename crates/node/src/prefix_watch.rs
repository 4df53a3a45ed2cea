//! Streams the states of the shards with a prefix: first all of them, then those that change.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::limits::SHARDS_NAMES_MAX;
use headwater_protocol::{Lsn, ShardName, v2};
use headwater_shard_log::{PrefixWatch, ShardLog};

use crate::snapshot_read::loading;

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
