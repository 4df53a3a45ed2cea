//! A mode that was never chosen becomes safe, and a chosen one stays.

use headwater_wal::DataDir;

use super::*;

/// Three nodes in `local`, stopped, with the files that release db3af3b2 leaves without a setting.
async fn never_chosen() -> Cluster {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp", "tcp"]).await;
    cluster.until_all_count().await;
    for node in cluster.nodes_mut() {
        node.shut_down().await;
        let dir = DataDir::open(&node.data_dir()).unwrap();
        let mut list = dir.member_list().unwrap();
        list.annotations.commit_auto = None;
        dir.set_member_list(&list).unwrap();
        node.with_default_failover();
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_an_absent_member_delays_the_upgrade_and_no_promotion_loses_a_write() {
    let mut cluster = never_chosen().await;
    cluster.rw.start().await;
    append(&cluster.rw.client(headwater_tests::cluster::PATIENCE).await, "only on the RW").await;
    let problems = cluster.rw.status().await.problems();
    let advice = format!("`headwater forget {}`", cluster.ros[1].address());
    let is_reported = |detail: &str| detail.contains("stays `local`") && detail.contains(&advice);
    assert!(problems.iter().any(|problem| is_reported(&problem.detail)), "{problems:?}");
    cluster.rw.kill();
    cluster.ros[0].start().await;
    fail(&cluster.ros[0], "promote", "--force").await;

    cluster.rw.start().await;
    cluster.ros[0].attached().await;
    assert_eq!(cluster.rw.status().await.commit, Some(Local));
    cluster.rw.cli("forget ro1").expect_json(0).await;
    until_mode(cluster.nodes().take(2), Flushed(1)).await;
    assert_head(&cluster.ros[0], "s", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_backup_from_before_the_upgrade_waits_for_its_members() {
    let mut cluster = never_chosen().await;
    let dir = cluster.rw.data_dir();
    let original = dir.with_extension("original");
    std::fs::rename(&dir, &original).unwrap();
    assert!(std::process::Command::new("cp").arg("-a").args([&original, &dir]).status().unwrap().success());
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    cluster.ros.iter_mut().for_each(Node::spawn);
    until_mode(cluster.nodes(), Flushed(1)).await;
    append(&cluster.client().await, "served").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_a_chosen_mode_stays_on_an_rw_without_the_setting_until_the_command() {
    let mut cluster = stopped(2);
    cluster.rw.set("commit", "local");
    cluster.start_all().await;
    cluster.rw.cli("switchover --to ro0").expect_json(0).await;
    let rw = until_mode(cluster.nodes(), Local).await;
    assert_eq!(rw.cli("commit-mode").expect_json(0).await["auto"], false);
    assert_no_problem(rw).await;

    let changed = rw.cli("commit-mode auto").expect_json(0).await;
    assert_eq!(
        changed,
        serde_json::json!({ "previous_commit": "local", "commit": "flushed 1", "auto": true })
    );
    until_mode(cluster.nodes(), Flushed(1)).await.cli("commit-mode local").expect_json(0).await;
    let rw = until_mode(cluster.nodes(), Local).await;
    assert_eq!(rw.cli("commit-mode").expect_json(0).await["auto"], false);
}
