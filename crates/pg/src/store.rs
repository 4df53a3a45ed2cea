//! A session's named prepared statements or portals, within a memory limit.

use std::collections::HashMap;

use crate::error::{SqlError, sqlstate};

/// Prepared statements, or portals. Each counts with the bytes of the message that made it, some for what is made of them, and the rows that it
/// holds.
pub(crate) struct Store<T> {
    /// Each with its own size, and that of its rows.
    kept: HashMap<String, ([usize; 2], T)>,
    bytes: usize,
    bytes_max: usize,
}

fn too_much() -> SqlError {
    let why = "prepared statements or portals exceed the session's memory limit";
    SqlError::new(sqlstate::LIMIT_EXCEEDED, why).hint("Close unused ones.")
}

/// What one counts for at least.
const BYTES_MIN: usize = 1 << 10;

impl<T> Store<T> {
    pub(crate) fn new(bytes_max: usize) -> Store<T> {
        Store { kept: HashMap::new(), bytes: 0, bytes_max }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.kept.get(name).map(|(_, kept)| kept)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut T> {
        self.kept.get_mut(name).map(|(_, kept)| kept)
    }

    /// Keeps one, in the place of what has that name.
    pub(crate) fn put(&mut self, name: String, bytes: usize, kept: T) -> Result<(), SqlError> {
        self.remove(&name);
        let bytes = bytes + BYTES_MIN;
        if self.bytes + bytes > self.bytes_max {
            return Err(too_much());
        }
        self.bytes += bytes;
        self.kept.insert(name, ([bytes, 0], kept));
        Ok(())
    }

    /// Records the size of the rows that one now holds, unless that exceeds the limit.
    pub(crate) fn hold(&mut self, name: &str, rows_bytes: usize) -> Result<(), SqlError> {
        let Some(([_, held], _)) = self.kept.get_mut(name) else { return Ok(()) };
        let bytes = self.bytes - *held + rows_bytes;
        if bytes > self.bytes_max {
            return Err(too_much());
        }
        (*held, self.bytes) = (rows_bytes, bytes);
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(([own, held], _)) = self.kept.remove(name) {
            self.bytes -= own + held;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.kept.clear();
        self.bytes = 0;
    }
}
