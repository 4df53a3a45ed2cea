//! The RW's request handling: writes, reads, watches, status and control commands.

mod commands;
pub(crate) mod commit_mode;
mod identified;
mod reads;
mod writes;

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use futures_util::future::BoxFuture;
use headwater_archive::Archiver;
use headwater_failover::commit_mode::EpochMode;
use headwater_failover::quorum::Quorum;
use headwater_node::{
    Counters, FeedSource, Handled, HeadRun, HealthProbe, Intermission, Lookup, Operation, Origin, Reply,
    Service, Stop, Timer, Write, WriteTarget, barrier, stream_changes, stream_entries, stream_feed,
};
use headwater_protocol::commit::Outcome;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::SILENT_LEASES;
use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::status::{Doors, FailoverStatus, NodeStatus, Positions, Role, Tolerance};
use headwater_protocol::{Consistency, Error, Lsn, Served};
use headwater_security::{Identity, Wire};
use headwater_shard_log::feed::WalSource;
use headwater_shard_log::{AsyncLog, ShardLog};
use headwater_storage::Storage;
use headwater_wal::{Wal, flushing_is_off};
use parking_lot::Mutex;
use tokio::task::block_in_place;

use crate::authority::Authority;
use crate::config::EpochPlan;
use crate::erasure::ProducerSearch;
use crate::replication::attach::{Attacher, Stream};
use crate::replication::replicas::Replicas;
use crate::retention::progress::Progress;
use crate::retention::timekeeper::Timekeeper;
use crate::write::commit::Committer;
use crate::write::response::Responder;
use crate::write::writer::Writer;

/// The RW's request handler.
pub(crate) struct Rw {
    pub(crate) committer: Arc<Committer>,
    pub(crate) authority: Arc<Authority>,
    pub(crate) responder: Arc<Responder>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) replicas: Arc<Replicas>,
    /// The state, for queries (C3).
    pub(crate) log: AsyncLog,
    /// The same state, for streams and the status.
    pub(crate) shards: Arc<ShardLog>,
    pub(crate) wal: Arc<Wal>,
    pub(crate) storage: Storage,
    pub(crate) attacher: Arc<Attacher>,
    /// The PostgreSQL and HTTP addresses.
    pub(crate) endpoints: Doors,
    /// The credentials for connections to other nodes.
    pub(crate) identity: Identity,
    /// Where to look for members whose address is unknown (F24).
    pub(crate) configured_addresses: Vec<String>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) health: HealthProbe,
    pub(crate) timer: Timer,
    /// Ends the role.
    pub(crate) stop: Stop,
    /// Why the last record that the checkpointer requested did not commit.
    pub(crate) advance_error: Mutex<Option<String>>,
    pub(crate) archive: Option<Arc<Archiver>>,
    pub(crate) retention: Progress,
    pub(crate) timekeeper: Timekeeper,
    pub(crate) producers: ProducerSearch,
    /// The promotion attempt for which this RW is stepping down. There is at most one (F5).
    pub(crate) handover: Mutex<Option<Pledge>>,
    pub(crate) commit: EpochMode,
    pub(crate) intermission: Intermission,
    /// Held during `headwater commit-mode`, so that no command depends on another's unfinished withdrawal (F25).
    pub(crate) changing_mode: tokio::sync::Mutex<()>,
    /// The change for which this RW is ending its epoch (F21, F28).
    pub(crate) next_epoch: OnceLock<EpochPlan>,
}

