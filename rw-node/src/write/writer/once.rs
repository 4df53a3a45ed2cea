//! Executes a write with a request id at most once: finds its receipt, or logs one with it (I1 to I3).

use headwater_node::Reply;
use headwater_protocol::commit::{Effect, Outcome};
use headwater_protocol::receipt::{Fingerprint, IdKind, Key, Receipt, WriteResult};
use headwater_protocol::{Error, Lsn, Seqno};
use headwater_shard_log::Step;
use headwater_wal::Prepared;

use super::{Basis, Decided, State, Write, Writer};
use crate::write::condition::CommitCondition;

/// A request id, as the writer needs it. A client sends it in a `WriteAttempt`.
#[derive(Clone, Copy)]
pub(crate) struct WriteId {
    pub(crate) kind: IdKind,
    pub(crate) key: Key,
    pub(crate) fingerprint: Fingerprint,
    /// The fingerprint with the LSNs of its prefix conditions, which stored receipts of release 1cc7b16e have (I5).
    pub(crate) exact_fingerprint: Fingerprint,
    pub(crate) since: Option<Lsn>,
    pub(crate) is_retry: bool,
}

/// What any kind of write is submitted with.
#[derive(Clone, Copy)]
pub(crate) struct Submission {
    pub(crate) condition: CommitCondition,
    pub(crate) id: Option<WriteId>,
}

impl From<CommitCondition> for Submission {
    fn from(condition: CommitCondition) -> Submission {
        Submission { condition, id: None }
    }
}

impl Writer {
    /// Runs `decide` under the writer lock, unless the write has a receipt. It must append with [`State::append_steps`].
    #[inline]
    pub(super) fn once(&self, submission: Submission, decide: impl FnOnce(&mut State) -> Decided) -> Decided {
        let mut state = self.state.lock();
        if !self.accepts_writes() {
            return Decided::not_writable();
        }
        if let Some(decided) = submission.id.as_ref().and_then(|id| self.recognize(&mut state, id)) {
            return decided;
        }
        let mut decided = decide(&mut state);
        if decided.basis == Basis::State {
            // W4: it may have found a name missing because of an expiry.
            decided.after = decided.after.max(state.last_expiry);
        }
        // A client that gets the reply to a generated id's first attempt sends no other, so a failure needs no receipt.
        match submission.id {
            Some(id) if id.is_retry || id.kind == IdKind::Chosen => {
                self.make_final(&mut state, decided, submission)
            }
            _ => decided,
        }
    }

    /// The decision for an attempt that must not be executed.
    fn recognize(&self, state: &mut State, id: &WriteId) -> Option<Decided> {
        // Only its own retry can have overtaken a generated id's first attempt. Connections end with the epoch, so this
        // RW would have logged that retry, after `since`.
        if id.kind == IdKind::Generated && !id.is_retry && id.since >= Some(state.last_retry) {
            return None;
        }
        let mut committed = self.log.receipts();
        match state.receipts.find(id.kind, &id.key).or_else(|| committed.find(id.kind, &id.key)) {
            Some((receipt, lsn)) if [id.fingerprint, id.exact_fingerprint].contains(&receipt.fingerprint) => {
                Some(Decided::repeated(reply(receipt.result, lsn), lsn))
            }
            Some((receipt, lsn)) => Some(Decided::observed(receipt.result.id_reused(lsn), lsn)),
            None if id.since.is_none_or(|since| since >= committed.horizon(id.kind)) => None,
            // I3: the receipt of another attempt would be above `since`, so it may have been dropped.
            None if id.is_retry => Some(Decided::refused(Error::IdExpired)),
            None => Some(Decided::refused(Error::Overloaded(
                "too many writes overtook this one; nothing was written".into(),
            ))),
        }
    }

    /// I2: logs a receipt even if the write changed nothing, so that no delayed attempt can succeed after this reply.
    fn make_final(&self, state: &mut State, decided: Decided, submission: Submission) -> Decided {
        match decided.basis {
            Basis::Record => Decided { reply: decided.reply.recorded(false), ..decided },
            Basis::State if decided.is_final => Decided { reply: decided.reply.recorded(false), ..decided },
            Basis::State => {
                let result = result(decided.reply);
                match state.append_steps(
                    [],
                    None,
                    || result.clone(),
                    submission,
                    self.log.memory_bytes(),
                    self,
                ) {
                    Ok(lsn) => Decided {
                        basis: Basis::Receipt,
                        ..Decided::written(reply(result, lsn).recorded(false), lsn)
                    },
                    Err(error) => Decided::refused(error),
                }
            }
            Basis::Receipt | Basis::Repetition | Basis::Request => decided,
        }
    }
}

impl State {
    /// Appends one record with `steps` and, if the write has an id, a receipt with its `result` (I1). `lo` is for
    /// [`Write::of`].
    pub(super) fn append_steps(
        &mut self,
        steps: impl AsRef<[Step]> + IntoIterator<Item = Step>,
        lo: Option<Seqno>,
        result: impl FnOnce() -> WriteResult,
        Submission { condition, id }: Submission,
        stored: u64,
        writer: &Writer,
    ) -> Result<Lsn, Error> {
        let Some(id) = id else {
            let write = Write::of(steps, lo);
            let mut record = write.encode();
            return self.append(write, &mut record, condition, stored, writer);
        };
        let receipt = Receipt::new(id.kind, id.key, id.fingerprint, result());
        let mut record = Prepared::with_receipt(&receipt, steps.as_ref(), self.appender.wal().appended());
        let lsn = self.append(Write::of(steps, lo), &mut record, condition, stored, writer)?;
        self.receipts.insert(receipt, lsn);
        if id.is_retry {
            self.last_retry = lsn;
        }
        Ok(lsn)
    }
}

/// The reply for a result at `lsn`.
pub(super) fn reply(result: WriteResult, lsn: Lsn) -> Reply {
    match result {
        WriteResult::One(Effect::Appended(seqno)) => Reply::Committed { seqno, lsn },
        WriteResult::One(Effect::Removed(removed)) => Reply::Truncated { removed, lsn },
        WriteResult::Commit(effects) => Reply::Commit(Outcome::Committed { lsn, effects: effects.into() }),
        WriteResult::Mismatch(head) => Reply::Mismatch { head, lsn },
        WriteResult::Conflict { condition, head, deleted } => {
            Reply::Commit(Outcome::Conflict { condition, head, deleted, lsn })
        }
        WriteResult::Error(error) => Reply::Error(*error),
        other => unreachable!("{other:?} needs a reply"),
    }
}

/// The result of a write that changed nothing.
fn result(reply: Reply) -> WriteResult {
    match reply {
        Reply::Truncated { removed, .. } => WriteResult::One(Effect::Removed(removed)),
        Reply::Commit(Outcome::Committed { effects, .. }) => WriteResult::Commit(effects.into()),
        Reply::Mismatch { head, .. } => WriteResult::Mismatch(head),
        Reply::Commit(Outcome::Conflict { condition, head, deleted, .. }) => {
            WriteResult::Conflict { condition, head, deleted }
        }
        Reply::Error(error) => WriteResult::Error(error.into()),
        other => unreachable!("{other:?} needs a receipt"),
    }
}
