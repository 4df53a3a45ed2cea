//! The memory quota: how much a node may store, and what happens at that bound.
//!
//! Usage is [`ShardLog::memory_bytes`](headwater_shard_log::ShardLog::memory_bytes), which omits evicted entries.
//! [`Plan`] has the bounds that apply to it.
//!
//! # The default quota
//!
//! ```text
//! room     = limit - fixed needs, at least limit / 8; of the limit that leaves the least
//! buffers  = room / 16, at least 4 * (entry_bytes_max + 1 MiB), at most 2/5 of the room
//! capacity = room - buffers
//! quota    = 3/4 of the capacity
//! ```
//!
//! | Limit | Fixed needs, plus 32 MiB with an archive |
//! | --- | --- |
//! | cgroup, with its ancestors | 40 MiB and twice `ring_bytes` |
//! | RAM, without swap | the same, and 1/8 of the RAM |
//! | `RLIMIT_DATA` | 56 MiB, and 8 MiB of stack per core (at least two) |
//! | `RLIMIT_AS` | as for `RLIMIT_DATA`, plus the program and three times `ring_bytes` |
//!
//! A cgroup's limit is its `memory.max`, `memory.high` or `memory.limit_in_bytes`.
//!
//! The last quarter of the capacity holds the reserve and the receipts of request ids, and absorbs heap fragmentation and
//! growing arrays.
//!
//! # Memory for clients
//!
//! ```text
//! budget = buffers + (3/4 of the capacity - usage) / 2, at most 3 * buffers
//! ```
//!
//! Everything that grows with clients is charged to it, through one [`Account`] per connection. Accounts above
//! 256 KiB leave an eighth of the budget to smaller ones. Connections leave a quarter of `buffers` to requests.
//!
//! # Bounds beyond the quota
//!
//! ```text
//! reserve      = quota / 32, from 64 KiB to 64 MiB
//! recovery_max = capacity + buffers / 4
//! replica_max  = quota + max(quota / 8, 2 * reserve); with `auto`, at least recovery_max
//! startup_max  = the lowest of: an rlimit's room; a cgroup limit or the RAM, less max(ring_bytes, 16 MiB)
//! ```

mod admission;
mod allocator;
mod cgroup;
mod clients;
pub(crate) mod feed_pool;
mod growth;
mod limits;
mod loading;
mod plan;
mod reclaim;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use headwater_protocol::Error;
use headwater_protocol::status::MemoryStatus;
use parking_lot::Mutex;

pub use admission::{Demand, Frees};
pub use allocator::configure_allocator;
pub use clients::{Account, BufferCharge, SocketMeter};
pub use limits::Limits;
pub use loading::Loading;
pub use plan::{Needs, Plan, Quota};
use reclaim::Reclaimer;
pub(crate) use reclaim::Resident;

/// How long after a rejected write the quota counts as exhausted, unless usage falls.
const EXHAUSTED_FOR: Duration = Duration::from_secs(60);

/// A process's memory budget, shared by its roles and listeners. The default has no bounds.
#[derive(Clone, Default)]
pub struct Memory(Arc<Shared>);

#[derive(Default)]
struct Shared {
    plan: Plan,
    /// The sum of all [`Account`]s' billed bytes.
    buffered: AtomicU64,
    /// The parts of that sum for the connections' fixed costs, and for their sockets' buffers.
    fixed: AtomicU64,
    in_kernel: AtomicU64,
    open: clients::Open,
    waiting: clients::Waiting,
    sheddable: clients::Sheddable,
    feeds: Arc<feed_pool::Pool>,
    reclaimer: Reclaimer,
    /// When a write was last rejected, and the stored bytes at that time.
    rejected: Mutex<Option<(Instant, u64)>>,
}

impl Memory {
    /// A budget with the bounds of `plan`.
    pub fn new(plan: Plan) -> Memory {
        Memory(Arc::new(Shared { plan, ..Shared::default() }))
    }

    /// The bounds.
    pub fn plan(&self) -> &Plan {
        &self.0.plan
    }

    /// The memory that remains after the stored data and half of [`Plan::buffers`].
    pub fn beside_data(&self) -> u64 {
        let Plan { startup_max, buffers, .. } = *self.plan();
        // Even on a full node, the other half of `buffers` is available.
        startup_max.saturating_sub(self.0.reclaimer.stored().saturating_add(buffers / 2)).max(buffers / 2)
    }

    /// Whether `added` bytes certainly fit beside the `stored` ones and those of `uncommitted` writes.
    #[inline]
    pub fn has_room(&self, stored: u64, uncommitted: u64, added: u64) -> bool {
        self.is_within_quota(stored + uncommitted + added) && !self.0.reclaimer.is_low_on_address_space()
    }

    /// Whether the quota allows the usage `used`, beside the heap's fragmentation.
    #[inline]
    pub fn is_within_quota(&self, used: u64) -> bool {
        used + self.0.reclaimer.excess() <= self.0.plan.quota
    }

    /// Admits or rejects a write for which [`Memory::has_room`] was false.
    #[cold]
    pub fn admit(&self, stored: u64, uncommitted: u64, demand: Demand) -> Result<(), Error> {
        let (plan, excess) = (self.plan(), self.0.reclaimer.excess());
        let is_fragmented = if demand.fits(plan, stored + excess, uncommitted) {
            if demand.frees == Frees::Enough || !self.lacks_address_space() {
                return Ok(());
            }
            true
        } else {
            demand.fits(plan, stored, uncommitted)
        };
        *self.0.rejected.lock() = Some((Instant::now(), stored));
        let mut cause = "";
        if is_fragmented {
            // Measure the fragmentation again, so that an outdated value does not keep rejecting writes.
            self.request_reclaim();
            cause = ", but the heap is too fragmented for it until the RW restarts";
        }
        Err(Error::MemoryQuota(format!(
            "{} of {} are in use, and this write needs {}{cause}; nothing was written. \
             Truncate or delete shards, let tombstones expire with `headwater retention set --tombstone-age`, \
             or give the nodes more memory or a higher memory_quota",
            ByteSize(stored + uncommitted),
            ByteSize(plan.quota),
            ByteSize(demand.added),
        )))
    }

    /// The RW's status; `None` without a quota.
    pub fn rw_status(&self, stored: u64, uncommitted: u64) -> Option<MemoryStatus> {
        let used = stored + uncommitted;
        let rejects = |(at, then): (Instant, u64)| stored >= then && at.elapsed() < EXHAUSTED_FOR;
        self.status(used, used >= self.plan().quota || self.0.rejected.lock().is_some_and(rejects))
    }

    /// A status with these values; `None` without a quota.
    pub fn status(&self, used: u64, exhausted: bool) -> Option<MemoryStatus> {
        let mut status =
            MemoryStatus { quota_source: self.plan().source.clone()?, ..MemoryStatus::default() };
        (status.used_bytes, status.quota_bytes, status.exhausted) = (used, self.plan().quota, exhausted);
        (status.client_bytes, status.client_budget_bytes) = self.client_bytes();
        Some(status)
    }
}
