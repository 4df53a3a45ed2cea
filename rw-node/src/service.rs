//! The RW's request handling: writes, reads, watches, status and control commands.

mod commands;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_archive::Keeper;
use headwater_node::{
    Answer, AnswerV2, Call, Counters, HealthProbe, Query, Service, SnapshotQuery, Stop, Timer, unsupported,
    watch, watch_prefix,
};
use headwater_protocol::order::Pledge;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::{Doors, FailoverStatus, NodeReport, NodeStatus, Positions, Role};
use headwater_protocol::{CommitMode, Consistency, Error, Served, v2};
use headwater_security::{Identity, Wire};
use headwater_wal::{Wal, flushing_is_off};
use parking_lot::Mutex;
use tokio::task::block_in_place;

use crate::lease::leader::{Fence, guarded, needs_leader_lease};
use crate::replication::attach::{Attacher, Stream};
use crate::write::commit::Commit;
use crate::write::condition::{CommitCondition, ros};
use crate::write::writer::{Decided, Writer};

/// The RW as its clients see it.
pub(crate) struct Rw {
    pub(crate) commit: Arc<Commit>,
    pub(crate) wal: Arc<Wal>,
    pub(crate) attacher: Arc<Attacher>,
    /// Where others than native clients reach it.
    pub(crate) doors: Doors,
    /// Who this node is to others.
    pub(crate) identity: Identity,
    pub(crate) counters: Arc<Counters>,
    pub(crate) health: HealthProbe,
    pub(crate) timer: Timer,
    /// Ends the reign.
    pub(crate) stop: Stop,
    /// `None` without etcd.
    pub(crate) fence: Option<Arc<Fence>>,
    /// Puts the log into the archive, if there is one.
    pub(crate) archive: Option<Arc<Keeper>>,
    /// The promotion attempt for which this RW is stepping down. There is at most one (F5).
    pub(crate) handover: Mutex<Option<Pledge>>,
}

impl Service for Rw {
    fn call(self: &Arc<Self>, Call { request, deadline, .. }: Call) -> Answer {
        match request {
            Request::CompareAndSet { shard, expected, data, commit } => {
                self.write(commit, deadline, |writer, condition| {
                    writer.compare_and_set(shard, expected, data, condition)
                })
            }
            Request::Begin { shard, seqno, data, commit } => {
                self.write(commit, deadline, |writer, condition| writer.begin(shard, seqno, data, condition))
            }
            Request::Truncate { shard, cut, commit } => {
                self.write(commit, deadline, |writer, condition| writer.truncate(shard, cut, condition))
            }
            Request::Head { .. } | Request::Scan { .. } | Request::Shards { .. } => {
                let Ok((query, consistency)) = Query::of(request) else {
                    unreachable!("every read is a query")
                };
                self.guarded_read(query, consistency, deadline)
            }
            Request::Watch { shard, from } => match self.unconfirmed() {
                Some(refused) => Answer::Now(refused),
                None => Answer::Many(watch(self.commit.log.clone(), shard, from)),
            },
            Request::Unwatch { .. } => unreachable!("the session handles Unwatch"),
            Request::Status => Answer::Now(self.status()),
            Request::Order(json) => self.order(&json, deadline),
        }
    }

    fn call_v2(self: &Arc<Self>, request: v2::Request, _arrival: Instant, deadline: Instant) -> AnswerV2 {
        let log = &self.commit.log;
        match SnapshotQuery::of(request) {
            Ok((query, consistency)) => {
                query.answer(log, |barrier| self.guarded_read(barrier, consistency, deadline))
            }
            Err(v2::Request::Commit { commit, mode }) => {
                let mut result = None;
                let answer = self.write(mode, deadline, |writer, condition| {
                    let (decided, response) = writer.commit(commit, condition);
                    result = response;
                    decided
                });
                AnswerV2::after(answer, move |_| result.expect("a commit without an error has a result"))
            }
            Err(v2::Request::WatchPrefix { prefix }) => {
                if let Some(refused) = self.unconfirmed() {
                    return AnswerV2::Now(refused.into());
                }
                let commit = self.commit.clone();
                AnswerV2::Many(watch_prefix(log.clone(), prefix, move || Some(commit.visible().get())))
            }
            Err(_) => unsupported(),
        }
    }

    /// Flushes inline if the session has no other work, the flusher is idle and the last flush was fast. That
    /// saves two of a write's four thread wake-ups. A separate flush task would have to wake the session,
    /// and lose most of the gain.
    fn settle(&self, may_block: bool) {
        if !may_block {
            self.wal.wake_flusher();
        } else if let Some(duty) = self.wal.take_duty() {
            // Moving the thread's other tasks away costs a little latency, but a hung disk then blocks only
            // this connection, and the node stays reachable.
            block_in_place(|| duty.flush());
        }
    }

    fn attach(self: &Arc<Self>, stream: Wire) {
        self.attacher.spawn(Stream::Tcp(stream));
    }

    fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }
}

impl Rw {
    /// With etcd, withholds the response if another node could be the RW.
    fn guarded(&self, answer: Answer) -> Answer {
        let Some(fence) = &self.fence else { return answer };
        guarded(fence, answer)
    }

    /// Executes a write. Its response waits for the commit.
    fn write(
        &self,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided,
    ) -> Answer {
        // A withheld write would still commit, and weak reads would return it.
        if self.fence.as_ref().is_some_and(|fence| !fence.holds()) {
            return Answer::Now(Response::Error(Error::NotWritable { rw: String::new() }));
        }
        self.guarded(self.commit.answer(mode, deadline, decide))
    }

