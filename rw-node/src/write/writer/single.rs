//! Decides the writes to one shard (W1).

use bytes::Bytes;
use headwater_node::Reply;
use headwater_protocol::commit::{Operation, Outcome};
use headwater_protocol::receipt::WriteResult;
use headwater_protocol::shard_write::{Action, ShardWrite};
use headwater_protocol::{Error, Lsn, Seqno, ShardName};
use headwater_shard_log::Step;

use super::once::reply;
use super::{Decided, State, Submission, Tentative, Writer, plan, quota};

impl Writer {
    /// Appends `data` iff `expected` is the head.
    pub(crate) fn compare_and_set(
        &self,
        shard: ShardName,
        expected: Option<Seqno>,
        data: Bytes,
        submission: impl Into<Submission>,
    ) -> Decided {
        if expected == Some(Seqno::MAX) {
            let why = format!("the shard is at the largest seqno, {}", Seqno::MAX);
            return Decided::refused(Error::InvalidArgument(why));
        }
        self.single(shard, Some(data.len()), submission.into(), move |shard, before| {
            let head = before.map(|before| before.head);
            // For a deleted shard, the append itself fails (W10).
            if head == expected || before.is_some_and(|before| before.deleted) {
                Ok(Operation::Append { shard, data })
            } else {
                Err(Reply::Mismatch { head, lsn: version(before) })
            }
        })
    }

    /// The administrative first write at a given seqno.
    pub(crate) fn begin(
        &self,
        shard: ShardName,
        seqno: Seqno,
        data: Bytes,
        submission: impl Into<Submission>,
    ) -> Decided {
        self.single(shard, Some(data.len()), submission.into(), move |shard, _| {
            Ok(Operation::Begin { shard, seqno, data })
        })
    }

    /// Removes entries below `cut`.
    pub(crate) fn truncate(
        &self,
        shard: ShardName,
        cut: Seqno,
        submission: impl Into<Submission>,
    ) -> Decided {
        self.write_shard(ShardWrite::new(&shard, Action::Truncate(cut)), submission.into())
    }

    /// Checks the write's precondition, and chooses its seqno.
    pub(crate) fn write_shard(&self, write: ShardWrite, submission: Submission) -> Decided {
        let entry_bytes = write.data().map(Bytes::len);
        let ShardWrite { shard, action, precondition, .. } = write;
        self.single(shard, entry_bytes, submission, move |shard, before| {
            let (head, deleted) =
                (before.map(|before| before.head), before.is_some_and(|before| before.deleted));
            if precondition.is_some_and(|precondition| !precondition.holds(head.filter(|_| !deleted))) {
                return Err(Reply::Commit(Outcome::Conflict {
                    condition: 0,
                    head,
                    deleted,
                    lsn: version(before),
                }));
            }
            let invalid = |why: &str| Err(Error::InvalidArgument(why.into()).into());
            Ok(match (action, head.and_then(Seqno::next)) {
                (Action::Put(data), Some(seqno)) if deleted => Operation::Recreate { shard, seqno, data },
                (Action::Append(data) | Action::Put(data), _) => Operation::Append { shard, data },
                (Action::Recreate(_), None) if deleted => {
                    return invalid("the deleted shard ended at the largest seqno; use another name");
                }
                (Action::Recreate(data), next) => {
                    Operation::Recreate { shard, seqno: next.unwrap_or_default(), data }
                }
                (Action::Truncate(cut), _) => Operation::Truncate { shard, cut },
                (Action::Delete, _) => Operation::Delete { shard },
            })
        })
    }

    /// Executes the operation that `choose` returns for the shard's state. `entry_bytes` is set if it adds an entry.
    pub(super) fn single(
        &self,
        shard: ShardName,
        entry_bytes: Option<usize>,
        submission: Submission,
        choose: impl FnOnce(ShardName, Option<Tentative>) -> Result<Operation, Reply> + Send + 'static,
    ) -> Decided {
        let (bytes, limit) = (entry_bytes.unwrap_or(0), self.entry_bytes_max);
        if bytes > limit {
            let why =
                format!("the entry exceeds entry_bytes_max: the limit is {limit} bytes, but it has {bytes}");
            return Decided::refused(Error::InvalidArgument(why));
        }
        self.memory.allocated(bytes);
        let added = entry_bytes.map_or(0, |bytes| quota::append_memory(&shard, bytes));
        self.once(submission, |state| {
            let stored = self.log.memory_bytes();
            if state.must_defer(stored, added, self) {
                return Decided::deferred(added, move |writer, condition| {
                    writer.single(shard, entry_bytes, Submission { condition, ..submission }, choose)
                });
            }
            let before = state.interval(&self.log, &shard);
            let seen = version(before);
            let step = match choose(shard, before).and_then(|it| Ok(plan::step(it, before)?)) {
                Ok(Some(step)) => step,
                Ok(None) => return Decided::observed(Reply::Truncated { removed: 0, lsn: seen }, seen),
                Err(reply) => return Decided::observed(reply, seen),
            };
            let effect = plan::effect(&step);
            state
                .append_step(step, before, || WriteResult::One(effect), submission, stored, self)
                .map_or_else(Decided::refused, |lsn| {
                    Decided::written(reply(WriteResult::One(effect), lsn), lsn)
                })
        })
    }
}

impl State {
    /// Appends a record with one step, whose shard has the state `before`.
    #[inline]
    pub(super) fn append_step(
        &mut self,
        step: Step,
        before: Option<Tentative>,
        result: impl FnOnce() -> WriteResult,
        submission: Submission,
        stored: u64,
        writer: &Writer,
    ) -> Result<Lsn, Error> {
        let (shard, after, lo) =
            (step.shard.clone(), plan::after(before, &step), before.map(|before| before.lo));
        let lsn = self.append_steps([step], lo, result, submission, stored, writer)?;
        self.tentative.insert(shard, Tentative { lsn, ..after });
        Ok(lsn)
    }
}

/// The LSN of the shard's last record.
fn version(shard: Option<Tentative>) -> Lsn {
    shard.map_or(Lsn::ZERO, |shard| shard.lsn)
}
