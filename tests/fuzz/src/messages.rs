//! The replication handshake on both sides, and an RO's use of a welcome message that it has accepted.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use headwater_attach::layout;
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::replication::{MemberList, ToRo, ToRw, Welcome, layers, receive};
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::{LogCopy, LogIdentity, Receiver, turn_flushing_off};

use crate::frames::read_json;
use crate::written::data_dir;

/// Bytes of the largest ring for which an RO's memory is made here.
const RING_BYTES_MAX: u64 = 64 << 10;

pub(crate) fn run(input: &[u8]) {
    let mut stream = input;
    while receive::<ToRw>(&mut stream).is_ok() {}
    let mut stream = input;
    while receive::<ToRo>(&mut stream).is_ok() {}
    read_json::<ToRw>(input);
    read_json::<ToRo>(input);
    read_json::<Order>(input);
    read_json::<ToRw>(input);
    read_json::<ToRo>(input);
    read_json::<Order>(input);
    read_json::<MemberList>(input);
    if let Ok(layers::Response::Layers { lineage, end }) = serde_json::from_slice(input) {
        assert_eq!(lineage.shares(&lineage, end), lineage.history.has(end));
    }
    read_json::<Obeyed>(input);
    read_json::<NodeStatus>(input);
    if let Ok(ToRo::Welcome(welcome)) = serde_json::from_slice(input)
        && welcome.why_invalid().is_none()
        && layout(&welcome).validate().is_ok()
    {
        believe(*welcome);
    }
}

/// What an RO does with it before the first byte of the log has come.
fn believe(welcome: Welcome) {
    layout(&welcome).words();
    let Welcome { cluster, cluster_id, history, segment_bytes, ring_bytes, .. } = welcome;
    let places = history.0.iter().flat_map(|epoch| [epoch.start, epoch.previous_end]);
    for at in places.chain([Lsn::ZERO, Lsn::new(u64::MAX)]) {
        let last = LastRecord { lsn: at, ..LastRecord::default() };
        let _ = (history.has(at), history.place(at), history.excludes(&last), history.continues(&last));
        assert!(history.bytes_between(history.back(at, 4096), at) <= 4096);
    }
    if ring_bytes > RING_BYTES_MAX {
        return;
    }
    let words: Vec<AtomicU64> = (0..ring_bytes / 8).map(|_| AtomicU64::new(0)).collect();
    let mut receiver = Receiver::new(Arc::new(words), 0, ring_bytes, history.clone(), Lsn::ZERO, 0);
    let _ = receiver.receive(Lsn::new(u64::MAX));
    turn_flushing_off();
    let (_folder, dir) = data_dir(&[]);
    let identity = LogIdentity { cluster, cluster_id, segment_bytes, ring_bytes, history };
    let on_failed = |error| panic!("{error}");
    let copy = LogCopy::spawn(Arc::new(dir), identity, LastRecord::default(), |_| {}, on_failed, || true);
    drop(copy.expect("an empty folder takes a log"));
}
