//! The fields that several routes have in their queries or results.

use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::response::Reflects;
use schemars::JsonSchema;
use serde::Serialize;

use crate::api::error::{ApiError, Result};

#[derive(Serialize, JsonSchema)]
pub(super) struct ReadState {
    /// The LSN that the read reflects. A read with `consistency=at-least:LSN` sees no less, on any node.
    lsn: u64,
    /// How the node met the consistency level.
    served: &'static str,
}

impl From<Reflects> for ReadState {
    fn from(reflects: Reflects) -> ReadState {
        ReadState { lsn: reflects.lsn.get(), served: reflects.served.name() }
    }
}

pub(super) fn prefix(prefix: String) -> Result<String> {
    if prefix.len() > SHARD_NAME_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "a prefix has at most {SHARD_NAME_BYTES_MAX} bytes, not {}",
            prefix.len()
        )));
    }
    Ok(prefix)
}

pub(super) fn yes() -> bool {
    true
}
