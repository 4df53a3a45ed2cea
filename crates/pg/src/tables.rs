//! Tables other than `public.consensus`: each is a namespace of shards. The catalog is itself a shard, so it is
//! replicated and exported with the data.

use std::collections::BTreeSet;

use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, Seqno, ShardName};
use serde::{Deserialize, Serialize};

use crate::error::{SqlError, sqlstate};
use crate::node::Node;
use crate::statement::TableName;

/// What the names of shards begin with that only this door uses.
pub(crate) const RESERVED: &str = "@pg/";
/// The shard whose head says which schemas and tables there are.
const CATALOGUE: &str = "@pg/tables";
/// The schema and the table that are there from the beginning: the shards of native clients.
const PUBLIC: &str = "public";
const CONSENSUS: &str = "consensus";
/// Bytes of an identifier; PostgreSQL has no longer ones.
const NAME_BYTES_MAX: usize = 63;

/// Which shards a table has: those whose names begin so, or for an empty one those that are in no other table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Namespace(String);

/// The schemas and tables that somebody made.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Catalogue {
    schemas: BTreeSet<String>,
    /// Schema and name.
    tables: BTreeSet<(String, String)>,
}

impl Namespace {
    /// The name of the shard that is called `shard` in the table; none where no shard can be called so.
    pub(crate) fn shard(&self, shard: &[u8]) -> Option<ShardName> {
        if self.0.is_empty() {
            return ShardName::from_bytes(shard).ok().filter(|name| !name.as_str().starts_with(RESERVED));
        }
        if shard.is_empty() {
            return None;
        }
        ShardName::from_bytes(&[self.0.as_bytes(), shard].concat()).ok()
    }

    /// What the names of its shards begin with.
    pub(crate) fn prefix(&self) -> &str {
        &self.0
    }

    /// What a shard is called in the table, if it is one of its own.
    pub(crate) fn called<'a>(&self, name: &'a ShardName) -> Option<&'a str> {
        let called = name.as_str().strip_prefix(&self.0)?;
        (!self.0.is_empty() || !called.starts_with(RESERVED)).then_some(called)
    }

    fn of(schema: &str, name: &str) -> Namespace {
        if (schema, name) == (PUBLIC, CONSENSUS) {
            Namespace::default()
        } else {
            Namespace(format!("{RESERVED}{schema}.{name}/"))
        }
    }
}

impl Catalogue {
    fn has_schema(&self, schema: &str) -> bool {
        schema == PUBLIC || self.schemas.contains(schema)
    }

    fn has_table(&self, schema: &str, name: &str) -> bool {
        (schema, name) == (PUBLIC, CONSENSUS) || self.tables.contains(&(schema.to_owned(), name.to_owned()))
    }
}

impl Node {
    /// Finds a table, looking through the schemas of `path` if it is not said in which it is.
    pub(crate) async fn namespace(
        &mut self,
        table: &TableName,
        path: &[String],
        consistency: Consistency,
    ) -> Result<Namespace, SqlError> {
        let schemas = table.schema.as_ref().map_or(path, std::slice::from_ref);
        // What is always there need not be looked up.
        if schemas.first().is_some_and(|schema| schema == PUBLIC) && table.name == CONSENSUS {
            return Ok(Namespace::default());
        }
        let (catalogue, _) = self.catalogue(consistency).await?;
        match schemas.iter().find(|schema| catalogue.has_table(schema, &table.name)) {
            Some(schema) => Ok(Namespace::of(schema, &table.name)),
            None => Err(no_table(table)),
        }
    }

    /// Schema and name of each table.
    pub(crate) async fn tables(
        &mut self,
        consistency: Consistency,
    ) -> Result<Vec<(String, String)>, SqlError> {
        let (catalogue, _) = self.catalogue(consistency).await?;
        let first = (PUBLIC.to_owned(), CONSENSUS.to_owned());
        Ok([first].into_iter().chain(catalogue.tables).collect())
    }

    /// Gives whether the schema was made: it may have been there.
    pub(crate) async fn create_schema(&mut self, name: &str) -> Result<bool, SqlError> {
        check_name(name)?;
        self.change_catalogue(|catalogue| Ok(name != PUBLIC && catalogue.schemas.insert(name.into()))).await
    }

    /// Makes a table in its schema, or in the first of `path` that there is. Gives whether it was made: it may have been there.
    pub(crate) async fn create_table(
        &mut self,
        table: &TableName,
        path: &[String],
    ) -> Result<bool, SqlError> {
        check_name(&table.name)?;
        let schemas = table.schema.as_ref().map_or(path, std::slice::from_ref);
        self.change_catalogue(|catalogue| {
            let Some(schema) = schemas.iter().find(|schema| catalogue.has_schema(schema)) else {
                return Err(match &table.schema {
                    Some(schema) => SqlError::new(
                        sqlstate::NO_SCHEMA,
                        format!("schema \"{}\" does not exist", Name(schema)),
                    ),
                    None => SqlError::new(sqlstate::NO_SCHEMA, "no schema has been selected to create in"),
                });
            };
            let is_new = !catalogue.has_table(schema, &table.name);
            if is_new {
                catalogue.tables.insert((schema.clone(), table.name.clone()));
            }
            Ok(is_new)
        })
        .await
    }

