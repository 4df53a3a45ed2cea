//! Executes `INSERT` and `COPY FROM`.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_node::pace;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::text::Name;
use headwater_security::Role;

use super::{Executor, Outcome, written};
use crate::error::{SqlError, sqlstate};
use crate::scalar::{Arguments, Scalar};
use crate::statement::{Guard, GuardTest, Insert};
use crate::table::{KEY, MARKER, Record, SEQNO, Shape, Table, primary_key_name};
use crate::transaction::{Edit, Group, VisibleShard};
use crate::value::Value;

/// The memory that adding rows takes for each shard, besides its name: its group, its states and its buffered write.
const SHARD_BYTES: usize = 1 << 10;

/// How rows are added.
#[derive(Clone, Copy)]
struct Rules<'a> {
    table: &'a Table,
    /// The table's name, for errors.
    name: &'a str,
    /// `ON CONFLICT DO NOTHING`
    skips_duplicates: bool,
    /// Whether a new shard without a marker may start above 0. Otherwise that is taken for a lost first write.
    starts_anywhere: bool,
}

impl Executor<'_> {
    pub(crate) async fn insert(
        &mut self,
        table: &Table,
        name: &str,
        insert: &Insert,
    ) -> Result<Outcome, SqlError> {
        let mut charge = self.node.account.charge();
        charge.raise_to((insert.rows.len() * size_of::<Record>()) as u64)?;
        let mut records = Vec::with_capacity(insert.rows.len());
        for row in &insert.rows {
            records.push(record(row, self.arguments)?);
            pace().await;
        }
        let starts_anywhere = matches!(insert.guard, Some(Guard { test: GuardTest::Empty, .. }));
        let rules = Rules { table, name, skips_duplicates: insert.skips_duplicates, starts_anywhere };
        let added = self.add(rules, &records, insert.guard.as_ref()).await?;
        let added =
            records.into_iter().zip(added).filter_map(|(record, is_added)| is_added.then_some(record));
        let added: Vec<Record> = added.collect();
        written("INSERT 0", &added, insert.returning.as_ref(), self.arguments, &self.node.account).await
    }

    pub(crate) async fn copy(
        &mut self,
        table: &Table,
        name: &str,
        records: &[Record],
    ) -> Result<Outcome, SqlError> {
        self.add(Rules { table, name, skips_duplicates: false, starts_anywhere: true }, records, None)
            .await?;
        written("COPY", records, None, &[], &self.node.account).await
    }

    /// Buffers rows, which may come in any order. Returns for each whether it was added.
    async fn add(
        &mut self,
        rules: Rules<'_>,
        records: &[Record],
        guard: Option<&Guard>,
    ) -> Result<Vec<bool>, SqlError> {
        let table = rules.table;
        let mut by_key: BTreeMap<Bytes, Vec<usize>> = BTreeMap::new();
        for (index, record) in records.iter().enumerate() {
            table.check(record)?;
            // Comparing a key of megabytes with those of the other rows would be quadratic.
            if key(record).len() > SHARD_NAME_BYTES_MAX {
                return Err(invalid_name());
            }
            by_key.entry(key(record).clone()).or_default().push(index);
            pace().await;
        }
        // The shard and its marker each have a copy of the name.
        let bytes: usize = by_key.keys().map(|key| SHARD_BYTES + 2 * (table.prefix.len() + key.len())).sum();
        let mut charge = self.node.account.charge();
        charge.raise_to(bytes as u64)?;
        if let Some(guard) = guard
            && !by_key.keys().eq(&guard.key.bytes(self.arguments)?)
        {
            return Err(SqlError::unsupported("a conditional INSERT must refer to only one shard"));
        }
        let mut keys = Vec::with_capacity(by_key.len());
        for key in by_key.keys() {
            let shard = table.shard(key).ok_or_else(invalid_name)?;
            self.node.permit(Role::Writer, shard.as_str())?;
            keys.push((key.clone(), shard));
            pace().await;
        }
        let groups = self
            .transaction
            .groups(self.node, keys, table.shape == Shape::Log, self.consistency, None)
            .await?;
        let mut added = vec![false; records.len()];
        for (mut group, mut indexes) in groups.into_iter().zip(by_key.into_values()) {
            if guard.map(|guard| holds(&guard.test, &group, self.arguments)).transpose()? == Some(false) {
                continue;
            }
            if table.shape == Shape::Log {
                indexes.sort_by_key(|index| seqno(&records[*index]));
            }
            let mut rules = rules;
            for index in &indexes {
                let record = &records[*index];
                added[*index] = match table.shape {
                    Shape::Oracle => self.add_only(&mut group.entries, table.shape.data(record))?,
                    Shape::Log if seqno(record) == MARKER && table.shape.data(record).is_empty() => {
                        rules.starts_anywhere = true;
                        self.add_marker(&mut group, indexes.len() == 1)?
                    }
                    Shape::Log => {
                        self.add_entry(rules, &mut group, seqno(record), table.shape.data(record))?
                    }
                };
                if !added[*index] && !rules.skips_duplicates {
                    return Err(duplicate(table, rules.name, record));
                }
                pace().await;
            }
        }
        Ok(added)
    }

    /// Adds the entry of a shard that has only one, unless it exists.
    fn add_only(&mut self, view: &mut VisibleShard, data: Bytes) -> Result<bool, SqlError> {
        if view.span.is_some() {
            return Ok(false);
        }
        let seqno = view.stored.head().map_or(Ok(0), successor)?;
        self.edit(view, Edit::Append(seqno, data)).map(|()| true)
    }

    fn add_marker(&mut self, group: &mut Group, is_alone: bool) -> Result<bool, SqlError> {
        // Release 0.1.0 and native clients store no marker, yet a first write must fail on their shards too.
        if group.entries.span.is_some() && !is_alone {
            return Ok(false);
        }
        match &mut group.marker {
            Some(marker) => self.add_only(marker, Bytes::new()),
            None if is_alone => Err(SqlError::new(sqlstate::BAD_PARAMETER, NAME_TOO_LONG)),
            None => {
                self.notices.push(SqlError::marker_not_stored(NAME_TOO_LONG));
                Ok(true)
            }
        }
    }

    fn add_entry(
        &mut self,
        rules: Rules,
        group: &mut Group,
        seqno: i64,
        data: Bytes,
    ) -> Result<bool, SqlError> {
        let bytes_max = self.node.shared.entry_bytes_max;
        if data.len() > bytes_max {
            let why = format!("the entry has {} bytes, but entry_bytes_max is {bytes_max}", data.len());
            return Err(SqlError::new(sqlstate::BAD_PARAMETER, why));
        }
        let invalid = |why: &str| {
            let shard = String::from_utf8_lossy(&group.key);
            SqlError::new(sqlstate::CHECK, format!("entry {seqno} of {} {why}", Name(&shard)))
                .detail("A shard's sequence numbers are consecutive, and never repeat.")
        };
        match (group.entries.span, group.entries.stored.head()) {
            _ if seqno < 0 => {
                return Err(invalid("is negative; only -1 with empty data is allowed, as a marker"));
            }
            (Some((_, head)), _) if seqno <= head => return Ok(false),
            (Some((_, head)), _) if seqno - 1 > head => {
                return Err(invalid(&format!("would leave a gap: the head is {head}")));
            }
            (None, Some(head)) if seqno <= head => {
                return Err(invalid(&format!(
                    "would reuse a sequence number: the shard was deleted at {head}"
                ))
                .hint(format!("Continue above {head}, or use another name.")));
            }
            (None, None) if seqno > 0 && !rules.starts_anywhere && !group.has_marker() => {
                return Err(invalid("would leave a gap: the shard was never written").hint(
                    "To start a shard above 0, insert two rows: VALUES (shard, -1, ''), (shard, number, data).",
                ));
            }
            _ => {}
        }
        self.edit(&mut group.entries, Edit::Append(seqno, data)).map(|()| true)
    }
}

