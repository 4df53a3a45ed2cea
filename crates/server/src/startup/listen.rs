//! Listens for a cluster that still expects its RW at this node's address (F1, F17).
//!
//! Without `peers`, a node whose data directory names no other member has nobody to ask. But the ROs of an existing cluster
//! keep calling here, and a later RW keeps redirecting this member.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use headwater_client::ControlPlane;
use headwater_failover::NodeView;
use headwater_failover::startup::Assumption;
use headwater_node::{Counters, Handled, Host, Operation, Origin, Reply, ServerError, Service, Stop};
use headwater_protocol::Error;
use headwater_protocol::order::Order;
use headwater_protocol::replication::{Refusal, ToRo, ToRw, is_unknown_address, receive, send};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_security::Wire;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::info;

use crate::peers::{Peers, STATUS_TIMEOUT};

/// How often an RO without an epoch lease calls.
const CALL_INTERVAL: Duration = Duration::from_millis(500);
/// Covers several calls. An RO of release db3af3b2 tries its RW and another node in turn, and pauses for up to a second after each.
const LISTENING: Duration = Duration::from_millis(2500);
/// How long an RO that has connected may take to introduce itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a node calls within [`LISTENING`] whose cluster this node must not replace.
pub(crate) fn is_called_by_cluster(
    host: &Host,
    assumption: Assumption,
    entry_bytes_max: usize,
) -> Result<bool, ServerError> {
    info!(
        limit = ?LISTENING,
        "listening for the nodes of an existing cluster before serving alone; with `peers`, there is no such wait"
    );
    let ended = host.role_stop();
    let status = NodeStatus {
        role: Role::Ro,
        name: host.common.name.clone(),
        address: host.address.clone(),
        cluster: host.common.cluster.clone(),
        cluster_id: assumption.cluster_id(),
        version: env!("CARGO_PKG_VERSION").into(),
        ..NodeStatus::default()
    };
    let counters = Arc::default();
    let listener = Arc::new(Listening { assumption, status, counters, called: Stop::default() });
    let timer = {
        let called = listener.called.clone();
        let ended = ended.clone();
        async move {
            tokio::select! {
                () = sleep(LISTENING) => {}
                () = called.stopped() => {}
            }
            ended.stop();
        }
    };
    host.control().spawn(timer);
    host.serve_before_start(listener.clone(), entry_bytes_max, &ended)?;
    Ok(listener.called.is_stopped())
}

/// The caller's side: tells a node that listens at the address of `own`'s last RW about this cluster. The follower's own calls
/// can be seconds apart, while it waits for a node that hangs.
pub(crate) async fn call_previous_rw(peers: &Peers, own: &NodeView, own_address: &str) -> ! {
    let is_known = |rw: &&String| own.cluster_id.is_some() && !rw.is_empty() && !is_unknown_address(rw);
    let Some(rw) = own.upstream.as_ref().filter(is_known) else { pending().await };
    let is_mistaken = |node: NodeView| {
        node.cluster == own.cluster
            && Assumption::of(&node).is_some_and(|assumed| assumed.is_refuted_by(own.into()))
    };
    loop {
        if peers.view(rw, STATUS_TIMEOUT).await.is_ok_and(is_mistaken) {
            // Such a node refuses it, but has then heard of this cluster.
            let _ = peers.command(rw, &Order::Follow { rw: own_address.into() }, STATUS_TIMEOUT).await;
        }
        sleep(CALL_INTERVAL).await;
    }
}

/// False for a node that is still listening. It may yet bootstrap.
pub(crate) fn has_decided(node: &NodeView) -> bool {
    Assumption::of(node).is_none()
}

/// Responds like an empty RO, so that clients wait for an RW.
struct Listening {
    assumption: Assumption,
    status: NodeStatus,
    counters: Arc<Counters>,
    called: Stop,
}

impl Service for Listening {
    fn handle(self: &Arc<Self>, operation: Operation, _: Origin<'_>) -> Handled {
        match operation {
            Operation::Status => {
                return Handled::Now(Reply::Status(self.status.to_json().unwrap_or_default().into()));
            }
            // Their senders have compared the cluster id in the status with their own. An RW sends its member list unchecked.
            Operation::Command(json)
                if let Ok(Order::Pledge(_) | Order::Follow { .. }) = serde_json::from_slice(&json) =>
            {
                self.called.stop();
            }
            Operation::Write(..) => return Error::NotWritable { rw: String::new() }.into(),
            _ => {}
        }
        Error::Stopping.into()
    }

    fn attach(self: &Arc<Self>, mut stream: Wire) {
        let listening = self.clone();
        spawn_blocking(move || {
            if stream.socket().set_read_timeout(Some(HELLO_TIMEOUT)).is_ok()
                && let Ok(ToRw::Hello(hello)) = receive(&mut stream)
                && hello.cluster == listening.status.cluster
                && listening.assumption.is_refuted_by((&hello).into())
            {
                listening.called.stop();
            }
            let message = "it is still starting".into();
            // It fails only if the peer has left.
            let _ = send(&mut stream, &ToRo::Refused { refusal: Refusal::NotRw, message, rw: String::new() });
        });
    }

    fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }
}
