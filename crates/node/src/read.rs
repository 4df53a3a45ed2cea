use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, SHARDS_NAMES_MAX};
use headwater_protocol::request::Request;
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::{Consistency, Lsn, Seqno, Served, ShardName};
use headwater_shard_log::{Bounds, ShardLog};

/// A read request, with its limits clamped to the protocol's.
#[derive(Clone, Debug)]
pub enum Query {
    /// The head of a shard.
    Head(ShardName),
    /// A scan: the shard, the first seqno, and the maximum numbers of entries and bytes.
    Scan(ShardName, Seqno, u32, u32),
    /// A listing: the prefix, the name to continue after, and the maximum number of names.
    Shards(String, String, u32),
}

impl Query {
    /// Splits a read into its query and consistency level. Returns any other request as the error.
    pub fn of(request: Request) -> Result<(Query, Consistency), Request> {
        Ok(match request {
            Request::Head { shard, consistency } => (Query::Head(shard), consistency),
            Request::Scan { shard, from, limit, bytes_max, consistency } => {
                let (limit, bytes_max) = (limit.min(SCAN_ENTRIES_MAX), bytes_max.min(SCAN_BYTES_MAX));
                (Query::Scan(shard, from, limit, bytes_max), consistency)
            }
            Request::Shards { prefix, after, limit, consistency } => {
                (Query::Shards(prefix, after, limit.min(SHARDS_NAMES_MAX)), consistency)
            }
            other => return Err(other),
        })
    }

    /// A read of nothing that is served only from a state that is current for every shard: an empty listing.
    pub fn barrier() -> Query {
        Query::Shards(String::new(), String::new(), 0)
    }

    /// Whether this is a [`Query::barrier`].
    pub fn is_barrier(&self) -> bool {
        matches!(self, Query::Shards(_, _, 0))
    }

    /// The shard that is read; `None` for a listing.
    pub fn shard(&self) -> Option<&ShardName> {
        match self {
            Query::Head(shard) | Query::Scan(shard, ..) => Some(shard),
            Query::Shards(..) => None,
        }
    }

    /// Executes the query on the current `log`. Also returns the shard's bounds in the state that was read.
    ///
    /// The caller must load `position` first, so that `log` contains every record up to it.
    pub fn answer(&self, log: &ShardLog, position: Lsn, served: Served) -> (Response, Option<Bounds>) {
        // A shard may be ahead of the position, which moves after it; what was seen is then reflected too.
        let reflects = |bounds: Option<&Bounds>| Reflects {
            lsn: bounds.map_or_else(|| log.deleted(), |bounds| bounds.lsn).max(position),
            served,
        };
        match self {
            Query::Head(shard) => {
                let (entry, bounds) = log.head(shard.as_str()).unzip();
                (Response::Head { entry, reflects: reflects(bounds.as_ref()) }, bounds)
            }
            Query::Scan(shard, from, limit, bytes_max) => {
                match log.scan(shard.as_str(), *from, *limit, *bytes_max) {
                    Some(scan) => {
                        let reflects = reflects(Some(&scan.bounds));
                        (
                            Response::Scan { entries: scan.entries, more: scan.more, reflects },
                            Some(scan.bounds),
                        )
                    }
                    None => {
                        let reflects = reflects(None);
                        (Response::Scan { entries: Vec::new(), more: false, reflects }, None)
                    }
                }
            }
            Query::Shards(prefix, after, limit) => {
                let after = (!after.is_empty()).then_some(after.as_str());
                let (names, more) = log.shards(prefix, after, *limit);
                let reflects = Reflects { lsn: position.max(log.created()), served };
                (Response::Shards { names, more, reflects }, None)
            }
        }
    }
}
