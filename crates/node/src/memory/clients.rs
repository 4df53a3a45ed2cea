//! Charges the memory that grows with clients to one budget, over all endpoints (C4).
//!
//! Each connection has an [`Account`], and each of its buffers a [`BufferCharge`] on that account. When the budget
//! runs short, the largest user loses: a growing account is refused, and much larger or idle ones are shed for it.
//! [`Ledger`] decides.

mod closing;
mod ledger;
mod socket;
mod waiting;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use headwater_protocol::Error;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;

use super::feed_pool::Pool;
use super::{Memory, Plan};
use ledger::{CONNECTION_BYTES, Ledger, Use};
pub use socket::SocketMeter;
pub(super) use waiting::Waiting;

/// After this much is released at once, the allocator may hold memory that is worth returning.
const RECLAIMED_BYTES_MIN: u64 = 1 << 20;
/// How long an account may be large before it can be shed.
const GRACE: Duration = Duration::from_secs(1);
/// An account is shed for a request of any size once its client has sent nothing, or has left a response unread,
/// for this long.
const SILENT_MAX: Duration = Duration::from_secs(60);
const UNREAD_MAX: Duration = Duration::from_secs(5);

/// The large accounts that are waiting in [`Account::until_shed`], keyed by the candidate's address, each with the time
/// from which it counts as idle.
///
/// Lock order: an account's `balance`, then this.
pub(super) type Sheddable = Mutex<BTreeMap<usize, (Arc<Candidate>, Instant)>>;

/// The accounts that can be [closed](Account::closed), oldest first.
pub(super) type Open = Mutex<BTreeMap<u64, Arc<Candidate>>>;

/// The part of an account that other connections use to select it for shedding, and to notify it.
#[derive(Default)]
pub(super) struct Candidate {
    /// A copy of [`Balance::billed`]. A shedding thread may hold its own `balance` lock, so it must not take another.
    billed: AtomicU64,
    /// A copy of [`Balance::extra`].
    extra: AtomicU64,
    shed: Notify,
    close_reason: OnceLock<&'static str>,
    closed: Notify,
}

/// The memory of one connection. Clones refer to the same account.
#[derive(Clone)]
pub struct Account(Arc<Shared>);

/// Invariant: the node's `buffered` includes this account's [`Balance::billed`] until this is dropped.
struct Shared {
    memory: Memory,
    balance: Mutex<Balance>,
    candidate: Arc<Candidate>,
    /// Its key in [`Open`].
    key: Option<u64>,
    /// Whether its [`SocketMeter`] has a charge.
    has_backlog: AtomicBool,
    exclusive: tokio::sync::Mutex<()>,
    cold_read_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Balance {
    /// The sum of the account's charges.
    bytes: u64,
    /// Its fixed cost beyond [`CONNECTION_BYTES`].
    extra: u64,
    /// Since when it has been [large](Use::Large).
    large_since: Option<Instant>,
}

impl Balance {
    fn billed(&self) -> u64 {
        ledger::billed(self.bytes).saturating_add(self.extra)
    }
}

/// One buffer's share of an [`Account`], released when dropped.
pub struct BufferCharge {
    account: Account,
    bytes: u64,
}

impl Memory {
    /// Opens the account of a new connection, unless there is no memory for one.
    pub fn account(&self) -> Result<Account, Error> {
        self.take_fixed(CONNECTION_BYTES)?;
        let mut open = self.0.open.lock();
        let key = open.last_key_value().map_or(0, |(newest, _)| newest + 1);
        let account = self.opened(Some(key));
        open.insert(key, account.0.candidate.clone());
        Ok(account)
    }

    /// Like [`Memory::account`], for connections whose number is small and bounded otherwise.
    pub fn reserved_account(&self) -> Account {
        self.0.buffered.fetch_add(CONNECTION_BYTES, Relaxed);
        self.0.fixed.fetch_add(CONNECTION_BYTES, Relaxed);
        self.opened(None)
    }

    /// The memory that is charged to clients, and the most that can be at the current usage.
    pub fn client_bytes(&self) -> (u64, u64) {
        (self.0.buffered.load(Relaxed), self.ledger().budget())
    }

    fn opened(&self, key: Option<u64>) -> Account {
        Account(Arc::new(Shared {
            memory: self.clone(),
            balance: Mutex::default(),
            candidate: Arc::new(Candidate { billed: CONNECTION_BYTES.into(), ..Candidate::default() }),
            key,
            has_backlog: false.into(),
            exclusive: Default::default(),
            cold_read_lock: Default::default(),
        }))
    }

