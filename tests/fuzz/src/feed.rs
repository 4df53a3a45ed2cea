//! Feed positions and removals, and feeds of any state that a decoder has accepted.

use std::sync::Arc;

use bytes::BufMut;
use headwater_protocol::feed::{Cursor, FeedChange, FeedPosition};
use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::{History, Lsn, Seqno, ShardName};
use headwater_shard_log::feed::Reader;
use headwater_shard_log::{Change, Removal, ShardLog};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::written::LOG;

/// The bytes of a position that identify its log.
const LOG_ID: std::ops::Range<usize> = 10..18;

/// The input is tried as a position's text, as its bytes without the checksum, and as a removal.
pub(crate) fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(position) = text.parse::<FeedPosition>() {
        assert_eq!(position.to_string(), text.trim().to_lowercase());
    }
    let lineage = Lineage::new(Uuid::nil(), History(LOG.history.0[..1].to_vec()));
    let position = seal(input, &lineage);
    // A node refuses a position after the end of its log.
    let cursor = position.and_then(|position| Cursor::of(&position, &lineage, state().feed_end()?).ok());
    assert!(cursor.is_some() || input != include_bytes!("../corpus/feed/since"), "no cursor is reached");
    if let Some(cursor) = cursor {
        assert_eq!(read(&state(), cursor.clone(), 1), read(&state(), cursor, 1 << 20));
    }
    let removal = Removal::from_bytes(input);
    assert!(removal.is_some() || input != include_bytes!("../corpus/feed/removal"), "no removal is reached");
    if let Some(removal) = removal {
        assert_eq!(removal.to_bytes(), input);
        let log = state();
        log.install_removal(&name(0), removal);
        check_feeds(&log);
    }
}

/// Parses the bytes with the identity of `lineage` and a valid checksum.
fn seal(input: &[u8], lineage: &Lineage) -> Option<FeedPosition> {
    let own = Cursor::after_lsn(Lsn::new(8)).deliver(Vec::new(), lineage, false).position.to_string();
    let id = u64::from_str_radix(&own[2 * LOG_ID.start..2 * LOG_ID.end], 16).expect("it is hexadecimal");
    let mut bytes = input.to_vec();
    if let Some(mut field) = bytes.get_mut(LOG_ID) {
        field.put_u64(id);
    }
    bytes.put_uint(xxh3_64(&bytes), 3);
    let text = Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat();
    text.parse().ok().inspect(|position: &FeedPosition| assert_eq!(position.to_string(), text))
}

fn name(number: u64) -> ShardName {
    ShardName::new(["a", "b", "c"][number as usize % 3]).expect("it is valid")
}

/// Six entries without an LSN, nine with one, and three truncates. Times and LSNs are below 256.
fn state() -> Arc<ShardLog> {
    let (log, seqno) = (ShardLog::new(), |number| Seqno::new(number).expect("it is small"));
    for number in 0..18 {
        let (shard, lsn) = (name(number), Lsn::new(10 + 10 * number));
        let change = match number {
            ..15 => Change::Append { shard, seqno: seqno(number / 3), data: "x".into() },
            _ => Change::Truncate { shard, cut: seqno([1, 1, 3][number as usize % 3]) },
        };
        log.record(lsn, Some(number * 37 % 256)).change(change).expect("the change fits");
        if number == 5 {
            log.record(lsn.advance(5), None).start_meta();
        }
    }
    log.into()
}

/// Reads the feed from the beginning, and returns it. Feeds from its first changes must end too.
pub(crate) fn check_feeds(log: &Arc<ShardLog>) -> Vec<FeedChange> {
    let all = read(log, Cursor::default(), 1 << 20);
    assert_eq!(read(log, Cursor::default(), 1), all, "the feed depends on its memory");
    assert!(all.is_sorted_by_key(|change| change.meta.map(|meta| (meta.lsn, meta.step))));
    for change in all.iter().take(8) {
        assert!(all[1..].ends_with(&read(log, Cursor::after_change(change, Lsn::ZERO), 1 << 20)));
    }
    all
}

fn read(log: &Arc<ShardLog>, cursor: Cursor, memory_max: u64) -> Vec<FeedChange> {
    let mut reader = Reader::new(log.clone(), vec![String::new()], vec![log.watch_prefix("")], cursor);
    let (mut changes, mut reads) = (Vec::new(), 0..log.entries() + (log.len() + log.tombstones()) as u64 + 4);
    while log.feed_end().is_some() && reader.idle_watches().is_none() {
        reads.next().expect("the feed ends");
        let sorted = reader.read(reader.effort(), memory_max, &mut |_| Ok(()));
        changes.extend(sorted.ok().flatten().expect("memory is readable").changes.drain(..));
    }
    changes
}
