use etcd_client::{Client, WatchOptions};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;
use tracing::warn;

use crate::etcd::{Etcd, Task};
use crate::{Coordinator, Error, Holder};

impl Coordinator {
    /// An endless stream of the lease's holder: the current one, then each change.
    ///
    /// - `None` means that etcd's members agree that the key is vacant. An unreachable etcd yields no item.
    /// - Consecutive items differ. A short-lived value may be skipped, but a lasting one never is.
    /// - A change that a stalled watch misses is detected within a third of the TTL.
    pub fn watch(&self) -> BoxStream<'static, Option<Holder>> {
        let (sender, seen) = watch::channel(None);
        let task = Task(tokio::spawn(follow(self.clone(), sender)));
        let next = |(mut seen, task, last): (watch::Receiver<Option<Seen>>, Task, Option<Seen>)| async move {
            loop {
                seen.changed().await.ok()?;
                let now = seen.borrow_and_update().clone();
                if let Some(holder) = now.clone()
                    && now != last
                {
                    return Some((holder, (seen, task, now)));
                }
            }
        };
        stream::unfold((seen, task, None), next).boxed()
    }
}

/// The holder, if any.
type Seen = Option<Holder>;

/// etcd's watch only triggers a linearizable read, so nothing depends on events that were missed or compacted.
async fn follow(coordinator: Coordinator, sender: watch::Sender<Option<Seen>>) {
    let mut backoff = coordinator.etcd.backoff();
    let mut affiliation = coordinator.affiliation.subscribe();
    let mut malformed = false;
    loop {
        let read = coordinator.snapshot().await.and_then(|keys| Ok((keys.holder()?, keys.revision)));
        let changed = match read {
            Ok((seen, revision)) => {
                malformed = false;
                sender.send_if_modified(|last| {
                    let changed = last.as_ref() != Some(&seen);
                    *last = Some(seen);
                    changed
                });
                tokio::select! {
                    changed = next_change(&coordinator.etcd, &coordinator.prefix, revision) => changed,
                    _ = affiliation.changed() => Ok(true),
                }
            }
            Err(error) => Err(error),
        };
        match changed {
            Ok(true) => {
                backoff.reset();
                continue;
            }
            Err(error @ Error::Malformed { .. }) if !std::mem::replace(&mut malformed, true) => {
                warn!(%error, "cannot read the etcd leader key");
            }
            // The endpoint logs that it is unavailable.
            Ok(false) | Err(_) => {}
        }
        tokio::time::sleep(backoff.delay()).await;
    }
}

/// Returns after a change since `revision`, or when the next periodic read is due. False if the watch broke.
async fn next_change(etcd: &Etcd, prefix: &str, revision: i64) -> Result<bool, Error> {
    let ask = |client: Client| async move {
        let options = WatchOptions::new().with_prefix().with_start_revision(revision + 1);
        client.watch_client().watch(prefix, Some(options)).await
    };
    let mut watch = etcd.call(ask).await?;
    let change = async {
        while let Ok(Some(message)) = watch.message().await {
            if message.canceled() {
                return false;
            }
            if !message.events().is_empty() {
                return true;
            }
        }
        false
    };
    Ok(tokio::time::timeout(etcd.refresh(), change).await.unwrap_or(true))
}
