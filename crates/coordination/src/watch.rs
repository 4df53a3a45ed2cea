use std::sync::Arc;

use etcd_client::{Client, WatchOptions};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;
use tracing::warn;

use crate::etcd::{Etcd, Task};
use crate::record::from_kv;
use crate::{Coordinator, Error, Holder};

impl Coordinator {
    /// An endless stream of the lease's holder: the current one, then each change.
    ///
    /// - `None` means that etcd's members agree that the key is vacant. An unreachable etcd yields no item.
    /// - Consecutive items differ. A short-lived value may be skipped, but a lasting one never is.
    /// - A change that a stalled watch misses is detected within a third of the TTL.
    pub fn watch(&self) -> BoxStream<'static, Option<Holder>> {
        let (sender, seen) = watch::channel(None);
        let task = Task(tokio::spawn(follow(self.etcd.clone(), self.keys.rw.clone(), sender)));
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

/// Who reigns, if anybody.
type Seen = Option<Holder>;

/// etcd's own watch only rings the bell. What is said is always read, and so agreed on by its members: nothing depends on which
/// events were missed while the connection was gone, or compacted away since.
async fn follow(etcd: Arc<Etcd>, key: String, sender: watch::Sender<Option<Seen>>) {
    let mut backoff = etcd.backoff();
    let mut malformed = false;
    loop {
        let looked = look(&etcd, &key).await;
        let rang = match looked {
            Ok((seen, revision)) => {
                malformed = false;
                sender.send_if_modified(|last| {
                    let changed = last.as_ref() != Some(&seen);
                    *last = Some(seen);
                    changed
                });
                ring(&etcd, &key, revision).await
            }
            Err(error) => Err(error),
        };
        match rang {
            Ok(true) => {
                backoff.reset();
                continue;
            }
            Err(error @ Error::Malformed { .. }) if !std::mem::replace(&mut malformed, true) => {
                warn!(%error, "cannot read the etcd leader key");
            }
            // That etcd does not answer is said where it is asked.
            Ok(false) | Err(_) => {}
        }
        tokio::time::sleep(backoff.delay()).await;
    }
}

/// Who reigns, as of which revision of etcd.
async fn look(etcd: &Etcd, key: &str) -> Result<(Seen, i64), Error> {
    let mut answer =
        etcd.call(|client: Client| async move { client.kv_client().get(key, None).await }).await?;
    let revision = answer.header().map_or(0, |header| header.revision());
    Ok((answer.take_kvs().pop().as_ref().map(from_kv).transpose()?, revision))
}

/// Returns when there was a change after `revision`, or when it is time to look anyhow; false where the watch broke.
async fn ring(etcd: &Etcd, key: &str, revision: i64) -> Result<bool, Error> {
    let ask = |client: Client| async move {
        let options = WatchOptions::new().with_start_revision(revision + 1);
        client.watch_client().watch(key, Some(options)).await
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
