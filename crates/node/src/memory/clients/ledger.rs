//! Decides which connection gets the memory for clients, without I/O.

use crate::memory::Plan;

/// What every connection is billed: its task, its first buffers and [`INCLUDED_BYTES`] of charges.
pub(super) const CONNECTION_BYTES: u64 = 32 << 10;
/// Charges up to this total are prepaid by [`CONNECTION_BYTES`], so they never fail or update the node-wide counter.
pub(super) const INCLUDED_BYTES: u64 = 8 << 10;
/// An account up to this size is not shed for a request, and may use the eighth of the budget that larger ones must leave free.
const SMALL_BYTES: u64 = 256 << 10;

/// What an account with charges of `bytes` is billed.
pub(super) fn billed(bytes: u64) -> u64 {
    CONNECTION_BYTES.saturating_add(bytes.saturating_sub(INCLUDED_BYTES))
}

/// What memory is requested for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Use {
    Small,
    Connection,
    Large,
}

impl Use {
    /// The use of an account that is billed this much.
    pub(super) fn of(billed: u64) -> Use {
        if billed <= SMALL_BYTES { Use::Small } else { Use::Large }
    }

    /// The same for a stream's reply. Streams can wait, so they leave the last of the memory to small requests.
    pub(super) fn of_stream(billed: u64) -> Use {
        if billed <= SMALL_BYTES { Use::Connection } else { Use::Large }
    }

    /// An account that needs `total` bytes may shed accounts above the returned size. A large request grows in steps,
    /// so without the factor, requests of equal size would keep shedding each other.
    pub(super) fn sheds_above(self, total: u64) -> u64 {
        if self == Use::Large { total.saturating_mul(16) } else { total }
    }
}

/// The budget for clients at one level of stored data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ledger {
    budget: u64,
    /// The memory for requests that connections cannot take. It holds one entry of the largest size.
    guaranteed: u64,
    /// The sum of the connections' fixed costs.
    fixed: u64,
}

impl Ledger {
    /// Clients borrow half of the memory that data could use and does not. The other half covers the holes that they
    /// leave in the heap, and the data that arrives until they are shed.
    pub(super) fn new(plan: &Plan, stored: u64, fixed: u64) -> Ledger {
        let loan = (plan.lendable.saturating_sub(stored) / 2).min(plan.buffers.saturating_mul(2));
        Ledger { budget: plan.buffers.saturating_add(loan), guaranteed: plan.buffers / 4, fixed }
    }

    pub(super) fn budget(self) -> u64 {
        self.budget
    }

    /// The sum of all accounts up to which memory is granted for `purpose`.
    ///
    /// Large accounts leave a reserve. The others may also overdraw the budget, so that they need not wait for an
    /// shedding. The memory plan's allowance for fragmentation covers that.
    pub(super) fn limit(self, purpose: Use) -> u64 {
        match purpose {
            Use::Small => self.budget.saturating_add(self.budget / 8 * 3),
            Use::Connection => self.budget.saturating_add(self.budget / 4),
            Use::Large => {
                (self.budget - self.budget / 8).max(self.fixed.min(self.fixed_max()) + self.guaranteed)
            }
        }
    }

    /// The limit on the connections' fixed costs.
    pub(super) fn fixed_max(self) -> u64 {
        self.limit(Use::Connection) - self.guaranteed
    }

    /// The sum of all accounts above which large ones are shed. Sockets fill only after their replies were admitted,
    /// so their `in_kernel` bytes may overdraw the budget as small requests do.
    pub(super) fn overdrawn_above(self, in_kernel: u64) -> u64 {
        self.limit(Use::Large).saturating_add(self.budget / 8 + in_kernel).min(self.limit(Use::Small))
    }

    /// Whether connections must be closed, if the accounts that cannot be shed have these sums.
    pub(super) fn exceeds_limits(self, fixed: u64, billed: u64) -> bool {
        fixed > self.fixed_max() || billed > self.limit(Use::Small)
    }

    /// How much more an account with charges of `bytes` should take, while all accounts are billed `sum`. Callers size
    /// batches by it, and can use smaller ones, so it offers little beyond the limit for large accounts.
    pub(super) fn room(self, sum: u64, bytes: u64) -> u64 {
        let left = |purpose| self.limit(purpose).saturating_sub(sum);
        let as_small =
            left(Use::Small).min((CONNECTION_BYTES + INCLUDED_BYTES).saturating_sub(billed(bytes)));
        as_small.max(left(Use::Large)).saturating_add(INCLUDED_BYTES.saturating_sub(bytes))
    }
}

/// How many accounts to shed so that `missing` bytes become free, given their `sizes` in descending order.
///
/// For a request, none is shed unless that suffices. For an overdraft, every account helps.
pub(super) fn victims(sizes: impl Iterator<Item = u64>, missing: u64, is_overdraft: bool) -> usize {
    let (mut count, mut freed) = (0, 0);
    for size in sizes {
        (count, freed) = (count + 1, freed + size);
        if freed >= missing {
            return count;
        }
    }
    if is_overdraft { count } else { 0 }
}
