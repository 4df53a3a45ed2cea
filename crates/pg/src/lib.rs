//! The PostgreSQL endpoint: the wire protocol, and the subset of SQL that a shard log can execute.
//!
//! A statement is parsed (`parse`), matched to a supported form (`statement`), and executed (`execute`) in a
//! `transaction`, which buffers its writes for one atomic commit. `docs/postgres.md` describes the results.

mod error;
mod decimal;
mod value;
mod scalar;
mod filter;
mod parse;
mod table;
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

pub use door::serve;
