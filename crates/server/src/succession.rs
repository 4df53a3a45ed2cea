//! Whether an RW that starts again has been succeeded meanwhile.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{ClientError, Connection};
use headwater_protocol::replication::Member;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Epoch, EpochStart};
use headwater_security::Identity;
use headwater_wal::LogIdentity;
use tokio::time::sleep;
use tracing::info;
use uuid::Uuid;

/// How long a member may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// How old an answer should be: a node that another promotes takes longer to reign.
const FRESH: Duration = Duration::from_millis(200);

/// How often members are asked again.
const LOOK: Duration = Duration::from_millis(50);

/// Whether a member knows of an epoch after the last in `log`, has pledged itself to one, or reigns in that one: then another node reigns, or is
/// about to. `node` is this one.
///
/// One that is silent may be about to reign, for as long as somebody may read strongly under the epoch in `log`, and is asked until then. Not for longer:
/// an RW whose ROs are all down must be able to start.
pub(crate) async fn has_successor(
    identity: &Identity,
    members: impl Iterator<Item = &Member>,
    node: Uuid,
    log: &LogIdentity,
) -> bool {
    let epoch = log.history.epoch();
    let silent_max = log.history.current().map_or(Duration::ZERO, EpochStart::outlives_rw) + FRESH;
    let mut members: Vec<_> = members.collect();
    let began = Instant::now();
    let mut is_last = false;
    loop {
        let asked = Instant::now();
        let answers = join_all(members.iter().map(async |member| {
            let status = status(identity, member).await.ok()?;
            // Its address may be another cluster's by now, or one by which this node is reached itself.
            let is_other = status.node != node && status.cluster_id == Some(log.cluster_id);
            Some((*member, if is_other { latest(&status) } else { Epoch::NONE }))
        }));
        let answers: Vec<_> = answers.await.into_iter().flatten().collect();
        if let Some((member, latest)) = answers.iter().find(|(_, latest)| *latest > epoch) {
            info!(member = member.name, %latest, ours = %epoch, "the cluster has gone on without this node: it is an RO now");
            return true;
        }
        let is_fresh = asked.elapsed() < FRESH;
        let is_over = asked - began >= silent_max;
        if is_last || is_fresh && (is_over || answers.len() == members.len()) {
            return false;
        }
        if is_over {
            // Some are silent or far away, and what the others said meanwhile may not be so any more.
            members = answers.into_iter().map(|(member, _)| member).collect();
            is_last = true;
        }
        sleep(LOOK).await;
    }
}

async fn status(identity: &Identity, member: &Member) -> Result<NodeStatus, ClientError> {
    Connection::open_as(identity, &member.address, ANSWER_MAX).await?.status(ANSWER_MAX).await
}

fn latest(status: &NodeStatus) -> Epoch {
    let reigns = if status.role == Role::Rw { status.epoch.next() } else { status.epoch };
    reigns.max(status.pledged)
}