    fn ledger(&self) -> Ledger {
        Ledger::new(self.plan(), self.0.reclaimer.stored(), self.0.fixed.load(Relaxed))
    }

    /// Like [`Memory::take`], for memory that a connection holds until it ends.
    fn take_fixed(&self, bytes: u64) -> Result<(), Error> {
        let taken = if self.0.fixed.fetch_add(bytes, Relaxed) + bytes > self.ledger().fixed_max() {
            Err(Error::Overloaded(
                "the node has no memory for another connection or stream; use another node".into(),
            ))
        } else {
            self.take(bytes, CONNECTION_BYTES, Use::Connection)
        };
        taken.inspect_err(|_| _ = self.0.fixed.fetch_sub(bytes, Relaxed))
    }

    fn release(&self, bytes: u64) {
        self.0.buffered.fetch_sub(bytes, Relaxed);
        self.0.waiting.wake_one();
    }

    /// Adds `more` bytes to the node's sum, for an account that is then billed `total`. If other accounts are in the
    /// way, it fails at once, but may shed other accounts so that a retry succeeds.
    fn take(&self, more: u64, total: u64, purpose: Use) -> Result<(), Error> {
        let limit = self.ledger().limit(purpose);
        let add = |sum: u64| sum.checked_add(more).filter(|sum| *sum <= limit);
        let Err(sum) = self.0.buffered.try_update(Relaxed, Relaxed, add) else {
            self.shed_overdraft();
            return Ok(());
        };
        if total > limit {
            return Err(Error::MemoryQuota(format!(
                "this connection needs {}, but the node has {} for requests; the request had no \
                 effect. Request less at a time, or give the node more memory",
                ByteSize(total),
                ByteSize(limit)
            )));
        }
        self.shed(sum.saturating_add(more) - limit, purpose.sheds_above(total));
        Err(Error::Overloaded(format!("other clients occupy the node's {} for requests", ByteSize(limit))))
    }

    /// Sheds accounts if the budget is overdrawn, by small requests or because stored data has taken memory back.
    pub(super) fn shed_overdraft(&self) {
        let (sum, limit) =
            (self.0.buffered.load(Relaxed), self.ledger().overdrawn_above(self.0.in_kernel.load(Relaxed)));
        if sum > limit {
            self.shed(sum - limit, 0);
        }
    }

    /// Sheds the largest accounts that are idle or above `larger_than`, if together they free `missing` bytes.
    #[cold]
    fn shed(&self, missing: u64, larger_than: u64) {
        // A victim stays listed until its task wakes, so a repeated call selects the same victims, not further ones.
        let sheddable = self.0.sheddable.lock();
        let now = Instant::now();
        let mut larger = Vec::from_iter(sheddable.values().filter_map(|(candidate, idle_at)| {
            let bytes = candidate.billed.load(Relaxed);
            (bytes > larger_than || now >= *idle_at).then_some((bytes, candidate))
        }));
        larger.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let count = ledger::victims(larger.iter().map(|(bytes, _)| *bytes), missing, larger_than == 0);
        larger[..count].iter().for_each(|(_, candidate)| candidate.shed.notify_waiters());
    }
}

impl Account {
    /// An account outside any budget, for the node's own requests.
    pub(crate) fn unbounded() -> Account {
        Memory::default().reserved_account()
    }

    /// Lets one of the connection's requests at a time build a large reply.
    pub(crate) async fn exclusive(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.exclusive.lock().await
    }

    /// Lets one of the connection's requests at a time read evicted entries. Reads from memory do not wait for it (H4).
    pub(crate) async fn cold_read_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.cold_read_lock.lock().await
    }

    /// The node's memory plan.
    pub(crate) fn plan(&self) -> &Plan {
        self.0.memory.plan()
    }

    /// The pool that limits the threads and the memory of all the node's feeds.
    pub(crate) fn feeds(&self) -> &Arc<Pool> {
        &self.0.memory.0.feeds
    }

    /// Bills the connection `extra` bytes more than a plain one, until it ends. It fails like a new connection.
    pub fn enlarge(&self, extra: u64) -> Result<(), Error> {
        let mut balance = self.0.balance.lock();
        if extra > balance.extra {
            self.0.memory.take_fixed(extra - balance.extra)?;
            balance.extra = extra;
            self.0.candidate.extra.store(extra, Relaxed);
            self.0.candidate.billed.store(balance.billed(), Relaxed);
        }
        Ok(())
    }

    /// A charge of zero bytes.
    pub fn charge(&self) -> BufferCharge {
        BufferCharge { account: self.clone(), bytes: 0 }
    }

