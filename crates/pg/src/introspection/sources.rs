//! The FROM clauses that clients use, and the expressions that they select from each.
//!
//! Headwater has no owners, privileges, comments, access methods or relation sizes, so those fields are NULL.

use pgwire::api::Type;

use super::identifier::quote;
use super::object::{Inventory, Object};
use crate::value::Value;

pub(super) struct Source {
    /// Alternative spellings of the FROM clause.
    pub(super) from: &'static [&'static str],
    /// Join conditions that the WHERE clause must contain.
    pub(super) joins: &'static [&'static str],
    pub(super) objects: fn(&Inventory) -> Vec<Object>,
    /// Alternative spellings of an expression, and its value.
    pub(super) fields: &'static [(&'static [&'static str], Field)],
}

#[derive(Clone, Copy)]
pub(super) enum Field {
    Text(fn(&Object) -> String),
    Nullable(fn(&Object) -> Option<String>),
    Integer(fn(&Object) -> i32),
    Bool(fn(&Object) -> bool),
    Constant(&'static str),
    Null,
}

use Field::{Bool, Constant, Integer, Null, Nullable, Text};

impl Field {
    pub(super) fn to_type(self) -> Type {
        match self {
            Text(_) | Nullable(_) | Constant(_) | Null => Type::TEXT,
            Integer(_) => Type::INT4,
            Bool(_) => Type::BOOL,
        }
    }

