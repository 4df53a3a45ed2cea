//! An error on the wire and in a receipt: a code, a number and a text.
//!
//! Some variants share a code, and a phrase in the text tells them apart. The phrases are part of the protocol and of the
//! stored log. Only this module knows them.

use std::borrow::Cow;

use super::Error;
use crate::{Lsn, Seqno};

const SHARD_DELETED: &str = "the shard was deleted: ";
const BEFORE_HEAD: &str = " ended at seqno ";
const AFTER_HEAD: &str = "; to reuse the name, recreate it at a higher seqno";
const OPERATION: &str = "the commit's operation at index ";
const BEFORE_SHARD: &str = ", on shard ";
const AFTER_SHARD: &str = ", failed: ";
const MEMORY_QUOTA: &str = "the memory quota is exhausted: ";
const ID_REUSED: &str = "the request id was used for another write; this one was not executed. ";
const ID_EXPIRED: &str = "the request id has expired: too many writes have followed its first attempt. Read the shard before you repeat it";
const HISTORY_LOST: &str = "the position is not in this cluster's history: ";
const AFTER_HISTORY_LOST: &str = ". Discard the feed's results and start from the beginning";
const HISTORY_UNREADABLE: &str = "it cannot read its history: ";

impl Error {
    /// The error's code on the wire and its name in `--json` output.
    pub fn code(&self) -> (u16, &'static str) {
        match self {
            Error::Overloaded(_) | Error::MemoryQuota(_) => (1, "overloaded"),
            Error::DiskFull => (2, "disk-full"),
            Error::NotWritable { .. } => (3, "not-writable"),
            Error::ReplicaBehind { .. } | Error::HistoryUnreadable { .. } => (4, "replica-behind"),
            Error::InvalidArgument(_)
            | Error::ShardDeleted { .. }
            | Error::OperationFailed { .. }
            | Error::IdReused(_)
            | Error::HistoryLost(_) => (5, "invalid-argument"),
            Error::UnknownShard => (6, "unknown-shard"),
            Error::CutAboveHead { .. } => (7, "cut-above-head"),
            Error::NotEmpty { .. } => (8, "not-empty"),
            Error::TooFarBack { .. } => (9, "too-far-back"),
            Error::Stopping => (10, "stopping"),
            Error::Unknown(_) | Error::IdExpired => (11, "unknown"),
            Error::TooFewReplicas { .. } => (12, "too-few-replicas"),
            Error::Denied(_) => (13, "denied"),
        }
    }

    /// The number and the text that go with the code on the wire.
    pub(crate) fn parts(&self) -> (u64, Cow<'_, str>) {
        match self {
            Error::Overloaded(text)
            | Error::InvalidArgument(text)
            | Error::Unknown(text)
            | Error::Denied(text) => (0, text.into()),
            Error::NotWritable { rw } => (0, rw.into()),
            Error::ReplicaBehind { applied, why } => (applied.get(), why.into()),
            Error::CutAboveHead { head: seqno }
            | Error::NotEmpty { head: seqno }
            | Error::TooFarBack { lo: seqno } => (seqno.get(), "".into()),
            Error::TooFewReplicas { attached, needed } => {
                (u64::from(*attached) | u64::from(*needed) << 32, "".into())
            }
            Error::DiskFull | Error::UnknownShard | Error::Stopping => (0, "".into()),
            Error::ShardDeleted { shard, head, operation } => {
                let at = operation.map(|index| format!(" ({OPERATION}{index})")).unwrap_or_default();
                (0, format!("{SHARD_DELETED}{shard}{BEFORE_HEAD}{head}{AFTER_HEAD}{at}").into())
            }
            Error::OperationFailed { index, shard, why } => {
                (0, format!("{OPERATION}{index}{BEFORE_SHARD}{shard}{AFTER_SHARD}{why}").into())
            }
            Error::MemoryQuota(detail) => (0, format!("{MEMORY_QUOTA}{detail}").into()),
            Error::IdReused(outcome) => (0, format!("{ID_REUSED}{outcome}").into()),
            Error::IdExpired => (0, ID_EXPIRED.into()),
            Error::HistoryLost(why) => (0, format!("{HISTORY_LOST}{why}{AFTER_HISTORY_LOST}").into()),
            Error::HistoryUnreadable { applied, why } => {
                (applied.get(), format!("{HISTORY_UNREADABLE}{why}").into())
            }
        }
    }

