//! The RW's control commands, and the three ways in which it steps down: for a promotion attempt, because it is
//! superseded, and because its history has forked.

use std::sync::Arc;
use std::time::Instant;

use futures_util::FutureExt;
use headwater_failover::serving::may_step_down;
use headwater_node::{Handled, Reply};
use headwater_protocol::annotations::Annotations;
use headwater_protocol::order::{Obeyed, Order, Pledge};
use headwater_protocol::replication::MemberList;
use headwater_protocol::{Epoch, Error, LastRecord};
use headwater_wal::{DataDir, FileError, HEADER_BYTES};
use tracing::{info, warn};
use uuid::Uuid;

use super::Rw;
use crate::retention::timekeeper;
use crate::write::condition::CommitCondition;
use crate::write::writer::{Decided, Writer};

/// A close record has no body.
const CLOSE_RECORD_BYTES: u64 = HEADER_BYTES as u64;

impl Rw {
    pub(super) fn command(self: &Arc<Self>, json: &[u8], deadline: Instant) -> Handled {
        let execution = match serde_json::from_slice(json) {
            Ok(order) => self.clone().execute(order, deadline),
            Err(error) => return Error::InvalidArgument(format!("invalid control command: {error}")).into(),
        };
        // On its own task: a step-down must complete even if its client disconnects.
        let executed = tokio::spawn(execution).map(|result| match result {
            Ok(Ok(received)) => {
                Reply::Acknowledged(serde_json::to_vec(&Obeyed { received }).unwrap_or_default().into())
            }
            Ok(Err(error)) => Reply::Error(error),
            Err(error) => Reply::Error(Error::Unknown(error.to_string())),
        });
        Handled::Later(executed.boxed())
    }

    async fn execute(self: Arc<Self>, order: Order, deadline: Instant) -> Result<LastRecord, Error> {
        let epoch = self.wal.epoch();
        match order {
            Order::StandDown(attempt) => return self.hand_over(attempt, deadline).await,
            Order::Forget { node, force } => self.remove_named_member(&node, force, deadline).await?,
            Order::Erase => {
                info!("an operator requested an erasure");
                return self.commit_record(deadline, Writer::erase).await;
            }
            Order::ConfirmClock => {
                info!("an operator confirmed the clock");
                timekeeper::confirm(&self).await;
            }
            Order::SetCommitMode { mode, force } => return self.set_commit_mode(mode, force, deadline).await,
            Order::AcknowledgeLoss { epoch } => {
                info!(%epoch, "an operator acknowledged the lost writes");
                return self.annotate(move |it| it.acknowledge(epoch), deadline).await;
            }
            Order::Members(MemberList { members: list, .. }) if list.epoch > epoch => {
                warn!(theirs = %list.epoch, ours = %epoch, "superseded; stepping down");
                self.superseded(list.epoch).await;
            }
            Order::Members(_)
            | Order::Pledge(_)
            | Order::Reign { .. }
            | Order::Release(_)
            | Order::Follow { .. }
            | Order::ShareClock { .. } => {
                let why = format!("this node is the RW of epoch {epoch}, and that command is for an RO");
                return Err(Error::InvalidArgument(why));
            }
        }
        Ok(self.committer.last())
    }

    async fn commit_record(
        self: Arc<Self>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided + Send + 'static,
    ) -> Result<LastRecord, Error> {
        // Use a blocking thread, because this takes the writer lock (C2).
        let rw = self.clone();
        let decided = tokio::task::spawn_blocking(move || {
            let handled = rw.responder.submit(None, deadline, decide);
            rw.wal.wake_flusher();
            handled
        });
        match decided.await.map_err(|error| Error::Unknown(error.to_string()))?.reply().await {
            Reply::Error(error) => Err(error),
            _ => Ok(self.committer.last()),
        }
    }

    /// Changes the annotations here and on the attached members.
    pub(super) async fn annotate(
        self: Arc<Self>,
        change: impl FnOnce(&mut Annotations) + Send + 'static,
        deadline: Instant,
    ) -> Result<LastRecord, Error> {
        self.store_annotations(change).await?;
        self.await_distribution("the RW has stored the change", deadline).await?;
        Ok(self.committer.last())
    }

    /// Changes the annotations here. The reconciler then distributes them.
    pub(super) async fn store_annotations(
        &self,
        change: impl FnOnce(&mut Annotations) + Send + 'static,
    ) -> Result<(), Error> {
        let members = self.attacher.members.clone();
        let persisted = self.persist(move |_| members.annotate(change)).await;
        persisted.map_err(|error| Error::Unknown(format!("cannot persist the member list: {error}")))
    }

    /// Promises `attempt`, commits the pending writes until `deadline` and ends the role. Returns the log's end.
    async fn hand_over(&self, attempt: Pledge, deadline: Instant) -> Result<LastRecord, Error> {
        let (wal, epoch) = (&self.wal, self.wal.epoch());
        {
            let mut handover = self.handover.lock();
            if !may_step_down(epoch, *handover, attempt) {
                let why = format!(
                    "the RW of epoch {epoch} steps down only for the first promotion to a later epoch"
                );
                return Err(Error::InvalidArgument(why));
            }
            *handover = Some(attempt);
        }
        info!(epoch = %attempt.epoch, "stepping down for a promotion");
        if let Err(error) = self.persist(move |dir| dir.raise_pledge(attempt)).await {
            self.handover.lock().take_if(|current| *current == attempt);
            return Err(Error::InvalidArgument(format!("cannot persist the promise: {error}")));
        }
        self.authority.refuse_writes();
        let is_drained = self.committer.wait_visible(wal.appended(), deadline).await;
        // Only a fully committed log gets a close record.
        let start = wal.appended();
        let lsn = start.advance(if is_drained { CLOSE_RECORD_BYTES } else { 0 });
        if !is_drained {
            self.committer.abort_waits();
        }
        self.stop.stop();
        Ok(LastRecord { lsn, start, epoch, ..LastRecord::default() })
    }

    /// Ends the role at once, even if the disk hangs. The promise keeps a restart from resuming it.
    pub(crate) async fn superseded(&self, epoch: Epoch) {
        // Set `handover` to refuse later step-down commands.
        let pledge = {
            let mut handover = self.handover.lock();
            handover.take_if(|attempt| attempt.epoch < epoch);
            *handover.get_or_insert_with(|| Pledge { epoch, by: Uuid::new_v4() })
        };
        let persisted = self.persist(move |dir| dir.raise_pledge(pledge));
        self.authority.step_down();
        if let Err(error) = persisted.await {
            warn!(error, "cannot persist that this RW is superseded");
        }
    }

    /// Ends the role under a new id, with which the node neither resumes it nor counts toward a quorum (F3).
    pub(crate) async fn retire_id(&self) {
        self.authority.abandon_writes();
        if let Err(error) = self.persist(|dir| dir.renew_node_id().map(drop)).await {
            warn!(error, "cannot persist a new node id");
        }
        self.stop.stop();
    }

    /// Starts `write` now, whether or not the future is polled.
    fn persist<W>(&self, write: W) -> impl Future<Output = Result<(), String>> + use<W>
    where
        W: FnOnce(&DataDir) -> Result<(), FileError> + Send + 'static,
    {
        let dir = self.wal.dir().clone();
        let written = tokio::task::spawn_blocking(move || write(&dir));
        async { written.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string()) }
    }
}
