use headwater_protocol::replication::Members;
use headwater_protocol::{CommitMode, Epoch, History, Seqno, ShardName};
use headwater_replica::SeedAddresses;
use headwater_shard_log::{Change, ShardLog};
use headwater_wal::{AnyRecord, Received, Record};
use uuid::Uuid;

use super::*;
use crate::initial_state::Beginning;

const EPOCH: Epoch = Epoch::new(1);

/// The record that appends `seqno` to the shard `s`.
fn record(seqno: u64) -> Received<AnyRecord> {
    let (shard, data) = (ShardName::new("s").unwrap(), "entry".into());
    let change = Change::Append { shard, seqno: Seqno::new(seqno).unwrap(), data };
    let (start, end) = (Lsn::new(80 * seqno), Lsn::new(80 * (seqno + 1)));
    Received {
        record: AnyRecord::V1(Record::Change(change)),
        start,
        end,
        epoch: EPOCH,
        chain: seqno,
        time_ms: 0,
    }
}

fn log(records: u64) -> Held {
    Held { pending: (0..records).map(record).collect(), ..Held::default() }
}

fn welcome() -> Welcome {
    let (node, zero) = (Uuid::nil(), Lsn::ZERO);
    let start =
        EpochStart { epoch: EPOCH, start: zero, previous_end: zero, previous_chain: 0, lease_ms: 500, node };
    Welcome {
        node,
        name: "rw".into(),
        address: "rw".into(),
        cluster: "cluster".into(),
        cluster_id: Uuid::max(),
        members: Members { epoch: EPOCH, revision: 1, nodes: Vec::new() },
        commit: CommitMode::Flushed(1),
        history: History(vec![start]),
        segment_bytes: 64 << 10,
        ring_bytes: 64 << 10,
        shard_slots: 1,
        page_slots: 1,
        page_entries: 1,
        boot_id: String::new(),
        shm_socket: None,
        verbs: Vec::new(),
        no_verbs: String::new(),
    }
}

/// An RO with five unapplied records gets a checkpoint of `checkpointed` records. Returns how many it has then applied
/// and received.
fn rebuild(checkpointed: u64) -> (u64, u64) {
    let (folder, rw, shards) = (tempfile::tempdir().unwrap(), welcome(), ShardLog::new());
    let from = record(checkpointed - 1).last_record();
    log(checkpointed).apply_all(&shards, Lsn::ZERO).unwrap();
    checkpoint::write_alone(folder.path(), &identity_of(&rw).about(from), &shards).unwrap();
    let (_, file) = checkpoint::list(folder.path()).unwrap().remove(0);

    let seeds = SeedAddresses::new(Vec::new(), Default::default(), Default::default());
    let (timer, empty) = (headwater_node::Timer::start(), Beginning::anew(None, None));
    let state = State::new(String::new(), timer, &empty, None, seeds, Default::default(), Stop::default());
    let mut held = log(5);
    Rebuilder { state: &state, kept: None, archive: None }
        .take(folder.path(), &file, &rw, &mut held)
        .unwrap();
    assert_eq!(held.applied.lsn, from.lsn);
    assert_eq!((state.seeds.lock().members(), state.about.lock().commit), (&rw.members, Some(rw.commit)));
    (state.log.entries(), held.stand().received.lsn.get() / 80)
}

#[test]
fn f12_a_checkpoint_never_shortens_the_log() {
    assert_eq!([2, 5, 7].map(rebuild), [(2, 5), (5, 5), (7, 7)]);
}