    fn guarded_read(self: &Arc<Self>, query: Query, consistency: Consistency, deadline: Instant) -> Answer {
        let answer = self.read(query, consistency, deadline);
        if needs_leader_lease(consistency) { self.guarded(answer) } else { answer }
    }

    fn read(self: &Arc<Self>, query: Query, consistency: Consistency, deadline: Instant) -> Answer {
        if let Some(refused) = self.unconfirmed() {
            return Answer::Now(refused);
        }
        let lsn = match consistency {
            Consistency::Strong => return Answer::Now(self.newest(&query, Duration::ZERO)),
            Consistency::Bounded(age) => return Answer::Now(self.newest(&query, age)),
            Consistency::Eventual => return Answer::Now(self.answer(&query)),
            Consistency::AtLeast(lsn) => lsn,
        };
        if self.commit.visible().get() >= lsn {
            return Answer::Now(self.answer(&query));
        }
        let rw = self.clone();
        let wait = async move {
            match tokio::time::timeout_at(deadline.into(), rw.commit.visible().reached(lsn)).await {
                Ok(()) => rw.answer(&query),
                Err(_) => {
                    rw.counters.timed_out.fetch_add(1, Ordering::Relaxed);
                    let applied = rw.commit.visible().get();
                    let why = format!("timed out waiting for LSN {lsn}, which this RW has not committed");
                    Response::Error(Error::ReplicaBehind { applied, why })
                }
            }
        };
        Answer::Later(wait.boxed())
    }

    fn answer(&self, query: &Query) -> Response {
        self.counters.served(Served::Rw);
        let visible = self.commit.visible().get();
        query.answer(&self.commit.log, visible, Served::Rw).0
    }

    /// Why nothing is shown yet, if so: not even to those who take what is old.
    fn unconfirmed(&self) -> Option<Response> {
        if self.commit.is_confirmed() {
            return None;
        }
        let needed = ros(self.commit.rules.default.replicas());
        let why = format!("this RW has just started, and needs {needed} to confirm its log");
        self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
        Some(Response::Error(Error::ReplicaBehind { applied: self.commit.visible().get(), why }))
    }

    /// The answer, if it was the newest so long ago; looked at once the state is read (E3).
    fn newest(&self, query: &Query, age: Duration) -> Response {
        let applied = self.commit.visible().get();
        let (response, _) = query.answer(&self.commit.log, applied, Served::Rw);
        if self.stop.is_stopped() {
            // From then on another node may reign, and write.
            return Response::Error(Error::Stopping);
        }
        match self.commit.quorum_lease.lacks(age) {
            None => {
                self.counters.served(Served::Rw);
                response
            }
            Some(why) => {
                self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
                Response::Error(Error::ReplicaBehind { applied, why })
            }
        }
    }

    fn status(&self) -> Response {
        let mut report = self.report();
        report.archive = self.archive.as_ref().map(|archiver| archiver.status());
        report.memory = self.commit.writer.memory_status();
        let health = report.health.insert(self.health.observe(&self.counters));
        health.quorum_lease_expired = self.commit.quorum_lease.is_expired();
        self.wal.dir().health().report(health);
        match serde_json::to_vec(&report) {
            Ok(json) => Response::Status(json.into()),
            Err(error) => {
                Response::Error(Error::InvalidArgument(format!("cannot encode the status: {error}")))
            }
        }
    }

    /// The status without `archive` and `health`, which failover decisions do not need.
    pub(crate) fn report(&self) -> NodeReport {
        let pledged = self.handover.lock().map_or(self.wal.epoch(), |attempt| attempt.epoch);
        let (commit, welcome) = (&self.commit, &self.attacher.welcome);
        let visible = commit.visible().get();
        let mut status = NodeStatus {
            node: welcome.node,
            role: Role::Rw,
            name: welcome.name.clone(),
            address: welcome.address.clone(),
            doors: self.doors.clone(),
            cluster: welcome.cluster.clone(),
            cluster_id: Some(welcome.cluster_id),
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_s: self.timer.seconds(),
            epoch: self.wal.epoch(),
            positions: Positions {
                appended: Some(self.wal.appended()),
                flushed: Some(self.wal.flushed()),
                visible: Some(visible),
                archived: self.archive.as_ref().map(|keeper| keeper.archived()),
                received: None,
                applied: None,
            },
            shards: commit.log.len() as u64,
            entries: commit.log.entries(),
            data_bytes: commit.log.data_bytes(),
            connections: 0,
            served: Default::default(),
            timed_out: 0,
            strong_reads: 0,
            fetches: 0,
            errors: Default::default(),
            timings: commit.stages.timings(),
            ring_bytes: self.wal.ring().bytes(),
            disk_full: self.wal.disk_full(),
            fsync_off: flushing_is_off(),
            pledged,
            keeps_log: true,
            members: self.attacher.members.list(),
            commit: Some(commit.rules.default),
            replicas: commit.replicas.status(visible, |node| self.attacher.members.uncounted(node)),
            upstream: None,
        };
        self.counters.report(&mut status);
        let mut report = NodeReport::from(status);
        report.read_lease_grants = Some(commit.read_leases().status());
        report.failover = Some(FailoverStatus::of_log(self.wal.history(), visible, self.wal.appended()));
        report
    }
}
