//! The PostgreSQL endpoint: the wire protocol, and the subset of SQL that a shard log can execute.
//!
//! There is no planner. A statement is parsed (`parse`), matched to a supported form (`statement`), and
//! executed (`execute`) in a `transaction`, which buffers its writes for one atomic commit.
//! `docs/reference/sql.md` describes the results. The crate calls the node through [`headwater_node::Current`],
//! and knows neither the log nor the role.
//!
//! # Invariants
//!
//! - An unsupported clause is rejected, never ignored.
//! - A write that may have committed is never reported as a mismatch or as rolled back. Its error is 40003
//!   (*statement completion unknown*), because the class of 08007 implies a broken connection.
//! - Input takes memory only once it has arrived.
//! - Memory that a client can make grow is charged to its connection's account.
//!
//! # Minor differences from PostgreSQL
//!
//! `docs/reference/sql.md` lists the major ones.
//!
//! - In a table definition, `varchar` means `text`. The primary key is always named `TABLE_pkey`.
//! - `AUTHORIZATION` only names a schema.
//! - In the shared database, `current_database()` is the cluster's name.
//! - A statement that is not UTF-8, or contains U+FFFD, fails with 22021.
//! - `E'\0'` fails with 42601, not 22021.
//! - `SHOW` returns a duration, a zone or a date style as it was set. Settings for intervals, floats, XML, functions,
//!   JIT, row security and locks are stored, but no supported statement uses them.
//! - For up to a second after `DROP TABLE public.consensus`, a session on another node can still read new native
//!   shards there.
//! - A first query that fails before it runs takes no snapshot; after `ROLLBACK TO`, the next one does.
//! - Preparing a statement, or binding a write, does not take the transaction's snapshot.
//! - Both of two concurrent `CREATE ... IF NOT EXISTS` can commit. The second skips, without a notice.
//! - `COPY` reports a table in a missing schema as 42P01, not 3F000.
//! - Text cannot contain NUL (22021). Queries still return a shard whose name does; select it with `LIKE` and `_`.
//! - A time in text results requires the `DateStyle` `ISO`, and a named zone needs `tzdata` on the node. A parameter
//!   for a time must be a `timestamptz` (42804).
//! - Objects have no owner, so `$user` in `search_path` matches no schema.
//! - A prepared statement survives the recreation of its table, unless the shape or a column that it uses has changed.
//!   It then fails with "cached plan must not change result type" (0A000). The error responds to `Execute` instead of
//!   `Bind` if `BindComplete` was sent already, as it can be in a long pipeline or before a write's separate `Execute`.
//! - A first write omits its marker, with a warning, if the marker exceeds a size limit.
//! - A table's own column takes precedence over a hidden column of the same name.
//! - An RO that forwards writes applies its own `entry_bytes_max` too. Its sessions share one of the RW's connections.
//!
//! # Further causes of 40001
//!
//! - While a query lists shards, it saves the earlier bounds of those that lose entries, in up to 64 MiB. If they do not
//!   fit, the node retries the query, and then fails it.
//! - A query cannot save the bounds of a shard whose rows after the snapshot are evicted, so a deletion from it can fail
//!   the query.
//! - A range of `lsn` can fail once a shard has lost any rows since the snapshot, even rows outside the range.
//! - A snapshot can fail to read a shard that was created after it and then updated or deleted from. It also fails to
//!   read a later table that took another table's name.
//! - For validation, `DROP TABLE consensus` and a query that spans over 50 of a user's prefixes read every table.
//!
//! # Further session limits
//!
//! | Limit | Value | Error |
//! | --- | --- | --- |
//! | A session's portals in total | 32 MiB more than its prepared statements | 54000 |
//! | Tokens and spaces in a statement, with those inside `E'...'` and `$$...$$` | 1,048,576 | 54001 |
//! | Savepoints in a transaction | 10,000 | 54000 |
//! | A message before authentication | 10,000 bytes | the connection is closed |
//! | Time to authenticate | 5 seconds | the connection is closed |
//! | A pause within a message of more than 256 KiB | 60 seconds | the connection is closed |
//!
//! # Introspection
//!
//! There are no system catalogs, but these clients' catalog queries are recognized:
//!
//! - psql 15 and 18: `\d`, `\dt`, `\di` and `\dn`, also with `+` and name patterns, and `\l`.
//! - SQLAlchemy 2.0 and 2.1 with psycopg2 or psycopg 3: connecting, `create_all`, `drop_all`, `has_table`,
//!   `has_schema`, `get_table_names` and `get_schema_names`.
//! - postgres.js 3: the array types that it reads when it connects. Version 4 needs no catalog query.
//!
//! Other catalog queries fail with 0A000, including those of SQLAlchemy's column reflection and of `pg_dump`.
//!
//! The listings show the session's database as its transaction sees it, without the `headwater_` views.
//! Owners, privileges, descriptions, sizes and access methods are NULL. Every column is `not null`, and each
//! primary key appears as a btree index. `\l` lists the shared database under the cluster's name.

mod error;
mod cost;
mod decimal;
mod time;
mod value;
mod array;
mod scalar;
mod filter;
mod parse;
mod table;
mod hidden;
mod catalog;
mod statement;
mod settings;
mod node;
mod transaction;
mod rows;
mod execute;
mod copy;
mod views;
mod introspection;
mod session;
mod store;
mod wire;
mod cancel;
mod startup;
mod connection;
mod door;

pub use door::{Options, listen};
