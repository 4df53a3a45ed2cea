//! Superseded public items. The product does not call them.

use crate::History;
use crate::replication::Welcome;

#[deprecated(note = "use `ReplicationPosition`")]
#[doc(hidden)]
pub type Stand = crate::replication::ReplicationPosition;

#[deprecated(note = "renamed to `internal::WriteAttempt`")]
#[doc(hidden)]
pub type Attempt = crate::internal::WriteAttempt;

impl Welcome {
    #[deprecated(note = "use `why_invalid`")]
    #[doc(hidden)]
    pub fn nonsense(&self) -> Option<String> {
        self.why_invalid()
    }
}

impl History {
    #[deprecated(note = "use `is_valid`")]
    #[doc(hidden)]
    pub fn is_sound(&self, segment_bytes: u64) -> bool {
        self.is_valid(segment_bytes)
    }
}
