//! The catalog's JSON, written in format 1 whenever that can express it.
//!
//! - Format 1 has `schemas` (names) and `tables` (pairs of schema and name). All its tables are standard.
//! - Format 2 has `format` (2) and `databases`: objects nested by database, schema and table name. The shared
//!   database's name is empty. A table has `shape` (`log` or `oracle`), `columns` (three names) and `prefix`
//!   (of its shards). Writing it needs log format 2: see `transaction::commit`.
//!
//! Release 0.1.0 ignores unknown fields and drops them when it writes. Format 2 therefore has none of the fields
//! that 0.1.0 requires: it fails to read such a catalog instead of misreading it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Catalog, Database, SHARD, SHARED};
use crate::error::{SqlError, sqlstate};
use crate::table::{CONSENSUS, PUBLIC, Table};

/// Standard tables in the shared database. `public` and `public.consensus` are implied.
#[derive(Default, Serialize, Deserialize)]
struct Format1 {
    schemas: BTreeSet<String>,
    /// Schema and name.
    tables: BTreeSet<(String, String)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Format2 {
    format: u32,
    databases: BTreeMap<String, Database>,
}

#[derive(Deserialize)]
struct Header {
    format: Option<u32>,
}

impl Format1 {
    fn catalog(&self) -> Catalog {
        let mut catalog = Catalog::default();
        let shared = catalog.databases.entry(SHARED.into()).or_default();
        for schema in &self.schemas {
            shared.entry(schema.clone()).or_default();
        }
        for (schema, name) in &self.tables {
            let table = Arc::new(Table::standard(schema, name));
            shared.entry(schema.clone()).or_default().insert(name.clone(), table);
        }
        catalog
    }

    /// Returns `None` if format 1 would lose anything.
    fn of(catalog: &Catalog) -> Option<Format1> {
        let mut old = Format1::default();
        for (schema, tables) in catalog.databases.get(SHARED)? {
            old.schemas.insert(schema.clone());
            old.tables.extend(tables.keys().map(|name| (schema.clone(), name.clone())));
        }
        old.schemas.remove(PUBLIC);
        old.tables.remove(&(PUBLIC.into(), CONSENSUS.into()));
        (old.catalog() == *catalog).then_some(old)
    }
}

pub(crate) fn decode(json: &[u8]) -> Result<Catalog, SqlError> {
    let corrupt = |error| {
        SqlError::new(sqlstate::CORRUPT, format!("corrupt table catalog in shard {}: {error}", *SHARD))
    };
    match serde_json::from_slice::<Header>(json).map_err(corrupt)?.format {
        None => Ok(serde_json::from_slice::<Format1>(json).map_err(corrupt)?.catalog()),
        Some(2) => {
            Ok(Catalog { databases: serde_json::from_slice::<Format2>(json).map_err(corrupt)?.databases })
        }
        Some(format) => Err(SqlError::new(
            sqlstate::WRONG_STATE,
            format!("the table catalog has format {format}; upgrade this node to read it"),
        )),
    }
}

/// Encodes in the oldest format that can hold the catalog. Also returns whether that is format 2.
pub(crate) fn encode(catalog: &Catalog) -> (Bytes, bool) {
    let old = Format1::of(catalog);
    let json = match &old {
        Some(old) => serde_json::to_vec(old),
        None => serde_json::to_vec(&Format2 { format: 2, databases: catalog.databases.clone() }),
    };
    (json.expect("the catalog serializes to JSON").into(), old.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_written_unchanged() {
        let json = r#"{"schemas":["s"],"tables":[["public","other"],["s","t"]]}"#;
        let catalog = decode(json.as_bytes()).unwrap();
        assert_eq!(catalog.databases[SHARED]["s"]["t"].prefix, "@pg/s.t/");
        assert_eq!(catalog.databases[SHARED][PUBLIC][CONSENSUS].prefix, "");
        assert_eq!(encode(&catalog), (json.into(), false));
    }

    #[test]
    fn format_2_cannot_be_read_as_format_1() {
        let json = r#"{"format":2,"databases":{"":{"s":{"t":{"shape":"log","columns":["a","b","c"],"prefix":"@pg/s.t.1f/"}}},"d":{}}}"#;
        assert_eq!(encode(&decode(json.as_bytes()).unwrap()), (json.into(), true));
        assert!(serde_json::from_str::<Format1>(json).is_err());
        assert_eq!(decode(br#"{"format":3}"#).unwrap_err().code, sqlstate::WRONG_STATE);
    }
}
