//! Writes that an RO forwards, with TLS and users: for a client that has one address, and for users that the RW lacks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use headwater_client::{Client, Commit, Options, Outcome, Promotion, ReadFrom, RetentionPolicy};
use headwater_protocol::request::Request;
use headwater_protocol::request_id::{RequestId, WriteAttempt};
use headwater_protocol::response::Response;
use headwater_protocol::shard_write::{Action, ShardWrite};
use headwater_protocol::status::{Problem, ProblemKind, Role, cluster_problems};
use headwater_tests::cluster::connect;
use headwater_tests::kit::flags::{API, PG_LISTEN};
use headwater_tests::kit::{ClusterExt, options_at, seqno};
use headwater_tests::proxy::{Block, Mode, Proxy};
use tokio::io::copy_bidirectional;

use super::*;

/// Three voters that advertise proxies, so that the test can lose its way to them while they reach each other.
struct Site {
    cluster: Cluster,
    proxies: Vec<Proxy>,
    _files: Files,
    ann: Identity,
}

impl Site {
    async fn start(lease: &str, election_timeout: &str) -> Site {
        let files = Files::new();
        let ann = files.trusting().user("ann", &files.add_user("ann", "admin", "a/"));
        let mut cluster = Cluster::stopped(&["tcp", "tcp"]);
        let mut proxies = Vec::new();
        cluster.set_all(&files.flags().each_ref().map(|(flag, path)| (*flag, &**path)));
        for node in cluster
            .set_all(&[("commit", "flushed:1"), ("lease", lease), ("election-timeout", election_timeout)])
            .nodes_mut()
        {
            proxies.push(Proxy::start(node.address()).await);
            node.set("advertise", proxies[proxies.len() - 1].address());
        }
        for ro in &mut cluster.ros {
            ro.join(proxies[0].address());
        }
        cluster.start_all().await;
        cluster.until_all_count().await;
        Site { cluster, proxies, _files: files, ann }
    }

    fn block(&self, block: Block) {
        self.proxies.iter().for_each(|proxy| proxy.block(std::process::id(), block));
    }

    fn options(&self, address: &str) -> Options {
        Options { identity: self.ann.clone(), ..options_at(address) }
    }
}

async fn problems(client: &Client) -> Vec<Problem> {
    cluster_problems(&client.status().await)
}

/// A load balancer that picks the next node for each connection.
async fn round_robin(nodes: impl Iterator<Item = &Node>) -> Relay {
    let targets = Vec::from_iter(nodes.map(|node| node.address().to_owned()));
    let turn = AtomicUsize::new(0);
    Relay::serve(move |mut client| {
        let node = TcpStream::connect(targets[turn.fetch_add(1, Ordering::Relaxed) % targets.len()].clone());
        async move { copy_bidirectional(&mut client, &mut node.await?).await.map(drop) }
    })
    .await
}

