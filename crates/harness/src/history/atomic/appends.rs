//! Checks that the shard of the idempotent appends holds each of them exactly once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::Seqno;

use super::{APPENDED, Call, Rule, Seen, Violation, What};

/// `checked` are those of `calls` that no unsettled write can have affected.
pub(super) fn check(calls: &[Arc<Call>], checked: &[Arc<Call>]) -> Option<Violation> {
    // Each append has its own data.
    let (mut seqnos, mut entries) =
        (HashMap::<&Bytes, Seqno>::new(), BTreeMap::<u64, (&Bytes, Duration)>::new());
    for call in calls {
        let What::Append { data, seqno, .. } = &call.what else { continue };
        let first_seqno = *seqnos.entry(data).or_insert(*seqno);
        let (first_data, _) = *entries.entry(seqno.get()).or_insert((data, call.ended));
        if (first_seqno, first_data) != (*seqno, data) {
            let why =
                format!("this data also has seqno {first_seqno}, or this seqno also has {first_data:?}");
            return Some(call.violates(Rule::Once, why));
        }
    }
    checked.iter().find_map(|call| {
        let why = match &call.what {
            What::Append { seqno, .. } => {
                let previous = seqno.get().checked_sub(1)?;
                (!entries.contains_key(&previous)).then(|| format!("no append accounts for entry {previous}"))
            }
            What::Read { follows, seen: Seen::Scan { shard, from, entries: read, more }, .. }
                if shard.as_str() == APPENDED =>
            {
                let wrong = (from.get()..).zip(read).find(|(next, entry)| {
                    entry.seqno.get() != *next
                        || entries.get(&entry.seqno.get()).is_none_or(|(data, _)| **data != entry.data)
                });
                let end = read.last().map_or(from.get(), |last| last.seqno.get() + 1);
                let is_complete = follows.is_none() && !more;
                let missing = entries
                    .range(end..)
                    .find(|(_, (_, acknowledged))| is_complete && *acknowledged < call.began);
                let wrong = wrong.map(|(next, entry)| format!("{entry:?} is not append {next}"));
                wrong.or_else(|| {
                    missing.map(|(seqno, _)| format!("the acknowledged entry {seqno} is missing"))
                })
            }
            _ => None,
        };
        Some(call.violates(Rule::Once, why?))
    })
}
