//! The etcd leader lease: withholds responses that only the RW may give once the lease is lost (E3).

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use headwater_node::Answer;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Error, Lsn};

/// The etcd leader lease, as the RW checks it.
pub struct Mandate {
    /// Checked before each response that only the RW may give.
    pub holds: Holds,
    /// Completes when the lease is lost.
    pub lost: BoxFuture<'static, ()>,
}

/// Returns whether the etcd leader lease is valid now, so that no other node can be the RW.
pub type Holds = Arc<dyn Fn() -> bool + Send + Sync>;

/// Passes an answer on if nobody can have succeeded this node when it was ready: asked then, and not before. Whoever is held up after that
/// answers what was true at some moment between the request and its answer.
pub(crate) fn guarded(holds: &Holds, answer: Answer, visible: impl Fn() -> Lsn + Send + 'static) -> Answer {
    match answer {
        Answer::Now(response) => Answer::Now(if holds() { response } else { withheld(response, visible()) }),
        Answer::Later(later) => {
            let holds = holds.clone();
            let guarded = async move {
                let response = later.await;
                if holds() { response } else { withheld(response, visible()) }
            };
            Answer::Later(guarded.boxed())
        }
        other => other,
    }
}

/// Whether a read of that consistency rests on this node's being the RW.
pub(crate) fn needs_leader_lease(consistency: Consistency) -> bool {
    matches!(consistency, Consistency::Strong | Consistency::Bounded(_))
}

/// What is said instead of an answer.
fn withheld(response: Response, visible: Lsn) -> Response {
    Response::Error(match response {
        // It is in this log; whether the next RW has it nobody here knows.
        Response::Committed { lsn, .. } | Response::Truncated { lsn, .. } => Error::Unknown(format!(
            "the write is in the log at LSN {lsn}, but this node lost its etcd leader lease"
        )),
        Response::Head { .. } | Response::Scan { .. } | Response::Shards { .. } => {
            Error::ReplicaBehind { applied: visible, why: "it lost its etcd leader lease".into() }
        }
        Response::Error(error @ (Error::Unknown(_) | Error::ReplicaBehind { .. })) => error,
        _ => Error::NotWritable { rw: String::new() },
    })
}
