//! A table's definition, and how its rows map to shards.
//!
//! A table is a shard name prefix. Numeric table ids would be opaque in native tools. Names that start with
//! `@pg/` are reserved, and `public.consensus` has all other shards.
//!
//! | Name | Contents |
//! | --- | --- |
//! | `@pg/tables` | the catalog, in its head |
//! | `@pg/SCHEMA.TABLE/SHARD` | a shard of a standard table (shared database, default columns) |
//! | `@pg/SCHEMA.TABLE.ID/SHARD` | of any other table there, or one that replaces a table with tombstones |
//! | `@pg/DATABASE/SCHEMA.TABLE.ID/SHARD` | of a table in a created database |
//! | `@pg/.markers/NAME` | one empty entry, while the shard with the full name `NAME` has a marker row |
//!
//! `ID` is eight random hexadecimal digits. A shard of an oracle table has one entry: two decimal integers
//! with a space between them.

use std::fmt;

use bytes::Bytes;
use headwater_node::reserved;
use headwater_protocol::ShardName;
use headwater_protocol::text::Name;
use serde::Serialize;

use crate::error::{SqlError, sqlstate};
use crate::value::{Kind, Value};
use crate::{decimal, hidden};

/// The prefix of all shards that only this endpoint uses.
pub(crate) const RESERVED: &str = reserved::PREFIX;
/// A shard has a marker row if the shard with this prefix before its name exists.
pub(crate) const MARKERS: &str = reserved::MARKERS;
/// The seqno of the row by which PostgreSQL's clients mark a shard as written.
pub(crate) const MARKER: i64 = -1;

/// The schema and name of the table that holds the native clients' shards.
pub(crate) const PUBLIC: &str = "public";
pub(crate) const CONSENSUS: &str = "consensus";

/// PostgreSQL's limit on an identifier.
pub(crate) const NAME_BYTES_MAX: usize = reserved::catalog::NAME_BYTES_MAX;

const STANDARD_COLUMNS: [&str; 3] = ["shard", "sequence_number", "data"];

/// The index of the column that names the shard.
pub(crate) const KEY: usize = 0;
/// The indexes of a log table's other columns.
pub(crate) const SEQNO: usize = 1;
pub(crate) const DATA: usize = 2;

/// The values of a table's row. None is NULL once [`Table::check`] has passed.
pub(crate) type Record = [Option<Value>; 3];

