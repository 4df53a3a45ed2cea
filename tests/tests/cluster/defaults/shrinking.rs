//! Voters leave, down to one.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn f28_five_voters_shrink_to_one_without_a_flag() {
    let mut cluster = start(4, Flushed(2)).await;
    let mut gone = Vec::new();
    for (before, after) in
        [(Flushed(2), Flushed(1)), (Flushed(1), Flushed(1)), (Flushed(1), Flushed(1)), (Flushed(1), Local)]
    {
        let names = Vec::from_iter(gone.iter().map(String::as_str));
        let running = without(&cluster, &names);
        let rw = until_mode(running.clone(), before).await;
        rw.cli("append s entry").expect_json(0).await;
        let leaving = running.iter().find(|node| node.name() != rw.name()).unwrap().name().to_owned();
        let rw = rw.name().to_owned();
        named(&mut cluster, &leaving).shut_down().await;
        let rw = named(&mut cluster, &rw);
        rw.until("the RO has detached", |rw| rw.replicas.iter().all(|ro| ro.name != leaving)).await;
        rw.cli(&format!("forget {leaving}")).expect_json(0).await;
        assert_eq!(rw.status().await.commit, Some(after));
        gone.push(leaving);
    }
    let last = cluster.nodes_mut().find(|node| !gone.iter().any(|name| name == node.name())).unwrap();
    last.restart().await;
    assert_eq!(last.cli("append s alone").expect_json(0).await["seqno"], 4);
    assert_no_problem(last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_two_voters_wait_for_each_other_until_one_is_forgotten() {
    let cluster = start(1, Flushed(1)).await;
    assert_no_problem(&cluster.rw).await;
    cluster.ros[0].pause();
    cluster.rw.until("the RO has detached", |rw| rw.replicas.is_empty()).await;
    let connection = cluster.rw.connect().await;
    let write = connection.compare_and_set(&shard("s"), None, "x".into(), Duration::from_millis(500)).await;
    assert!(write.as_ref().is_err_and(|error| error.to_string().contains("headwater forget")), "{write:?}");
    fail(&cluster.rw, "forget ro0", "may be alive").await;
    cluster.rw.cli("forget --force ro0").expect_json(0).await;
    assert_eq!(cluster.rw.status().await.commit, Some(Local));
    assert_head(&cluster.rw, "s", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_the_survivor_of_two_voters_is_promoted_with_every_write() {
    let mut cluster = start(1, Flushed(1)).await;
    append(&cluster.client().await, "acknowledged").await;
    cluster.rw.kill();
    let survivor = &cluster.ros[0];
    assert_eq!(survivor.cli("promote").expect_json(0).await["may_have_lost_writes"], false);
    survivor.cli("forget rw").expect_json(0).await;
    assert_head(survivor, "s", 0).await;
    survivor.cli("append alone entry").expect_json(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_a_lone_rw_continues_when_its_voter_returns_as_a_non_voter() {
    let mut cluster = start(1, Flushed(1)).await;
    cluster.ros[0].shut_down().await;
    cluster.ros[0].set("voter", "off").start().await;
    cluster.rw.until("it commits alone", |rw| rw.commit == Some(Local)).await;
    append(&cluster.client().await, "alone").await;
    assert_head(&cluster.ros[0], "s", 0).await;
}

/// The next epoch stores the list first, and the mode last.
#[tokio::test(flavor = "multi_thread")]
async fn f28_a_crash_does_not_leave_a_removal_half_done() {
    let mut cluster = start(1, Flushed(1)).await;
    cluster.ros[0].kill();
    cluster.rw.shut_down().await;
    let dir = headwater_wal::DataDir::open(&cluster.rw.data_dir()).unwrap();
    let mut list = dir.member_list().unwrap();
    list.members.nodes.truncate(1);
    list.members.nodes[0].counts = false;
    dir.set_member_list(&list).unwrap();
    drop(dir);
    let peers = cluster.addresses();
    cluster.rw.set("peers", peers).start().await;
    assert_eq!(cluster.rw.status().await.commit, Some(Local));
}

/// The two others could have elected an RW, so the survivor needs an operator's word that they are gone.
#[tokio::test(flavor = "multi_thread")]
async fn f28_the_survivor_of_three_voters_continues_alone_only_by_force() {
    let mut cluster = start(2, Flushed(1)).await;
    append(&cluster.client().await, "acknowledged").await;
    cluster.assert_equal().await;
    let rw = rw_name(&cluster, Flushed(1)).await;
    let ro = without(&cluster, &[&rw])[0].name().to_owned();
    let survivor = without(&cluster, &[&rw, &ro])[0].name().to_owned();
    named(&mut cluster, &ro).kill();
    named(&mut cluster, &rw).kill();
    let survivor = named(&mut cluster, &survivor);
    survivor.cli("promote --force").expect_json(0).await;
    let client = survivor.unrecorded_client().await.with_deadline(Duration::from_secs(3));
    let refusal = client.forget(&rw).await.unwrap_err().to_string();
    assert!(refusal.contains("--force"), "{refusal}");
    fail(survivor, "commit-mode local", "--force").await;
    survivor.cli(&format!("forget --force {rw}")).expect_json(0).await;
    survivor.cli(&format!("forget {ro}")).expect_json(0).await;
    assert_head(survivor, "s", 0).await;
    assert_eq!(survivor.cli("commit-mode").expect_json(0).await["auto"], true);
}
