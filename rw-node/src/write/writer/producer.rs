//! Decides a producer's append, and logs it together with its receipt (I1).

use bytes::Bytes;
use headwater_node::Reply;
use headwater_protocol::receipt::producer::ProducerAppend;
use headwater_protocol::{Entry, Error, Lsn, Seqno};
use headwater_shard_log::Shard;

use super::quota::commit_memory;
use super::{Basis, Decided, Tentative, Writer};
use crate::write::condition::CommitCondition;

impl Writer {
    /// If the producer has reached the sequence number, the reply is a repeated mismatch. The caller then reads the
    /// receipt, which may be on disk.
    pub(crate) fn produce(&self, append: ProducerAppend, data: Bytes, condition: CommitCondition) -> Decided {
        self.memory.allocated(data.len());
        self.once(condition.into(), |state| {
            let producer = state.interval(&self.log, &append.producer);
            if let Some(decided) = producer.and_then(|producer| self.check_sequence(&append, producer)) {
                return decided;
            }
            let seqno = match state.interval(&self.log, &append.shard) {
                Some(tombstone) if tombstone.deleted => return Decided::deleted(&append.shard, tombstone),
                // At the largest seqno, the commit fails.
                shard => shard.and_then(|shard| shard.head.next()).unwrap_or(Seqno::ZERO),
            };
            let commit = append.commit(producer.is_none(), seqno, data.clone());
            if let Err(error) = commit.check(self.entry_bytes_max) {
                return Decided::refused(error);
            }
            let (stored, added) = (self.log.memory_bytes(), commit_memory(&commit));
            if state.must_defer(stored, added, self) {
                return Decided::deferred(added, |writer, condition| writer.produce(append, data, condition));
            }
            match self.append_operations(state, commit.operations, Lsn::ZERO, stored, condition.into(), true)
            {
                Decided { basis: Basis::Record, after: lsn, .. } => {
                    Decided::written(Reply::Committed { seqno, lsn }.recorded(false), lsn)
                }
                failed => failed,
            }
        })
    }

    /// The decision, unless the append has the producer's next sequence number.
    fn check_sequence(&self, append: &ProducerAppend, producer: Tentative) -> Option<Decided> {
        let Tentative { head, lsn, deleted, .. } = producer;
        if deleted {
            return Some(Decided::deleted(&append.producer, producer));
        }
        if head >= append.sequence {
            return Some(Decided::repeated(Reply::Mismatch { head: Some(head), lsn }, lsn));
        }
        // H1: a receipt is never evicted while it is the head, so an idle shard has other data.
        let read = |shard: &Shard| Entry {
            seqno: shard.bounds().head,
            data: shard.resident_head().cloned().unwrap_or_default(),
        };
        let error = match self.log.read(append.producer.as_str(), read) {
            Some(entry) if entry.seqno == head => Error::InvalidArgument(append.check_follows(&entry).err()?),
            _ => {
                Error::Overloaded("the producer's previous append was in flight; nothing was written".into())
            }
        };
        Some(Decided::observed(error, lsn))
    }
}
