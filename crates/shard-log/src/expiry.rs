//! What the log remembers of expired tombstones (T7).

mod keeper;

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Weak;

use headwater_protocol::{Lsn, PackedMeta};

pub(crate) use keeper::Keeper;

/// Beyond this size of all scopes, a new one counts for all names.
const BYTES_MAX: usize = 512 << 10;
/// The memory of a scope without its text.
const SCOPE_BYTES: usize = 96;

/// Upper bounds on some tombstones that have expired. The default stands for none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Expired {
    /// The latest of their deletions. A reader that has passed it has missed nothing.
    pub deletion: PackedMeta,
    /// The LSN of the latest expiry.
    pub lsn: Lsn,
}

impl Expired {
    /// Bounds with these values.
    pub fn new(deletion: PackedMeta, lsn: Lsn) -> Expired {
        Expired { deletion, lsn }
    }

    /// The bounds on both.
    #[must_use]
    pub fn max(self, other: Expired) -> Expired {
        let deletion =
            if self.deletion.get() < other.deletion.get() { other.deletion } else { self.deletion };
        Expired { deletion, lsn: self.lsn.max(other.lsn) }
    }
}

/// Invariant: each expired name starts with a scope whose bounds cover it.
#[derive(Default)]
pub(crate) struct Scopes {
    pub(crate) all: BTreeMap<Box<[u8]>, Expired>,
    bytes: usize,
    keepers: Vec<Weak<Keeper>>,
}

impl Scopes {
    pub(crate) fn add(&mut self, scope: &[u8], expired: Expired) {
        if let Some(known) = self.all.get_mut(scope) {
            *known = known.max(expired);
        } else if self.bytes >= BYTES_MAX && !scope.is_empty() {
            self.add(&[], expired);
        } else {
            self.bytes += SCOPE_BYTES + scope.len();
            self.all.insert(scope.into(), expired);
        }
    }

    pub(crate) fn under(&self, prefix: &[u8]) -> Expired {
        let longer = self.all.range::<[u8], _>((Included(prefix), Unbounded));
        let longer = longer.map_while(|(scope, expired)| scope.starts_with(prefix).then_some(expired));
        let shorter = (0..prefix.len()).filter_map(|length| self.all.get(&prefix[..length]));
        longer.chain(shorter).copied().fold(Expired::default(), Expired::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t7_an_expiry_counts_for_overlapping_prefixes_until_there_are_too_many_scopes() {
        let (mut scopes, at) = (Scopes::default(), |lsn| Expired::new(PackedMeta::NONE, Lsn::new(lsn)));
        for (scope, lsn) in [("a/", 2), ("a/", 1), ("a/b/", 3), ("c", 4)] {
            scopes.add(scope.as_bytes(), at(lsn));
        }
        let found = ["", "a", "a/a", "a/b/c", "b", "d"].map(|prefix| scopes.under(prefix.as_bytes()));
        assert_eq!(found, [4, 3, 2, 3, 0, 0].map(at));
        (5..20_000).for_each(|lsn| scopes.add(format!("x/{lsn}").as_bytes(), at(lsn)));
        assert!(scopes.all.len() < 6000);
        assert_eq!(scopes.under(b"x/19999"), at(19_999));
    }
}
