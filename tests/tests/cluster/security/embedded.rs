//! The roles that may run an embedded replica.

use headwater_embedded::{Choice, OpenError, Options, Replica};
use headwater_tests::kit::{NodeExt, cli, shard};

use super::*;
use crate::fixtures::embedded::{assert_local, over, peer};

#[tokio::test(flavor = "multi_thread")]
async fn only_replicas_and_writers_of_all_shards_may_embed() {
    let files = Files::new();
    files.user(&["app", "--role", "replica"]);
    let app = files.trusting().user("app", &files.user(&["app"]));
    assert!(files.read("users.toml").contains("role = \"replica\""), "a rotation keeps the role");
    let [writer, reader, limited] = [("writer", ""), ("reader", ""), ("admin", "s")]
        .map(|(role, shards)| files.trusting().user(role, &files.add_user(role, role, shards)));
    let mut rw = files.rw();
    rw.set("lease", "30s").start().await;
    let open = |identity, transport| Replica::open(Options { identity, ..rw.options() }, over(transport));

    for transport in [Choice::Shm, Choice::Tcp] {
        let replica = open(app.clone(), transport).await.unwrap();
        assert_local(&replica, &rw.unrecorded_client().await).await;
        assert!(denied(replica.append(&shard("s"), Bytes::new()).await));
    }
    let replica = open(writer, Choice::Auto).await.unwrap();
    assert_local(&replica, &replica.client().unwrap().session()).await;
    for identity in [reader, limited] {
        let error = open(identity, Choice::Auto).await.err().unwrap();
        assert!(matches!(&error, OpenError::Denied(why) if why.contains("the role replica")), "{error}");
        assert!(denied(Err::<(), _>(error.client_error().unwrap())));
    }
    let wrong = Options { identity: files.trusting().user("app", "wrong"), ..rw.options() };
    let lazy = Replica::open_on(Some(headwater_client::Client::of(wrong.clone())), wrong, over(Choice::Auto));
    assert_eq!(lazy.await.err().unwrap().client_error().unwrap().code(), "not-admitted");

    let mut ro = peer(&rw).await;
    (ro.identity, ro.hello.address) = (app, format!("127.0.0.1:{}", free_port()));
    assert!(headwater_attach::describe_rw(&ro).is_err());
    rw.logged("app may not replicate").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_role_replica_cannot_have_a_prefix() {
    let (files, expected) = (Files::new(), "the role replica receives all shards");
    let output = cli("user app --role replica --shards a/").run_blocking();
    assert!(output.code != 0 && output.stderr.contains(expected));
    files.add_user("app", "reader", "a/");
    fs::write(files.path("users.toml"), files.read("users.toml").replace("reader", "replica")).unwrap();
    let mut rw = files.rw();
    rw.spawn();
    assert!(!rw.exited().await.success() && rw.log().contains(expected));
}
