//! Listens for a cluster that still expects its RW at this node's address (F1).
//!
//! Without `peers`, an `rw-node` with an empty data directory has nobody to ask. But the ROs of an existing cluster keep
//! calling here, and a later RW keeps redirecting this member.

use std::sync::Arc;
use std::time::Duration;

use headwater_failover::NodeView;
use headwater_node::{Counters, Handled, Host, Operation, Origin, Reply, ServerError, Service, Stop};
use headwater_protocol::Error;
use headwater_protocol::order::Order;
use headwater_protocol::replication::{Refusal, ToRo, ToRw, receive, send};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_security::Wire;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::info;

/// An RO calls twice a second. One of release db3af3b2 tries its RW and another node in turn, and pauses for up to a second after each.
const LISTENING: Duration = Duration::from_millis(2500);
/// How long an RO that has connected may take to introduce itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a node of an existing cluster calls within [`LISTENING`].
pub(crate) fn is_called_by_cluster(host: &Host, entry_bytes_max: usize) -> Result<bool, ServerError> {
    info!(
        limit = ?LISTENING,
        "listening for the nodes of an existing cluster before bootstrapping; with `peers`, there is no such wait"
    );
    let ended = host.role_stop();
    let status = NodeStatus {
        role: Role::Ro,
        name: host.common.name.clone(),
        address: host.address.clone(),
        cluster: host.common.cluster.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        ..NodeStatus::default()
    };
    let counters = Arc::default();
    let listener = Arc::new(Listening { status, counters, called: Stop::default() });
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

/// False for a node that is still listening. It reports no id, and may yet bootstrap.
pub(crate) fn has_decided(node: &NodeView) -> bool {
    !node.id.is_nil()
}

/// Responds like an empty RO, so that clients wait for an RW.
struct Listening {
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
            // Only a cluster's nodes or a promotion send these, and only to a member's address.
            Operation::Command(json)
                if let Ok(Order::Pledge(_) | Order::Follow { .. } | Order::Members(_)) =
                    serde_json::from_slice(&json) =>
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
                && hello.cluster_id.is_some()
                && hello.cluster == listening.status.cluster
                && !hello.is_embedded()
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
