//! The stops, the crash and the restarts of docs/internals/life-of-a-failover.md.

use headwater_protocol::Lsn;

use super::page::Page;

pub(super) async fn failover(page: &mut Page) {
    let (a, b, c) = (page.run_next().await, page.run_next().await, page.run_next().await);
    page.terminal
        .until("both ROs count", |nodes| nodes[0].members.nodes.iter().all(|member| member.counts))
        .await;
    page.run_until("orders two").await;
    page.terminal.until_replicating().await;
    page.terminal.stop(2).await;
    page.run_until("three").await;
    page.terminal.stop(1).await;
    page.run_until("promote").await;
    page.terminal.kill(0).await;

    page.terminal.spawn(&[&c]).await;
    assert!(page.terminal.succeed("headwater status").await.contains("No RW accepts writes"));
    page.run_next().await;

    page.terminal.spawn(&[&b]).await;
    page.terminal
        .until("only b has `two`, and has not applied it", |nodes| {
            let [b, c] =
                ["b", "c"].map(|name| &nodes.iter().find(|node| node.name == name).unwrap().positions);
            [c.received, b.applied, b.received] == [352, 352, 512].map(|lsn| Some(Lsn::new(lsn)))
        })
        .await;
    page.run_until("three").await;
    page.run_next().await;

    page.terminal.start(&[&a]).await;
    assert_eq!(page.terminal.succeed("headwater scan orders --raw").await, "onetwothree");
    // A shutdown flushes the node's log lines.
    page.terminal.stop(2).await;
    let log = page.terminal.succeed("cat ~/.log").await;
    for line in page.block("text").lines() {
        assert!(log.contains(line), "no node logged `{line}`");
    }
}
