//! The RO's request handling: reads, watches, status and control commands.

mod reads;

use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use headwater_node::{
    Counters, FeedSource, Handled, HeadRun, HealthProbe, Lookup, Operation, Origin, Reply, Service,
    SyncBarrier, WriteTarget, barrier, stream_changes, stream_entries, stream_feed,
};
use headwater_protocol::order::Order;
use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::replication::{Refusal, ToRo, is_unknown_address, send};
use headwater_protocol::status::{
    Doors, HealthStatus, NodeStatus, Positions, ReadLeaseState, ReadLeaseStatus, Role, UpstreamStatus,
};
use headwater_protocol::{Consistency, Epoch, Error, Lsn};
use headwater_replica::PrefixBarrier;
use headwater_security::Wire;
use headwater_shard_log::feed::WalSource;
use headwater_shard_log::{AsyncLog, ShardLog};
use headwater_storage::{LogPrefix, Sender};
use headwater_wal::flushing_is_off;
use tracing::debug;
use uuid::Uuid;

use crate::state::State;

/// The RO's request handler.
pub(crate) struct Ro {
    pub(crate) state: Arc<State>,
    pub(crate) log: AsyncLog,
    pub(crate) node: Uuid,
    pub(crate) name: String,
    pub(crate) address: String,
    /// The PostgreSQL and HTTP addresses.
    pub(crate) endpoints: Doors,
    pub(crate) health: HealthProbe,
    pub(crate) cluster: String,
    /// The setting `read_lease`.
    pub(crate) read_lease: bool,
    pub(crate) layers: Sender,
    /// When recovery ended (F11).
    pub(crate) recovered: Instant,
}

impl Service for Ro {
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled {
        let (log, Origin { deadline, account, .. }) = (&self.state.log, origin);
        let replies = match operation {
            Operation::Read(read, consistency) => return read.serve(self, consistency, origin),
            Operation::Write(..) | Operation::LogEnd => return self.not_writable().into(),
            Operation::Status => return Handled::Now(self.status()),
            Operation::Command(json) => return self.command(&json, deadline),
            Operation::Watch { shard, from, with_meta } => {
                stream_entries(log.clone(), shard, from, with_meta, account)
            }
            Operation::WatchPrefix { prefix, with_meta } => {
                let state = self.state.clone();
                stream_changes(log.clone(), prefix, with_meta, move || state.positions.consistent(), account)
            }
            Operation::Feed { prefix, start, consistency } => {
                stream_feed(self.clone(), log.clone(), prefix, *start, consistency, origin)
            }
            Operation::View(view) => view.stream(self.clone(), self.log.clone(), origin),
        };
        Handled::Stream(replies.take_until(self.state.clone().detached_too_long()).boxed())
    }

    fn write_target(&self) -> Option<WriteTarget> {
        // The link changes only under this lock.
        let info = self.state.link_info.lock();
        let epoch = self.state.upstream.borrow().as_ref()?.pipeline.epoch();
        Some(WriteTarget::new(info.cluster_id?, Some((info.rw_address.clone(), epoch))))
    }

    fn defers_strong_reads(&self, arrival: Instant) -> bool {
        self.state.needs_fetch(arrival)
    }

    fn next_fetch(&self) -> Option<NonZero<u64>> {
        Some(self.state.next_fetch())
    }

    fn prefetch(
        &self,
        reads: &mut dyn Iterator<Item = Lookup>,
        deadline: Instant,
    ) -> BoxFuture<'static, bool> {
        self.state.prefetch(reads, deadline)
    }

    fn serve_heads(&self, heads: &HeadRun<'_>) {
        self.serve_run(heads);
    }

    fn attach(self: &Arc<Self>, stream: Wire) {
        let applied = self.state.positions.applied.get();
        match self.layers.has_layers().then(|| self.state.identity.lock().clone()).flatten() {
            Some(identity) => {
                self.layers.serve_or_redirect(stream, LogPrefix::new(applied, identity), &self.redirect())
            }
            None => self.send_redirect(stream),
        }
    }

    fn attach_restricted(self: &Arc<Self>, stream: Wire, _: String) {
        self.send_redirect(stream);
    }

    fn shard_log(&self) -> Option<&Arc<ShardLog>> {
        Some(&self.state.log)
    }

    fn counters(&self) -> &Arc<Counters> {
        &self.state.counters
    }
}

