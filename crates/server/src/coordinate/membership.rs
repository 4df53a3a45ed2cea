//! Evidence of whether a holder that recorded no cluster id belongs to this node's cluster.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use headwater_coordination::Membership;
use headwater_wal::DataDir;
use uuid::Uuid;

pub(super) struct KnownMembers {
    pub(super) dir: Option<Arc<DataDir>>,
}

impl Membership for KnownMembers {
    /// Reads the list from the data directory, where it is current in every role and between roles.
    fn lists(&self, node: Uuid) -> BoxFuture<'_, Option<bool>> {
        let dir = self.dir.clone();
        let lists = move || match dir.map(|dir| (dir.node(), dir.members())) {
            Some((own, _)) if own == node => Some(true),
            // A restored directory has no list until its node has been the RW.
            Some((_, Ok(list))) if list.nodes.is_empty() => None,
            Some((_, Ok(list))) => Some(list.nodes.iter().any(|member| member.node == node)),
            Some((_, Err(_))) | None => Some(false),
        };
        async { tokio::task::spawn_blocking(lists).await.unwrap_or(Some(false)) }.boxed()
    }
}
