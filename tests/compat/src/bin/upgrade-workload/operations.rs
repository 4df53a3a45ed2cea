//! Calls each documented data operation under a new prefix, and checks its result.

use std::time::Duration;

use headwater_client::{
    Bytes, Cas, ChangeKind, Client, Commit, CommitMode, Consistency, Entry, ErrorKind, Feed, FeedBatch,
    FeedChange, FeedPosition, FeedStart, Outcome, PrefixCursor, PrefixEvent, RetentionPolicy, Scan, Seqno,
    ShardName, SnapshotReader, StateError, ViewState, Watch, WithMeta,
};
use headwater_embedded::{Replica, ReplicaOptions};

use crate::{DEADLINE, Fallible, administration, options};

const STRONG: Consistency = Consistency::Strong;

pub(crate) async fn run(client: &Client, nodes: &[String], name: &str) -> Fallible {
    let prefix = |part: &str| format!("{name}/{part}/");
    one_shard(client, &prefix("one")).await?;
    several_shards(client, &prefix("several")).await?;
    repeated_writes(client, &prefix("repeated")).await?;
    streams(client, &prefix("streams")).await?;
    retention(client, &prefix("retention")).await?;
    watches_with_meta(client, &prefix("meta")).await?;
    view(client, &prefix("view")).await?;
    embedded(client, nodes, &prefix("embedded")).await?;
    administration::inspect(client).await
}

fn shard(prefix: &str, name: &str) -> Fallible<ShardName> {
    Ok(ShardName::new(&format!("{prefix}{name}"))?)
}

fn entry(seqno: u64, data: &'static str) -> Fallible<Entry> {
    Ok(Entry { seqno: Seqno::new(seqno)?, data: data.into() })
}

async fn one_shard(client: &Client, prefix: &str) -> Fallible {
    let log = shard(prefix, "log")?;
    let written = [entry(5, "begun")?, entry(6, "set")?, entry(7, "traced")?, entry(8, "appended")?];
    let [first, second, third, last] = written.each_ref().map(|entry| entry.seqno);
    assert_eq!(client.head(&log, STRONG).await?.entry, None);
    client.begin(&log, first, "begun".into()).await?;
    let flushed = client.with_commit(CommitMode::Flushed(1));
    let set = flushed.compare_and_set(&log, Some(first), "set".into()).await?;
    assert!(matches!(set, Cas::Committed(seqno, _) if seqno == second), "{set:?}");
    assert_eq!(client.append_traced(&log, "traced".into(), |_| {}).await?.0, third);
    let (_, lsn) = client.append(&log, "appended".into()).await?;
    let conflict = client.compare_and_set(&log, None, "conflict".into()).await?;
    assert!(matches!(conflict, Cas::Mismatch { head, .. } if head == Some(last)), "{conflict:?}");

    for level in [STRONG, Consistency::AtLeast(lsn), Consistency::Bounded(DEADLINE), Consistency::Eventual] {
        let session = client.session();
        session.observe(client.position());
        let head = session.head(&log, level).await?;
        assert!(head.entry.as_ref() == written.last() && head.reflects.lsn >= lsn, "{head:?}");
    }
    let page = client.scan(&log, first, 3, STRONG).await?;
    assert!(page.entries == written[..3] && page.more, "{page:?}");
    assert_eq!(client.tail(&log, 2, STRONG).await?.entries, written[2..]);
    assert_eq!(client.head_with_meta(&log, STRONG).await?.meta().map(|meta| meta.lsn), Some(lsn));
    let scan: WithMeta<Scan> = client.scan_with_meta(&log, last, 1, STRONG).await?;
    let metas = scan.entries().filter_map(|(_, meta)| meta);
    assert_eq!(Vec::from_iter(metas.map(|meta| (meta.lsn, meta.step, meta.time_ms > 0))), [(lsn, 0, true)]);

    assert_eq!(client.truncate(&log, last).await?.removed, 3);
    let error = client.truncate(&log, Seqno::MAX).await.expect_err("the cut is above the head");
    assert_eq!(error.code(), "cut-above-head");
    assert!(error.kind() == ErrorKind::Determinate && !error.is_transient(), "{error}");

    assert_eq!(client.delete(&log).await?.removed, 1);
    let error = client.append(&log, "late".into()).await.expect_err("the shard is deleted");
    assert_eq!(error.code(), "invalid-argument");
    assert!(error.kind() == ErrorKind::Determinate && !error.is_transient(), "{error}");
    assert_eq!(client.recreate(&log, "recreated".into()).await?.0.get(), 9);
    client.delete(&log).await?;
    assert_eq!(client.put(&log, "put".into()).await?.0.get(), 10);
    Ok(())
}

