//! Feed positions, and the feed's messages for the properties of all frames.

use headwater_protocol::feed::{
    ChangeKind, Cursor, FeedChange, FeedGap, FeedPosition, FeedStart, SHARED_BYTES_MIN,
};
use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::response::Response;
use headwater_protocol::{EntryMeta, Lsn};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use crate::common::{data, lsn, name, seqno};

fn change() -> impl Strategy<Value = FeedChange> {
    let kind = select(vec![ChangeKind::Append, ChangeKind::Truncate, ChangeKind::Delete]);
    let meta = (1_u64.., any::<u16>(), 0..1_u64 << 48)
        .prop_map(|(lsn, step, time_ms)| EntryMeta::new(Lsn::new(lsn), step, time_ms));
    let data = prop_oneof![9 => data(), 1 => Just(bytes::Bytes::from(vec![7; SHARED_BYTES_MIN]))];
    (kind, name(), seqno(), data, option::of(meta))
        .prop_map(|(kind, shard, seqno, data, meta)| FeedChange::new(kind, shard, seqno, data, meta))
        .boxed()
}

fn cursor() -> impl Strategy<Value = Cursor> {
    (change(), lsn(), lsn(), any::<Option<u64>>()).prop_map(|(change, accepted, seen, since_ms)| {
        let mut cursor = Cursor::after_change(&change, accepted);
        cursor.seen = seen;
        cursor.since_ms = change.meta.and(since_ms).unwrap_or(0);
        cursor
    })
}

fn position() -> impl Strategy<Value = FeedPosition> {
    cursor().prop_map(|mut cursor| cursor.deliver(Vec::new(), &Lineage::default(), false).position)
}

pub(crate) fn start() -> BoxedStrategy<FeedStart> {
    prop_oneof![
        select(vec![FeedStart::Beginning, FeedStart::Now]),
        position().prop_map(FeedStart::After),
        lsn().prop_map(FeedStart::AfterLsn),
        any::<u64>().prop_map(FeedStart::Since),
    ]
    .boxed()
}

pub(crate) fn response() -> BoxedStrategy<Response> {
    let gap = (vec((name(), seqno()), 0..3), any::<u64>(), any::<bool>()).prop_map(|fields| {
        let mut gap = FeedGap::default();
        (gap.shards, gap.shard_count, gap.is_certain) = fields;
        gap
    });
    (option::of(gap), cursor(), vec(change(), 0..4), any::<bool>())
        .prop_map(|(gap, mut cursor, changes, caught_up)| Response::Feed {
            gap,
            batch: cursor.deliver(changes, &Lineage::default(), caught_up).into(),
        })
        .boxed()
}

proptest! {
    #[test]
    fn a_position_round_trips_as_text_and_json(position in position()) {
        let json = serde_json::to_string(&position).unwrap();
        prop_assert_eq!(&serde_json::from_str::<FeedPosition>(&json).unwrap(), &position);
        prop_assert_eq!(format!(" {position}\n").to_uppercase().parse::<FeedPosition>(), Ok(position));
    }

    #[test]
    fn a_truncated_or_changed_position_is_an_error(position in position(), at: Index, other in "[0-9a-gä+]") {
        let text = position.to_string();
        let (before, rest) = text.split_at(at.index(text.len()));
        prop_assert!(before.parse::<FeedPosition>().is_err());
        let changed = [before, &other, &rest[1..]].concat();
        prop_assert_eq!(changed.parse::<FeedPosition>().is_ok(), changed == text);
    }
}
