//! Checks that this tree is compatible with release 42e1fe9. See `docs/compatibility.md`.
#![cfg(test)]

mod pins;
mod support;

mod stored_data;
mod stored_format_2;
mod frozen_client;
mod flags;
mod settings;
mod commands;
mod monitoring;
mod client_protocol;
mod client_protocol_2;
mod json_messages;
mod replication;
mod format_gate;
