//! Names and columns of the system views.

use pgwire::api::Type;

use crate::table::TableName;

/// Every node, as `headwater status` shows it.
const NODES: &str = "headwater_nodes";
/// How often this node served reads in which way.
pub(crate) const READS: &str = "headwater_reads";
/// The tables in which shards are.
pub(crate) const TABLES: &str = "headwater_tables";

/// Whether `table` names a system view.
pub(crate) fn exists(table: &TableName) -> bool {
    table.schema.as_deref().is_none_or(|schema| schema == "public")
        && [NODES, READS, TABLES].contains(&&*table.name)
}

/// The columns of a view.
pub(crate) fn columns(view: &str) -> Vec<(&'static str, Type)> {
    match view {
        NODES => vec![
            ("name", Type::TEXT),
            ("role", Type::TEXT),
            ("address", Type::TEXT),
            ("pg_address", Type::TEXT),
            ("epoch", Type::INT8),
            ("lsn", Type::INT8),
            ("lag_bytes", Type::INT8),
            ("shards", Type::INT8),
            ("entries", Type::INT8),
            ("data_bytes", Type::INT8),
            ("error", Type::TEXT),
        ],
        READS => vec![("served", Type::TEXT), ("reads", Type::INT8)],
        _ => vec![("schema", Type::TEXT), ("name", Type::TEXT), ("prefix", Type::TEXT)],
    }
}
