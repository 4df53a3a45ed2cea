//! Compares the read path's decisions with those of the proof. `tests/proof/Cases/Reads.lean` generates the cases.

use headwater_shard_log::{Scope, ShardLog, Step, StepKind};
use headwater_timestamp::{Position, Stamp};
use serde_json::from_str;

use super::*;
use crate::lease::table::ReceivedTable;

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn append(n: u64) -> Change {
    Change::Append { shard: ShardName::new("a").unwrap(), seqno: seqno(n), data: Bytes::new() }
}

fn log_with(seqnos: std::ops::Range<u64>) -> ShardLog {
    let log = ShardLog::new();
    for n in seqnos {
        log.apply(append(n), Lsn::new(n + 1)).unwrap();
    }
    log
}

#[test]
fn r1_r2_a_read_uses_the_same_fetch() {
    for case in include_str!("../../../../../../tests/proof/generated/fetches.jsonl").lines() {
        let (fetches, arrival, expected): (Vec<(u64, u64)>, u64, Option<u64>) = from_str(case).unwrap();
        for transport in [Transport::Tcp, Transport::Shm] {
            let pair = Pair::over(transport, LAYOUT);
            let upstream = pair.upstream();
            for &(lsn, sent_at) in &fetches {
                let stamp = Stamp { lsn: Lsn::new(lsn), sent_at: Nanos(sent_at) };
                match transport {
                    Transport::Shm => upstream.loaded_global().publish(stamp),
                    _ => upstream.publish(LAYOUT.global(), stamp, 1),
                }
            }
            let found = pair.state.timestamp(&upstream, LAYOUT.global(), Arrival::At(Nanos(arrival)));
            let reused = found.filter(|(_, source)| *source == Source::SharedFetch);
            assert_eq!(reused.map(|(lsn, _)| lsn.get()), expected, "{transport:?}: {case}");
        }
    }
}

#[test]
fn r3_the_same_levels_suffice() {
    type Case = (u32, u64, u64, Option<(u64, u32)>, (bool, bool, Vec<u64>), bool);
    for case in include_str!("../../../../../../tests/proof/generated/levels.jsonl").lines() {
        let (page_entries, lo, count, range, (global, shard, pages), expected): Case =
            from_str(case).unwrap();
        let (layout, log) = (Layout { page_entries, ..LAYOUT }, log_with(lo..lo + count));
        let mut ahead = Vec::from_iter(pages.iter().map(|page| layout.page("a", *page)));
        ahead.extend(global.then(|| layout.global()));
        ahead.extend(shard.then(|| layout.shard("a")));
        let query = range.map_or(head("a"), |(from, limit)| scan("a", from, limit));
        let timestamp = |word| Some(Lsn::new(100 + u64::from(ahead.contains(&word))));
        let current = Levels::new(query.scope(), &layout).check(
            &Position::new(Lsn::new(100)),
            || log.bounds("a"),
            timestamp,
        );
        assert_eq!(current.is_ok(), expected, "{case}");
    }
}

#[test]
fn r4_a_slot_keeps_the_same_stamp() {
    for case in include_str!("../../../../../../tests/proof/generated/slots.jsonl").lines() {
        let (stamps, expected): (Vec<u64>, u64) = from_str(case).unwrap();
        let table = Pair::new(LAYOUT).table;
        stamps.into_iter().for_each(|lsn| table.stamp_global(Lsn::new(lsn)));
        assert_eq!(table.global().get(), expected, "{case}");
    }
}

#[test]
fn l8_a_holder_stamps_at_least_the_same_slots() {
    for case in include_str!("../../../../../../tests/proof/generated/received.jsonl").lines() {
        let (page_entries, lo, count, kind, cut, pages): (u32, u64, u64, &str, u64, Vec<u64>) =
            from_str(case).unwrap();
        let (layout, lsn, end) = (Layout { page_entries, ..LAYOUT }, Lsn::new(100), lo + count);
        // The holder's state is current, lacks a truncate, or lacks the shard.
        for log in [lo..end, 0..end, 0..0].map(log_with) {
            let (table, shard) = (ReceivedTable::new(layout, Lsn::ZERO), ShardName::new("a").unwrap());
            match kind {
                "append" => table.stamp(&append(end), lsn, Some(&log)),
                "truncate" => table.stamp(&Change::Truncate { shard, cut: seqno(cut) }, lsn, Some(&log)),
                _ => table
                    .stamp_commit(&[Step::removing(StepKind::Delete, shard, seqno(lo), seqno(end - 1))], lsn),
            }
            for word in
                pages.iter().map(|page| layout.page("a", *page)).chain([layout.shard("a"), layout.global()])
            {
                assert_eq!(table.timestamp(Scope::All, word), lsn, "{case}");
            }
        }
    }
}