impl FeedSource for Ro {
    fn barrier(self: &Arc<Self>, consistency: Consistency, origin: Origin<'_>) -> Handled {
        barrier(self, consistency, origin)
    }

    fn position(&self) -> Option<Lsn> {
        self.state.positions.consistent()
    }

    fn wal(&self) -> Option<Arc<dyn WalSource>> {
        self.state.recent.source()
    }

    fn sync_barrier(&self, prefix: &str) -> Option<SyncBarrier> {
        let (state, barrier) = (self.state.clone(), PrefixBarrier::new(prefix));
        // V5 holds on any link, because a node closes its connections before it discards any of its log.
        Some(Box::new(move |since| {
            let received = barrier.unchanged(&state, barrier.track(&state)?, since)?;
            Some(state.positions.consistent()?.min(received))
        }))
    }

    fn update(&self, lineage: &mut Lineage) {
        if let Some(identity) = &*self.state.identity.lock() {
            lineage.update(identity.cluster_id, &identity.history);
        }
    }
}

impl Ro {
    /// The address of the last known RW, or empty.
    fn rw_hint(&self) -> String {
        let address = self.state.link_info.lock().rw_address.clone();
        if is_unknown_address(&address) { String::new() } else { address }
    }

    /// The response to a replica that tries to attach here.
    fn redirect(&self) -> ToRo {
        let rw = self.rw_hint();
        let message = match rw.as_str() {
            "" => "it is an RO, and knows no RW".to_owned(),
            rw => format!("it is an RO, and its last known RW is at {rw}"),
        };
        ToRo::Refused { refusal: Refusal::NotRw, message, rw }
    }

    fn send_redirect(&self, mut stream: Wire) {
        debug!("redirecting an attaching RO to the RW");
        // The message fits in the socket's buffer, so sending does not block. It fails only if the peer has left.
        let _ = send(&mut stream, &self.redirect());
    }

    fn not_writable(&self) -> Error {
        Error::NotWritable { rw: self.rw_hint() }
    }

    fn command(self: &Arc<Self>, json: &[u8], deadline: Instant) -> Handled {
        let order = match serde_json::from_slice(json) {
            Ok(Order::ShareClock { record }) => {
                return Handled::Later(crate::clock::store(self.state.dir.clone(), record).boxed());
            }
            Ok(
                Order::ConfirmClock
                | Order::SetCommitMode { .. }
                | Order::AcknowledgeLoss { .. }
                | Order::Erase,
            ) => return self.not_writable().into(),
            Ok(order) => order,
            Err(error) => {
                return Handled::Now(Reply::Error(Error::InvalidArgument(format!(
                    "invalid control command: {error}"
                ))));
            }
        };
        let executed = tokio::time::timeout_at(deadline.into(), self.state.clone().execute(order, deadline));
        let answer = async move {
            match executed.await {
                Ok(Ok(executed)) => {
                    Reply::Acknowledged(serde_json::to_vec(&executed).unwrap_or_default().into())
                }
                Ok(Err(error)) => Reply::Error(error),
                Err(_) => Reply::Error(Error::Unknown("the control command timed out".into())),
            }
        };
        Handled::Later(answer.boxed())
    }

    fn health(&self) -> HealthStatus {
        let mut health = self.health.observe(&self.state.counters);
        health.staleness_ms = self.state.age_us().map(|us| us / 1000);
        if let Some(dir) = &self.state.dir {
            dir.health().report(&mut health);
        }
        health
    }

