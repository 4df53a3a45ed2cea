//! The reads of nodes and embedded replicas: what each depends on, and how it is executed.

mod entries;
mod range;
mod shards;

use headwater_protocol::response::Reflects;
use headwater_protocol::{Lsn, Seqno, Served, ShardName};

use crate::{Bounds, ShardLog};
pub use entries::{HeadQuery, PlannedScan, RangeQuery};
pub use range::{Progress, Range, Scanned, Start};
pub use shards::{HeadsQuery, ListQuery, NamesQuery, check_heads_bytes, page};

/// The part of the state on which a read's result depends.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// A shard's head.
    Head(&'a ShardName),
    /// A shard's entries from this seqno on, up to this number.
    Scan(&'a ShardName, Seqno, u32),
    /// All of one shard.
    Shard(&'a ShardName),
    /// The set of names.
    Names,
    /// Everything.
    All,
}

impl<'a> Scope<'a> {
    /// The scope's only shard, if it has one.
    #[inline]
    pub fn shard(self) -> Option<&'a ShardName> {
        match self {
            Scope::Head(shard) | Scope::Scan(shard, ..) | Scope::Shard(shard) => Some(shard),
            Scope::Names | Scope::All => None,
        }
    }
}

/// A read of one instant.
pub trait Query {
    /// Its result.
    type Output;

    /// What the result depends on.
    fn scope(&self) -> Scope<'_>;

    /// Executes the read on the current `log`. A head or scan also returns its shard's bounds at that instant.
    ///
    /// The caller must load `position` first, so that `log` contains every record up to it.
    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>);

    /// The number of reads that `output` stands for.
    fn reads(_output: &Self::Output) -> u64 {
        1
    }
}

impl ShardLog {
    /// What a read of one shard reflects. The shard, or its deletion, may be ahead of `position`.
    #[inline]
    pub fn reflects(&self, bounds: Option<Bounds>, position: Lsn, served: Served) -> Reflects {
        Reflects { lsn: bounds.map_or_else(|| self.deleted(), |bounds| bounds.lsn).max(position), served }
    }
}
