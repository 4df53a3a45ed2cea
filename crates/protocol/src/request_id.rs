//! Request ids, by which the RW recognizes the repetition of a write (I1).

mod attempt;

use crate::{Seqno, ShardName};
pub use attempt::WriteAttempt;

/// The maximum length of an id that an application chooses.
pub const CHOSEN_BYTES_MAX: usize = 255;

/// What all attempts of one write have in common.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestId {
    /// A random number that a client library uses for one call.
    Generated(u128),
    /// A text from the application.
    Chosen {
        /// The text.
        text: String,
        /// The user to whom the id belongs, if a node forwards the write. Otherwise it is the connection's.
        user: Option<String>,
    },
    /// A producer's sequence number. It is valid only for an append without a precondition.
    Producer {
        /// The shard that holds the producer's receipts.
        shard: ShardName,
        /// The seqno of this append's receipt.
        sequence: Seqno,
    },
}

impl RequestId {
    /// Says why the id is invalid, if it is.
    pub fn check(&self) -> Result<(), String> {
        match self {
            RequestId::Chosen { text, .. } if !(1..=CHOSEN_BYTES_MAX).contains(&text.len()) => {
                Err(format!("a request id has 1 to {CHOSEN_BYTES_MAX} bytes, not {}", text.len()))
            }
            _ => Ok(()),
        }
    }
}
