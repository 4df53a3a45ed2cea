//! The catalog's JSON. [`headwater_node::reserved::catalog`] describes and reads both formats. Only format 2 is written.

use std::sync::Arc;

use bytes::Bytes;
use headwater_node::reserved::catalog::{self as stored, Definition, Unreadable};
use serde::Serialize;

use super::{Catalog, Database, Map, SHARD};
use crate::error::{SqlError, sqlstate};
use crate::table::{Shape, Table};

#[derive(Serialize)]
struct Format2<'a> {
    format: u32,
    databases: &'a Map<String, Database>,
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

pub(crate) fn encode(catalog: &Catalog) -> Bytes {
    let json = serde_json::to_vec(&Format2 { format: 2, databases: &catalog.databases });
    json.expect("the catalog serializes to JSON").into_boxed_slice().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::SHARED;
    use crate::table::{CONSENSUS, PUBLIC};

    #[test]
    fn format_1_is_read_and_written_as_format_2() {
        let json = r#"{"schemas":["s"],"tables":[["public","other"],["s","t"]]}"#;
        let catalog = decode(json.as_bytes(), 10).unwrap();
        assert_eq!(catalog.databases[SHARED]["s"]["t"].prefix, "@pg/s.t/");
        assert_eq!(catalog.databases[SHARED][PUBLIC][CONSENSUS].prefix, "");
        assert_eq!(encode(&decode(&encode(&catalog), 10).unwrap()), encode(&catalog));
        assert_eq!(catalog.objects, 6);
        assert_eq!(decode(json.as_bytes(), 2).unwrap_err().code, sqlstate::LIMIT_EXCEEDED);
    }

    #[test]
    fn format_2_cannot_be_read_as_format_1() {
        let json = r#"{"format":2,"databases":{"":{"s":{"t":{"shape":"log","columns":["a","b","c"],"prefix":"@pg/s.t.1f/"}}},"d":{}}}"#;
        assert_eq!(encode(&decode(json.as_bytes(), 10).unwrap()), json);
        let fields: serde_json::Value = serde_json::from_str(json).unwrap();
        assert!(fields.get("schemas").is_none() && fields.get("tables").is_none());
        assert_eq!(decode(br#"{"format":3}"#, 10).unwrap_err().code, sqlstate::WRONG_STATE);
    }
}
