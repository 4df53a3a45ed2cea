use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Duration;

use headwater_failover::commit_mode::EpochMode;
use headwater_node::config::Common;
use headwater_node::{Host, Operation, Read, Reply};
use headwater_protocol::Consistency::{AtLeast, Bounded, Eventual, Strong};
use headwater_protocol::{CommitChoice, CommitMode, LastRecord, Seqno, ShardName};
use headwater_wal::{DataDir, EpochOptions, LogIdentity, LogState};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::*;
use crate::{Config, HeldLease, LeaderLease, serve_epoch};

const TIMEOUT: Duration = Duration::from_secs(60);
const CLUSTER: &str = "test";

fn empty_log(dir: &Arc<DataDir>) -> LogState {
    let (identity, end) = (LogIdentity::bootstrap(CLUSTER, 1 << 20), LastRecord::default());
    LogState { dir: dir.clone(), identity, log: Arc::default(), end, published: end.lsn }
}

/// Runs an RW without ROs during `test`, whose flag says whether the leader lease is valid. The role handles requests
/// until `test` returns, even after its stop signal, because it is blocked in the write of its ready file.
fn with_rw(log: LogState, commit: CommitMode, test: impl FnOnce(&Host, &AtomicBool)) {
    let scratch = tempfile::tempdir().unwrap();
    let (ready_file, fifo) = (Some(scratch.path().join("ready")), scratch.path().join("ready.new"));
    mknodat(CWD, &fifo, FileType::Fifo, Mode::RWXU, 0).unwrap();
    let (http_listen, rdma) = ("off".into(), "off".into());
    let common = Common { http_listen, rdma, ready_file, ..Common::new("rw", "127.0.0.1:0") };
    let (host, server, _) = Host::start(common).unwrap();
    let (ring_bytes, entry_bytes_max) = (bytesize::ByteSize::kib(64), bytesize::ByteSize::kib(1));
    let config = Config {
        plan: EpochMode::chosen(CommitChoice::Fixed(commit), 1).into(),
        ring_bytes,
        entry_bytes_max,
        ..Config::default()
    };
    let options = EpochOptions::new(config.lease, Instant::now());
    let has_lease = Arc::new(AtomicBool::new(true));
    let flag = has_lease.clone();
    let held = HeldLease {
        holds: Arc::new(move || flag.load(Ordering::SeqCst)),
        lost: Box::pin(std::future::pending()),
    };
    let lease = Some(LeaderLease { held, key: None });
    thread::scope(|scope| {
        let rw = scope.spawn(|| serve_epoch(&host, server, &config, log, &options, lease, None).map(drop));
        while !host.current.is_serving() && !rw.is_finished() {
            thread::sleep(Duration::from_millis(1));
        }
        let result = catch_unwind(AssertUnwindSafe(|| test(&host, &has_lease)));
        host.stop.stop();
        let _other_end = File::options().read(true).write(true).open(fifo).unwrap();
        rw.join().unwrap().unwrap();
        result.unwrap_or_else(|panic| resume_unwind(panic));
    });
    host.end();
}

/// Checks the error, or its absence, for every kind of read at each level.
#[track_caller]
fn assert_reads(host: &Host, levels: &[Consistency], is_expected: fn(Option<&Error>) -> bool) {
    let (shard, limit, bytes_max, with_meta) = (ShardName::new("s").unwrap(), 1, 100, false);
    let reads = [
        Read::Head { shard: shard.clone(), with_meta },
        Read::Scan { shard: shard.clone(), from: Seqno::ZERO, limit, bytes_max, with_meta },
        Read::Tail { shard: shard.clone(), limit, bytes_max, with_meta },
        Read::Heads { shards: vec![shard], with_data: true },
        Read::Names { prefix: "".into(), after: String::new(), limit },
        Read::List { prefix: "".into(), after: String::new(), limit, with_deleted: false },
        Read::Policies { prefix: "".into() },
    ];
    for read in reads {
        for level in levels {
            let operation = Operation::Read(read.clone(), *level);
            let reply: Reply = host.runtime.block_on(host.current.call_internal(operation, TIMEOUT));
            assert!(is_expected(reply.error()), "{read:?} at {level:?}: {reply:?}");
        }
    }
}

fn is_behind(error: Option<&Error>) -> bool {
    matches!(error, Some(Error::ReplicaBehind { .. }))
}

#[test]
fn e3_an_rw_serves_only_weak_reads_without_its_leader_lease_or_while_it_steps_down() {
    let temp = tempfile::tempdir().unwrap();
    let dir = Arc::new(DataDir::open(temp.path()).unwrap());
    let (fresh, weak) = ([Strong, Bounded(Duration::from_millis(1))], [Eventual, AtLeast(Lsn::ZERO)]);
    with_rw(empty_log(&dir), CommitMode::Local, |host, has_lease| {
        assert_reads(host, &fresh, |error| error.is_none());
        has_lease.store(false, Ordering::SeqCst);
        assert_reads(host, &fresh, is_behind);
        host.current.role_stop().unwrap().stop();
        for is_valid in [false, true] {
            has_lease.store(is_valid, Ordering::SeqCst);
            assert_reads(host, &fresh, |error| error == Some(&Error::Stopping));
            assert_reads(host, &weak, |error| error.is_none());
        }
    });
}

#[test]
fn w4_an_rw_serves_no_read_until_its_ros_confirm_the_recovered_log() {
    let temp = tempfile::tempdir().unwrap();
    let dir = Arc::new(DataDir::open(temp.path()).unwrap());
    with_rw(empty_log(&dir), CommitMode::Local, |_, _| {});
    let (log, recovered, _) =
        dir.recover_evicting(CLUSTER, None, u64::MAX, u64::MAX, &|_| {}).unwrap().unwrap();
    let (identity, end, published) = (recovered.identity, recovered.end, recovered.applied.lsn);
    with_rw(
        LogState { dir, identity, log: log.into(), end, published },
        CommitMode::Flushed(1),
        |host, _| {
            assert_reads(host, &[Strong, Bounded(TIMEOUT), AtLeast(Lsn::ZERO), Eventual], is_behind);
        },
    );
}
