//! The JSON forms that the CLI and the HTTP API share. This crate is internal, but its JSON fields are stable.
//!
//! The comments on these types and their fields also appear in the API's OpenAPI document.

mod commit;
mod entry;
mod feed;
mod schema;
mod shard;

pub use commit::{CommitJson, EffectJson};
pub use entry::{EntryJson, HasData, Time};
pub use feed::{ChangeJson, GapJson};
pub use shard::{HeadJson, Name, SeqnoJson, ShardJson};