    pub(crate) fn from_parts(code: u16, number: u64, text: String) -> Option<Error> {
        // Invariant: an error encodes to the parts that it was decoded from, so a stored receipt keeps its bytes.
        let has_same_text = |error: &Error| error.parts().1 == text;
        if let Some(error) = from_phrase(code, number, &text).filter(has_same_text) {
            return Some(error);
        }
        let seqno = || Seqno::new(number).ok();
        Some(match code {
            1 => Error::Overloaded(text),
            2 => Error::DiskFull,
            3 => Error::NotWritable { rw: text },
            4 => Error::ReplicaBehind { applied: Lsn::new(number), why: text },
            5 => Error::InvalidArgument(text),
            6 => Error::UnknownShard,
            7 => Error::CutAboveHead { head: seqno()? },
            8 => Error::NotEmpty { head: seqno()? },
            9 => Error::TooFarBack { lo: seqno()? },
            10 => Error::Stopping,
            11 => Error::Unknown(text),
            // The cast takes the low half.
            12 => Error::TooFewReplicas { attached: number as u32, needed: (number >> 32) as u32 },
            13 => Error::Denied(text),
            _ => return None,
        })
    }
}

/// The variant that a phrase in `text` marks, if any.
fn from_phrase(code: u16, number: u64, text: &str) -> Option<Error> {
    let after = |phrase: &str| text.strip_prefix(phrase);
    match code {
        1 => Some(Error::MemoryQuota(after(MEMORY_QUOTA)?.into())),
        4 => Some(Error::HistoryUnreadable {
            applied: Lsn::new(number),
            why: after(HISTORY_UNREADABLE)?.into(),
        }),
        // A shard's name can contain any text, so what follows it is searched from the end.
        5 if let Some(rest) = after(SHARD_DELETED) => {
            let (rest, at) = rest.rsplit_once(AFTER_HEAD)?;
            let (shard, head) = rest.rsplit_once(BEFORE_HEAD)?;
            let operation =
                at.split_once(OPERATION).and_then(|(_, index)| index.strip_suffix(')')?.parse().ok());
            Some(Error::ShardDeleted {
                shard: shard.into(),
                head: Seqno::new(head.parse().ok()?).ok()?,
                operation,
            })
        }
        5 if let Some(rest) = after(OPERATION) => {
            let (index, rest) = rest.split_once(BEFORE_SHARD)?;
            let (shard, why) = rest.rsplit_once(AFTER_SHARD)?;
            Some(Error::OperationFailed { index: index.parse().ok()?, shard: shard.into(), why: why.into() })
        }
        5 if let Some(outcome) = after(ID_REUSED) => Some(Error::IdReused(outcome.into())),
        5 => Some(Error::HistoryLost(after(HISTORY_LOST)?.strip_suffix(AFTER_HISTORY_LOST)?.into())),
        11 => after(ID_EXPIRED).map(|_| Error::IdExpired),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ShardName;

    fn decoded(error: &Error) -> Option<Error> {
        let (number, text) = error.parts();
        Error::from_parts(error.code().0, number, text.into())
    }

    fn errors_that_name(name: &str) -> [Error; 3] {
        let shard = ShardName::new(name).unwrap();
        let head = Seqno::new(7).unwrap();
        let Error::ShardDeleted { shard: shown, .. } = Error::shard_deleted(&shard, head) else { panic!() };
        [
            Error::shard_deleted(&shard, head),
            Error::ShardDeleted { shard: shown, head, operation: Some(3) },
            Error::operation_failed(3, &shard, "why"),
        ]
    }

    #[test]
    fn x5_a_decoded_error_loses_any_name_and_keeps_its_meaning() {
        let hostile = format!("a: b{BEFORE_HEAD}1{AFTER_HEAD} ({OPERATION}2){AFTER_SHARD}c{BEFORE_SHARD}d");
        for name in ["ann", &hostile, "é\n"] {
            let mut errors = errors_that_name(name).map(|error| decoded(&error).unwrap());
            assert_eq!(errors, errors_that_name(name));
            errors.iter_mut().for_each(Error::erase_shard_name);
            assert_eq!(errors, errors_that_name("(erased)"));
        }
    }

    #[test]
    fn a_text_that_only_starts_like_a_phrase_keeps_its_bytes() {
        let padded = format!("{SHARD_DELETED}a{BEFORE_HEAD}07{AFTER_HEAD}");
        for text in [SHARD_DELETED, OPERATION, HISTORY_LOST, &padded] {
            let error = Error::InvalidArgument(text.into());
            assert_eq!(decoded(&error), Some(error));
        }
    }
}
