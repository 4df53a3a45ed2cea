//! The PostgreSQL endpoint: the wire protocol, and the subset of SQL that a shard log can execute.
//!
//! A statement is parsed (`parse`), matched to one operation (`statement`), and executed as requests to the
//! node's current role (`read`, `write`). `docs/postgres.md` lists the statements and their results.

mod error;
mod value;
mod parse;
mod statement;
mod settings;
mod node;
mod tables;
mod read;
mod write;
mod views;
mod session;
mod store;
mod wire;
mod cancel;
mod startup;
mod connection;
mod door;

pub use door::serve;
