//! Decides which writes may exceed the quota, without I/O.

use super::Plan;

/// A write's effect on memory usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    /// The memory of its new entries and shards.
    pub added: u64,
    /// How much it removes.
    pub frees: Frees,
}

/// How much memory a write frees, compared with what it adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Frees {
    /// It removes no entry.
    Nothing,
    /// It removes entries, but usage grows.
    Less,
    /// Usage does not grow.
    Enough,
}

impl Demand {
    /// The demand of a write that adds and frees these numbers of bytes.
    pub fn new(added: u64, freed: u64) -> Demand {
        let frees = match freed {
            _ if freed >= added => Frees::Enough,
            0 => Frees::Nothing,
            _ => Frees::Less,
        };
        Demand { added, frees }
    }

    /// Whether the write is admitted.
    ///
    /// Writes that increase usage get only half of the reserve. The other half therefore stays available to writes
    /// that do not, even if the node started above its quota.
    pub(super) fn fits(self, plan: &Plan, stored: u64, uncommitted: u64) -> bool {
        let bound = match self.frees {
            _ if self.added == 0 => return true,
            Frees::Nothing => plan.quota,
            Frees::Less => plan.quota.saturating_add(plan.reserve / 2),
            Frees::Enough => plan.quota.max(stored).saturating_add(plan.reserve),
        };
        stored + uncommitted + self.added <= bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_that_free_memory_use_the_reserve() {
        let plan = Plan { quota: 1000, reserve: 100, ..Plan::default() };
        for (stored, uncommitted, added, freed, fits) in [
            (900, 50, 50, 0, true),
            (900, 50, 51, 0, false),
            (1000, 0, 50, 1, true),
            (1000, 1, 50, 1, false),
            (1050, 0, 100, 100, true),
            (1050, 1, 100, 100, false),
            (5000, 0, 100, 4000, true),
            (5000, 0, 101, 4000, false),
            (5000, 0, 2, 1, false),
            (5000, 5000, 0, 0, true),
        ] {
            let demand = Demand::new(added, freed);
            assert_eq!(demand.fits(&plan, stored, uncommitted), fits, "{stored} {uncommitted} {demand:?}");
        }
    }
}
