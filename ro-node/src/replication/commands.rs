//! Executes control commands (`headwater_protocol::order`): promises, promotion, redirects and member lists.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::formats::WithFormats;
use headwater_protocol::order::{Obeyed, Order, Pledge};
use headwater_protocol::replication::{Members, Stand};
use headwater_protocol::{Epoch, EpochStart, Error, Lsn};
use headwater_wal::FileError;
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::state::State;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_ro_node::orders";

/// How long a node that is to reign may take to have all that it received on its disk.
const COPIED_MAX: Duration = Duration::from_millis(2500);

impl State {
    /// Carries out an order. An error: it is not carried out, and nothing has changed.
    pub(crate) async fn execute(self: Arc<State>, order: WithFormats<Order>) -> Result<Obeyed, Error> {
        match order.value {
            Order::StandDown(_) => Err(refused("this node is an RO, and cannot step down")),
            Order::Pledge(pledge) => self.pledge(pledge).await,
            Order::Release(pledge) => self.release(pledge).await,
            Order::Forget { .. } => Err(refused("this node is an RO; send the command to the RW")),
            Order::Members(members) => self.learn(WithFormats::new(members, order.formats)).await,
            Order::Reign { pledge, handed_out, members } => {
                let state = self.clone();
                on_disk(move || {
                    // A promotion's list has no formats, so this node keeps those that it knows.
                    let stored = state.dir.as_ref().and_then(|dir| dir.members_with_formats().ok());
                    state.learn_members(WithFormats::new(members, stored.unwrap_or_default().formats))
                })
                .await?;
                let mut copying = self.copying.subscribe();
                if timeout(COPIED_MAX, copying.wait_for(|copying| !copying)).await.is_err() {
                    return Err(refused("this node has not flushed its log yet: its disk is full or slow"));
                }
                self.check_room().await?;
                let _changing = self.control.changing.lock().await;
                self.accept_promotion(pledge, handed_out)
            }
            Order::Follow { rw } => {
                info!(target: LOG_TARGET, %rw, "redirected to an RW");
                self.about.lock().rw_address.clone_from(&rw);
                self.control.inner.lock().rw = Some(rw);
                self.wake_follower();
                Ok(Obeyed { received: self.control.following.borrow().1.received })
            }
        }
    }

    async fn pledge(self: Arc<State>, pledge: Pledge) -> Result<Obeyed, Error> {
        let knows = self.about.lock().epoch;
        let changing = self.control.changing.lock().await;
        // Every change to the promises holds `changing`, so this copy stays current.
        let mut promises = self.control.inner.lock().promises.clone();
        if promises.is_candidate() {
            self.control.refused_as_candidate(pledge.epoch);
        }
        promises.promise(pledge, knows).map_err(refused)?;
        // On disk first: a restart must not follow what the promise forbids.
        self.keep(pledge).await?;
        self.control.inner.lock().promises = promises;
        drop(changing);
        info!(target: LOG_TARGET, epoch = %pledge.epoch, "epoch promised; rejecting earlier RWs");
        // Not if it has come to follow the RW of that epoch while the pledge was written down.
        let leaves = {
            let about = self.about.lock();
            self.upstream.borrow().clone().filter(|_| about.epoch < pledge.epoch)
        };
        if let Some(upstream) = leaves {
            upstream.link.close();
        }
        self.wake_follower();
        let mut following = self.control.following.subscribe();
        let rests = |(epoch, _): &(Option<Epoch>, Stand)| epoch.is_none_or(|epoch| epoch >= pledge.epoch);
        let (epoch, stand) = match following.wait_for(rests).await {
            Ok(following) => *following,
            Err(_) => return Err(Error::Stopping),
        };
        match epoch {
            None => Ok(Obeyed { received: stand.received }),
            Some(epoch) => Err(refused(format!("this node follows epoch {epoch} already"))),
        }
    }

