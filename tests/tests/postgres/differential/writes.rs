//! Generates writes to log tables, and predicts the refusals that `docs/reference/sql.md` documents.

use super::request::Parameter::{Data, Number, Text};
use super::request::{Kind, Parameter, Statement};
use super::tables::{Bounds, SHARDS, Table};
use super::workload::Workload;

/// An entry that would leave a gap.
const GAP: Option<&str> = Some("23514");
/// An entry whose seqno was truncated.
const REUSED_SEQNO: Option<&str> = Some("23505");
/// A first entry at or below the last head of a deleted shard.
const RESTARTED: Option<&str> = Some("23514");
/// A marker row with an entry, for a shard that has entries.
const LATE_MARKER: Option<&str> = Some("23505");
/// A `DELETE` that would keep an older entry.
const HOLE: Option<&str> = Some("0A000");

fn new(form: &'static str, table: &Table, sql: &str) -> Statement {
    Statement::new(form, Kind::Write(table.name), table.sql(sql))
}

impl Workload<'_> {
    pub(super) fn write(&mut self) -> Statement {
        let (table, shard) = (self.table(), self.shard());
        match (self.rng.usize(..20), self.contents.bounds(table, shard)) {
            (0..4, Some(bounds)) => self.delete(table, shard, bounds),
            (4..6, Some(bounds)) => self.insert_on_conflict(table, shard, bounds),
            (6..8, Some(bounds)) => self.invalid_insert(table, shard, bounds),
            (8, _) | (0..4, None) => self.insert_with_marker(table, shard),
            (9..13, _) => self.conditional_insert(table, shard),
            _ => {
                let (rows, refusal) = self.next_rows(table, shard, 0);
                let form = if rows.len() > 1 { "multi-row INSERT" } else { "INSERT" };
                self.insert(form, table, rows, "").refused(refusal)
            }
        }
    }

    pub(super) fn copy_in(&mut self) -> Statement {
        let (table, shard) = (self.table(), self.shard());
        let (mut rows, _) = self.next_rows(table, shard, self.unused_seqno + 1);
        if self.rarely(6) {
            rows.push(rows[0].clone());
        }
        let field = |value: &Parameter| value.text().replace('\\', "\\\\").replace('\t', "\\t");
        let input = rows.iter().map(|row| row.each_ref().map(field).join("\t") + "\n").collect();
        let columns = self.pick(&["", " (<s>, <n>, <d>)"]);
        Statement {
            input,
            refusal: self.copy_refusal(table),
            ..new("COPY FROM", table, &format!("COPY <t>{columns} FROM STDIN"))
        }
    }

    /// Deletes from several shards. In a transaction, its replay would also delete shards that were created later.
    pub(super) fn delete_shards(&mut self) -> Statement {
        let table = self.table();
        self.deleted
            .extend(SHARDS.iter().filter(|shard| shard.starts_with('a')).map(|shard| (table.name, *shard)));
        new("DELETE with LIKE", table, "DELETE FROM <t> WHERE <s> LIKE 'a%'")
    }

    fn insert_with_marker(&mut self, table: &Table, shard: &'static str) -> Statement {
        let rows = "VALUES ($1::text, -1::bigint, ''::bytea), ($1::text, $2::bigint, $3::bytea)";
        let (sql, refusal) = if self.rng.bool() {
            (format!("INSERT INTO <t> {rows}"), self.contents.bounds(table, shard).and(LATE_MARKER))
        } else {
            let condition = "NOT EXISTS (SELECT * FROM <t> WHERE <s> = $1)";
            (
                format!(
                    "INSERT INTO <t> SELECT v.a, v.b, v.c FROM ({rows}) AS v (a, b, c) WHERE {condition}"
                ),
                None,
            )
        };
        new("INSERT with a marker", table, &sql).with(self.first_row(table, shard)).refused(refusal)
    }

    /// The first row of a shard, which may exist already.
    fn first_row(&mut self, table: &Table, shard: &'static str) -> [Parameter; 3] {
        let start =
            if self.deleted.contains(&(table.name, shard)) { self.unused_seqno } else { self.pick(&[0, 7]) };
        match self.contents.bounds(table, shard) {
            Some(_) => self.row(shard, start),
            None => self.next_row(table, shard, start),
        }
    }

    fn row(&mut self, shard: &str, seqno: i64) -> [Parameter; 3] {
        let data = (0..self.rng.usize(..4)).map(|_| self.rng.u8(..)).collect();
        [Text(shard.into()), Number(seqno), Data(data)]
    }

    /// The row after a shard's head. A new shard starts at `start`.
    fn next_row(&mut self, table: &Table, shard: &'static str, start: i64) -> [Parameter; 3] {
        let bounds = match self.contents.bounds(table, shard) {
            Some(Bounds { first, head }) => Bounds { first, head: head + 1 },
            None => Bounds { first: start, head: start },
        };
        self.contents.set(table, shard, Some(bounds));
        self.row(shard, bounds.head)
    }

    /// Rows that continue one or two shards, and their refusal if `start` is 0.
    fn next_rows(
        &mut self,
        table: &Table,
        shard: &'static str,
        start: i64,
    ) -> (Vec<[Parameter; 3]>, Option<&'static str>) {
        let (shards, mut rows, mut refusal) = ([shard, self.shard()], Vec::new(), None);
        for _ in 0..self.pick(&[1, 1, 2, 4]) {
            let shard = self.pick(&shards);
            if self.contents.bounds(table, shard).is_none() && self.deleted.contains(&(table.name, shard)) {
                refusal = RESTARTED;
            }
            rows.push(self.next_row(table, shard, start));
        }
        (rows, refusal)
    }

    fn insert(
        &mut self,
        form: &'static str,
        table: &Table,
        mut rows: Vec<[Parameter; 3]>,
        suffix: &str,
    ) -> Statement {
        let (columns, rotation) = self.pick(&[("", 0), (" (<s>, <n>, <d>)", 0), (" (<n>, <d>, <s>)", 1)]);
        rows.iter_mut().for_each(|row| row.rotate_left(rotation));
        let values =
            (0..rows.len()).map(|row| format!("(${}, ${}, ${})", 3 * row + 1, 3 * row + 2, 3 * row + 3));
        let values = values.collect::<Vec<_>>().join(", ");
        let sql = format!("INSERT INTO <t>{columns} VALUES {values}{suffix}{}", self.returning());
        new(form, table, &sql).with(rows.concat()).ordered()
    }

    fn returning(&mut self) -> &'static str {
        self.pick(&["", "", "", " RETURNING *", " RETURNING <n>", " RETURNING <d> AS entry, <s>"])
    }

    fn insert_on_conflict(&mut self, table: &Table, shard: &'static str, bounds: Bounds) -> Statement {
        let mut rows = vec![self.row(shard, bounds.head)];
        if self.rng.bool() {
            rows.push(self.next_row(table, shard, 0));
        }
        if self.rarely(4) {
            rows.push(rows[rows.len() - 1].clone());
        }
        let target = self.pick(&["", " (<s>, <n>)", " (<n>, <s>)"]);
        self.insert("ON CONFLICT", table, rows, &format!(" ON CONFLICT{target} DO NOTHING"))
    }

    /// Its first row is valid, and must not be written.
    fn invalid_insert(&mut self, table: &Table, shard: &str, Bounds { first, head }: Bounds) -> Statement {
        let (seqno, suffix, refusal) = match self.rng.usize(..5) {
            0 => (head + 3, "", GAP),
            1 if first > 0 => (first - 1, "", REUSED_SEQNO),
            2 => (head + 2, " ON CONFLICT (<s>) DO NOTHING", None),
            _ => (self.rng.i64(first..=head + 1), "", None),
        };
        let rows = vec![self.row(shard, head + 1), self.row(shard, seqno)];
        self.insert("", table, rows, suffix).refused(refusal)
    }

    fn conditional_insert(&mut self, table: &Table, shard: &'static str) -> Statement {
        let (bounds, returning) = (self.contents.bounds(table, shard), self.returning());
        if self.rarely(if bounds.is_some() { 8 } else { 2 }) {
            let row = self.first_row(table, shard);
            let sql = "INSERT INTO <t> SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT * FROM <t> WHERE <s> = $1)";
            return new("INSERT if the shard is new", table, &format!("{sql}{returning}")).with(row);
        }
        let expected = (bounds.map_or(0, |bounds| bounds.head) + self.pick(&[0, 0, 0, 0, -1, -3, 1])).max(0);
        let row = if bounds.is_some_and(|bounds| bounds.head == expected) {
            self.next_row(table, shard, 0)
        } else {
            self.row(shard, expected + 1)
        };
        let sql = self.pick(&[
            "WITH e AS (SELECT <n> FROM <t> WHERE <s> = $1 AND <n> = $4 FOR KEY SHARE) \
             INSERT INTO <t> SELECT $1, $2, $3 FROM e",
            "INSERT INTO <t> SELECT $1, $2, $3 \
             WHERE (SELECT <n> FROM <t> WHERE <s> = $1 ORDER BY <n> DESC LIMIT 1) = $4",
            "INSERT INTO <t> SELECT $1, $2, $3 WHERE (SELECT max(<n>) FROM <t> WHERE <s> = $1) = $4",
        ]);
        let parameters = [&row[..], &[Number(expected)]].concat();
        new("INSERT after an expected head", table, &format!("{sql}{returning}")).with(parameters)
    }

    fn delete(&mut self, table: &Table, shard: &'static str, Bounds { first, head }: Bounds) -> Statement {
        let cut = self.rng.i64(first..=head + 1);
        let guarded = "<n> >= 0 AND <n> < $2 AND EXISTS (SELECT * FROM <t> WHERE <s> = $1 AND <n> >= $2)";
        let (form, condition, bound, refusal) = match self.rng.usize(..8) {
            0 if first < head => ("", "<n> = $2", head, HOLE),
            0..3 => ("DELETE", "<n> < $2", cut, None),
            3..5 => ("DELETE", "<n> <= $2", cut - 1, None),
            _ => ("guarded DELETE", guarded, cut, None),
        };
        if cut <= head {
            self.contents.set(table, shard, Some(Bounds { first: cut, head }));
        } else if form == "DELETE" {
            self.contents.set(table, shard, None);
            self.deleted.insert((table.name, shard));
        }
        let sql = format!("DELETE FROM <t> WHERE <s> = $1 AND {condition}{}", self.returning());
        new(form, table, &sql).with([Text(shard.into()), Number(bound)]).refused(refusal)
    }
}
