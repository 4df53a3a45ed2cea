//! Every request and response, with commits, reads of several shards and entry metadata.

use bytes::{Buf, BytesMut};
use headwater_protocol::commit::{Commit, Condition, Effect, Operation, Outcome};
use headwater_protocol::frame::Outgoing;
use headwater_protocol::limits::{COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX, ENTRY_BYTES_MAX, HEADS_MAX};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::retention::RetentionPolicy;
use headwater_protocol::{
    Consistency, Entry, EntryMeta, Lsn, Malformed, PackedMeta, Seqno, Served, ShardInfo, ShardName,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use crate::common::{self, consistency, data, lsn, name, seqno};
use crate::feed;
use crate::frames::{FIXED_BYTES, fit, only};

const TEXT: &str = ".{0,20}";

fn commit() -> impl Strategy<Value = Commit> {
    let condition = prop_oneof![
        (name(), option::of(seqno())).prop_map(|(shard, expected)| Condition::Head { shard, expected }),
        (name(), lsn()).prop_map(|(shard, lsn)| Condition::Version { shard, lsn }),
        (TEXT, lsn()).prop_map(|(prefix, since)| Condition::PrefixUnchanged { prefix, since }),
    ];
    let operation = (0..5, name(), seqno(), data()).prop_map(|(kind, shard, seqno, data)| match kind {
        0 => Operation::Append { shard, data },
        1 => Operation::Begin { shard, seqno, data },
        2 => Operation::Truncate { shard, cut: seqno },
        3 => Operation::Delete { shard },
        _ => Operation::Recreate { shard, seqno, data },
    });
    (vec(condition, 0..4), vec(operation, 0..4)).prop_map(|(conditions, operations)| {
        let mut commit = Commit::new();
        (commit.conditions, commit.operations) = (conditions, operations);
        commit
    })
}

fn policy() -> impl Strategy<Value = RetentionPolicy> {
    (TEXT, any::<[Option<u64>; 3]>()).prop_map(|(prefix, limits)| {
        let mut policy = RetentionPolicy::new(prefix);
        [policy.max_entries, policy.max_bytes, policy.max_age_ms] = limits;
        policy
    })
}

fn request() -> impl Strategy<Value = RequestFrame> {
    let request = prop_oneof![
        3 => (commit(), common::commit()).prop_map(|(commit, mode)| Request::Commit { commit, mode }),
        1 => (vec(name(), 0..4), any::<bool>(), consistency())
            .prop_map(|(shards, with_data, consistency)| Request::Heads { shards, with_data, consistency }),
        1 => (name(), any::<(u32, u32)>(), consistency()).prop_map(|(shard, (limit, bytes_max), consistency)| {
            Request::Tail { shard, limit, bytes_max, consistency }
        }),
        1 => (TEXT, TEXT, any::<(u32, bool)>(), consistency()).prop_map(
            |(prefix, after, (limit, with_deleted), consistency)| {
                Request::List { prefix, after, limit, with_deleted, consistency }
            }
        ),
        1 => TEXT.prop_map(|prefix| Request::WatchPrefix { prefix }),
        1 => (policy(), common::commit()).prop_map(|(policy, mode)| Request::SetRetention { policy: policy.into(), mode }),
        1 => (TEXT, common::commit()).prop_map(|(prefix, mode)| Request::RemoveRetention { prefix, mode }),
        1 => consistency().prop_map(|consistency| Request::Retention { consistency }),
        2 => (TEXT, feed::start(), consistency())
            .prop_map(|(prefix, start, consistency)| Request::Feed { prefix, start: start.into(), consistency }),
    ];
    let request = request.boxed();
    let plain = prop_oneof![request.clone(), common::request().prop_map(|frame| frame.request).boxed()];
    let request = prop_oneof![3 => request, 1 => plain.prop_map(|plain| Request::WithMeta(Box::new(plain)))];
    let view = (TEXT, option::of(feed::start().prop_map(Box::new)), consistency())
        .prop_map(|(prefix, start, consistency)| Request::View { prefix, start, consistency });
    let sync = (consistency(), lsn()).prop_map(|(consistency, floor)| Request::Sync { consistency, floor });
    let request = prop_oneof![20 => request, 2 => view, 1 => sync];
    (any::<u64>(), any::<u32>(), request)
        .prop_map(|(id, deadline_ms, request)| RequestFrame::new(id, deadline_ms, request))
}

fn shard() -> impl Strategy<Value = ShardInfo> {
    prop_oneof![
        (name(), seqno(), lsn()).prop_map(|(name, head, lsn)| ShardInfo::tombstone(name, head, lsn)),
        (name(), seqno(), seqno(), lsn(), any::<u64>(), option::of(data())).prop_map(
            |(name, lo, head, lsn, data_bytes, head_data)| {
                let mut shard = ShardInfo::new(name, lo, head, lsn, data_bytes);
                shard.head_data = head_data;
                shard
            }
        ),
    ]
}

fn response() -> impl Strategy<Value = Response> {
    let reflects =
        || (lsn(), select(Served::ALL.to_vec())).prop_map(|(lsn, served)| Reflects { lsn, served });
    let effect = prop_oneof![seqno().prop_map(Effect::Appended), any::<u64>().prop_map(Effect::Removed)];
    let meta = option::of((lsn(), any::<u16>(), 0..1_u64 << 48)).prop_map(|meta| {
        meta.map_or(PackedMeta::NONE, |(lsn, step, time_ms)| EntryMeta::new(lsn, step, time_ms).into())
    });
    prop_oneof![
        (vec((option::of(shard()), meta), 0..4), reflects()).prop_map(|(items, reflects)| {
            let (shards, metas) = items.into_iter().unzip();
            Response::WithMeta(Box::new(Response::Heads { shards, reflects }), metas)
        }),
        feed::response(),
        (lsn(), any::<bool>()).prop_map(|(lsn, synced)| Response::Mark { lsn, synced }),
        (vec(policy(), 0..4), reflects())
            .prop_map(|(policies, reflects)| Response::Retention { policies, reflects }),
        (lsn(), vec(effect, 0..5))
            .prop_map(|(lsn, effects)| Response::Commit(Outcome::Committed { lsn, effects })),
        (any::<(u32, bool)>(), option::of(seqno()), lsn()).prop_map(|((condition, deleted), head, lsn)| {
            Response::Commit(Outcome::Conflict { condition, head, deleted, lsn })
        }),
        (vec(option::of(shard()), 0..4), reflects())
            .prop_map(|(shards, reflects)| Response::Heads { shards, reflects }),
        (vec(shard(), 0..4), any::<bool>(), reflects()).prop_map(|(shards, more, reflects)| Response::List {
            shards,
            more,
            reflects
        }),
        (vec(shard(), 0..4), any::<bool>(), lsn()).prop_map(|(shards, more, lsn)| Response::Changed {
            shards,
            more,
            lsn
        }),
    ]
    .boxed()
}

fn request_bytes(frame: &RequestFrame) -> BytesMut {
    // The encoder patches the length afterwards, so it must cope with earlier frames in the buffer.
    let mut out = BytesMut::from("earlier");
    frame.clone().encode(&mut out);
    out.split_off("earlier".len())
}

fn response_bytes(response: &Response, id: u64) -> BytesMut {
    let mut out = Outgoing::default();
    response.encode(id, &mut out);
    BytesMut::from(out.copy_to_bytes(out.remaining()))
}

fn decode_request(bytes: BytesMut) -> Result<RequestFrame, Malformed> {
    let frame = only(fit(bytes));
    RequestFrame::decode(frame.kind, frame.id, frame.body)
}

fn decode_response(bytes: BytesMut) -> Result<Response, Malformed> {
    let frame = only(fit(bytes));
    Response::decode(frame.kind, frame.body)
}

proptest! {
    #[test]
    fn frames_round_trip(request in request(), response in response(), id: u64) {
        let frame = only(request_bytes(&request));
        prop_assert_eq!(RequestFrame::decode(frame.kind, frame.id, frame.body), Ok(request));
        let frame = only(response_bytes(&response, id));
        prop_assert_eq!((frame.id, Response::decode(frame.kind, frame.body)), (id, Ok(response)));
    }

    #[test]
    fn a_truncated_frame_is_an_error(request in request(), response in response(), at: Index) {
        let cut = |mut bytes: BytesMut| bytes.split_to(FIXED_BYTES + at.index(bytes.len() - FIXED_BYTES));
        let request = decode_request(cut(request_bytes(&request)));
        prop_assert!(matches!(request, Err(Malformed::Short(_))), "{:?}", request);
        let response = decode_response(cut(response_bytes(&response, 1)));
        prop_assert!(matches!(response, Err(Malformed::Short(_))), "{:?}", response);
    }

    #[test]
    fn trailing_bytes_are_an_error(request in request(), response in response(), more in 1..9_usize) {
        let extend = |bytes: BytesMut| bytes.into_iter().chain(vec![0; more]).collect();
        prop_assert_eq!(decode_request(extend(request_bytes(&request))), Err(Malformed::Long(more)));
        prop_assert_eq!(decode_response(extend(response_bytes(&response, 1))), Err(Malformed::Long(more)));
    }

    #[test]
    fn a_changed_byte_is_never_ignored(request in request(), response in response(), at: Index, change in 1..=255_u8) {
        let changed = |mut bytes: BytesMut| {
            let at = FIXED_BYTES + at.index(bytes.len() - FIXED_BYTES);
            bytes[at] ^= change;
            bytes
        };
        prop_assert_ne!(decode_request(changed(request_bytes(&request))), Ok(request));
        prop_assert_ne!(decode_response(changed(response_bytes(&response, 1))), Ok(response));
    }
}

#[test]
fn decoding_stops_one_item_past_a_limit() {
    let shard = ShardName::new("s").unwrap();
    let decode = |request| decode_request(request_bytes(&RequestFrame::new(1, 0, request))).unwrap().request;
    let commit = |conditions, operations| {
        let commit = (0..conditions).fold(Commit::new(), |commit, _| commit.if_head(&shard, None));
        let commit = (0..operations).fold(commit, |commit, _| commit.delete(&shard));
        let Request::Commit { commit, .. } = decode(Request::Commit { commit, mode: None }) else { panic!() };
        (commit.conditions.len(), commit.operations.len(), commit.check(ENTRY_BYTES_MAX).is_ok())
    };
    let (conditions, operations) = (COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX);
    assert_eq!(commit(conditions, operations), (conditions, operations, true));
    assert_eq!(commit(1, operations + 9), (1, operations + 1, false));
    assert_eq!(commit(conditions + 9, 1), (conditions + 1, 0, false));
    let heads = |count| Request::Heads {
        shards: vec![shard.clone(); count],
        with_data: true,
        consistency: Consistency::Strong,
    };
    assert!(decode(heads(HEADS_MAX)) == heads(HEADS_MAX));
    assert!(decode(heads(HEADS_MAX + 9)) == heads(HEADS_MAX + 1));
}

#[test]
fn the_bytes_of_entry_metadata_are_pinned() {
    let watch = Request::Watch { shard: ShardName::new("s").unwrap(), from: Seqno::ZERO };
    let frame = RequestFrame::new(1, 2, Request::WithMeta(Box::new(watch)));
    assert_eq!(
        request_bytes(&frame)[..],
        *b"\x18\0\0\0\x47\x01\0\0\0\0\0\0\0\x02\0\0\0\x01\0s\0\0\0\0\0\0\0\0"
    );

    let entries = [5, 6].map(|number| Entry { seqno: Seqno::new(number).unwrap(), data: "x".into() }).into();
    let watched = Response::Watched { entries, lsn: Lsn::new(16) };
    let metas = vec![PackedMeta::NONE, EntryMeta::new(Lsn::new(8), 3, 0x0908_0706_0504).into()];
    let response = Response::WithMeta(Box::new(watched), metas);
    let parts: [&[u8]; 6] = [
        b"\x54\0\0\0\x90\x01\0\0\0\0\0\0\0\x02\0\0\0",
        &[0; 16],
        b"\x08\0\0\0\0\0\0\0\x03\0\x04\x05\x06\x07\x08\x09",
        b"\x87\x10\0\0\0\0\0\0\0\x02\0\0\0",
        b"\x05\0\0\0\0\0\0\0\x01\0\0\0x",
        b"\x06\0\0\0\0\0\0\0\x01\0\0\0x",
    ];
    assert_eq!(response_bytes(&response, 1), parts.concat());
    assert_eq!(decode_response(parts.concat()[..].into()), Ok(response));
}

#[test]
fn metadata_must_match_the_entries_of_a_plain_response() {
    let changed = Response::Changed { shards: Vec::new(), more: false, lsn: Lsn::ZERO };
    for (plain, count) in [(changed, 1), (Response::WatchEnded, 0)] {
        let bytes = response_bytes(&Response::WithMeta(Box::new(plain), vec![PackedMeta::NONE; count]), 1);
        assert_eq!(
            decode_response(bytes),
            Err(Malformed::Unknown { what: "metadata count", code: count as u64 })
        );
    }
    let nested = Response::decode(144, [0, 0, 0, 0, 144].repeat(100_000).into());
    assert_eq!(nested, Err(Malformed::Unknown { what: "nested response", code: 144 }));
}
