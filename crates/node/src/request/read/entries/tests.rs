use std::sync::Arc;

use headwater_protocol::{Lsn, Served};
use headwater_shard_log::{Change, ShardLog};

use super::*;
use crate::memory::Memory;

const BARRIER: Reflects = Reflects { lsn: Lsn::ZERO, served: Served::Rw };

fn shard() -> ShardName {
    ShardName::new("s").unwrap()
}

fn seqno(number: u64) -> Seqno {
    Seqno::new(number).unwrap()
}

/// Each entry holds its seqno, in 8 bytes.
fn append(log: &ShardLog, seqnos: std::ops::Range<u64>) {
    for number in seqnos {
        let change = Change::Append {
            shard: shard(),
            seqno: seqno(number),
            data: number.to_le_bytes().to_vec().into(),
        };
        log.apply(change, Lsn::new(number)).unwrap();
    }
}

async fn read(log: &Arc<ShardLog>, account: &Account, range: Range) -> Result<Reply, Error> {
    SlicedRead { log: &log.clone().into(), account, shard: &shard(), range }
        .read(BARRIER, Instant::now())
        .await
}

fn seqnos(entries: &[Entry]) -> Vec<u64> {
    assert!(entries.iter().all(|entry| *entry.data == entry.seqno.get().to_le_bytes()));
    entries.iter().map(|entry| entry.seqno.get()).collect()
}

#[tokio::test]
async fn slices_add_up_to_one_read() {
    let (log, account) = (Arc::new(ShardLog::new()), Memory::default().reserved_account());
    append(&log, 100..10_100);
    for (start, limit, bytes_max, expected, has_more) in [
        (Start::From(seqno(0)), u32::MAX, u32::MAX, 100..10_100, false),
        (Start::From(seqno(200)), 8192, u32::MAX, 200..8392, true),
        (Start::From(seqno(200)), u32::MAX, 40_007, 200..5200, true),
        (Start::From(seqno(20_000)), 1, 0, 0..0, false),
        (Start::Head, 10_000, u32::MAX, 100..10_100, false),
        (Start::Head, u32::MAX, 40_000, 5100..10_100, true),
        (Start::Head, 5, 0, 10_099..10_100, true),
        (Start::Head, 0, 0, 0..0, true),
    ] {
        let reply = read(&log, &account, Range::new(start, limit, bytes_max, false)).await;
        let Ok(Reply::Scan { entries, more, .. }) = reply else { panic!("{reply:?}") };
        assert_eq!((seqnos(&entries), more), (Vec::from_iter(expected), has_more), "{limit} {bytes_max}");
    }
}

#[test]
fn later_appends_are_left_out_and_a_truncate_is_noticed() {
    for (start, cut, is_intact) in [
        (Start::From(seqno(0)), 4, true),
        (Start::From(seqno(0)), 5, false),
        (Start::Head, 0, true),
        (Start::Head, 1, false),
    ] {
        let (log, range) = (Arc::new(ShardLog::new()), Range::new(start, u32::MAX, u32::MAX, false));
        append(&log, 0..10);
        let mut progress = log.read("s", |now| range.begin(now, 0)).unwrap();
        log.read("s", |now| range.advance(&mut progress, now, 4));
        append(&log, 10..20);
        log.apply(Change::Truncate { shard: shard(), cut: seqno(cut) }, Lsn::new(99)).unwrap();
        let rest = log.read("s", |now| range.advance(&mut progress, now, 99));
        assert_eq!(rest, Some(is_intact), "{cut}");
        if is_intact {
            progress.entries.sort_by_key(|entry| entry.seqno);
            assert_eq!((seqnos(&progress.entries), progress.is_complete), (Vec::from_iter(0..10), true));
        }
    }
}

#[tokio::test]
async fn a_read_of_few_bytes_needs_no_memory_for_its_limit_on_entries() {
    let (log, plan) =
        (Arc::new(ShardLog::new()), crate::memory::Plan { buffers: 64 << 10, ..Default::default() });
    append(&log, 0..10_000);
    let account = Memory::new(plan).account().unwrap();
    let reply = read(&log, &account, Range::new(Start::Head, u32::MAX, 16, false)).await;
    let Ok(Reply::Scan { entries, more: true, .. }) = reply else { panic!("{reply:?}") };
    assert_eq!(seqnos(&entries), [9998, 9999]);
}
