//! Sends the writes of a node's endpoints to the RW, through a native client.
//!
//! - That client has full access, so it sends only [`Admitted`] writes, and names their users to the RW (P4).
//! - A write whose outcome is unknown is sent again only with its request id (P3).

mod native;

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::{Client, ClientError, Identity, Outcome};
use headwater_node::memory::{BufferCharge, Memory};
use headwater_node::{Admitted, Current, Host, Operation, Stop, Write, WriteTarget};
use headwater_protocol::{Epoch, Error, ErrorKind};
use headwater_security::NODE;
use parking_lot::Mutex;

/// A link is replaced once its abandoned writes may hold this much.
const ABANDONED_BYTES_MAX: u64 = 1 << 20;

/// How often a waiting write checks for an RW. It adds to the duration of a failover.
const RW_POLL: Duration = Duration::from_millis(50);

/// One endpoint's route to the RW.
pub struct Forwarder {
    role: Current,
    stop: Stop,
    own_address: String,
    /// It has full access.
    identity: Identity,
    /// The user as which the RW knows this node; empty without authentication.
    own_user: &'static str,
    memory: Memory,
    /// Replaced whenever the role names another RW, because a superseded one may only be silent.
    current: Mutex<Option<Arc<Link>>>,
}

/// Dropping it closes its connections.
struct Link {
    target: WriteTarget,
    client: Client,
    /// C4: a write stays in the client's send buffer after its request has ended, if the RW does not read.
    abandoned: Mutex<BufferCharge>,
}

impl Forwarder {
    /// It connects at the first write.
    pub fn new(host: &Host) -> Forwarder {
        let (own_address, identity) = (host.address.clone(), host.identity.clone());
        Forwarder {
            role: host.current.clone(),
            stop: host.stop.clone(),
            own_address,
            identity,
            own_user: if host.guard.users.is_some() { NODE } else { "" },
            memory: host.memory().clone(),
            current: Mutex::default(),
        }
    }

    /// Waits until the node's role knows the RW, which may be this node.
    pub async fn target(&self, deadline: Instant) -> Result<WriteTarget, ClientError> {
        while !self.stop.is_stopped() {
            match self.role.write_target() {
                Some(target) => return Ok(target),
                None => Forwarder::pause(deadline).await?,
            }
        }
        Err(Error::Stopping.into())
    }

    /// Waits before a write that certainly had no effect is routed again. Fails if too little time is left.
    pub async fn pause(deadline: Instant) -> Result<(), ClientError> {
        // A write that is sent just before its deadline would have an unknown outcome.
        if Instant::now() + 2 * RW_POLL > deadline {
            return Err(ClientError::NoRw { nodes: "this node".into() });
        }
        tokio::time::sleep(RW_POLL).await;
        Ok(())
    }

    /// Sends a write to `target`, or to its successor unless an `epoch` is required. Also returns whether the outcome of a
    /// write to one shard is that of an earlier request.
    pub async fn send(
        &self,
        admitted: &Admitted,
        target: WriteTarget,
        epoch: Option<Epoch>,
        deadline: Instant,
    ) -> Result<(Outcome, bool), ClientError> {
        let unsupported = || ClientError::InvalidArgument("this request cannot be forwarded".into());
        let Operation::Write(write, mode) = admitted.operation() else { return Err(unsupported()) };
        // I4: the gate has bound the id to its user.
        let id = if let Write::Identified(write) = write { Some(write.attempt.id.clone()) } else { None };
        let mut sent = self.begin(target, write.bytes());
        let left = deadline.saturating_duration_since(Instant::now());
        let mut client = sent
            .link
            .client
            .session()
            .for_author(admitted.author())
            .with_id(id)
            .with_commit(*mode)
            .with_deadline(left);
        if let Some(epoch) = epoch {
            client = client.in_epoch(epoch);
        }
        let first = |outcome| (outcome, false);
        let result = match write.plain() {
            Write::Shard(write) => client.write_shard(write).await,
            Write::Commit(commit) => client.commit(commit).await.map(first),
            Write::Retention(change) => {
                client.change_retention(&change.policy, change.is_removal).await.map(first)
            }
            _ => Err(unsupported()),
        };
        sent.end(&result);
        result
    }

    fn begin(&self, target: WriteTarget, bytes: usize) -> InFlight<'_> {
        InFlight { forwarder: self, link: self.link(target), unanswered_bytes: bytes as u64 }
    }

    fn link(&self, target: WriteTarget) -> Arc<Link> {
        let mut current = self.current.lock();
        current.take_if(|link| link.target != target);
        let open = || {
            let address = target.upstream.as_ref().map_or(&self.own_address, |(address, _)| address);
            // A write that is under way when the RW changes learns of the successor from this node.
            let nodes = vec![address.clone(), self.own_address.clone()];
            // From this host, an advertised address can lead to another cluster.
            let client = Client::of_known(nodes, target.cluster_id, self.identity.clone());
            Arc::new(Link { target, client, abandoned: self.memory.reserved_account().charge().into() })
        };
        current.get_or_insert_with(open).clone()
    }
}

/// Charges a write to its link if it is cancelled or gets no response.
struct InFlight<'a> {
    forwarder: &'a Forwarder,
    link: Arc<Link>,
    unanswered_bytes: u64,
}

impl InFlight<'_> {
    fn end<T>(&mut self, result: &Result<T, ClientError>) {
        if !result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Indeterminate) {
            self.unanswered_bytes = 0;
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut abandoned = self.link.abandoned.lock();
        let bytes = abandoned.bytes() + self.unanswered_bytes;
        abandoned.set(bytes);
        if bytes >= ABANDONED_BYTES_MAX {
            self.forwarder.current.lock().take_if(|link| Arc::ptr_eq(link, &self.link));
        }
    }
}
