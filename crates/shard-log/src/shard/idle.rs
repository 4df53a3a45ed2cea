//! A shard whose head is evicted too (H11).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use headwater_protocol::{Lsn, PackedMeta, Seqno};

use super::newest::HeadSource;
use super::{Newest, Older, Shard, Size};
use crate::memory::idle_memory;
use crate::packed::{Pack, put, take};
use crate::{Cold, ColdStore, entries_memory, metas_memory, shards_memory};

/// No read is later, so none overwrites it.
pub(super) const IDLE: u64 = u64::MAX;

impl Shard {
    /// An idle shard. `cold` must end at a valid seqno.
    pub(crate) fn idle(horizon: Lsn, cold: Cold, newest_meta: PackedMeta) -> Shard {
        let (head, cold) = (super::valid(cold.seqnos().end - 1), Some(Box::new(cold)));
        Shard {
            head,
            horizon,
            newest: Newest::Data(Bytes::new()),
            newest_meta,
            older: Older::default(),
            cold,
            read_at: IDLE.into(),
        }
    }

    /// Lets [`Shard::head_entry`] read the head of this copy of the idle shard `name`.
    pub(crate) fn read_head_from(&mut self, store: &Arc<dyn ColdStore>, name: &str) {
        self.newest = Newest::Evicted(Box::new(HeadSource::new(store.clone(), name)));
    }

    /// Whether all its entries are [evicted](Shard::cold). That needs log format 4.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.read_at.load(Relaxed) == IDLE
    }

    /// Encodes an idle shard for a checkpoint, without its LSN and head.
    pub fn encode_idle(&self, out: &mut Vec<u8>) {
        let cold = self.cold().filter(|_| self.is_idle()).expect("the shard is idle");
        cold.pack(out);
        let meta = u128::from_le_bytes(self.newest_meta.to_bytes());
        put(out, [meta as u64 ^ cold.last_lsn().get(), (meta >> 64) as u64]);
    }

    /// Decodes an idle shard as of its change at `lsn`. `None` if the bytes break an invariant.
    pub fn decode_idle(head: Seqno, lsn: Lsn, mut bytes: &[u8]) -> Option<Shard> {
        let (cold, meta) = take_idle(&mut bytes, head)?;
        let is_valid =
            bytes.is_empty() && cold.is_valid() && meta.lsn() == cold.last_lsn() && meta.lsn() <= lsn;
        is_valid.then(|| Shard::idle(lsn, cold, meta))
    }

    /// Stores only a new value, so that the readers of a hot shard share its cache line.
    #[inline]
    pub(crate) fn note_read(&self, at: u64) {
        if self.read_at.load(Relaxed) < at {
            self.read_at.store(at.min(IDLE - 1), Relaxed);
        }
    }

    /// When its head was last written or read.
    pub(crate) fn used_at(&self) -> u64 {
        self.read_at.load(Relaxed).max(self.newest_meta.lsn().get())
    }

    /// Its memory without its name and its resident entries.
    #[inline]
    pub fn overhead(&self) -> u64 {
        match self.cold() {
            Some(cold) if self.is_idle() => idle_memory(cold.marks()),
            cold => shards_memory(1, 0) + cold.map_or(0, Cold::memory),
        }
    }

    /// The memory that the eviction of its head frees.
    pub(crate) fn head_memory(&self) -> u64 {
        let head = entries_memory(1, self.newest.data().len() as u64) + metas_memory(self.has_metas().into());
        head + self.overhead() - idle_memory(1 + self.cold().map_or(0, Cold::marks))
    }

    /// Takes out its only resident entry, for the caller to drop without a lock.
    pub(crate) fn evict_head(&mut self) -> Bytes {
        assert!(self.len() == 1 && self.head < Seqno::MAX, "the shard cannot become idle");
        let (head, lsn) = (self.head.get(), self.newest_meta.lsn());
        let cold = self.cold.get_or_insert_with(|| Box::new(Cold::starting_at(head, lsn)));
        cold.extend(1, self.newest.data().len() as u64, lsn..=lsn);
        self.read_at = IDLE.into();
        self.newest.replace(Bytes::new())
    }

    /// Undoes [`Shard::evict_head`].
    pub(crate) fn restore_head(&mut self, data: Bytes) {
        self.cold.take_if(|cold| cold.len() == 1);
        self.cold.iter_mut().for_each(|cold| cold.pop(data.len() as u64));
        self.newest = Newest::Data(data);
        self.read_at = 0.into();
    }

    /// Like [`Shard::append`], for an idle shard.
    pub(crate) fn append_to_idle(
        &mut self,
        seqno: Seqno,
        data: Bytes,
        lsn: Lsn,
        meta: PackedMeta,
    ) -> Result<Size, Seqno> {
        if self.head.next() != Some(seqno) {
            return Err(self.head);
        }
        *self = Shard { cold: self.cold.take(), ..Shard::new(seqno, data, lsn, meta, self.horizon) };
        Ok(self.size())
    }
}

fn take_idle(input: &mut &[u8], head: Seqno) -> Option<(Cold, PackedMeta)> {
    let (cold, [lsn, time_and_step]) = (Cold::unpack(input, head.next()?.get())?, take(input)?);
    let meta = u128::from(lsn ^ cold.last_lsn().get()) | u128::from(time_and_step) << 64;
    Some((cold, PackedMeta::from_bytes(meta.to_le_bytes())?))
}

impl Pack for Shard {
    fn pack(&self, out: &mut Vec<u8>) {
        put(out, [self.head.get(), self.horizon.get(), self.cold().map_or(0, |cold| cold.first_ms)]);
        self.encode_idle(out);
    }

    fn unpack(input: &mut &[u8]) -> Option<Shard> {
        let [head, horizon, first_ms] = take(input)?;
        let (mut cold, meta) = take_idle(input, Seqno::new(head).ok()?)?;
        cold.first_ms = first_ms;
        Some(Shard::idle(Lsn::new(horizon), cold, meta))
    }
}