impl Service for Rw {
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled {
        let (log, Origin { deadline, account, .. }) = (&self.shards, origin);
        match operation {
            Operation::Read(read, consistency) => read.serve(self, consistency, origin),
            Operation::Write(Write::Identified(write), mode) => self.write_identified(*write, mode, origin),
            Operation::Write(write, mode) => self.write(write, None, mode, deadline),
            Operation::LogEnd => Handled::Now(Reply::Commit(Outcome::Committed {
                lsn: self.wal.appended(),
                effects: Vec::new(),
            })),
            Operation::Watch { .. } | Operation::WatchPrefix { .. }
                if let Err(unmet) = self.authority.may_read_committed() =>
            {
                self.refuse_read(unmet).into()
            }
            Operation::Watch { shard, from, with_meta } => {
                Handled::Stream(stream_entries(log.clone(), shard, from, with_meta, account))
            }
            Operation::WatchPrefix { prefix, with_meta } => {
                let committer = self.committer.clone();
                Handled::Stream(stream_changes(
                    log.clone(),
                    prefix,
                    with_meta,
                    move || Some(committer.visible().get()),
                    account,
                ))
            }
            Operation::Feed { prefix, start, consistency } => {
                Handled::Stream(stream_feed(self.clone(), log.clone(), prefix, *start, consistency, origin))
            }
            Operation::View(view) => Handled::Stream(view.stream(self.clone(), self.log.clone(), origin)),
            Operation::Status => Handled::Now(self.status()),
            Operation::Command(json) => self.command(&json, deadline),
        }
    }

    fn write_target(&self) -> Option<WriteTarget> {
        Some(WriteTarget::new(self.attacher.welcome.cluster_id, None))
    }

    fn defers_strong_reads(&self, arrival: Instant) -> bool {
        // The reads are checked again when they are served. After a wrong prediction, one read waits alone.
        !self.authority.confirmations().are_immediate() && self.authority.awaits_confirmation(arrival)
    }

    fn prefetch(&self, _: &mut dyn Iterator<Item = Lookup>, deadline: Instant) -> BoxFuture<'static, bool> {
        let authority = self.authority.clone();
        // The reads have arrived by now.
        let arrival = Instant::now();
        Box::pin(async move {
            authority.confirm(arrival, deadline).await;
            false
        })
    }

    /// The leases are checked first, as for a barrier: the state then has every write that any RW had acknowledged when
    /// the reads arrived (E3).
    fn serve_heads(&self, heads: &HeadRun<'_>) {
        let is_current = self.authority.may_read(heads.consistency, heads.arrival).is_ok()
            && self.awaited(heads.consistency).is_none();
        if is_current && let Some(view) = self.log.try_view(heads) {
            self.counters.count_reads(Served::Rw, view.execute(self.committer.visible().get(), Served::Rw).0);
        }
    }

    /// Flushes inline if the session has no other work, the flusher is idle and the last flush was fast. That
    /// saves two of a write's four thread wake-ups. A separate flush task would have to wake the session,
    /// and lose most of the gain. A commit that waits for ROs usually ends on a shipper's thread and gains
    /// nothing, so the hand-off below would only lower the throughput.
    fn settle(&self, may_block: bool) {
        if !may_block || self.committer.awaited() != 0 {
            self.wal.wake_flusher();
        } else if let Some(inline_flush) = self.wal.try_inline_flush() {
            // Moving the thread's other tasks away costs a little latency, but a hung disk then blocks only
            // this connection, and the node stays reachable.
            block_in_place(|| inline_flush.flush());
        }
    }

    fn attach(self: &Arc<Self>, stream: Wire) {
        self.attacher.spawn(Stream::Tcp(stream), None);
    }

    fn attach_restricted(self: &Arc<Self>, stream: Wire, user: String) {
        self.attacher.spawn(Stream::Tcp(stream), Some(user));
    }

    fn shard_log(&self) -> Option<&Arc<ShardLog>> {
        Some(&self.shards)
    }

    fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }
}

impl FeedSource for Rw {
    fn barrier(self: &Arc<Self>, consistency: Consistency, origin: Origin<'_>) -> Handled {
        barrier(self, consistency, origin)
    }

    fn position(&self) -> Option<Lsn> {
        Some(self.committer.visible().get())
    }

    fn wal(&self) -> Option<Arc<dyn WalSource>> {
        self.committer.recent().source()
    }

    fn update(&self, lineage: &mut Lineage) {
        lineage.update(self.attacher.welcome.cluster_id, self.wal.history());
    }
}

impl Rw {
    fn quorum(&self) -> Quorum {
        Quorum::new(self.attacher.members.list(), Some(self.commit.mode))
    }

    pub(crate) fn tolerance(&self) -> Tolerance {
        let own = &self.attacher.welcome;
        self.quorum().tolerance(|member| {
            member.node == own.node || self.replicas.responds(member.node, own.lease() * SILENT_LEASES)
        })
    }