    /// How much more the account can be charged now. Use it to size a batch; it reserves nothing.
    pub fn room(&self) -> u64 {
        let Shared { memory, balance, .. } = &*self.0;
        memory.ledger().room(memory.0.buffered.load(Relaxed), balance.lock().bytes)
    }

    /// Whether clients use over half of their budget. A connection then keeps no buffer for later.
    pub fn is_short(&self) -> bool {
        let (sum, budget) = self.0.memory.client_bytes();
        sum > budget / 2
    }

    /// Completes when the node needs this account's memory; never for a small account. Cancel-safe.
    ///
    /// Await it wherever the connection waits for its client, with `has_unread` if a response is blocked. Then free the
    /// memory, or send the error and close.
    pub async fn until_shed(&self, has_unread: bool) -> Error {
        let Shared { memory, balance, candidate, .. } = &*self.0;
        let Some(since) = balance.lock().large_since else { return std::future::pending().await };
        let idle_at = Instant::now() + if has_unread { UNREAD_MAX } else { SILENT_MAX };
        tokio::time::sleep_until((since + GRACE).into()).await;
        // Create the `Notified` before listing the account: `notify_waiters` wakes only those that already exist.
        let (shed, key) = (candidate.shed.notified(), Arc::as_ptr(candidate).addr());
        memory.0.sheddable.lock().insert(key, (candidate.clone(), idle_at));
        let _listed = Listed(&memory.0.sheddable, key);
        memory.shed_overdraft();
        shed.await;
        let bytes = balance.lock().billed();
        warn!(bytes, "memory for clients exhausted; shedding the largest connection");
        Error::Overloaded(format!(
            "the node is short of memory for requests, and this connection held the most: {}",
            ByteSize(bytes)
        ))
    }

    /// Replaces a charge of `from` bytes with one of `to`. `purpose` gives the use of an account of some size. Without
    /// it, an increase cannot fail.
    fn change(&self, from: u64, to: u64, purpose: Option<fn(u64) -> Use>) -> Result<(), Error> {
        let (memory, mut balance) = (&self.0.memory, self.0.balance.lock());
        let bytes = (balance.bytes - from).saturating_add(to);
        let (before, after) = (balance.billed(), ledger::billed(bytes).saturating_add(balance.extra));
        if let Some(purpose) = purpose.filter(|_| after > before) {
            memory.take(after - before, after, purpose(after))?;
        } else if after > before {
            memory.0.buffered.fetch_add(after - before, Relaxed);
            memory.shed_overdraft();
        } else if after < before {
            memory.release(before - after);
            if before - after >= RECLAIMED_BYTES_MIN {
                memory.request_reclaim();
            }
        }
        balance.bytes = bytes;
        self.0.candidate.billed.store(after, Relaxed);
        balance.large_since =
            (Use::of(after) == Use::Large).then(|| balance.large_since.unwrap_or_else(Instant::now));
        Ok(())
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.memory.0.open.lock().remove(&key);
        }
        let balance = self.balance.get_mut();
        self.memory.0.fixed.fetch_sub(CONNECTION_BYTES + balance.extra, Relaxed);
        self.memory.release(balance.billed());
    }
}

/// An entry of [`Sheddable`], removed when dropped.
struct Listed<'a>(&'a Sheddable, usize);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

impl BufferCharge {
    /// The current charge.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Raises the charge to at least `bytes`. On failure the charge is unchanged, and the caller rejects the request
    /// with the error.
    #[inline]
    pub fn raise_to(&mut self, bytes: u64) -> Result<(), Error> {
        self.raise_for(bytes, Use::of)
    }

    #[inline]
    fn raise_for(&mut self, bytes: u64, purpose: fn(u64) -> Use) -> Result<(), Error> {
        if bytes > self.bytes {
            self.account.change(self.bytes, bytes, Some(purpose))?;
            self.bytes = bytes;
        }
        Ok(())
    }

    /// Raises the charge by `bytes`, like [`BufferCharge::raise_to`].
    pub fn add(&mut self, bytes: u64) -> Result<(), Error> {
        self.raise_to(self.bytes.saturating_add(bytes))
    }

    /// Sets the charge, even beyond the budget. Use it to lower a charge, and for memory that cannot be refused, such
    /// as the response to a committed write. An overdraft sheds the largest accounts.
    #[inline]
    pub fn set(&mut self, bytes: u64) {
        if bytes != self.bytes && self.account.change(self.bytes, bytes, None).is_ok() {
            self.bytes = bytes;
        }
    }

    /// Lowers the charge to zero.
    #[inline]
    pub fn release(&mut self) {
        self.set(0);
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests;
