//! A session's named prepared statements or portals, within a memory limit.

use std::collections::BTreeMap;

use headwater_node::memory::{Account, BufferCharge};
use headwater_node::pace;

use crate::cost::ALLOCATION_BYTES;
use crate::error::{SqlError, sqlstate};

/// What an entry counts toward the limit besides its size.
const BYTES_MIN: usize = 1 << 10;

/// Prepared statements, or portals. Each counts toward the session's limit with the size of the message that made
/// it, and of the rows that it holds.
pub(crate) struct Store<T> {
    entries: BTreeMap<String, Entry<T>>,
    bytes: usize,
    bytes_max: usize,
}

struct Entry<T> {
    value: T,
    bytes: usize,
    rows_bytes: usize,
    /// Covers its name and its slot. The value charges what it owns.
    _charge: BufferCharge,
}

fn too_much() -> SqlError {
    let why = "prepared statements or portals exceed the session's memory limit";
    SqlError::new(sqlstate::LIMIT_EXCEEDED, why).hint("Close unused ones.")
}

impl<T> Store<T> {
    pub(crate) fn new(bytes_max: usize) -> Store<T> {
        Store { entries: BTreeMap::new(), bytes: 0, bytes_max }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.entries.get(name).map(|entry| &entry.value)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut T> {
        self.entries.get_mut(name).map(|entry| &mut entry.value)
    }

    /// Adds an entry, or replaces the one with that name.
    pub(crate) fn put(
        &mut self,
        name: String,
        bytes: usize,
        value: T,
        account: &Account,
    ) -> Result<(), SqlError> {
        self.remove(&name);
        let bytes = bytes + BYTES_MIN;
        if self.bytes + bytes > self.bytes_max {
            return Err(too_much());
        }
        let mut charge = account.charge();
        // The tree's nodes are about half full.
        let slot_bytes = (2 * size_of::<(String, Entry<T>)>() + name.capacity() + ALLOCATION_BYTES) as u64;
        // There is only one without a name, and a session needs it to free memory.
        if name.is_empty() {
            charge.set(slot_bytes);
        }
        charge.raise_to(slot_bytes)?;
        self.bytes += bytes;
        self.entries.insert(name, Entry { value, bytes, rows_bytes: 0, _charge: charge });
        Ok(())
    }

    /// Records the size of the rows that one now holds, unless that exceeds the limit.
    pub(crate) fn hold(&mut self, name: &str, rows_bytes: usize) -> Result<(), SqlError> {
        let Some(entry) = self.entries.get_mut(name) else { return Ok(()) };
        let bytes = self.bytes - entry.rows_bytes + rows_bytes;
        if bytes > self.bytes_max {
            return Err(too_much());
        }
        (entry.rows_bytes, self.bytes) = (rows_bytes, bytes);
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(entry) = self.entries.remove(name) {
            self.bytes -= entry.bytes + entry.rows_bytes;
        }
    }

    pub(crate) async fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        for (name, entry) in std::mem::take(&mut self.entries) {
            if keeps(&entry.value) {
                self.entries.insert(name, entry);
            } else {
                self.bytes -= entry.bytes + entry.rows_bytes;
            }
            pace().await;
        }
    }

    pub(crate) async fn clear(&mut self) {
        while self.entries.pop_last().is_some() && !self.entries.is_empty() {
            pace().await;
        }
        self.bytes = 0;
    }
}