async fn several_shards(client: &Client, prefix: &str) -> Fallible {
    let names = [shard(prefix, "a")?, shard(prefix, "b")?];
    let [a, b] = &names;
    let create = Commit::new().if_head(a, None).append(a, "one").append(b, "two").append(b, "three");
    let Outcome::Committed { lsn, .. } = client.commit(&create).await? else {
        return Err("the commit of new shards conflicts".into());
    };
    assert!(matches!(client.commit(&create).await?, Outcome::Conflict { condition: 0, .. }));

    let heads = client.heads(&names, STRONG).await?;
    let data = heads.shards.into_iter().flatten().filter_map(|info| info.head_data);
    assert_eq!(Vec::from_iter(data), ["one", "three"]);
    let heads = client.heads_with_meta(&names, STRONG).await?;
    assert_eq!(Vec::from_iter(heads.shards().filter_map(|(_, meta)| Some(meta?.step))), [0, 2]);
    let bounds = client.bounds(&names, STRONG).await?.shards.into_iter().flatten();
    assert_eq!(Vec::from_iter(bounds.map(|info| (info.lo.get(), info.head.get()))), [(0, 0), (0, 1)]);
    assert_eq!(client.shards(prefix, "", 10, STRONG).await?.names, names);
    let list = client.list(prefix, a.as_str(), 10, STRONG).await?;
    assert_eq!(Vec::from_iter(list.shards.iter().map(|info| (&info.name, info.data_bytes))), [(b, 8)]);
    let (reader, snapshot) = SnapshotReader::open(client, prefix).await?;
    assert!(snapshot.shards.keys().eq(&names), "{snapshot:?}");
    assert_eq!(reader.scan(a, Seqno::ZERO, Seqno::ZERO).await?, [entry(0, "one")?]);

    let guarded = Commit::new().if_version(a, lsn).if_prefix_unchanged(prefix, lsn);
    let guarded = guarded.truncate(b, Seqno::new(1)?).delete(a);
    assert!(matches!(client.commit(&guarded).await?, Outcome::Committed { .. }));
    assert!(matches!(client.commit(&guarded).await?, Outcome::Conflict { .. }));
    Ok(())
}

async fn repeated_writes(client: &Client, prefix: &str) -> Fallible {
    let log = shard(prefix, "log")?;
    let first = client.with_request_id(prefix).append(&log, "once".into()).await?;
    assert_eq!(client.with_request_id(prefix).append(&log, "once".into()).await?, first);
    let reused = client.with_request_id(prefix).append(&log, "other".into()).await;
    assert!(reused.as_ref().is_err_and(|error| error.reason() == Some("request-id-reused")), "{reused:?}");

    let producer = shard(prefix, "producer")?;
    for repeated in [false, true] {
        let appended = client.append_once(&producer, 0, &log, "produced".into()).await?;
        assert_eq!((appended.seqno.get(), appended.repeated), (1, repeated));
    }
    Ok(())
}

async fn streams(client: &Client, prefix: &str) -> Fallible {
    let log = shard(prefix, "log")?;
    client.append(&log, "old".into()).await?;
    let (changes, position) = read_feed(client, prefix, FeedStart::Beginning).await?;
    assert_eq!(Vec::from_iter(changes.iter().map(|change| &change.data)), ["old"]);
    let map = client.head_map(prefix).await?;
    let mut from_start: Watch = client.watch(&log, Seqno::ZERO).await?;
    let mut from_now = client.watch_next(&log).await?;
    let mut under_prefix = client.watch_prefix(PrefixCursor::new(prefix));

    client.append(&log, "new".into()).await?;
    assert_eq!(from_now.next().await, Some(Ok(entry(1, "new")?)));
    assert_eq!(map.read(STRONG).await?.get(&log), Some(&entry(1, "new")?));
    for expected in [entry(0, "old")?, entry(1, "new")?] {
        assert_eq!(from_start.next().await, Some(Ok(expected.clone())));
        let entry = loop {
            if let PrefixEvent::Entry { entry, .. } = under_prefix.next().await.ok_or("the watch ended")?? {
                break entry;
            }
        };
        assert_eq!(entry, expected);
    }

    client.delete(&log).await?;
    let (changes, _) = read_feed(client, prefix, FeedStart::After(position.to_string().parse()?)).await?;
    let kinds = changes.iter().map(|change| change.kind);
    assert_eq!(Vec::from_iter(kinds), [ChangeKind::Append, ChangeKind::Delete]);
    Ok(())
}