    pub(super) fn of(self, object: &Object) -> Option<Value> {
        match self {
            Text(text) => Some(Value::Text(text(object).into())),
            Nullable(text) => text(object).map(|text| Value::Text(text.into())),
            Integer(integer) => Some(Value::Integer(integer(object))),
            Bool(bool) => Some(Value::Bool(bool(object))),
            Constant(text) => Some(Value::Text(text.into())),
            Null => None,
        }
    }
}

const NAME: Field = Text(|object| object.name.clone());
const TRUE: Field = Bool(|_| true);
const FALSE: Field = Bool(|_| false);
const SCHEMA: Field = Text(|relation| relation.schema.clone());
const KIND: Field = Text(|relation| if relation.is_index { "i" } else { "r" }.into());
const INDEXED_TABLE: Field = Nullable(|relation| relation.is_index.then(|| relation.table.clone()));
const IS_VISIBLE: Field = Bool(|relation| relation.is_visible);

pub(super) const SOURCES: &[Source] =
    &[RELATIONS, RELATION_NAMES, RELATION_DETAILS, COLUMNS, TABLE_INDEXES, INDEX_DETAILS, SCHEMAS, DATABASES];

/// `\dt`, `\di`, and the name lookup of `\d NAME`.
const RELATIONS: Source = Source {
    from: &[
        "pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace",
        "pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
         LEFT JOIN pg_index i ON i.indexrelid = c.oid LEFT JOIN pg_class c2 ON i.indrelid = c2.oid",
        "pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_am am ON am.oid = c.relam",
        "pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_am am ON am.oid = c.relam
         LEFT JOIN pg_index i ON i.indexrelid = c.oid LEFT JOIN pg_class c2 ON i.indrelid = c2.oid",
    ],
    joins: &[],
    objects: Inventory::relations,
    fields: &[
        (&["c.oid"], Integer(|relation| relation.oid)),
        (&["n.nspname"], SCHEMA),
        (&["c.relname"], NAME),
        (&["c.relkind"], KIND),
        (&["pg_table_is_visible(c.oid)"], IS_VISIBLE),
        (&["c2.relname"], INDEXED_TABLE),
        (
            &["CASE c.relkind WHEN 'r' THEN 'table' WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view'
               WHEN 'i' THEN 'index' WHEN 'S' THEN 'sequence' WHEN 't' THEN 'TOAST table'
               WHEN 'f' THEN 'foreign table' WHEN 'p' THEN 'partitioned table'
               WHEN 'I' THEN 'partitioned index' END"],
            Text(|relation| if relation.is_index { "index" } else { "table" }.into()),
        ),
        (
            &["CASE c.relpersistence WHEN 'p' THEN 'permanent' WHEN 't' THEN 'temporary'
               WHEN 'u' THEN 'unlogged' END"],
            Constant("permanent"),
        ),
        (
            &[
                "pg_get_userbyid(c.relowner)",
                "am.amname",
                "pg_size_pretty(pg_table_size(c.oid))",
                "obj_description(c.oid, 'pg_class')",
            ],
            Null,
        ),
    ],
};

/// SQLAlchemy's `has_table` and `get_table_names`.
const RELATION_NAMES: Source = Source {
    from: &["pg_class JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace"],
    joins: &[],
    objects: Inventory::relations,
    fields: &[
        (&["pg_class.relname"], NAME),
        (&["pg_namespace.nspname"], SCHEMA),
        (&["pg_class.relkind"], KIND),
        (&["pg_class.relpersistence"], Constant("p")),
        (&["pg_table_is_visible(pg_class.oid)"], IS_VISIBLE),
    ],
};

/// `\d NAME`: which sections the description has.
const RELATION_DETAILS: Source = Source {
    from: &[
        "pg_class c LEFT JOIN pg_class tc ON (c.reltoastrelid = tc.oid) LEFT JOIN pg_am am ON (c.relam = am.oid)",
    ],
    joins: &[],
    objects: Inventory::relations,
    fields: &[
        (&["c.oid"], Integer(|relation| relation.oid)),
        (&["c.relkind"], KIND),
        (&["c.relhasindex"], Bool(|relation| !relation.is_index)),
        (&["c.relchecks", "c.reltablespace"], Integer(|_| 0)),
        (&["false", "c.relhasrules", "c.relhastriggers", "c.relispartition"], FALSE),
        (&["c.relrowsecurity", "c.relforcerowsecurity"], FALSE),
        (&["c.relpersistence"], Constant("p")),
        (&["c.relreplident"], Text(|relation| if relation.is_index { "n" } else { "d" }.into())),
        (
            &[
                "''",
                "CASE WHEN c.reloftype = 0 THEN '' ELSE c.reloftype::regtype::text END",
                "array_to_string(c.reloptions || array(SELECT 'toast.' || x FROM unnest(tc.reloptions) x), ', ')",
            ],
            Constant(""),
        ),
        (&["am.amname"], Null),
    ],
};

const COLUMNS: Source = Source {
    from: &["pg_attribute a"],
    joins: &[],
    objects: Inventory::columns,
    fields: &[
        (&["a.attrelid"], Integer(|column| column.oid)),
        (&["a.attnum"], Integer(|column| column.position)),
        (&["a.attname"], NAME),
        (&["format_type(a.atttypid, a.atttypmod)"], Text(|column| column.type_name.into())),
        (&["a.attnotnull"], Bool(|column| !column.is_index)),
        (&["a.attnum > 0", "NOT a.attisdropped"], TRUE),
        (&["a.attidentity", "a.attgenerated", "a.attcompression"], Constant("")),
        (&["a.attstorage"], Text(|column| storage(column.type_name).into())),
        (&["pg_get_indexdef(a.attrelid, a.attnum, TRUE)"], Text(|column| quote(&column.name))),
        (
            &["CASE WHEN a.attnum <= (SELECT i.indnkeyatts FROM pg_index i WHERE i.indexrelid = $1)
               THEN 'yes' ELSE 'no' END"],
            Text(|column| if column.is_index { "yes" } else { "no" }.into()),
        ),
        (
            &[
                "(SELECT pg_get_expr(d.adbin, d.adrelid, true) FROM pg_attrdef d
                  WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.atthasdef)",
                "(SELECT c.collname FROM pg_collation c, pg_type t
                  WHERE c.oid = a.attcollation AND t.oid = a.atttypid AND a.attcollation <> t.typcollation)",
                "CASE WHEN a.attstattarget = -1 THEN NULL ELSE a.attstattarget END",
                "col_description(a.attrelid, a.attnum)",
            ],
            Null,
        ),
    ],
};

/// `\d TABLE`: the section "Indexes".
const TABLE_INDEXES: Source = Source {
    from: &["pg_class c, pg_class c2, pg_index i LEFT JOIN pg_constraint con
             ON (conrelid = i.indrelid AND conindid = i.indexrelid AND contype IN ('p','u','x'))"],
    joins: &["c.oid = i.indrelid", "i.indexrelid = c2.oid"],
    objects: Inventory::indexes,
    fields: &[
        (&["c.oid"], Integer(|index| index.table_oid)),
        (&["c2.relname"], NAME),
        (&["i.indisprimary", "i.indisunique", "i.indisvalid"], TRUE),
        (&["false", "i.indisclustered", "i.indisreplident", "condeferrable", "condeferred"], FALSE),
        (&["contype"], Constant("p")),
        (&["c2.reltablespace"], Integer(|_| 0)),
        (&["pg_get_indexdef(i.indexrelid, 0, true)"], Text(index_definition)),
        (&["pg_get_constraintdef(con.oid, true)"], Text(|index| format!("PRIMARY KEY ({})", index.key))),
    ],
};

/// `\d INDEX`: the footer.
const INDEX_DETAILS: Source = Source {
    from: &["pg_index i, pg_class c, pg_class c2, pg_am a"],
    joins: &["i.indexrelid = c.oid", "c.relam = a.oid", "i.indrelid = c2.oid"],
    objects: Inventory::indexes,
    fields: &[
        (&["c.oid"], Integer(|index| index.oid)),
        (&["c2.relname"], INDEXED_TABLE),
        (&["a.amname"], Constant("btree")),
        (&["i.indisprimary", "i.indisunique", "i.indisvalid"], TRUE),
        (
            &[
                "i.indisclustered",
                "i.indisreplident",
                "i.indnullsnotdistinct",
                "(NOT i.indimmediate) AND EXISTS (SELECT 1 FROM pg_constraint WHERE conrelid = i.indrelid
                 AND conindid = i.indexrelid AND contype IN ('p','u','x') AND condeferrable)",
                "(NOT i.indimmediate) AND EXISTS (SELECT 1 FROM pg_constraint WHERE conrelid = i.indrelid
                 AND conindid = i.indexrelid AND contype IN ('p','u','x') AND condeferred)",
            ],
            FALSE,
        ),
        (&["pg_get_expr(i.indpred, i.indrelid, true)"], Null),
    ],
};

/// `\dn`, and SQLAlchemy's `has_schema` and `get_schema_names`.
const SCHEMAS: Source = Source {
    from: &["pg_namespace n", "pg_namespace"],
    joins: &[],
    objects: Inventory::schemas,
    fields: &[
        (&["n.nspname", "pg_namespace.nspname"], NAME),
        (
            &[
                "pg_get_userbyid(n.nspowner)",
                "obj_description(n.oid, 'pg_namespace')",
                "array_to_string(n.nspacl, E'\\n')",
                "CASE WHEN array_length(n.nspacl, 1) = 0 THEN '(none)' ELSE array_to_string(n.nspacl, E'\\n') END",
            ],
            Null,
        ),
    ],
};

/// `\l`.
const DATABASES: Source = Source {
    from: &["pg_database d"],
    joins: &[],
    objects: Inventory::databases,
    fields: &[
        (&["d.datname"], NAME),
        (&["pg_encoding_to_char(d.encoding)"], Constant("UTF8")),
        (&["d.datcollate", "d.datctype"], Constant("C")),
        (
            &[
                "CASE d.datlocprovider WHEN 'c' THEN 'libc' WHEN 'i' THEN 'icu' END",
                "CASE d.datlocprovider WHEN 'b' THEN 'builtin' WHEN 'c' THEN 'libc' WHEN 'i' THEN 'icu' END",
            ],
            Constant("libc"),
        ),
        (
            &[
                "NULL",
                "d.daticulocale",
                "pg_get_userbyid(d.datdba)",
                "array_to_string(d.datacl, E'\\n')",
                "CASE WHEN array_length(d.datacl, 1) = 0 THEN '(none)' ELSE array_to_string(d.datacl, E'\\n') END",
            ],
            Null,
        ),
    ],
};

/// The `attstorage` of a type in PostgreSQL.
fn storage(type_name: &str) -> &'static str {
    match type_name {
        "text" | "bytea" => "x",
        "bigint" => "p",
        _ => "m",
    }
}

fn index_definition(index: &Object) -> String {
    let schema = if index.is_visible { String::new() } else { quote(&index.schema) + "." };
    let (name, table) = (quote(&index.name), quote(&index.table));
    format!("CREATE UNIQUE INDEX {name} ON {schema}{table} USING btree ({})", index.key)
}
