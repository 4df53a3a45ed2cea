//! Watching a prefix, through the client and the CLI.

mod command;
mod failover;

use headwater_client::{Commit, PrefixCursor, PrefixEvent, PrefixWatch, PrefixWatchError};
use headwater_tests::cluster::{Cluster, PATIENCE};
use headwater_tests::kit::{ClusterExt, committed, seqno, shard as name};
use tokio::time::timeout;

async fn next(watch: &mut PrefixWatch) -> Result<PrefixEvent, PrefixWatchError> {
    timeout(PATIENCE, watch.next()).await.expect("the watch is silent").unwrap()
}

/// The events up to the next complete point. Skips gaps.
async fn until_complete(watch: &mut PrefixWatch) -> Vec<String> {
    let mut events = Vec::new();
    loop {
        events.push(match next(watch).await {
            Ok(PrefixEvent::Complete { .. }) => return events,
            Ok(PrefixEvent::Entry { shard, entry }) => format!("{shard} {}", entry.seqno),
            Ok(PrefixEvent::Deleted { shard, head }) => format!("{shard} deleted at {head}"),
            Err(PrefixWatchError::Gap(gap)) => {
                watch.skip_gap();
                let doubt = if gap.maybe_unwritten { "?" } else { "" };
                format!("{} gap {}-{}{doubt}", gap.shard, gap.first, gap.last)
            }
            other => panic!("{other:?}"),
        });
    }
}

/// The cursor after a restart of the consumer.
fn stored(watch: &PrefixWatch) -> PrefixCursor {
    serde_json::from_str(&serde_json::to_string(watch.cursor()).unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_and_deletions_arrive_in_whole_commits() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let [a, b, old, other] = ["p/a", "p/b", "p/old", "q"].map(name);
    committed(&client, Commit::new().begin(&a, seqno(3), "x").append(&old, "x").delete(&old)).await;
    let mut existing = client.watch_prefix(PrefixCursor::new("p/"));
    let mut from_now = client.watch_prefix(PrefixCursor::from_now("p/"));
    assert_eq!(until_complete(&mut existing).await, ["p/a 3"]);
    assert_eq!(until_complete(&mut from_now).await, [""; 0]);

    for (commit, events) in [
        // The large head does not come with its shard's state.
        (
            Commit::new().append(&b, vec![0; 5000]).append(&other, "x").append(&a, "x").append(&a, "x"),
            &["p/a 4", "p/a 5", "p/b 0"][..],
        ),
        (Commit::new().delete(&a).truncate(&b, seqno(0)), &["p/a deleted at 5"]),
        (
            Commit::new().recreate(&a, seqno(6), "x").recreate(&old, seqno(4), "x"),
            &["p/a 6", "p/old gap 1-3?", "p/old 4"],
        ),
        (Commit::new().append(&b, "x").delete(&b), &["p/b gap 1-1", "p/b deleted at 1"]),
    ] {
        let lsn = committed(&client, commit).await;
        for watch in [&mut existing, &mut from_now] {
            assert_eq!(until_complete(watch).await, events, "at LSN {lsn}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_resumes_after_any_event_and_never_passes_an_unaccepted_gap() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let [a, b] = ["a", "b"].map(name);
    let first = Commit::new().append(&a, "x").append(&a, "x").append(&b, "x");
    committed(&client, first.append(&b, "x").append(&b, "x")).await;
    let mut watch = client.watch_prefix(PrefixCursor::new(""));
    next(&mut watch).await.unwrap();
    let after_one = stored(&watch);
    client.truncate(&b, seqno(2)).await.unwrap();

    let mut watch = client.watch_prefix(after_one);
    assert!(
        matches!(next(&mut watch).await, Ok(PrefixEvent::Entry { entry, .. }) if entry.seqno == seqno(1))
    );
    assert!(matches!(next(&mut watch).await, Err(PrefixWatchError::Gap(_))));
    assert_eq!(watch.next().await, None);
    assert_eq!(until_complete(&mut client.watch_prefix(stored(&watch))).await, ["b gap 0-1", "b 2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_of_many_pages_and_shards_is_delivered_in_order() {
    let cluster = Cluster::start(&[("entry-bytes-max", "1MiB"), ("ring-bytes", "4MiB")], &[]).await;
    let client = cluster.unrecorded_client().await;
    let mut expected = Vec::from_iter((0..2500).map(|number| format!("long {number}")));
    committed(&client, (0..2500).fold(Commit::new(), |commit, _| commit.append(&name("long"), "x"))).await;
    // More shards than one response of the node holds.
    for numbers in [0..6000, 6000..12_000] {
        let shards = Vec::from_iter(numbers.map(|number| name(&format!("many/{number:05}"))));
        expected.extend(shards.iter().map(|shard| format!("{shard} 0")));
        committed(&client, shards.iter().fold(Commit::new(), |commit, shard| commit.append(shard, "x")))
            .await;
    }
    assert!(until_complete(&mut client.watch_prefix(PrefixCursor::new(""))).await == expected);
}
