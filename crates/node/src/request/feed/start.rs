//! Decides where a feed starts, without I/O.

use std::ops::RangeInclusive;

use headwater_protocol::feed::{Cursor, FeedStart};
use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::{Error, Lsn};

use crate::request::handled::unsupported;

/// The cursor for `start`. `ordered` spans the LSNs from the format record to the last change, and `applied` is at
/// least its end.
pub(super) fn locate(
    start: &FeedStart,
    log: &Lineage,
    ordered: RangeInclusive<Lsn>,
    applied: Lsn,
) -> Result<Cursor, Error> {
    let (first, end) = ordered.into_inner();
    match *start {
        FeedStart::Beginning => Ok(Cursor::default()),
        FeedStart::Now => Ok(Cursor::after_lsn(end)),
        FeedStart::After(ref position) => Cursor::of(position, log, end),
        FeedStart::AfterLsn(lsn) if lsn < first => Err(Error::InvalidArgument(format!(
            "the commit order is known only after LSN {first}, where log format 3 starts; start the feed from the beginning"
        ))),
        FeedStart::AfterLsn(lsn) if lsn > applied => {
            Err(Error::ReplicaBehind { applied, why: format!("its log has not reached LSN {lsn}") })
        }
        FeedStart::AfterLsn(lsn) if !log.history.has(lsn) => {
            Err(Error::HistoryLost(format!("LSN {lsn} was lost in a failover or rollback")))
        }
        FeedStart::AfterLsn(lsn) => Ok(Cursor::after_lsn(lsn.min(end))),
        FeedStart::Since(time_ms) => {
            let mut cursor = Cursor::after_lsn(first);
            cursor.since_ms = time_ms;
            Ok(cursor)
        }
        _ => Err(unsupported()),
    }
}
