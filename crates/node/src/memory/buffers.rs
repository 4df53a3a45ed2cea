//! Bounds the memory of large requests that are being received, over all connections.

use std::sync::atomic::Ordering::Relaxed;

use bytesize::ByteSize;
use headwater_protocol::Error;

use super::Memory;

/// After a buffer of this size is released, the allocator may hold memory that is worth returning.
const RECLAIMED_BYTES_MIN: u64 = 1 << 20;

/// One connection's share of the memory for requests, released when dropped.
pub struct BufferCharge {
    memory: Memory,
    bytes: u64,
}

impl Memory {
    /// A charge of zero bytes.
    pub fn buffer_charge(&self) -> BufferCharge {
        BufferCharge { memory: self.clone(), bytes: 0 }
    }
}

impl BufferCharge {
    /// Raises the charge to at least `bytes`. On failure the charge is unchanged, and the caller rejects the request
    /// with the error.
    pub fn raise_to(&mut self, bytes: u64) -> Result<(), Error> {
        if bytes <= self.bytes {
            return Ok(());
        }
        let (shared, more) = (&self.memory.0, bytes - self.bytes);
        let budget = shared.plan.buffers;
        let add = |sum: u64| sum.checked_add(more).filter(|sum| *sum <= budget);
        if shared.buffered.fetch_update(Relaxed, Relaxed, add).is_ok() {
            self.bytes = bytes;
            Ok(())
        } else if bytes > budget {
            Err(Error::memory_quota(format_args!(
                "this request needs more than the {} that the node has for receiving requests; nothing was \
                 written. Send less at a time, or give the node more memory",
                ByteSize(budget)
            )))
        } else {
            let budget = ByteSize(budget);
            Err(Error::Overloaded(format!("other large requests occupy the {budget} for receiving requests")))
        }
    }

    /// Lowers the charge to zero.
    pub fn release(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes > 0 {
            self.memory.0.buffered.fetch_sub(bytes, Relaxed);
        }
        if bytes >= RECLAIMED_BYTES_MIN {
            self.memory.request_reclaim();
        }
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Plan;

    #[test]
    fn charges_share_one_budget_until_they_are_dropped() {
        let memory = Memory::new(Plan { buffers: 100, ..Plan::default() });
        let (mut first, mut second) = (memory.buffer_charge(), memory.buffer_charge());
        for bytes in [30, 60, 10] {
            first.raise_to(bytes).unwrap();
        }
        assert!(!second.raise_to(41).unwrap_err().is_memory_quota());
        assert!(second.raise_to(101).unwrap_err().is_memory_quota());
        second.raise_to(40).unwrap();
        drop(first);
        second.raise_to(100).unwrap();
    }
}