const NAME_TOO_LONG: &str = "the shard's name is too long to have a marker";

fn holds(test: &GuardTest, group: &Group, arguments: Arguments) -> Result<bool, SqlError> {
    Ok(match test {
        GuardTest::Empty => group.head().is_none(),
        GuardTest::Row(seqno) => seqno
            .number(arguments)?
            .is_some_and(|seqno| group.within(Shape::Log, seqno, seqno) != (false, None)),
        GuardTest::Head { expected, if_empty } => {
            let head = group.head().or(if_empty.number(arguments)?);
            head.is_some() && head == expected.number(arguments)?
        }
    })
}

pub(super) fn record([key, second, third]: &[Scalar; 3], arguments: Arguments) -> Result<Record, SqlError> {
    Ok([key.evaluate(arguments, &[])?, second.evaluate(arguments, &[])?, third.evaluate(arguments, &[])?])
}

pub(super) fn key(record: &Record) -> &Bytes {
    let Some(Value::Text(key)) = &record[KEY] else { unreachable!("the row was checked") };
    key
}

pub(super) fn seqno(record: &Record) -> i64 {
    let Some(Value::Number(seqno)) = record[SEQNO] else { unreachable!("the row was checked") };
    seqno
}

pub(super) fn successor(seqno: i64) -> Result<i64, SqlError> {
    seqno.checked_add(1).ok_or_else(|| SqlError::new(sqlstate::OUT_OF_RANGE, "the shard has no seqno left"))
}

fn invalid_name() -> SqlError {
    SqlError::new(sqlstate::BAD_PARAMETER, "invalid shard name").detail(
            "A name must have 1 to 1,024 bytes, with its table's prefix. In public.consensus, it must not begin with @pg/.",
        )
}

pub(super) fn duplicate(table: &Table, name: &str, record: &Record) -> SqlError {
    let columns = table.columns[..table.shape.key_columns()].join(", ");
    let mut values = Name(&String::from_utf8_lossy(key(record))).to_string();
    if table.shape == Shape::Log {
        values += &format!(", {}", seqno(record));
    }
    let name = primary_key_name(name);
    SqlError::new(sqlstate::UNIQUE, format!("duplicate key value violates unique constraint \"{name}\""))
        .detail(format!("Key ({columns})=({values}) already exists."))
        .constraint(name)
}
