//! Views on lagging and lost nodes, and after lost writes.

use headwater_client::{CommitMode, Promotion};
use headwater_tests::kit::{NodeExt, committed, shard as name};
use headwater_tests::promotion::promote;

use super::*;
use crate::fixtures::views::{Entries, assert_waits, list, write};

#[tokio::test(flavor = "multi_thread")]
async fn v3_a_strong_read_waits_for_a_lagging_ro_or_leaves_it() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[("lease", "30s")]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    // The first of the link's two connections carries the log.
    let log = proxy.accepted() - 2;
    let any = cluster.ros[0].unrecorded_client().await;
    let ro = cluster.ros[0].reader().await;
    let (view, moving) = (Entries::default().open(&ro).await, Entries::default().open(&any).await);
    let (map, moving_map) = (ro.head_map("v/").await.unwrap(), any.head_map("v/").await.unwrap());
    proxy.set(Mode::HeldFromUpstream(log));
    let lsn = write(&any.session(), "v/a").await;
    for level in [Strong, AtLeast(lsn), Bounded(Duration::ZERO)] {
        tokio::join!(assert_waits(&view, level), assert_waits(&map, level));
    }
    assert!(list(&view, Eventual).await.is_empty() && heads(&map, Eventual).await.is_empty());
    assert_eq!([list(&moving, Strong).await, heads(&moving_map, AtLeast(lsn)).await], [["v/a 0"]; 2]);
    proxy.set(Mode::Open);
    assert_eq!([list(&view, Strong).await, heads(&map, Strong).await], [["v/a 0"]; 2]);

    let served = async || cluster.rw.status().await.served.values().sum::<u64>();
    eventually("the views return to the RO", async || {
        let before = served().await;
        assert_eq!(list(&moving, Strong).await, heads(&moving_map, Strong).await);
        (served().await == before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v5_lost_writes_rebuild_a_view_and_fail_a_commit_that_depends_on_them() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let client = cluster.rw.unrecorded_client().await;
    let state = Entries::default();
    write(&client.with_commit(CommitMode::Flushed(1)), "v/kept").await;
    let (view, map) = (state.open(&client).await, client.head_map("v/").await.unwrap());
    cluster.ros[0].kill();
    write(&client, "v/lost").await;
    assert_eq!([list(&view, Strong).await, heads(&map, Strong).await], [["v/kept 0", "v/lost 0"]; 2]);
    let guarded = async || {
        Commit::new()
            .if_prefix_unchanged("v/", view.read(Strong).await.unwrap().lsn())
            .append(&name("v/new"), "")
    };
    let outdated = guarded().await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    promote(&cluster.client().await, &Promotion { force: true, ..Promotion::default() }).await;
    assert!(matches!(client.commit(&outdated).await, Ok(Outcome::Conflict { .. })));
    committed(&client, guarded().await).await;
    assert_eq!([list(&view, Strong).await, heads(&map, Strong).await], [["v/kept 0", "v/new 0"]; 2]);
    assert_eq!(state.stored().resets, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_opens_without_an_rw_and_outlasts_an_outage() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let writer = cluster.rw.unrecorded_client().await;
    write(&writer.with_commit(CommitMode::Applied(1)), "v/a").await;
    cluster.rw.kill();
    let client = writer.with_deadline(Duration::from_secs(2));
    let (view, map) = (Entries::default().open(&client).await, client.head_map("v/").await.unwrap());
    cluster.ros[0].kill();
    let (read, opened) = tokio::join!(view.read(Strong), client.head_map("v/"));
    assert!(matches!(read, Err(ViewError::Behind(_))));
    assert!(matches!(opened, Err(ViewError::Client(error)) if error.is_transient()));
    assert_eq!([list(&view, Eventual).await, heads(&map, Eventual).await], [["v/a 0"]; 2]);
    cluster.rw.start().await;
    cluster.ros[0].start().await;
    write(&writer.session(), "v/b").await;
    let follow = async || {
        ([list(&view, Eventual).await, heads(&map, Eventual).await] == [["v/a 0", "v/b 0"]; 2]).then_some(())
    };
    eventually("the views follow again", follow).await;
}
