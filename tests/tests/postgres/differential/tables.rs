//! The tables that the workload uses, and what the generator knows about their contents.

use std::collections::BTreeMap;

use super::wire::Connection;

/// A log table. All names are written as in SQL.
pub(super) struct Table {
    pub(super) name: &'static str,
    /// Shard, seqno and data.
    pub(super) columns: [&'static str; 3],
}

pub(super) const CONSENSUS: &Table =
    &Table { name: "consensus", columns: ["shard", "sequence_number", "data"] };

pub(super) const TABLES: [&Table; 4] = [
    CONSENSUS,
    &Table { name: "events", columns: ["Stream", "version", "payload"] },
    &Table { name: r#""Odd Table""#, columns: [r#""Key""#, r#""order""#, r#""a ""b"" c""#] },
    // The usual names, for other columns.
    &Table { name: "other.log", columns: ["data", "shard", "sequence_number"] },
];

/// The table of Materialize's timestamp oracle.
pub(super) const ORACLE: &str = "timestamp_oracle";

/// Names that share prefixes, contain `LIKE` wildcards, or need escaping. None contains `|`.
pub(super) const SHARDS: [&str; 7] = ["a", "ab", "a_c", "a/b", "B", "it's 5%", "é\\\t"];

impl Table {
    /// `condition` is `IF NOT EXISTS` or empty.
    pub(super) fn create(&self, condition: &str) -> String {
        self.sql(&format!(
            "CREATE TABLE {condition} <t> (<s> text NOT NULL, <n> bigint NOT NULL, <d> bytea NOT NULL, \
             PRIMARY KEY (<s>, <n>))"
        ))
    }

    /// Substitutes the names of the table and of its shard, seqno and data columns.
    pub(super) fn sql(&self, template: &str) -> String {
        let [shard, seqno, data] = self.columns;
        template.replace("<t>", self.name).replace("<s>", shard).replace("<n>", seqno).replace("<d>", data)
    }
}

/// The first and the last seqno of a shard, not counting a marker row.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) first: i64,
    pub(super) head: i64,
}

/// The tables that exist, with their shards.
#[derive(Default)]
pub(super) struct Contents(pub(super) BTreeMap<&'static str, BTreeMap<&'static str, Bounds>>);

impl Contents {
    pub(super) async fn read(postgresql: &mut Connection) -> Contents {
        let names: Vec<_> = TABLES.iter().map(|table| table.name).chain([ORACLE]).collect();
        let lookups: Vec<_> = names.iter().map(|name| format!("to_regclass('{name}') IS NULL")).collect();
        let missing = postgresql.run(&format!("SELECT {}", lookups.join(", "))).await.remove(0);
        let existing = names.into_iter().zip(missing.split('|')).filter(|(_, is_missing)| *is_missing == "f");
        let mut contents = Contents(existing.map(|(name, _)| (name, BTreeMap::new())).collect());
        let tables: Vec<_> = TABLES.into_iter().filter(|table| contents.has(table.name)).collect();
        let bounds = |(index, table): (usize, &&Table)| {
            table.sql(&format!("SELECT {index}, <s>, min(<n>), max(<n>) FROM <t> WHERE <n> >= 0 GROUP BY 2"))
        };
        let queries: Vec<_> = tables.iter().enumerate().map(bounds).collect();
        for row in postgresql.run(&queries.join(" UNION ALL ")).await {
            let [index, name, first, head] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
            let shard = SHARDS.iter().find(|shard| shard.as_bytes().escape_ascii().to_string() == name);
            let bounds = Bounds { first: first.parse().unwrap(), head: head.parse().unwrap() };
            contents.set(tables[index.parse::<usize>().unwrap()], shard.unwrap(), Some(bounds));
        }
        contents
    }

    pub(super) fn has(&self, table: &str) -> bool {
        self.0.contains_key(table)
    }

    pub(super) fn bounds(&self, table: &Table, shard: &str) -> Option<Bounds> {
        self.0.get(table.name)?.get(shard).copied()
    }

    /// Does nothing if the table does not exist, because the statement then fails.
    pub(super) fn set(&mut self, table: &Table, shard: &'static str, bounds: Option<Bounds>) {
        let Some(shards) = self.0.get_mut(table.name) else { return };
        shards.remove(shard);
        shards.extend(bounds.map(|bounds| (shard, bounds)));
    }
}
