use super::*;
use crate::scripted::{entry, seqno, shard};

fn live(lo: u64, head: u64) -> ShardInfo {
    ShardInfo::new(shard(), seqno(lo), seqno(head), Lsn::new(8 * head), 0)
}

fn tombstone(head: u64) -> ShardInfo {
    ShardInfo::tombstone(shard(), seqno(head), Lsn::new(800))
}

fn states(state: impl Into<Option<ShardInfo>>) -> States {
    state.into().into_iter().map(|state| (shard(), state)).collect()
}

/// A cursor that has delivered entries 3 to 5.
fn cursor() -> PrefixCursor {
    let mut cursor = PrefixCursor::new("ord");
    cursor.apply(&cursor.start(&states(live(3, 5))).unwrap());
    for number in 3..=5 {
        assert_eq!(cursor.pending(&live(3, 5)), Some(seqno(number)));
        cursor.apply(&Step::Event(PrefixEvent::Entry { shard: shard(), entry: entry(number) }, Lsn::new(40)));
    }
    cursor
}

#[test]
fn a_node_must_have_every_entry_and_deletion_that_was_delivered() {
    let mut cursor = cursor();
    let is_ahead = |cursor: &PrefixCursor, state| cursor.first_ahead(&states(state)).is_some();
    let cases = [None, Some(live(3, 4)), Some(tombstone(4)), Some(live(3, 5)), Some(live(5, 9))];
    assert_eq!(cases.clone().map(|state| is_ahead(&cursor, state)), [true, true, true, false, false]);

    assert!(cursor.is_new_tombstone(&tombstone(5)));
    cursor.apply(&Step::Event(PrefixEvent::Deleted { shard: shard(), head: seqno(5) }, Lsn::new(800)));
    assert!(!cursor.is_new_tombstone(&tombstone(5)));
    assert_eq!(cases.map(|state| is_ahead(&cursor, state)), [true; 5]);
    assert_eq!([tombstone(5), live(6, 6)].map(|state| is_ahead(&cursor, Some(state))), [false; 2]);
}

#[test]
fn recent_entries_and_the_last_of_each_changed_shard_are_compared() {
    let compared = |cursor: &PrefixCursor, state| {
        Vec::from_iter(cursor.checksums(&states(state)).remove(&shard()).unwrap_or_default().into_keys())
    };
    let mut cursor = cursor();
    assert_eq!(compared(&cursor, live(3, 5)), [3, 4, 5]);
    assert_eq!(compared(&cursor, live(5, 7)), [5]);
    assert!(compared(&cursor, tombstone(5)).is_empty());

    let other = ShardName::new("ordinals").unwrap();
    for number in 0..2000 {
        cursor.apply(&Step::Event(
            PrefixEvent::Entry { shard: other.clone(), entry: entry(number) },
            Lsn::ZERO,
        ));
    }
    assert_eq!(cursor.recent.len(), 1000);
    assert!(compared(&cursor, live(3, 5)).is_empty());
    assert_eq!(compared(&cursor, live(3, 6)), [5]);
}

#[test]
fn a_stored_cursor_is_validated() {
    let json = serde_json::to_string(&cursor()).unwrap();
    assert_eq!(serde_json::from_str::<PrefixCursor>(&json).unwrap(), cursor());
    for (valid, invalid, cause) in [
        (r#""format":1"#, r#""format":2"#, "format 2"),
        (r#""prefix":"ord""#, r#""prefix":"x""#, "invalid position"),
        (r#""next":6"#, r#""next":9223372036854775809"#, "invalid position"),
        (r#""next":6"#, r#""next":5"#, "not passed entry 5"),
        (r#""start":null"#, r#""start":"now""#, "not started"),
    ] {
        let error = serde_json::from_str::<PrefixCursor>(&json.replace(valid, invalid)).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