    /// The try is given up: what was pledged before holds again, and the RW of then is followed again if it allows for that.
    async fn release(self: Arc<State>, pledge: Pledge) -> Result<Obeyed, Error> {
        let _changing = self.control.changing.lock().await;
        let holds = {
            let mut inner = self.control.inner.lock();
            inner.promises.release(pledge).map_err(refused)?;
            inner.promises.current()
        };
        info!(target: LOG_TARGET, epoch = %pledge.epoch, holds = %holds.epoch, "promise released");
        self.wake_follower();
        // It may be there of one that was not carried out to its end.
        self.keep(holds).await?;
        Ok(Obeyed { received: self.control.stand().received })
    }

    async fn keep(&self, pledge: Pledge) -> Result<(), Error> {
        let Some(dir) = self.dir.clone() else { return Ok(()) };
        on_disk(move || dir.set_pledge(pledge)).await
    }

    async fn learn(self: Arc<State>, members: WithFormats<Members>) -> Result<Obeyed, Error> {
        let epoch = members.value.epoch;
        let follows = || match *self.control.following.borrow() {
            (Some(following), stand) if following == epoch => Ok(Obeyed { received: stand.received }),
            _ => Err(refused(format!("this node does not follow epoch {epoch}"))),
        };
        follows()?;
        let state = self.clone();
        on_disk(move || state.learn_members(members)).await?;
        // Who has pledged itself meanwhile may have been asked for its members already: the RW must not count on what it was told since.
        follows()
    }

    /// An RW begins with a segment of its own; without room for it nobody would reign, and this node would be gone.
    async fn check_room(self: &Arc<State>) -> Result<(), Error> {
        let state = self.clone();
        let segment_bytes = self.identity.lock().as_ref().map_or(0, |identity| identity.segment_bytes);
        on_disk(move || state.dir.as_ref().map_or(Ok(()), |dir| dir.check_room(segment_bytes))).await
    }

    /// Makes this node the candidate. It stays an RO until the previous epoch's leases have expired (E3), so that
    /// a competing promotion finds it (F5).
    fn accept_promotion(&self, pledge: Pledge, handed_out: Lsn) -> Result<Obeyed, Error> {
        if self.dir.is_none() {
            return Err(refused("this node keeps no log on disk, and cannot be the RW"));
        }
        // Held throughout, so that the lease is that of the history with which the node takes over.
        let identity = self.identity.lock();
        let Some(history) = identity.as_ref().map(|identity| &identity.history) else {
            return Err(refused("this node has never attached to an RW, and has no log"));
        };
        let mut inner = self.control.inner.lock();
        let Some(Stand { received, .. }) = self.control.resting_stand() else {
            return Err(refused("this node follows an RW"));
        };
        if !self.positions.is_whole(received.lsn) {
            return Err(refused(
                "this node is being rebuilt from a checkpoint, and lacks the log that completes it",
            ));
        }
        inner.promises.accept_promotion(pledge, history.epoch()).map_err(refused)?;
        inner.handed_out = handed_out;
        let (wait, role) =
            (history.current().map_or(Duration::ZERO, EpochStart::outlives_rw), self.role_stop.clone());
        info!(target: LOG_TARGET, epoch = %pledge.epoch, from = %received.lsn, ?wait, "promotion accepted");
        tokio::spawn(async move {
            sleep(wait).await;
            role.stop();
        });
        self.wake_follower();
        Ok(Obeyed { received })
    }
}

/// Writes something down, beside the threads that answer.
async fn on_disk(write: impl FnOnce() -> Result<(), FileError> + Send + 'static) -> Result<(), Error> {
    let written = tokio::task::spawn_blocking(write).await.map_err(|error| error.to_string());
    let written = written.and_then(|written| written.map_err(|error| error.to_string()));
    written.map_err(|error| refused(format!("cannot write to the data directory: {error}")))
}

fn refused(why: impl ToString) -> Error {
    Error::InvalidArgument(why.to_string())
}
