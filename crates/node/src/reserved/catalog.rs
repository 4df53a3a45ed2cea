//! Reads and validates the SQL catalog's JSON. Reading streams, so its memory does not grow with the catalog.
//!
//! - Format 1 has `schemas` (names) and `tables` (pairs of schema and name). All its tables are standard, and in
//!   the shared database. `public` and `public.consensus` are implied. Other fields are ignored.
//! - Format 2 has `format` (2) and `databases`: objects nested by database, schema and table name. The shared
//!   database's name is empty. A table is a [`Definition`].

use std::fmt;

use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use thiserror::Error;

use super::PREFIX;
use crate::memory::Plan;

/// PostgreSQL's limit on an identifier.
pub const NAME_BYTES_MAX: usize = 63;
/// The heap memory of a decoded database, schema or table.
pub const OBJECT_BYTES: u64 = 512;

/// A table of format 2.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    /// How rows map to entries.
    pub shape: Shape,
    /// The column names.
    pub columns: [String; 3],
    /// The prefix of its shards.
    pub prefix: String,
}

/// How a table's rows map to entries.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Shape {
    /// One row per entry.
    Log,
    /// One row per shard.
    Oracle,
}

/// Why a catalog cannot be read.
#[derive(Debug, Error)]
pub enum Unreadable {
    /// A later release wrote it.
    #[error("format {0} is unknown to this node")]
    Format(u32),
    /// It has more objects than this limit.
    #[error("this node has memory for only {0} databases, schemas and tables")]
    TooLarge(u64),
    /// It is corrupt.
    #[error("{0}")]
    Invalid(String),
}

/// The most objects to which a write may grow the catalog.
pub fn objects_max(plan: &Plan) -> u64 {
    plan.buffers.max(plan.lendable / 2) / OBJECT_BYTES
}

/// Calls `visit` with the path of each object: its database, schema and table name, as far as it has them.
///
/// A standard table has no definition. A path can repeat, and need not follow its parent's.
pub fn read(
    json: &[u8],
    objects_max: u64,
    mut visit: impl FnMut(&[&str], Option<Definition>) -> Result<(), String>,
) -> Result<(), Unreadable> {
    #[derive(Deserialize)]
    struct Header {
        format: Option<u32>,
    }
    // Truncate the error, which can quote a string of any length.
    let invalid = |error: serde_json::Error| Unreadable::Invalid(format!("{:.200}", error.to_string()));
    let part = match serde_json::from_slice::<Header>(json).map_err(invalid)?.format {
        None => Part::Format1,
        Some(2) => Part::Format2,
        Some(format) => return Err(Unreadable::Format(format)),
    };
    let mut objects = 0;
    let visit = &mut |path: &[&str], definition| {
        objects += 1;
        if objects > objects_max { Err(String::new()) } else { visit(path, definition) }
    };
    let result = Reader { part, visit }.deserialize(&mut serde_json::Deserializer::from_slice(json));
    result.map_err(
        |error| if objects > objects_max { Unreadable::TooLarge(objects_max) } else { invalid(error) },
    )
}

/// Checks that DDL could have written the catalog. In particular, no two tables share a shard.
pub(super) fn validate(json: &[u8], objects_max: u64) -> Result<(), Unreadable> {
    let mut has_shared = false;
    read(json, objects_max, |path, definition| {
        let is_shared = path[0].is_empty();
        has_shared |= is_shared;
        if !path[usize::from(is_shared)..].iter().all(|name| is_valid_name(name)) {
            return Err("invalid database, schema or table name".into());
        }
        match (path, definition) {
            (&[database, schema, name], Some(table))
                if !is_own_prefix(&table.prefix, database, schema, name) =>
            {
                Err("a table has a prefix that does not match its name".into())
            }
            (_, Some(table))
                if table.columns.iter().any(|column| column.is_empty() || column.contains('\0')) =>
            {
                Err("invalid column name".into())
            }
            (_, Some(table)) if table.prefix.is_empty() && table.shape != Shape::Log => {
                Err("public.consensus must be a log table".into())
            }
            _ => Ok(()),
        }
    })?;
    if has_shared { Ok(()) } else { Err(Unreadable::Invalid("the shared database is missing".into())) }
}

/// Whether a database, schema or table can have this name. Dots and slashes separate the parts of a prefix.
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(['.', '/'])
}

fn is_own_prefix(prefix: &str, database: &str, schema: &str, name: &str) -> bool {
    if prefix.is_empty() {
        return (database, schema, name) == ("", "public", "consensus");
    }
    let parts = [PREFIX, database, if database.is_empty() { "" } else { "/" }, schema, ".", name];
    let id = parts.iter().try_fold(prefix, |rest, part| rest.strip_prefix(part));
    let is_id = |id: &str| id.len() == 8 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    id.and_then(|id| id.strip_suffix('/'))
        .is_some_and(|id| id.is_empty() || id.strip_prefix('.').is_some_and(is_id))
}

/// A JSON object or array within a catalog.
#[derive(Clone, Copy)]
enum Part<'a> {
    Format1,
    Schemas,
    Tables,
    Format2,
    /// The databases (for an empty path), a database's schemas or a schema's tables.
    Children(&'a [&'a str]),
}

type Visit<'a> = dyn FnMut(&[&str], Option<Definition>) -> Result<(), String> + 'a;

struct Reader<'a, 'v> {
    part: Part<'a>,
    visit: &'a mut Visit<'v>,
}

impl<'de> DeserializeSeed<'de> for Reader<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        match self.part {
            Part::Schemas | Part::Tables => deserializer.deserialize_seq(self),
            _ => deserializer.deserialize_map(self),
        }
    }
}

impl<'de> Visitor<'de> for Reader<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self.part, Part::Schemas | Part::Tables) { "an array" } else { "an object" })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if matches!(self.part, Part::Schemas) {
            while let Some(schema) = items.next_element::<String>()? {
                (self.visit)(&["", &schema], None).map_err(de::Error::custom)?;
            }
        } else {
            while let Some((schema, name)) = items.next_element::<(String, String)>()? {
                (self.visit)(&["", &schema, &name], None).map_err(de::Error::custom)?;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Reader { part, visit } = self;
        let mut missing = match part {
            Part::Children(parent) => {
                while let Some(name) = map.next_key::<String>()? {
                    let path = [parent, &[&name]].concat();
                    if path.len() == 3 {
                        visit(&path, Some(map.next_value()?)).map_err(de::Error::custom)?;
                    } else {
                        visit(&path, None).map_err(de::Error::custom)?;
                        map.next_value_seed(Reader { part: Part::Children(&path), visit })?;
                    }
                }
                return Ok(());
            }
            Part::Format2 => vec![("databases", Some(Part::Children(&[])))],
            _ => {
                visit(&["", "public", "consensus"], None).map_err(de::Error::custom)?;
                vec![("schemas", Some(Part::Schemas)), ("tables", Some(Part::Tables))]
            }
        };
        while let Some(key) = map.next_key::<String>()? {
            match missing.iter_mut().find(|(name, _)| *name == key) {
                Some((name, field)) => {
                    let part = field.take().ok_or_else(|| de::Error::duplicate_field(name))?;
                    map.next_value_seed(Reader { part, visit })?;
                }
                None if matches!(part, Part::Format1) || key == "format" => {
                    map.next_value::<IgnoredAny>()?;
                }
                None => return Err(de::Error::custom("unknown field")),
            }
        }
        missing
            .iter()
            .find(|(_, field)| field.is_some())
            .map_or(Ok(()), |(name, _)| Err(de::Error::missing_field(name)))
    }
}
