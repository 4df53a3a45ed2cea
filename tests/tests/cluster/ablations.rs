//! `ro-node-ablations`: disabling an optimization makes strong reads slower, but not less consistent.

use headwater_tests::cluster::Cluster;

/// R1, R3: a read that fetches its own timestamp, or waits for the whole log, returns the same as an
/// optimized one.
#[tokio::test(flavor = "multi_thread")]
async fn with_parts_left_out_the_history_is_linearizable() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let mut load = cluster.load(4);
    for _ in 0..4 {
        load.writer(&cluster.rw, 100).await;
    }
    let ros = [
        ("reuse tracking", "tcp"),
        ("reuse tracking", "shm"),
        ("reuse", "tcp"),
        ("tracking", "tcp"),
        ("", "tcp"),
    ];
    for (i, (left_out, transport)) in ros.into_iter().enumerate() {
        let mut ro = cluster.ro(&format!("ro{i}"), cluster.rw.address(), transport);
        ro.run("ro-node-ablations").set_variable("LEFT_OUT", left_out);
        ro.start().await;
        ro.attached().await;
        for _ in 0..2 {
            load.reader(&ro).await;
        }
        cluster.ros.push(ro);
    }
    for (ro, (left_out, _)) in cluster.ros.iter().zip(ros) {
        let parts = |served: &std::collections::BTreeMap<String, u64>| {
            [("reuse", served["reused-global"]), ("tracking", served["shard"] + served["page"])]
        };
        let status = ro
            .until("its reads have used every part that it has", |status| {
                let used = |(part, reads)| reads > 0 || left_out.contains(part);
                status.strong_reads > 500 && parts(&status.served).into_iter().all(used)
            })
            .await;
        for (part, reads) in parts(&status.served) {
            assert!(reads == 0 || !left_out.contains(part), "{left_out} left out: {:?}", status.served);
        }
    }
    load.stop().await.assert_linearizable();
}