/// A table as a statement names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TableName {
    pub(crate) schema: Option<String>,
    pub(crate) name: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Shape {
    /// `(text, bigint, bytea)`: one row per entry.
    Log,
    /// `(text, numeric(20,0), numeric(20,0))`: one row per shard, stored in its head.
    Oracle,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Table {
    pub(crate) shape: Shape,
    pub(crate) columns: [String; 3],
    /// The prefix of its shards. If empty, it has all shards outside [`RESERVED`].
    pub(crate) prefix: String,
}

impl Shape {
    pub(crate) fn kinds(self) -> [Kind; 3] {
        match self {
            Shape::Log => [Kind::Text, Kind::Number, Kind::Data],
            Shape::Oracle => [Kind::Text, Kind::Decimal, Kind::Decimal],
        }
    }

    /// The number of leading columns that form the primary key.
    pub(crate) fn key_columns(self) -> usize {
        match self {
            Shape::Log => 2,
            Shape::Oracle => 1,
        }
    }

    /// The row that an entry stands for.
    pub(crate) fn record(self, key: &Bytes, seqno: i64, data: Bytes) -> Result<Record, SqlError> {
        let key = Some(Value::Text(key.clone()));
        if self == Shape::Log {
            return Ok([key, Some(Value::Number(seqno)), Some(Value::Data(data))]);
        }
        let numbers = std::str::from_utf8(&data).ok().and_then(|text| text.split_once(' '));
        let number = |text: &str| text.parse().ok().map(Value::Decimal);
        match numbers.map(|(first, second)| (number(first), number(second))) {
            Some((first @ Some(_), second @ Some(_))) => Ok([key, first, second]),
            _ => Err(SqlError::new(sqlstate::CORRUPT, "a shard of this table does not hold two numbers")),
        }
    }

    /// The entry's data for a row.
    pub(crate) fn data(self, record: &Record) -> Bytes {
        match (self, record) {
            (Shape::Log, [_, _, Some(Value::Data(data))]) => data.clone(),
            (Shape::Oracle, [_, Some(first), Some(second)]) => {
                format!("{} {}", first.number(), second.number()).into()
            }
            _ => unreachable!("the row was checked"),
        }
    }
}

impl Table {
    /// The only kind of table in a catalog of format 1.
    pub(crate) fn standard(schema: &str, name: &str) -> Table {
        let is_native = (schema, name) == (PUBLIC, CONSENSUS);
        Table {
            shape: Shape::Log,
            columns: STANDARD_COLUMNS.map(String::from),
            prefix: if is_native { String::new() } else { format!("{RESERVED}{schema}.{name}/") },
        }
    }

    /// The index of a column. One of its own takes precedence over a hidden one.
    pub(crate) fn column(&self, name: &str) -> Option<usize> {
        (0..hidden::HIDDEN.end).find(|index| self.describe(*index).0 == name)
    }

    /// The name and kind of a column, which may be hidden.
    pub(crate) fn describe(&self, index: usize) -> (&str, Kind) {
        match self.columns.get(index) {
            Some(name) => (name, self.shape.kinds()[index]),
            None => hidden::COLUMNS[index - hidden::LSN],
        }
    }

    /// The shard for a value of the key column; `None` if no shard can have that name.
    pub(crate) fn shard(&self, key: &[u8]) -> Option<ShardName> {
        if self.prefix.is_empty() {
            return ShardName::from_bytes(key).ok().filter(|name| !name.as_str().starts_with(RESERVED));
        }
        ShardName::from_bytes(&[self.prefix.as_bytes(), key].concat()).ok().filter(|_| !key.is_empty())
    }

    /// Checks the column constraints.
    pub(crate) fn check(&self, record: &Record) -> Result<(), SqlError> {
        for (name, value) in self.columns.iter().zip(record) {
            match value {
                Some(Value::Decimal(number)) if number.unsigned_abs() >= 10u128.pow(20) => {
                    return Err(decimal::overflow());
                }
                Some(_) => {}
                None => {
                    let why = format!("null value in column \"{name}\" violates not-null constraint");
                    return Err(SqlError::new(sqlstate::NOT_NULL, why).column(name));
                }
            }
        }
        Ok(())
    }
}

/// The name of a table's primary key and its index. As in PostgreSQL, a long table name is cut to fit.
pub(crate) fn primary_key_name(table: &str) -> String {
    const SUFFIX: &str = "_pkey";
    let stem = (0..=NAME_BYTES_MAX - SUFFIX.len()).rev().find_map(|end| table.get(..end));
    [stem.unwrap_or_default(), SUFFIX].concat()
}

/// The shard that stores the marker of `shard`; `None` if its name would be too long.
pub(crate) fn marker_of(shard: &ShardName) -> Option<ShardName> {
    ShardName::new(&format!("{MARKERS}{shard}")).ok()
}

/// Whether a listing of a table's shards, or of their markers, by `prefix` includes `name`.
pub(crate) fn covers(prefix: &str, name: &str) -> bool {
    let (prefix, name) =
        prefix.strip_prefix(MARKERS).zip(name.strip_prefix(MARKERS)).unwrap_or((prefix, name));
    name.starts_with(prefix) && (prefix.starts_with(RESERVED) || !name.starts_with(RESERVED))
}

impl TableName {
    /// The schemas to search for it.
    pub(crate) fn schemas<'a>(&'a self, path: &'a [String]) -> &'a [String] {
        self.schema.as_ref().map_or(path, std::slice::from_ref)
    }

    /// The error if no schema has it.
    pub(crate) fn missing(&self) -> SqlError {
        let first = self.schema.as_ref().unwrap_or(&self.name);
        if first.starts_with("pg_") || first == "information_schema" {
            return SqlError::unsupported("this query on the system catalogs is not supported")
                .hint("SELECT * FROM headwater_tables lists the tables, headwater_nodes the nodes.");
        }
        SqlError::new(sqlstate::NO_TABLE, format!("relation \"{self}\" does not exist"))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.schema.iter().try_for_each(|schema| write!(f, "{}.", Name(schema)))?;
        Name(&self.name).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_share_no_shard() {
        let (native, other) = (Table::standard(PUBLIC, CONSENSUS), Table::standard(PUBLIC, "other"));
        let shard = other.shard(b"a/b").unwrap();
        assert_eq!(shard.as_str(), "@pg/public.other/a/b");
        assert_eq!(native.shard(b"a/b").unwrap().as_str(), "a/b");
        assert_eq!((native.shard(shard.as_str().as_bytes()), other.shard(b"")), (None, None));
        let marker = marker_of(&shard).unwrap();
        assert_eq!(marker.as_str(), "@pg/.markers/@pg/public.other/a/b");
        assert!(
            covers(&other.prefix, shard.as_str()) && covers("", "@a") && covers(MARKERS, "@pg/.markers/a")
        );
        assert!(
            !covers("", shard.as_str()) && !covers("@", marker.as_str()) && !covers(MARKERS, marker.as_str())
        );
    }
}
