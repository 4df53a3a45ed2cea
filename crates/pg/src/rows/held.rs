//! Containers for what a statement holds. They charge the connection's account, and never block when dropped.

use std::collections::VecDeque;

use headwater_node::memory::{Account, BufferCharge};
use headwater_protocol::Error;
use tokio::runtime::Handle;

use crate::error::{SqlError, sqlstate};

/// A large charge changes in steps of this size, since all threads share the node's sum.
const STEP_BYTES: usize = 32 << 10;
/// A statement that is refused at this size fails with 53200, because a retry would probably fail too.
const LARGE_BYTES: usize = 1 << 20;
/// The items in one allocation of a [`Queue`].
const CHUNK_ITEMS: usize = 256;
/// More items than this are dropped by a task of their own.
const DROPPED_ITEMS_MAX: usize = 1024;

/// A number of bytes, and a charge that covers it. The default has no account, and is for what stays empty.
#[derive(Default)]
pub(crate) struct Held {
    charge: Option<BufferCharge>,
    bytes: usize,
}

impl Held {
    pub(crate) fn new(account: &Account) -> Held {
        Held { charge: Some(account.charge()), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), SqlError> {
        self.resize(self.bytes + bytes)
    }

    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), SqlError> {
        if bytes <= self.bytes {
            self.remove(self.bytes - bytes);
        } else if let Some(charge) = self.charge.as_mut().filter(|charge| charge.bytes() < bytes as u64) {
            charge.raise_to((bytes + (bytes / 8).min(STEP_BYTES)) as u64).map_err(|error| {
                if bytes < LARGE_BYTES && !matches!(error, Error::MemoryQuota(_)) {
                    return error.into();
                }
                SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory for the rows or shards of this statement")
                    .detail(error.to_string())
                    .hint("Select fewer rows with LIKE or LIMIT, order by the primary key, or retry under less load.")
            })?;
        }
        self.bytes = bytes;
        Ok(())
    }

    pub(crate) fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
        let slack = (self.bytes / 4).clamp(1 << 10, 2 * STEP_BYTES);
        if let Some(charge) =
            self.charge.as_mut().filter(|charge| charge.bytes() > (self.bytes + slack) as u64)
        {
            charge.set(self.bytes as u64);
        }
    }

    /// Drops `count` items, in slices if they are many, and then releases the charge.
    pub(super) fn discard(self, count: usize, items: impl Iterator + Send + 'static) {
        if count > DROPPED_ITEMS_MAX
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                let mut items = items;
                while items.by_ref().take(DROPPED_ITEMS_MAX).count() > 0 {
                    // Only a connection's task has slices. This also lets the thread check its sockets.
                    tokio::task::yield_now().await;
                }
                drop(self);
            });
        }
    }
}

/// An item of a [`Queue`].
pub(super) trait Item: Send + 'static {
    /// Its memory, with its slot in the queue. It must not change while the item is queued.
    fn bytes(&self) -> usize;
}

/// A queue that grows and shrinks in small allocations, so it never copies its items or doubles its size.
pub(super) struct Queue<T: Item> {
    /// None is empty.
    chunks: VecDeque<VecDeque<T>>,
    held: Held,
}

impl<T: Item> Queue<T> {
    pub(super) fn new(held: Held) -> Queue<T> {
        Queue { chunks: VecDeque::new(), held }
    }

    pub(super) fn bytes(&self) -> usize {
        self.held.bytes
    }

    pub(super) fn front(&self) -> Option<&T> {
        self.chunks.front()?.front()
    }

    pub(super) fn push(&mut self, item: T) -> Result<(), SqlError> {
        self.held.add(item.bytes())?;
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK_ITEMS) {
            Some(chunk) => chunk.push_back(item),
            None => self.chunks.push_back([item].into()),
        }
        Ok(())
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        let item = self.chunks.front_mut()?.pop_front()?;
        self.chunks.pop_front_if(|chunk| chunk.is_empty());
        self.held.remove(item.bytes());
        Some(item)
    }

    pub(super) fn pop_back(&mut self) -> Option<T> {
        let item = self.chunks.back_mut()?.pop_back()?;
        if self.chunks.back().is_some_and(VecDeque::is_empty) {
            self.chunks.pop_back();
        }
        self.held.remove(item.bytes());
        Some(item)
    }
}

impl<T: Item> Drop for Queue<T> {
    fn drop(&mut self) {
        let chunks = std::mem::take(&mut self.chunks);
        std::mem::take(&mut self.held).discard(chunks.len() * CHUNK_ITEMS, chunks.into_iter().flatten());
    }
}