/// All changes so far, and the position after them.
async fn read_feed(
    client: &Client,
    prefix: &str,
    start: FeedStart,
) -> Fallible<(Vec<FeedChange>, FeedPosition)> {
    let mut feed: Feed = client.feed(prefix, start, STRONG);
    // Without a gap, this has no effect.
    feed.skip_gap();
    let mut changes: Vec<FeedChange> = Vec::new();
    loop {
        let batch = feed.next().await?;
        changes.extend(batch.changes);
        if batch.caught_up {
            return Ok((changes, batch.position));
        }
    }
}

async fn watches_with_meta(client: &Client, prefix: &str) -> Fallible {
    let log = shard(prefix, "log")?;
    let watches =
        [client.watch_with_meta(&log, Seqno::ZERO).await?, client.watch_next_with_meta(&log).await?];
    let (_, lsn) = client.append(&log, "data".into()).await?;
    for mut watch in watches {
        let (_, meta) = watch.next_with_meta().await.ok_or("the watch ended")??;
        assert_eq!(meta.map(|meta| meta.lsn), Some(lsn));
    }
    let mut watch = client.watch_prefix_with_meta(PrefixCursor::new(prefix));
    loop {
        if let (PrefixEvent::Entry { .. }, meta) = watch.next_with_meta().await.ok_or("the watch ended")?? {
            assert_eq!(meta.map(|meta| meta.lsn), Some(lsn));
            return Ok(());
        }
    }
}

/// The data of the last entry that a view has received.
struct Latest(Option<Bytes>);

impl ViewState for Latest {
    fn apply(&mut self, batch: &FeedBatch) -> Result<(), StateError> {
        if let Some(change) = batch.changes.last() {
            self.0 = Some(change.data.clone());
        }
        Ok(())
    }

    fn position(&self) -> Result<Option<FeedPosition>, StateError> {
        Ok(None)
    }

    fn reset(&mut self) -> Result<(), StateError> {
        self.0 = None;
        Ok(())
    }

    fn skips_gaps(&self) -> bool {
        true
    }
}

async fn view(client: &Client, prefix: &str) -> Fallible {
    let view = client.open_view(prefix, Latest(None)).await?;
    client.append(&shard(prefix, "log")?, "latest".into()).await?;
    assert_eq!(view.read(STRONG).await?.0, Some("latest".into()));
    Ok(())
}

async fn retention(client: &Client, prefix: &str) -> Fallible {
    let hour = Duration::from_hours(1);
    let policy = RetentionPolicy::new(prefix).with_max_entries(9).with_max_age(hour).with_tombstone_age(hour);
    client.set_retention(&policy).await?;
    assert!(client.retention(STRONG).await?.policies.contains(&policy));
    assert!(client.remove_retention(prefix).await?);
    assert!(!client.retention(STRONG).await?.policies.contains(&policy));
    Ok(())
}

/// A new replica copies the RW's state, which the replica of the load does only at its start.
async fn embedded(client: &Client, nodes: &[String], prefix: &str) -> Fallible {
    let log = shard(prefix, "log")?;
    client.append(&log, "copied".into()).await?;
    let mut settings = ReplicaOptions::default();
    settings.prefixes = vec![prefix.into()];
    settings.newest = Some(2);
    settings.memory_bytes_max = 1 << 30;
    settings.background = false;
    settings.offline_reads = true;
    settings.read_lease = false;
    let replica = Replica::open(options(nodes), settings).await?;
    replica.append(&log, "shipped".into()).await?;
    let entries = replica.scan(&log, Seqno::ZERO, 10, STRONG).await?.entries;
    assert_eq!(entries, [entry(0, "copied")?, entry(1, "shipped")?]);
    let status = replica.status();
    assert!(status.local_reads + status.remote_reads > 0, "{}: {:?}", status.why, status.problem);
    assert!(replica.client()?.head_with_meta(&log, STRONG).await?.meta().is_some());
    Ok(())
}
