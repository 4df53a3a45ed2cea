//! What a snapshot remembers of its catalog. The catalog itself is too large for an idle transaction to keep.

use std::hash::{BuildHasher, RandomState};

use super::{Catalog, Located};

/// Sorted hashes of each table's full name, and of its prefix.
pub(crate) struct Digest {
    hasher: RandomState,
    hashes: Box<[u64]>,
}

impl Digest {
    pub(super) fn of(catalog: &Catalog) -> Digest {
        let (hasher, mut hashes) = (RandomState::new(), Vec::new());
        for (database, schemas) in &catalog.databases {
            for (schema, tables) in schemas {
                for (name, table) in tables {
                    hashes
                        .extend([hasher.hash_one((database, schema, name)), hasher.hash_one(&table.prefix)]);
                }
            }
        }
        hashes.sort_unstable();
        Digest { hasher, hashes: hashes.into() }
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.hashes)
    }

    /// Whether the table is new, and another one had its name in one of `schemas`.
    pub(crate) fn is_replacement(&self, at: &Located, schemas: &[String]) -> bool {
        let has = |hash| self.hashes.binary_search(&hash).is_ok();
        !has(self.hasher.hash_one(&at.table.prefix))
            && schemas.iter().any(|schema| has(self.hasher.hash_one((&at.database, schema, &at.name))))
    }
}