    /// Removes a table that has no shards. Gives whether it was there.
    pub(crate) async fn drop_table(&mut self, table: &TableName, path: &[String]) -> Result<bool, SqlError> {
        let namespace = match self.namespace(table, path, Consistency::Strong).await {
            Ok(namespace) => namespace,
            Err(error) if error.code == sqlstate::NO_TABLE => return Ok(false),
            Err(error) => return Err(error),
        };
        let shards = Request::Shards {
            prefix: namespace.prefix().into(),
            after: String::new(),
            limit: 1,
            consistency: Consistency::Strong,
        };
        let has_shards = match self.ask_for_door(shards).await? {
            Response::Shards { names, .. } => !names.is_empty(),
            other => unreachable!("unexpected response to a listing: {other:?}"),
        };
        if namespace == Namespace::default() || has_shards {
            return Err(SqlError::unsupported("cannot drop public.consensus or a table that has rows")
                .detail("Shards cannot be deleted."));
        }
        self.change_catalogue(|catalogue| {
            catalogue.tables.retain(|(schema, name)| Namespace::of(schema, name) != namespace);
            Ok(true)
        })
        .await
    }

    /// The catalogue, and its version.
    async fn catalogue(&mut self, consistency: Consistency) -> Result<(Catalogue, Option<Seqno>), SqlError> {
        let head = Request::Head { shard: catalogue_shard(), consistency };
        match self.ask_for_door(head).await? {
            Response::Head { entry: Some(entry), .. } => {
                let catalogue = serde_json::from_slice(&entry.data).map_err(|error| {
                    SqlError::new("XX001", format!("corrupt table catalog in shard {CATALOGUE}: {error}"))
                })?;
                Ok((catalogue, Some(entry.seqno)))
            }
            Response::Head { entry: None, .. } => Ok((Catalogue::default(), None)),
            other => unreachable!("unexpected response to a head read: {other:?}"),
        }
    }

    /// Changes it, unless `change` says that there is nothing to do; again if somebody else did meanwhile.
    async fn change_catalogue(
        &mut self,
        mut change: impl FnMut(&mut Catalogue) -> Result<bool, SqlError>,
    ) -> Result<bool, SqlError> {
        loop {
            let (mut catalogue, expected) = self.catalogue(Consistency::Strong).await?;
            if !change(&mut catalogue)? {
                return Ok(false);
            }
            let data = serde_json::to_vec(&catalogue).expect("the catalog serializes to JSON").into();
            let write = Request::CompareAndSet { shard: catalogue_shard(), expected, data, commit: None };
            match self.ask(write).await? {
                Response::Committed { .. } => return Ok(true),
                Response::Mismatch { .. } => {}
                other => unreachable!("unexpected response to a compare-and-set: {other:?}"),
            }
        }
    }
}

fn catalogue_shard() -> ShardName {
    ShardName::new(CATALOGUE).expect("the catalog's shard name is valid")
}

/// The names of a table's shards begin with its own, which must end where it does.
fn check_name(name: &str) -> Result<(), SqlError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(['.', '/']) {
        return Err(SqlError::unsupported(format!("invalid schema or table name \"{}\"", Name(name)))
            .detail(format!("A name must have 1 to {NAME_BYTES_MAX} bytes and contain no dot or slash.")));
    }
    Ok(())
}

fn no_table(table: &TableName) -> SqlError {
    let name = match &table.schema {
        Some(schema) => format!("{schema}.{}", table.name),
        None => table.name.clone(),
    };
    SqlError::new(sqlstate::NO_TABLE, format!("relation \"{}\" does not exist", Name(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in docs/formats.md.
    #[test]
    fn the_list_of_tables_is_that_of_the_format() {
        let json = r#"{"schemas":["s"],"tables":[["public","other"],["s","t"]]}"#;
        let catalogue: Catalogue = serde_json::from_str(json).unwrap();
        assert!(catalogue.has_table("s", "t") && !catalogue.has_table("public", "t"));
        assert_eq!(serde_json::to_string(&catalogue).unwrap(), json);
    }

    #[test]
    fn tables_share_no_shard() {
        let native = ShardName::new("a/b").unwrap();
        let other = Namespace::of("public", "other");
        let shard = other.shard(b"a/b").unwrap();
        assert_eq!(shard.as_str(), "@pg/public.other/a/b");
        assert_eq!(Namespace::default().shard(b"a/b").unwrap(), native);
        assert_eq!((other.called(&shard), other.called(&native)), (Some("a/b"), None));
        assert_eq!(
            (Namespace::default().called(&shard), Namespace::default().called(&native)),
            (None, Some("a/b"))
        );
        assert_eq!(Namespace::default().shard(shard.as_str().as_bytes()), None);
        assert_eq!(other.shard(b""), None);
        assert!(check_name("a.b").is_err() && check_name("a/b").is_err() && check_name("a b").is_ok());
    }
}
