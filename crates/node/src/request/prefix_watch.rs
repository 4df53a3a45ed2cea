//! Streams the states of the shards with a prefix: first all of them, then those that change.

use std::sync::Arc;

use futures_util::future::select_all;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::limits::HEADS_BYTES_MAX;
use headwater_protocol::{Error, Lsn, ShardName};
use headwater_shard_log::query::page;
use headwater_shard_log::{AsyncLog, LogView, PrefixWatch, ShardLog, Whole};

use crate::memory::Account;
use crate::pace::unblock_detached;
use crate::request::read::{SHORT_SHARDS, loading};
use crate::request::view::{Wakeup, woken};
use crate::{Prefix, Reply, next_slice};

/// Prefix watches and feeds per node. Each part of a [`Prefix`] counts as one.
const WATCHES_MAX: usize = 1024;
/// The largest head that is sent with its data, which saves the client a scan.
const HEAD_BYTES_MAX: usize = 4 << 10;
/// The limit on the head data in one reply.
const DATA_BYTES_MAX: u64 = 1 << 20;
/// The most shards in one reply while listing the prefix, and while sending changes. The second is higher because a
/// client reaches a consistent point only when one reply takes all waiting changes.
const LISTED_MAX: u64 = 1000;
const CHANGES_MAX: u64 = 10_000;
/// The memory that a shard with the longest name takes in a session's output.
const SHARD_BYTES_MAX: u64 = 2304;

/// Invariant: each shard with the prefix was sent in its current state, or is noted in `changes`, or is still
/// ahead of `listing`.
struct States {
    log: AsyncLog,
    account: Account,
    prefix: Prefix,
    with_meta: bool,
    /// One subscription per part of the prefix.
    changes: Vec<PrefixWatch>,
    /// While the whole prefix is being listed: the last name sent, or an empty string.
    listing: Option<String>,
    /// No deletion up to this LSN remains to be sent.
    sent: Option<Lsn>,
    /// The checkpoints loaded by the last reply. Their notes are not in the order of their LSNs.
    loads: u64,
    wakeup: Wakeup,
}

impl States {
    fn waiting(&self) -> u64 {
        self.changes.iter().map(PrefixWatch::waiting).fold(0, u64::saturating_add)
    }

    /// About the number of shards to send. A long commit would lock the subscriptions.
    fn backlog(&self, _: LogView<'_, Whole>) -> u64 {
        if self.listing.is_some() { LISTED_MAX } else { self.waiting() }
    }

    /// Like [`PrefixWatch::take`], over all parts; `None` if one has overflowed, so that the prefix must be listed
    /// again. It still takes from the remaining parts, so that their overflows cause no second listing.
    fn take_changes(&self, limit: usize) -> Option<Vec<ShardName>> {
        let mut names = self.changes[0].take(limit);
        for part in &self.changes[1..] {
            let taken = part.take(limit - names.as_ref().map_or(0, Vec::len));
            match (&mut names, taken) {
                (Some(names), Some(taken)) => names.extend(taken),
                _ => names = None,
            }
        }
        names
    }

    /// T7. The client then starts again, and compares the whole prefix with what it has.
    fn has_missed_deletion(&mut self, now: Lsn) -> bool {
        let sent = *self.sent.get_or_insert(now);
        let is_loaded = std::mem::replace(&mut self.loads, self.log.loads()) != self.loads;
        self.prefix.parts().iter().zip(&self.changes).any(|(part, changes)| {
            let deletion = self.log.expired(part).deletion.lsn();
            deletion > sent && (self.listing.is_some() || is_loaded || deletion >= changes.first_lsn())
        })
    }

