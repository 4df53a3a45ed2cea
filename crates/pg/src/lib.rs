//! The door for PostgreSQL's clients: its protocol, and of its SQL what a shard log can answer.
//!
//! A statement is parsed (`parse`), matched to what it asks for (`statement`), and becomes requests to the node, whatever its role is then
//! (`read`, `write`). docs/postgres.md lists the statements and their answers.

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
