//! Runs each data operation on a new shard and checks its result.

use headwater_client::{Cas, Client, ClientError, Head, Scan, Shards, Truncated};
use headwater_client::{CommitMode, Consistency, Entry, ErrorKind, Seqno, ShardName};
use headwater_protocol::Error;

use crate::{Outcome, TIMEOUT};

pub(crate) async fn run(client: &Client, shard: &ShardName) -> Outcome {
    assert_eq!(client.head(shard, Consistency::Strong).await?.entry, None);
    let first = Seqno::new(5)?;
    client.begin(shard, first, "first".into()).await?;
    let mut written = vec![Entry { seqno: first, data: "first".into() }];
    let mut last = first;
    for mode in [CommitMode::Local, CommitMode::Received(1), CommitMode::Flushed(1), CommitMode::Applied(1)] {
        match client.with_commit(mode).compare_and_set(shard, Some(last), mode.to_string().into()).await? {
            Cas::Committed(seqno, _) => last = seqno,
            Cas::Mismatch { head, lsn } => return Err(format!("unexpected head {head:?} at {lsn}").into()),
        }
        written.push(Entry { seqno: last, data: mode.to_string().into() });
    }
    let (last, lsn) = client.append(shard, "last".into()).await?;
    written.push(Entry { seqno: Seqno::new(10)?, data: "last".into() });
    let conflict = client.compare_and_set(shard, None, "conflict".into()).await?;
    assert!(matches!(conflict, Cas::Mismatch { head, lsn: _ } if head == Some(last)));

    for consistency in [Consistency::Strong, Consistency::AtLeast(lsn)] {
        let Head { entry, reflects: _ } = client.session().head(shard, consistency).await?;
        assert_eq!(entry.as_ref(), written.last());
    }
    for consistency in [Consistency::Bounded(TIMEOUT), Consistency::Eventual] {
        assert!(client.head(shard, consistency).await?.entry.is_none_or(|entry| written.contains(&entry)));
    }
    let Scan { entries, more, reflects: _ } = client.scan(shard, first, 100, Consistency::Strong).await?;
    assert_eq!((&entries, more), (&written, false));
    let Shards { names, more, reflects: _ } =
        client.shards(shard.as_str(), "", 9, Consistency::Strong).await?;
    assert_eq!((names, more), (vec![shard.clone()], false));
    let mut watch = client.watch(shard, first).await?;
    for entry in written {
        assert_eq!(watch.next().await, Some(Ok(entry)));
    }

    let Truncated { removed, lsn: _ } = client.truncate(shard, last).await?;
    assert_eq!(removed, 5);
    let error = client.truncate(shard, Seqno::MAX).await.expect_err("the cut is above the head");
    assert_eq!(error, ClientError::Refused(Error::CutAboveHead { head: last }));
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Determinate, false));
    Ok(())
}