    fn status(&self) -> Reply {
        let state = &self.state;
        let (info, upstream, epoch) = {
            let info = state.link_info.lock();
            let upstream = state.upstream.borrow().clone();
            // A node that is loading its first checkpoint has not joined yet, and must not campaign.
            (info.clone(), upstream, info.cluster_id.map_or(Epoch::NONE, |_| state.control.epoch()))
        };
        let applied = state.positions.applied.get();
        let received = Lsn::new(state.positions.received.load(Ordering::Relaxed));
        let committed = Lsn::new(state.positions.committed.load(Ordering::Relaxed));
        // The highest commit LSN known here, from log shipping or from a fetched timestamp.
        let visible = upstream.as_ref().map_or(committed, |upstream| upstream.known().max(committed));
        // Read after the positions, so that it has their epochs.
        let history = state.identity.lock().as_ref().map(|identity| identity.history.clone());
        let mut health = self.health();
        health.rdma_fallback = info.rdma_fallback.map(|cause| cause.name().into());
        let mut status = NodeStatus {
            node: self.node,
            role: Role::Ro,
            name: self.name.clone(),
            address: self.address.clone(),
            doors: self.endpoints.clone(),
            cluster: self.cluster.clone(),
            cluster_id: info.cluster_id,
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_s: state.timer.seconds(),
            epoch,
            positions: Positions {
                flushed: Some(committed),
                received: Some(received),
                applied: Some(applied),
                ..Positions::default()
            },
            shards: state.log.shard_count(),
            entries: state.log.entries(),
            data_bytes: state.log.data_bytes(),
            connections: 0,
            served: Default::default(),
            timed_out: 0,
            strong_reads: 0,
            fetches: 0,
            errors: Default::default(),
            timings: Default::default(),
            ring_bytes: state.identity.lock().as_ref().map_or(0, |identity| identity.ring_bytes),
            disk_full: state.dir.as_ref().is_some_and(|dir| dir.health().is_full()),
            fsync_off: flushing_is_off(),
            pledged: state.control.reported_promise(),
            keeps_log: state.is_voter,
            members: state.seeds.lock().members().clone(),
            commit: info.commit,
            replicas: Vec::new(),
            upstream: Some(UpstreamStatus {
                address: info.rw_address,
                connected: upstream.is_some(),
                transport: upstream
                    .as_ref()
                    .map_or_else(String::new, |upstream| upstream.link.transport().to_string()),
                why: info.why,
                lease_ms: upstream.as_ref().map_or(0, |upstream| upstream.lease_left_us() / 1000),
                lag_bytes: history
                    .as_ref()
                    .map_or(visible.since(applied), |history| history.bytes_between(applied, visible)),
                lag_ms: health.staleness_ms,
            }),
            ..NodeStatus::default()
        };
        if let Some(upstream) = status.upstream.as_mut().filter(|upstream| upstream.is_caught_up()) {
            upstream.lag_ms = Some(0);
        }
        state.counters.report(&mut status);
        state.stats.report(&mut status);
        let mut lease = ReadLeaseStatus::default();
        if self.read_lease {
            (lease.state, lease.remaining_ms) =
                upstream.map_or((ReadLeaseState::Waiting, 0), |upstream| upstream.read_lease_status());
        }
        let mut report = status;
        report.set_offsets(&history.unwrap_or_default());
        report.read_lease = Some(lease);
        report.health = health;
        report.expired_deletion = state.log.expired("").deletion.get().map(|meta| meta.lsn);
        report.log_format = state.log.format();
        report.erasure = state.storage.erasure(state.dir.as_deref());
        report.history = state.storage.status();
        report.memory =
            state.memory.status(state.log.memory_bytes(), state.too_small.load(Ordering::Relaxed));
        report.failover = state.failover_status();
        report.failover.recovered_ms_ago = Some(self.recovered.elapsed().as_millis() as u64);
        match report.to_json() {
            Ok(json) => Reply::Status(json.into()),
            Err(error) => Reply::Error(Error::InvalidArgument(format!("cannot encode the status: {error}"))),
        }
    }
}