    fn status(&self) -> Reply {
        let mut report = self.report();
        report.archive = self.archive.as_ref().map(|archiver| archiver.status());
        let holders = report.read_lease_grants.as_ref().map_or(&[][..], |grants| &grants.holders);
        let history = self.wal.history();
        let visible = self.committer.visible().get();
        report.embedded = Some(self.replicas.embedded.status(history, visible, holders));
        report.set_offsets(history);
        report.tolerance = Some(self.tolerance());
        let annotations = self.attacher.members.member_list().annotations;
        report.write_losses.clone_from(&annotations.losses);
        report.failover.annotations = annotations;
        report.expired_deletion = self.shards.expired("").deletion.get().map(|meta| meta.lsn);
        report.log_format = self.shards.format();
        report.erasure = self.storage.erasure(Some(self.wal.dir()));
        if let Some(erasure) = &mut report.erasure {
            erasure.archive_pending =
                self.archive.as_ref().is_some_and(|archiver| !archiver.is_prunable(erasure.lsn));
            erasure.error = self.advance_error.lock().clone().filter(|_| erasure.log_pending);
            self.producers.report(&self.shards, erasure);
        }
        report.history = self.storage.status();
        report.retention = Some(self.retention.status());
        report.memory = self.writer.memory_status();
        let mut health = self.health.observe(&self.counters);
        health.quorum_lease_expired = self.authority.is_quorum_lease_expired();
        health.clock_jump = self.wal.clock_jump();
        self.wal.dir().health().report(&mut health);
        // A host may run a member of etcd as well. An RW that has lost both etcd and a member steps down.
        // An etcd of one member is taken to run on a host of its own.
        let etcd = health.etcd_members.as_ref().filter(|etcd| etcd.total > 1 || etcd.down > 0);
        if let Some((tolerance, etcd)) = report.tolerance.as_mut().zip(etcd) {
            tolerance.writes = tolerance.writes.min(etcd.tolerance());
            tolerance.failover = tolerance.failover.min(etcd.tolerance());
        }
        report.health = health;
        match report.to_json() {
            Ok(json) => Reply::Status(json.into()),
            Err(error) => Reply::Error(Error::InvalidArgument(format!("cannot encode the status: {error}"))),
        }
    }

    /// The status without `archive` and `health`, which failover decisions do not need.
    pub(crate) fn report(&self) -> NodeStatus {
        let pledged = self.handover.lock().map_or(self.wal.epoch(), |attempt| attempt.epoch);
        let (committer, welcome) = (&self.committer, &self.attacher.welcome);
        let visible = committer.visible().get();
        let mut status = NodeStatus {
            node: welcome.node,
            role: Role::Rw,
            name: welcome.name.clone(),
            address: welcome.address.clone(),
            doors: self.endpoints.clone(),
            cluster: welcome.cluster.clone(),
            cluster_id: Some(welcome.cluster_id),
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_s: self.timer.seconds(),
            epoch: self.wal.epoch(),
            positions: Positions {
                appended: Some(self.wal.appended()),
                flushed: Some(self.wal.flushed()),
                visible: Some(visible),
                archived: self.archive.as_ref().map(|archiver| archiver.archived()),
                received: None,
                applied: None,
            },
            shards: self.shards.shard_count(),
            entries: self.shards.entries(),
            data_bytes: self.shards.data_bytes(),
            timings: committer.stages().timings(),
            ring_bytes: self.wal.ring().bytes(),
            disk_full: self.wal.disk_full(),
            fsync_off: flushing_is_off(),
            pledged,
            keeps_log: true,
            members: self.attacher.members.list(),
            commit: Some(committer.default_mode()),
            replicas: self
                .replicas
                .status(self.wal.history(), visible, |node| self.attacher.members.uncounted(node)),
            read_lease_grants: Some(committer.read_leases().status()),
            failover: FailoverStatus::of_log(self.wal.history(), visible, self.wal.appended()),
            ..NodeStatus::default()
        };
        self.counters.report(&mut status);
        status
    }
}
