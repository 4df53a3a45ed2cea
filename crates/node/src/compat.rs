//! Superseded public items. The product does not call them.

use crate::memory::{BufferCharge, Memory};

impl Memory {
    /// A charge of zero bytes, on an account of its own.
    #[deprecated(note = "internal; use `Memory::account` and `Account::charge`")]
    pub fn buffer_charge(&self) -> BufferCharge {
        self.reserved_account().charge()
    }
}
