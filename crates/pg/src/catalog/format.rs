//! The catalog's JSON, written in format 1 whenever that can express it.
//!
//! [`headwater_node::reserved::catalog`] describes and reads both formats. Writing format 2 needs log format 2: see
//! `Node::write_catalog`.
//!
//! Release 0.1.0 ignores unknown fields and drops them when it writes. Format 2 therefore has none of the fields
//! that 0.1.0 requires: it fails to read such a catalog instead of misreading it.

use std::sync::Arc;

use bytes::Bytes;
use headwater_node::reserved::catalog::{self as stored, Definition, Unreadable};
use serde::Serialize;

use super::{Catalog, Database, Map, SHARD, SHARED};
use crate::error::{SqlError, sqlstate};
use crate::table::{CONSENSUS, PUBLIC, Shape, Table};

/// The catalog that was never written.
pub(crate) const INITIAL: &str = r#"{"schemas":[],"tables":[]}"#;

#[derive(Default, Serialize)]
struct Format1<'a> {
    schemas: Vec<&'a str>,
    /// Schema and name.
    tables: Vec<(&'a str, &'a str)>,
}

#[derive(Serialize)]
struct Format2<'a> {
    format: u32,
    databases: &'a Map<String, Database>,
}

impl Format1<'_> {
    /// Returns `None` if format 1 would lose anything.
    fn of(catalog: &Catalog) -> Option<Format1<'_>> {
        let shared = catalog.databases.get(SHARED).filter(|_| catalog.databases.size() == 1)?;
        shared.get(PUBLIC)?.get(CONSENSUS)?;
        let mut old = Format1::default();
        for (schema, tables) in shared {
            old.schemas.extend((schema != PUBLIC).then_some(schema.as_str()));
            for (name, table) in tables {
                if !table.is_standard(schema, name) {
                    return None;
                }
                old.tables.extend((!table.prefix.is_empty()).then_some((schema.as_str(), name.as_str())));
            }
        }
        Some(old)
    }
}

pub(crate) fn decode(json: &[u8], objects_max: u64) -> Result<Catalog, SqlError> {
    let mut catalog = Catalog::empty();
    let read = stored::read(json, objects_max, |path, definition| {
        let table = definition.map(|Definition { shape, columns, prefix, .. }| {
            let shape = if shape == stored::Shape::Oracle { Shape::Oracle } else { Shape::Log };
            Arc::new(Table { shape, columns, prefix })
        });
        catalog.add(path, table);
        Ok(())
    });
    read.map(|()| catalog).map_err(unreadable)
}

pub(super) fn unreadable(why: Unreadable) -> SqlError {
    match why {
        Unreadable::Format(format) => SqlError::new(
            sqlstate::WRONG_STATE,
            format!("the table catalog has format {format}; upgrade this node to read it"),
        ),
        Unreadable::TooLarge(_) => {
            SqlError::new(sqlstate::LIMIT_EXCEEDED, format!("the table catalog is too large: {why}"))
                .hint("Drop tables, or give the node more memory.")
        }
        _ => corrupt(why, "append"),
    }
}

/// `command` is the one that can write to the shard.
pub(crate) fn corrupt(why: impl std::fmt::Display, command: &str) -> SqlError {
    SqlError::new(sqlstate::CORRUPT, format!("corrupt table catalog in shard {}: {why}", *SHARD)).hint(
        format!(
            "Write the last valid catalog with `headwater {command} {}`; see docs/reference/sql.md.",
            *SHARD
        ),
    )
}

/// Encodes in the oldest format that can hold the catalog. Also returns whether that is format 2.
pub(crate) fn encode(catalog: &Catalog) -> (Bytes, bool) {
    let old = Format1::of(catalog);
    let json = match &old {
        Some(old) => serde_json::to_vec(old),
        None => serde_json::to_vec(&Format2 { format: 2, databases: &catalog.databases }),
    };
    (json.expect("the catalog serializes to JSON").into_boxed_slice().into(), old.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_written_unchanged() {
        let json = r#"{"schemas":["s"],"tables":[["public","other"],["s","t"]]}"#;
        let catalog = decode(json.as_bytes(), 10).unwrap();
        assert_eq!(catalog.databases[SHARED]["s"]["t"].prefix, "@pg/s.t/");
        assert_eq!(catalog.databases[SHARED][PUBLIC][CONSENSUS].prefix, "");
        assert_eq!(encode(&catalog), (json.into(), false));
        assert_eq!(catalog.objects, 6);
        assert_eq!(decode(json.as_bytes(), 2).unwrap_err().code, sqlstate::LIMIT_EXCEEDED);
        assert_eq!(encode(&Catalog::default()), (INITIAL.into(), false));
    }

    #[test]
    fn format_2_cannot_be_read_as_format_1() {
        let json = r#"{"format":2,"databases":{"":{"s":{"t":{"shape":"log","columns":["a","b","c"],"prefix":"@pg/s.t.1f/"}}},"d":{}}}"#;
        assert_eq!(encode(&decode(json.as_bytes(), 10).unwrap()), (json.into(), true));
        let fields: serde_json::Value = serde_json::from_str(json).unwrap();
        assert!(fields.get("schemas").is_none() && fields.get("tables").is_none());
        assert_eq!(decode(br#"{"format":3}"#, 10).unwrap_err().code, sqlstate::WRONG_STATE);
    }
}