    /// The next reply, of up to `limit` shards. `position` must have been applied before the call.
    fn next(&mut self, view: LogView<'_, Whole>, position: Lsn, limit: u64) -> Reply {
        // When memory is short, the replies get smaller.
        let memory = self.account.room() / 2;
        let count = (memory / SHARD_BYTES_MAX).clamp(1, limit);
        let snapshot = view.snapshot();
        if self.has_missed_deletion(snapshot.lsn()) {
            return Error::ReplicaBehind {
                applied: position,
                why: "tombstones expired before the watch received them".into(),
            }
            .into();
        }
        // A view could never fetch a large head that keeps changing, so it gets the data of all changes.
        let (head_max, data_max) = match self.wakeup.is_some() && self.listing.is_none() {
            true => (HEADS_BYTES_MAX, HEADS_BYTES_MAX as u64),
            false => (HEAD_BYTES_MAX, DATA_BYTES_MAX),
        };
        let names: Vec<ShardName> = match &self.listing {
            Some(after) => {
                let names = |part: &str, limit| snapshot.names(part, Some(after), limit, true);
                let (names, more) = page(self.prefix.parts(), count.min(LISTED_MAX) as u32, names);
                self.listing = names.last().filter(|_| more).map(ShardName::to_string);
                names
            }
            None => self.take_changes(count as usize).unwrap_or_else(|| {
                self.listing = Some(String::new());
                Vec::new()
            }),
        };
        let mut room = (memory / 4).min(data_max) as usize;
        let mut wants_data = |bytes: usize| {
            let fits = bytes <= head_max.min(room);
            room -= if fits { bytes } else { 0 };
            fits
        };
        let shards: Vec<_> = names.iter().filter_map(|name| snapshot.info(name, &mut wants_data)).collect();
        let metas = shards.iter().map(|shard| snapshot.head_meta(&shard.name));
        let metas = if self.with_meta { metas.collect() } else { Vec::new() };
        // Computed while `snapshot` pauses applying, so a reply without `more` never ends within a commit.
        let more = self.listing.is_some() || self.waiting() > 0;
        self.sent = self.sent.max((!more).then(|| snapshot.lsn()));
        Reply::Changed { shards, more, lsn: snapshot.lsn().max(position) }.with_meta(metas)
    }
}

/// Subscribes to each part of `prefix`.
pub(crate) fn subscribe(
    log: &AsyncLog,
    prefix: &Prefix,
    account: &Account,
) -> Result<Vec<PrefixWatch>, Error> {
    if log.prefix_watches() + prefix.parts().len() > WATCHES_MAX {
        return Err(Error::Overloaded(format!(
            "this node already serves {WATCHES_MAX} prefix watches and feeds"
        )));
    }
    let subscribe = |part: &String| {
        let mut charge = account.charge();
        log.watch_prefix_within(part, move |bytes| {
            charge.set(bytes.min(charge.bytes()));
            charge.raise_to(bytes).is_ok()
        })
    };
    Ok(prefix.parts().iter().map(subscribe).collect())
}

/// Returns once one of the subscriptions has a change waiting.
pub(crate) async fn changed(subscriptions: &[PrefixWatch]) {
    match subscriptions {
        [one] => one.changed().await,
        several => select_all(several.iter().map(|part| Box::pin(part.changed()))).await.0,
    }
}

/// The replies to an [`Operation::WatchPrefix`](crate::Operation::WatchPrefix).
///
/// `position` returns the LSN up to which `log` has every record, or `None` while its shards are at different
/// LSNs. The stream then ends with an error.
pub fn stream_changes(
    log: Arc<ShardLog>,
    prefix: Prefix,
    with_meta: bool,
    position: impl Fn() -> Option<Lsn> + Send + 'static,
    account: &Account,
) -> BoxStream<'static, Reply> {
    open(log.into(), prefix, with_meta, position, account, None)
}

pub(super) fn open(
    log: AsyncLog,
    prefix: Prefix,
    with_meta: bool,
    position: impl Fn() -> Option<Lsn> + Send + 'static,
    account: &Account,
    wakeup: Wakeup,
) -> BoxStream<'static, Reply> {
    let changes = match subscribe(&log, &prefix, account) {
        Ok(changes) => changes,
        Err(error) => return stream::iter([error.into()]).boxed(),
    };
    let states = States {
        changes,
        log,
        account: account.clone(),
        prefix,
        with_meta,
        listing: Some(String::new()),
        sent: None,
        loads: 0,
        wakeup,
    };
    stream::unfold(Some((states, position)), |state| async move {
        let (mut states, position) = state?;
        if states.listing.is_none() {
            tokio::select! {
                biased;
                Some(()) = woken(&states.wakeup) => {}
                () = changed(&states.changes) => {}
            }
        }
        let (account, log) = (states.account.clone(), states.log.clone());
        let waiting = states.backlog(log.view(Whole).await);
        let step = move |view: LogView<'_, Whole>, limit| {
            let loads = states.log.loads();
            match position().map(|position| states.next(view, position, limit)) {
                Some(error @ Reply::Error(_)) => (error, None),
                Some(reply) if states.log.loads() == loads => (reply, Some((states, position))),
                _ => (loading(Lsn::ZERO).into(), None),
            }
        };
        if waiting > LISTED_MAX {
            let _exclusive = account.exclusive().await;
            return unblock_detached(move || step(log.blocking_view(), CHANGES_MAX)).await;
        }
        if waiting > SHORT_SHARDS.into() {
            next_slice().await;
        }
        let view = log.view(Whole).await;
        Some(step(view, LISTED_MAX))
    })
    .boxed()
}

