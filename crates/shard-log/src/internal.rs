//! Shared between this workspace's crates, without any promise of stability.

use headwater_protocol::Lsn;

use crate::retention::{Aged, Limits};

/// Makes `limits` ignore the entries' times: exactly those up to the LSN `end` exceed the age limit (T5). Entries
/// without an LSN count as written at `undated`. It does not apply to tombstones.
pub fn aged_up_to(mut limits: Limits, end: Lsn, undated: Lsn) -> Limits {
    limits.aged = Some(Aged { end, undated });
    limits
}
