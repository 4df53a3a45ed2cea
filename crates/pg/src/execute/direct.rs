//! Executes the common single-shard statements as one request, without a transaction.
//!
//! The table comes from the session's cached catalog, which may be stale. A live shard does not prove that the table
//! exists, because native clients can create shards after `DROP TABLE`.
//!
//! Invariant: every write is conditional on that catalog, and every read checks afterwards that the node has applied no
//! later one. Otherwise these functions return `None` with nothing written, and the caller takes the general path.

use std::sync::Arc;

use bytes::Bytes;
use headwater_node::pace;
use headwater_protocol::commit::{Commit, Condition, Effect, Outcome as Committed};
use headwater_protocol::{Consistency, Seqno, ShardName};
use headwater_security::Role;

use super::insert::{duplicate, key, record, seqno};
use super::select::limit;
use super::{Outcome, written};
use crate::error::{Cause, SqlError};
use crate::filter::{Filter, Keys, Selection};
use crate::hidden::Input;
use crate::node::{Node, number_of, seqno_of};
use crate::rows::{Rows, SCAN_ROWS, read_ahead_bytes};
use crate::scalar::{Arguments, aggregate};
use crate::statement::{Delete, Grouping, GuardTest, Insert, Order, Select};
use crate::table::{MARKER, Record, Shape, Table, marker_of};
use crate::value::Value;

type DirectResult = Result<Option<Outcome>, SqlError>;

pub(crate) struct Direct<'a> {
    pub(crate) node: &'a mut Node,
    pub(crate) table: &'a Table,
    pub(crate) arguments: Arguments<'a>,
}

