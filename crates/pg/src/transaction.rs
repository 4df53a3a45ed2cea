//! An optimistic transaction: it buffers writes, records what they depend on, and ends in one atomic commit.
//!
//! The node keeps no old versions, but entries are immutable and a shard's seqnos never repeat. A shard's bounds
//! at one LSN therefore identify its rows at that LSN: a later scan returns the same entries, or finds them gone.
//! The entries' LSNs give those bounds, unless the shard has lost entries since (R8).

mod commit;
mod listing;
mod lookup;
mod memory;
mod pending;
mod pinned;
mod reads;

pub(crate) use listing::Listing;
pub(crate) use lookup::Lookup;
pub(crate) use pending::{Edit, VisibleShard};
pub(crate) use pinned::Pinned;
pub(crate) use reads::Group;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headwater_node::memory::BufferCharge;
use headwater_node::pace;
use headwater_protocol::commit::ITEM_BYTES;
use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use headwater_protocol::{Lsn, ShardName};

use crate::catalog::{Catalog, Change, Digest, Located, Replay};
use crate::error::{SqlError, sqlstate};
use crate::node::{LogInstance, State};
use crate::rows::Held;
use crate::settings::Isolation;
use pending::{Pending, Undo};

/// The buffer may exceed a commit's size by this much, so that an entry of the largest size fits with its name
/// and marker. The exact limit is checked at the commit.
pub(crate) const SLACK_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(crate) struct Transaction {
    pub(crate) isolation: Isolation,
    /// Whether it ran `SELECT ... FOR UPDATE` or similar. Its later reads are validated even if it writes nothing.
    pub(crate) has_locks: bool,
    /// Every read shows the state at this LSN. Set from `REPEATABLE READ` up, unless there is only one statement.
    snapshot: Option<Lsn>,
    /// The log that `snapshot` refers to.
    instance: LogInstance,
    /// The tables at `snapshot`.
    tables: Option<Arc<Digest>>,
    /// The first state in which each shard was read, under a snapshot or for validation.
    seen: BTreeMap<ShardName, State>,
    /// Prefixes whose shards at the snapshot are all in `seen`.
    fully_seen: Vec<String>,
    /// Prefixes that were read for validation, and at which LSN.
    listed: BTreeMap<String, Lsn>,
    /// Covers `tables`, `seen`, `fully_seen` and `listed`, from the first read on.
    read_charge: Option<Held>,
    /// The undo log: for each write, in order, its shard, its size and how to reverse it.
    edits: Vec<(ShardName, usize, Undo)>,
    /// Indexes the uses at the end of `changes`, by their table's prefix.
    used: BTreeMap<String, usize>,
    /// The net effect of `edits`.
    pending: BTreeMap<ShardName, Pending>,
    /// The size of `edits`.
    bytes: usize,
    changes: Vec<Change>,
    replay: Replay,
    /// The prefixes of dropped tables, and the LSN at which their shards were listed.
    dropped: Vec<(String, Lsn)>,
    /// Covers the transaction and its commit, so that a commit is not refused for what its statements were granted.
    charge: Option<BufferCharge>,
}

/// A point to which the writes can be rolled back. Reads are never forgotten: the client has seen them.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    edits: usize,
    changes: usize,
    dropped: usize,
}

impl Transaction {
    pub(crate) fn new(isolation: Isolation) -> Transaction {
        Transaction { isolation, ..Transaction::default() }
    }

    /// Whether no earlier statement affects the next one.
    pub(crate) fn is_blank(&self) -> bool {
        self.snapshot.is_none() && !self.has_locks && self.edits.is_empty() && self.changes.is_empty()
    }

    pub(crate) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Whether the commit requires that everything read is unchanged.
    fn validates(&self) -> bool {
        self.isolation == Isolation::Serializable || self.has_locks
    }