/// How many writes the node has executed or forwarded.
async fn writes(node: &Node) -> u64 {
    node.status().await.timings.get("write").map_or(0, |timing| timing.counts.iter().sum())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_works_through_one_ro_until_the_rw_is_reachable_again() {
    let site = Site::start("10s", "20s").await;
    let rw = &site.cluster.rw;
    let ro = &site.cluster.ros[0];
    let name = shard("a/s");
    site.block(Block::Cut);
    let client = connect(site.options(ro.address())).await;

    assert!(matches!(client.compare_and_set(&name, None, "0".into()).await.unwrap(), Cas::Committed(..)));
    assert!(matches!(client.compare_and_set(&name, None, "x".into()).await.unwrap(), Cas::Mismatch { .. }));
    let (_, lsn) = client.append(&name, "1".into()).await.unwrap();
    assert_eq!(client.position(), lsn);
    assert_eq!(client.head(&name, Consistency::Eventual).await.unwrap().entry.unwrap().data, "1");
    let commit = Commit::new().if_head(&name, Some(seqno(1))).append(&name, "2");
    assert!(matches!(client.commit(&commit).await.unwrap(), Outcome::Committed { .. }));
    assert_eq!(client.truncate(&name, seqno(1)).await.unwrap().removed, 1);
    client.begin(&shard("a/late"), seqno(7), "7".into()).await.unwrap();
    assert_eq!(client.delete(&shard("a/late")).await.unwrap().removed, 1);
    assert!(client.append(&shard("a/late"), "x".into()).await.unwrap_err().is_shard_deleted());
    assert!(client.set_retention(&RetentionPolicy::new("a/").with_max_entries(100)).await.unwrap());
    let from_rw = connect(Options { read_from: ReadFrom::Rw, ..site.options(ro.address()) }).await;
    assert_eq!(from_rw.retention(Consistency::Eventual).await.unwrap().policies.len(), 1);
    assert!(client.remove_retention("a/").await.unwrap());
    assert!(denied(client.append(&shard("b/s"), "x".into()).await));

    // I4: each kind of id names the same write on both routes.
    let direct = connect(site.options(rw.address())).await;
    for (client, is_repeated) in [(&client, false), (&direct, true)] {
        assert_eq!(client.with_request_id("id").append(&name, "3".into()).await.unwrap().0, seqno(3));
        let produced = client.append_once(&shard("a/producer"), 0, &name, "4".into()).await.unwrap();
        assert_eq!((produced.seqno, produced.repeated), (seqno(4), is_repeated));
    }
    let id = RequestId::Generated(7);
    let write = ShardWrite::new(&name, Action::Append("5".into()));
    let mut retry = WriteAttempt::first(id.clone());
    retry.since = Some(client.position());
    retry.is_retry = true;
    let (_, is_repeated) = client.with_id(Some(id)).write_shard(&write).await.unwrap();
    assert!(!is_repeated);
    let retry = Request::WithId(Box::new((retry, Request::WriteShard { write, mode: None })));
    assert!(matches!(direct.relay(retry).await.unwrap(), Response::Recorded { repeated: true, .. }));
    assert_eq!(direct.head(&name, Consistency::Strong).await.unwrap().entry.unwrap().seqno, seqno(5));

    // The cluster works, whichever node the operator reaches.
    let mut promotions = Vec::new();
    for node in [ro, rw] {
        let operator = node.unrecorded_client().await;
        eventually("only the routes are missing", async || {
            let kinds = Vec::from_iter(problems(&operator).await.iter().map(|problem| problem.kind));
            (kinds == [ProblemKind::NoRoute; 2]).then_some(())
        })
        .await;
        for (in_order, to) in [(true, None), (false, None), (true, Some("ro1".into()))] {
            let operator = operator.clone();
            let promotion = Promotion { in_order, to, ..Promotion::default() };
            promotions.push(async move { operator.promote(&promotion).await.unwrap_err().to_string() });
        }
    }
    for error in join_all(promotions).await {
        assert!(error.contains("the cluster has a working RW") && !error.contains("--force"), "{error}");
    }
    let error = ro.unrecorded_client().await.forget("ro1").await.unwrap_err().to_string();
    assert!(error.contains("the cluster has a working RW"), "{error}");

    site.proxies.iter().for_each(|proxy| proxy.set(Mode::Open));
    eventually("the client writes to the RW itself", async || {
        let forwarded = writes(ro).await;
        client.append(&name, "later".into()).await.unwrap();
        (writes(ro).await == forwarded).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_through_a_load_balancer_take_effect_once_when_the_rw_freezes() {
    let site = Site::start("1500ms", "3s").await;
    site.block(Block::Held);
    let balancer = round_robin(site.cluster.ros.iter()).await;
    // One client on each RO, so that one's node becomes the RW while it forwards a write.
    let mut clients = Vec::new();
    for name in ["a/0", "a/1"] {
        clients.push((connect(site.options(balancer.address())).await, shard(name)));
    }
    // After a recent write, a client sends the next one without asking for the log's end, so it waits at the frozen RW.
    for (client, name) in &clients {
        client.append(name, "before".into()).await.unwrap();
    }

    site.cluster.rw.pause();
    for written in join_all(clients.iter().map(|(client, name)| client.append(name, "during".into()))).await {
        assert_eq!(written.unwrap().0, seqno(1));
    }
    site.cluster.rw.resume();
    site.cluster.rw.until("it has stepped down", |status| status.role == Role::Ro).await;
    for (client, name) in &clients {
        assert_eq!(client.append(name, "after".into()).await.unwrap().0, seqno(2));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_returns_to_its_load_balancer_when_its_node_freezes() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    proxy.block(std::process::id(), Block::Cut);
    let balancer = round_robin([&cluster.ros[0], &cluster.rw].into_iter()).await;
    let client = connect(options_at(balancer.address())).await;
    client.append(&shard("s"), "forwarded".into()).await.unwrap();

    cluster.ros[0].pause();
    let client = client.with_deadline(Duration::from_secs(2));
    eventually("a write reaches the RW", async || client.append(&shard("s"), "direct".into()).await.ok())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_checks_forwarded_writes_against_its_own_users_and_the_status_names_the_drift() {
    let files = Files::new();
    let users = ["removed", "narrowed", "demoted", "kept"]
        .map(|user| (user, files.add_user(user, "writer", &format!("{user}/"))));
    let mut cluster = Cluster::stopped(&["tcp"]);
    let outdated = files.path("outdated.toml");
    fs::copy(files.path("users.toml"), &outdated).unwrap();
    cluster.set_all(&files.flags().each_ref().map(|(flag, path)| (*flag, &**path)));
    cluster.set_all(&API).set_all(&[PG_LISTEN, ("pg-forward-writes", "on"), ("lease", "10s")]);
    let proxy = Proxy::start(cluster.rw.address()).await;
    cluster.rw.set("advertise", proxy.address());
    cluster.ros[0].set("users", outdated.display()).join(proxy.address());
    cluster.start_all().await;
    let ro = &cluster.ros[0];
    let operator = cluster.unrecorded_client().await;
    eventually("there is no problem", async || problems(&operator).await.is_empty().then_some(())).await;

    files.user(&["removed", "--remove"]);
    let edited = files.read("users.toml").replace("narrowed/", "narrowed/only/");
    fs::write(
        files.path("draft"),
        edited.replace("[demoted]\nrole = \"writer\"", "[demoted]\nrole = \"reader\""),
    )
    .unwrap();
    fs::rename(files.path("draft"), files.path("users.toml")).unwrap();
    let digest = headwater_security::Users::open(Some(&files.path("users.toml")), &files.path("secret"))
        .unwrap()
        .digest();
    cluster
        .rw
        .until("it has the users", |rw| rw.shared_settings().any(|it| it == ("users", digest.as_str())))
        .await;
    let found = problems(&operator).await;
    let drift = found.iter().find(|problem| problem.kind == ProblemKind::SettingsDiffer).unwrap();
    assert_eq!(
        (drift.address.as_deref(), &*drift.detail),
        (Some(ro.address()), "its users differ from those of rw")
    );

    proxy.block(std::process::id(), Block::Cut);
    for (user, secret) in &users {
        let name = format!("{user}/s");
        let is_allowed = *user == "kept";
        let insert = format!("INSERT INTO consensus VALUES ('{name}', 0, '')");
        let inserted = sql(ro, user, secret).await.unwrap().batch_execute(&insert).await;
        let state = inserted.err().map(|error| error.code().unwrap().code().to_owned());
        assert_eq!(state.as_deref(), (!is_allowed).then_some("42501"), "{user}");
        let posted = ro.http().await.user(user, secret).call(&format!("POST /shards/{name}"), "x").await;
        assert!(
            if is_allowed { posted.status < 300 } else { posted.status == 403 },
            "{user}: {}",
            posted.status
        );
        let client = connect(Options { identity: files.trusting().user(user, secret), ..ro.options() }).await;
        let appended = client.append(&shard(&name), "x".into()).await;
        assert!(if is_allowed { appended.is_ok() } else { denied(appended) }, "{user}");
    }
    assert_eq!(cluster.rw.status().await.entries, 3);

    // The order of the entries is no difference.
    let current = files.read("users.toml");
    fs::write(
        &outdated,
        String::from_iter(
            current.rsplit('[').filter(|it| !it.trim().is_empty()).map(|it| format!("[{it}\n")),
        ),
    )
    .unwrap();
    eventually("the drift has ended", async || problems(&operator).await.is_empty().then_some(())).await;
}