impl Direct<'_> {
    /// The key, shard and range of a filter that selects one shard.
    fn target(&self, filter: &Filter, role: Role) -> Result<Option<(Bytes, ShardName, i64, i64)>, SqlError> {
        let Some(Selection { keys: Keys::One(key), from, to }) = filter.evaluate(self.arguments)? else {
            return Ok(None);
        };
        let Some(shard) = self.table.shard(&key) else { return Ok(None) };
        self.node.permit(role, shard.as_str())?;
        Ok(Some((key, shard, from, to)))
    }

    /// A commit whose condition 0 is the cached catalog.
    fn new_commit(&self) -> Commit {
        let mut commit = Commit::new();
        commit.conditions.push(self.node.catalog.condition());
        commit
    }

    /// Reads a head, or an ascending range that fits in one scan and in `rows_max`.
    pub(crate) async fn select(self, select: &Select, level: Consistency, rows_max: u64) -> DirectResult {
        let Some((key, shard, from, to)) = self.target(&select.filter, Role::Reader)? else {
            return Ok(None);
        };
        let (limit, Order::Key { seqnos_descend, .. }) = (limit(select, self.arguments)?, &select.order)
        else {
            return Ok(None);
        };
        let (shape, outputs) = (self.table.shape, &select.outputs.scalars);
        let is_max = select.grouping == Grouping::All
            && !outputs.iter().any(|output| output.uses(|column| column != aggregate::MAX_SEQNO));
        if limit == 0 || !select.filter.hidden.is_empty() || select.grouping != Grouping::None && !is_max {
            return Ok(None);
        }
        let mut rows = Rows::new(&self.node.account);
        if is_max || shape == Shape::Oracle || *seqnos_descend && limit == 1 {
            let (head, meta) = self.node.head(&shard, select.with_meta, level).await?;
            let head = head.filter(|head| (from..=to).contains(&number_of(head.seqno)));
            let Some(head) = head.filter(|_| self.node.applied_catalog().is_some()) else {
                return Ok(None);
            };
            let seqno = number_of(head.seqno);
            if is_max {
                let mut row: [Option<Value>; aggregate::END] = Default::default();
                row[aggregate::MAX_SEQNO] = Some(Value::Number(seqno));
                rows.push(outputs, self.arguments, &row)?;
            } else {
                rows.push(outputs, self.arguments, &Input::new(shape.record(&key, seqno, head.data)?, meta))?;
            }
        } else if !seqnos_descend && from > MARKER {
            let wanted = limit.min(to.abs_diff(from) + 1);
            let asked = wanted.min(rows_max).min(SCAN_ROWS);
            let bytes_max = read_ahead_bytes(&self.node.account);
            let (mut entries, metas, more) =
                self.node.scan(&shard, from, asked, bytes_max, select.with_meta, level).await?;
            let is_complete = !more || entries.len() as u64 >= wanted;
            let Some(cached) = self.node.applied_catalog().filter(|_| is_complete) else { return Ok(None) };
            // A node can respond with nothing before it has applied the commit that dropped the table.
            if entries.is_empty() && !Arc::ptr_eq(&cached.catalog, &self.node.load_catalog(level).await?) {
                return Ok(None);
            }
            // If the start was truncated, the scan begins and ends further on.
            entries.retain(|entry| number_of(entry.seqno) <= to);
            for (index, entry) in entries.into_iter().enumerate() {
                // The general path streams what is too large to hold.
                if rows.bytes() > bytes_max {
                    return Ok(None);
                }
                let record = shape.record(&key, number_of(entry.seqno), entry.data)?;
                rows.push(outputs, self.arguments, &Input::new(record, metas.get(index).copied()))?;
                if index % 32 == 31 {
                    pace().await;
                }
            }
        } else {
            return Ok(None);
        }
        Ok(Some(Outcome::Rows(rows, "SELECT")))
    }

    /// Appends one entry, or creates a shard with its marker.
    pub(crate) async fn insert(self, name: &str, insert: &Insert) -> DirectResult {
        let (Shape::Log, [.., last], 1..=2) = (self.table.shape, &*insert.rows, insert.rows.len()) else {
            return Ok(None);
        };
        let row = record(last, self.arguments)?;
        if self.table.check(&row).is_err() || seqno(&row) < 0 {
            return Ok(None);
        }
        let Some(shard) = self.table.shard(key(&row)) else { return Ok(None) };
        self.node.permit(Role::Writer, shard.as_str())?;
        let test = match &insert.guard {
            Some(guard) if guard.key.bytes(self.arguments)?.as_ref() != Some(key(&row)) => return Ok(None),
            guard => guard.as_ref().map(|guard| &guard.test),
        };
        let previous = seqno(&row) - 1;
        match (test, insert.rows.len()) {
            (Some(GuardTest::Row(expected) | GuardTest::Head { expected, .. }), rows) => {
                if rows > 1 || previous < 0 || expected.number(self.arguments)? != Some(previous) {
                    return Ok(None);
                }
            }
            (None, 1) if previous >= 0 => {}
            _ => return Box::pin(self.create(insert, shard, row)).await,
        }
        let (returning, rows) = (insert.returning.as_ref(), std::slice::from_ref(&row));
        // `RETURNING` can fail, so it is evaluated before the write.
        let inserted = written("INSERT 0", rows, returning, self.arguments, &self.node.account).await?;
        let commit = self.new_commit().if_head(&shard, Some(seqno_of(previous)));
        let commit = commit.append(&shard, self.table.shape.data(&row));
        let (head, lsn) = match unless_unfit(self.node.commit(commit).await)? {
            Some(Committed::Committed { .. }) => return Ok(Some(inserted)),
            Some(Committed::Conflict { condition: 1, head: Some(head), deleted: false, lsn }) => {
                (number_of(head), lsn)
            }
            _ => return Ok(None),
        };
        let is_duplicate = match test {
            None if head < previous => return Ok(None),
            None => true,
            // PostgreSQL finds the expected row and then its successor, or does not find that row.
            Some(GuardTest::Row(_)) if previous < head => {
                // The bounds suffice, so a write never reads a history file (H1).
                let (states, _) = self.node.states(&[shard], Consistency::AtLeast(lsn)).await?;
                states[0].span().is_some_and(|(lo, head)| (lo..=head).contains(&previous))
            }
            Some(_) => false,
        };
        if is_duplicate && !insert.skips_duplicates {
            return Err(duplicate(self.table, name, &row));
        }
        written("INSERT 0", &[], returning, self.arguments, &self.node.account).await.map(Some)
    }

    /// A first write.
    async fn create(self, insert: &Insert, shard: ShardName, row: Record) -> DirectResult {
        let Some(marker) = marker_of(&shard) else { return Ok(None) };
        let mut commit = self.new_commit().if_head(&shard, None).if_head(&marker, None);
        commit = commit.begin(&shard, seqno_of(seqno(&row)), self.table.shape.data(&row));
        let mut rows = vec![row];
        if let [first, _] = &*insert.rows {
            rows.insert(0, record(first, self.arguments)?);
            if rows[0] != Shape::Log.record(key(&rows[1]), MARKER, Bytes::new())? {
                return Ok(None);
            }
            commit = commit.begin(&marker, Seqno::ZERO, "");
        }
        let inserted =
            written("INSERT 0", &rows, insert.returning.as_ref(), self.arguments, &self.node.account).await?;
        if commit.check(self.node.shared.entry_bytes_max).is_err() {
            return Ok(None);
        }
        let outcome = unless_unfit(self.node.commit(commit).await)?;
        Ok(matches!(outcome, Some(Committed::Committed { .. })).then_some(inserted))
    }

    /// Truncates a shard below its head. Concurrent appends cannot make this fail.
    pub(crate) async fn delete(self, delete: &Delete) -> DirectResult {
        let Some((key, shard, from @ ..=0, to @ 0..)) = self.target(&delete.filter, Role::Writer)? else {
            return Ok(None);
        };
        if to == i64::MAX || delete.returning.is_some() {
            return Ok(None);
        }
        if let Some(exists) = &delete.exists {
            // A truncate succeeds only if an entry remains from the cut on, which implies such a test.
            let test = exists.evaluate(self.arguments)?;
            let is_implied = test.is_some_and(|test| {
                matches!(test.keys, Keys::One(tested) if tested == key)
                    && test.from <= to + 1
                    && test.to == i64::MAX
            });
            if !is_implied {
                return Ok(None);
            }
        }
        let truncate = self.new_commit().truncate(&shard, seqno_of(to + 1));
        let marker = marker_of(&shard).filter(|_| from == MARKER);
        let mut commit = marker.iter().fold(truncate.clone(), |commit, marker| commit.if_head(marker, None));
        let mut outcome = unless_unfit(self.node.commit(commit).await)?;
        // The shard has, or had, a marker.
        if let (Some(marker), Some(Committed::Conflict { condition: 1, lsn, .. })) = (marker, &outcome) {
            let state =
                self.node.states(std::slice::from_ref(&marker), Consistency::AtLeast(*lsn)).await?.0[0];
            commit = if state.span().is_some() { truncate.delete(&marker) } else { truncate };
            commit.conditions.push(Condition::Version { shard: marker, lsn: state.lsn() });
            outcome = unless_unfit(self.node.commit(commit).await)?;
        }
        let Some(Committed::Committed { effects, .. }) = outcome else { return Ok(None) };
        // The marker is one row, even if an import has given it several entries.
        let removed = effects.iter().zip([u64::MAX, 1]);
        let removed = removed
            .map(|(effect, most)| if let Effect::Removed(rows) = effect { most.min(*rows) } else { 0 });
        Ok(Some(Outcome::Done(format!("DELETE {}", removed.sum::<u64>()))))
    }
}

/// Returns `None` for an error that the general path avoids or explains.
fn unless_unfit<T>(result: Result<T, SqlError>) -> Result<Option<T>, SqlError> {
    match result {
        Err(error) if matches!(error.cause, Cause::Invalid | Cause::Unwritable | Cause::Moved) => Ok(None),
        result => result.map(Some),
    }
}
