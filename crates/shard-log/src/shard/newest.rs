//! The data of a shard's head, or where to read it.

use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::{Entry, Lsn, Seqno, ShardName};

use crate::{ColdRead, ColdStore};

static NO_DATA: Bytes = Bytes::new();

/// It is no larger than its [`Bytes`].
pub(super) enum Newest {
    /// Empty in an idle shard.
    Data(Bytes),
    /// Only in the copy of an idle shard that a log lends to a reader.
    Evicted(Box<HeadSource>),
}

impl Newest {
    /// The data in memory.
    #[inline(always)]
    pub(super) fn data(&self) -> &Bytes {
        match self {
            Newest::Data(data) => data,
            Newest::Evicted(_) => &NO_DATA,
        }
    }

    /// Returns the data that was in memory.
    #[inline(always)]
    pub(super) fn replace(&mut self, data: Bytes) -> Bytes {
        match std::mem::replace(self, Newest::Data(data)) {
            Newest::Data(before) => before,
            Newest::Evicted(_) => Bytes::new(),
        }
    }
}

pub(super) struct HeadSource {
    store: Arc<dyn ColdStore>,
    name: Box<str>,
}

impl HeadSource {
    pub(super) fn new(store: Arc<dyn ColdStore>, name: &str) -> HeadSource {
        HeadSource { store, name: name.into() }
    }

    /// The store has the entry, because the reader holds the lock that its removal would need.
    #[cold]
    pub(super) fn read(&self, head: Seqno, lsn: Lsn) -> Entry {
        let name = ShardName::new(&self.name).expect("the log has a shard of this name");
        let entries = self.store.read(&ColdRead::of_entry(&name, head, lsn));
        let found = entries.expect("the head's history file is readable").pop();
        found.expect("a history file has the head").0
    }
}
