//! The contents of a deprecated reply.

use headwater_shard_log::query;

/// A scan that has passed its freshness check, and must still read evicted entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedScan(pub(super) query::PlannedScan);