    /// Buffers a write to a shard that `view` shows. `bytes_max` is the size limit of a commit.
    pub(crate) fn edit(
        &mut self,
        view: &mut VisibleShard,
        edit: Edit,
        bytes_max: usize,
    ) -> Result<(), SqlError> {
        let size = size(&view.shard, &edit);
        if self.edits.len() >= COMMIT_OPERATIONS_MAX || self.bytes + size > bytes_max + SLACK_BYTES {
            return Err(too_large(bytes_max));
        }
        let pending = self.pending.entry(view.shard.clone()).or_insert_with(|| Pending::new(view.stored));
        self.edits.push((view.shard.clone(), size, pending.apply(view.stored, edit)));
        self.bytes += size;
        *view = pending.view(view.shard.clone(), view.stored);
        Ok(())
    }

    /// The data of buffered entries, from [`VisibleShard::buffered_from`] on.
    pub(crate) fn buffered(&self, shard: &ShardName) -> &[Bytes] {
        self.pending.get(shard).map_or(&[], Pending::appended)
    }

    pub(crate) fn change(&mut self, change: Change) -> Result<(), SqlError> {
        if self.changes.len() >= COMMIT_OPERATIONS_MAX {
            let why = format!("the transaction uses or changes more than {COMMIT_OPERATIONS_MAX} tables");
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why));
        }
        match &change {
            Change::Use(at) => drop(self.used.insert(at.table.prefix.clone(), self.changes.len())),
            // The name may mean another table from now on.
            _ => self.used.clear(),
        }
        self.changes.push(change);
        Ok(())
    }

    /// Makes the transaction fail if another one drops the table.
    pub(crate) fn depend_on(&mut self, table: &Located) -> Result<(), SqlError> {
        match self.used.get(&table.table.prefix).map(|index| &self.changes[*index]) {
            Some(Change::Use(used)) if used == table => Ok(()),
            _ => self.change(Change::Use(table.clone())),
        }
    }

    /// Fails if another transaction has given the name to a new table, which would look empty at the snapshot.
    pub(crate) fn check_not_replaced(&self, table: &Located, schemas: &[String]) -> Result<(), SqlError> {
        let creates = |change: &Change| matches!(change, Change::CreateTable { at, .. } if at == table);
        if self.tables.as_ref().is_some_and(|tables| tables.is_replacement(table, schemas))
            && !self.changes.iter().any(creates)
        {
            return Err(SqlError::conflict("a table that it uses"));
        }
        Ok(())
    }

    /// The catalog as this transaction sees it, given the newest committed one.
    pub(crate) async fn catalog(&mut self, newest: Arc<Catalog>) -> Result<Arc<Catalog>, SqlError> {
        let catalog = self.replay.on(newest, &self.changes).await;
        catalog.ok_or_else(|| SqlError::conflict("a table or schema that it uses"))
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark { edits: self.edits.len(), changes: self.changes.len(), dropped: self.dropped.len() }
    }

    /// Undoes the writes after `mark`, in time proportional to their number.
    pub(crate) async fn roll_back_to(&mut self, mark: Mark) {
        for change in self.changes.iter().skip(mark.changes) {
            if let Change::Use(at) = change {
                self.used.remove(&at.table.prefix);
            }
        }
        self.changes.truncate(mark.changes);
        self.replay.truncate(mark.changes);
        self.dropped.truncate(mark.dropped);
        while self.edits.len() > mark.edits
            && let Some((shard, size, undo)) = self.edits.pop()
        {
            self.bytes -= size;
            let pending = self.pending.get_mut(&shard).expect("every edit is applied to its shard");
            pending.undo(undo);
            if pending.is_empty() {
                self.pending.remove(&shard);
            }
            pace().await;
        }
    }
}

fn size(shard: &ShardName, edit: &Edit) -> usize {
    ITEM_BYTES + shard.as_str().len() + if let Edit::Append(_, data) = edit { data.len() } else { 0 }
}

pub(crate) fn too_large(bytes_max: usize) -> SqlError {
    SqlError::new(sqlstate::LIMIT_EXCEEDED, "the transaction is too large for one atomic commit")
        .detail(format!("The limits are {COMMIT_OPERATIONS_MAX} operations and {bytes_max} bytes (entry_bytes_max)."))
        .hint("Split it. Load a large table in sorted parts, and delete its shards in parts before dropping it.")
}