#[cfg(test)]
mod expiry_tests;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use headwater_protocol::Seqno;
    use headwater_security::{Role, User};
    use headwater_shard_log::{Step, StepKind};

    use super::*;

    fn create(log: &ShardLog, shards: std::ops::Range<u32>, lsn: u64) {
        let name = |n| ShardName::new(&format!("p/{n}")).unwrap();
        let steps = shards.map(|n| Step::adding(StepKind::Append, name(n), Seqno::ZERO, Bytes::new()));
        log.record(Lsn::new(lsn), None).commit(steps.collect()).unwrap();
    }

    fn start(log: &Arc<ShardLog>, account: &Account) -> BoxStream<'static, Reply> {
        stream_changes(log.clone(), "p/".into(), false, || Some(Lsn::ZERO), account)
    }

    /// The number of shards in each reply, up to the first without `more`.
    async fn sizes(watch: &mut BoxStream<'static, Reply>) -> Vec<usize> {
        let mut sizes = Vec::new();
        loop {
            let Some(Reply::Changed { shards, more, .. }) = watch.next().await else { panic!("it ended") };
            sizes.push(shards.len());
            if !more {
                return sizes;
            }
        }
    }

    #[tokio::test]
    async fn a_reply_without_more_never_splits_a_commit() {
        let log = Arc::new(ShardLog::new());
        create(&log, 0..1001, 8);
        let mut watch = start(&log, &Account::unbounded());
        assert_eq!(sizes(&mut watch).await, [1000, 1]);
        create(&log, 20_000..30_002, 16);
        assert_eq!(sizes(&mut watch).await, [10_000, 2]);
    }

    #[tokio::test]
    async fn watches_are_bounded_and_idle_ones_do_not_make_another_list_again() {
        let (log, account) = (Arc::new(ShardLog::new()), Account::unbounded());
        create(&log, 0..10, 8);
        let mut watch = start(&log, &account);
        assert_eq!(sizes(&mut watch).await, [10]);
        let others: Vec<_> = (1..WATCHES_MAX).map(|_| log.watch_prefix("q/")).collect();
        let refused = start(&log, &account).next().await.unwrap();
        assert!(matches!(refused, Reply::Error(Error::Overloaded(_))), "{refused:?}");
        create(&log, 10..2000, 16);
        assert_eq!(sizes(&mut watch).await, [1990]);
        drop(others);
        assert_eq!(sizes(&mut start(&log, &account)).await, [1000, 1000]);
    }

    #[tokio::test]
    async fn a_watch_without_memory_for_its_changes_lists_again_in_small_replies() {
        let plan = crate::memory::Plan { buffers: 256 << 10, ..Default::default() };
        let (log, memory) = (Arc::new(ShardLog::new()), crate::memory::Memory::new(plan));
        let mut watch = start(&log, &memory.account().unwrap());
        assert_eq!(sizes(&mut watch).await, [0]);
        let idle = memory.client_bytes();
        create(&log, 0..5000, 8);
        assert_eq!(memory.client_bytes(), idle);
        let sizes = sizes(&mut watch).await;
        assert_eq!((sizes[0], sizes.iter().sum()), (0, 5000));
        assert!(sizes.iter().all(|size| *size < 100), "{sizes:?}");
    }

    #[tokio::test]
    async fn r7_it_ends_while_a_checkpoint_is_inconsistent() {
        let mut watch = stream_changes(Arc::default(), "".into(), false, || None, &Account::unbounded());
        let ended = watch.next().await.unwrap();
        assert!(matches!(ended, Reply::Error(Error::ReplicaBehind { .. })), "{ended:?}");
    }

    #[tokio::test]
    async fn several_parts_share_the_reply_limit_and_list_again_if_one_overflows() {
        let user = User::new(Role::Reader, "", "s").with_prefixes(&["p/1".into(), "p/2".into()]).unwrap();
        let (log, mut prefix) = (Arc::new(ShardLog::new()), Prefix::from("p/"));
        prefix.narrow(&user.principal("ann")).unwrap();
        let memory =
            crate::memory::Memory::new(crate::memory::Plan { buffers: 256 << 10, ..Default::default() });
        let [mut large, mut small] = [Account::unbounded(), memory.account().unwrap()]
            .map(|account| stream_changes(log.clone(), prefix.clone(), false, || Some(Lsn::ZERO), &account));
        assert_eq!([sizes(&mut large).await, sizes(&mut small).await], [[0], [0]]);
        create(&log, 19_998..30_005, 8);
        assert_eq!(sizes(&mut large).await, [10_000, 2]);
        let sizes = sizes(&mut small).await;
        assert_eq!((sizes[0], sizes.iter().sum()), (0, 10_002));
    }
}
