//! Finds the deletions under other prefixes that a quiet feed's position must pass (O6).
//!
//! A node cannot tell whose tombstone has expired (T7), so a position that stayed behind such a deletion would get a gap.

use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::Lsn;
use headwater_protocol::retention::RetentionPolicy;
use headwater_shard_log::{AsyncLog, ShardLog, Whole};
use tokio::time::sleep;

use crate::Prefix;
use crate::reserved::policies::Policies;

/// How long a deletion has been applied before an open feed passes it. A failover is then unlikely to lose it, and a
/// feed wakes no more often than this.
const DELAY: Duration = Duration::from_secs(1);

struct Deletions {
    log: AsyncLog,
    prefix: Prefix,
    /// The LSN of the policies, and whether they let tombstones expire in a scope that overlaps the prefix.
    policies: (Lsn, bool),
    last: Lsn,
}

impl Deletions {
    fn can_expire(&mut self, log: &ShardLog) -> bool {
        let parts = self.prefix.parts();
        if let Some((json, version)) = Policies::stored(log).filter(|(_, lsn)| *lsn != self.policies.0) {
            let overlaps = |policy: &RetentionPolicy| {
                policy.tombstone_age_ms.is_some()
                    && parts
                        .iter()
                        .any(|part| part.starts_with(&policy.prefix) || policy.prefix.starts_with(part))
            };
            // Policies of a later release may let anything expire.
            let can_expire =
                Policies::decode(&json).map_or(true, |policies| policies.all().iter().any(overlaps));
            self.policies = (version, can_expire);
        }
        self.policies.1 || parts.iter().any(|part| log.expired(part).lsn > Lsn::ZERO)
    }

    async fn next(&mut self) -> Lsn {
        loop {
            self.last = self.log.deletion_after(self.last).await;
            sleep(DELAY).await;
            let log = self.log.clone();
            if self.can_expire(&*log.view(Whole).await) {
                return self.last;
            }
        }
    }
}

/// The LSN that a feed should pass by the time it has caught up, because its consumer may then close it, and the later ones.
pub(super) async fn to_pass(log: AsyncLog, prefix: Prefix) -> (Lsn, BoxStream<'static, Lsn>) {
    let view = log.view(Whole).await;
    let last = view.deleted();
    let mut deletions = Deletions { log: log.clone(), prefix, policies: Default::default(), last };
    let first = if deletions.can_expire(&view) { last } else { Lsn::ZERO };
    let later =
        stream::unfold(deletions, |mut deletions| async { Some((deletions.next().await, deletions)) });
    (first, later.boxed())
}
