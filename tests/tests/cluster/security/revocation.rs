//! Open connections of a user that is removed or loses permissions.

use headwater_embedded::{Choice, Options, Replica};
use headwater_tests::cluster::connect;
use headwater_tests::kit::{NodeExt, shard};
use tokio::time::timeout;

use super::*;
use crate::fixtures::embedded::over;

/// Changes the users file, and keeps the secrets.
fn edit(files: &Files, from: &str, to: &str) {
    fs::write(files.path("draft"), files.read("users.toml").replace(from, to)).unwrap();
    fs::rename(files.path("draft"), files.path("users.toml")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_endpoint_follows_a_removed_narrowed_or_demoted_user() {
    let files = Files::new();
    let users = [
        ("removed", "writer", "a/"),
        ("narrowed", "writer", "b/"),
        ("demoted", "admin", "c/"),
        ("widened", "writer", "d/"),
    ]
    .map(|(user, role, prefix)| (user, files.add_user(user, role, prefix), format!("{prefix}x")));
    let mut rw = files.rw();
    rw.set("http-api", "on").start().await;
    let mut sessions = Vec::new();
    for (user, secret, name) in &users {
        let identity = files.trusting().user(user, secret);
        let client = connect(Options { identity: identity.clone(), ..rw.options() }).await;
        client.append(&shard(name), "first".into()).await.unwrap();
        let mut watch = open(&rw, identity).await.unwrap().watch(&shard(name), Seqno::ZERO).await.unwrap();
        watch.next().await.unwrap().unwrap();
        let sql = sql(&rw, user, secret).await.unwrap();
        sql.batch_execute(&format!("BEGIN; INSERT INTO consensus VALUES ('{name}', 1, '')")).await.unwrap();
        let mut http = rw.http().await.user(user, secret);
        let request = format!("POST /shards/{name} | Content-Length: 1 | Expect: 100-continue");
        assert_eq!(http.call(&request, "").await.status, 100);
        sessions.push((shard(name), client, watch, sql, http));
    }
    edit(&files, r#""d/""#, r#""d""#);
    edit(&files, r#""b/""#, r#""b/only/""#);
    edit(&files, r#""admin""#, r#""reader""#);
    files.user(&["removed", "--remove"]);

    let (_, _, mut kept_watch, kept_sql, _) = sessions.pop().unwrap();
    for (name, client, watch, sql, http) in &mut sessions {
        let error = timeout(PATIENCE, watch.next()).await.expect("the watch ends").unwrap().unwrap_err();
        assert_eq!(error.code(), if name.as_str() == "c/x" { "stopping" } else { "denied" });
        eventually("the SQL session ends", async || sql.is_closed().then_some(())).await;
        client.append(name, "late".into()).await.unwrap_err();
        http.socket.write_all(b"x").await.unwrap();
        assert!([401, 403].contains(&http.receive().await.status), "{name}");
    }
    assert_eq!(rw.status().await.entries, 4);

    // The clients reconnect with what is left.
    sessions[1].1.append(&shard("b/only/x"), "new".into()).await.unwrap();
    assert!(denied(sessions[1].1.head(&shard("b/x"), Consistency::Strong).await));
    sessions[2].1.head(&shard("c/x"), Consistency::Strong).await.unwrap();
    kept_sql.batch_execute("COMMIT").await.unwrap();
    kept_watch.next().await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_replicas_are_detached_until_their_user_may_replicate_again() {
    let files = Files::new();
    let identity = files.trusting().user("app", &files.user(&["app", "--role", "replica"]));
    let (mut rw, mut replicas) = (files.rw(), Vec::new());
    rw.set("lease", "5s").start().await;
    for transport in [Choice::Shm, Choice::Tcp] {
        let options = Options { identity: identity.clone(), ..rw.options() };
        replicas.push(Replica::open(options, over(transport)).await.unwrap());
    }
    let writer = rw.unrecorded_client().await;
    for (from, to, attached) in [("replica", "reader", 0), ("reader", "replica", 2)] {
        edit(&files, from, to);
        rw.until(to, |report| report.embedded.as_ref().map_or(0, |all| all.replicas.len()) == attached).await;
        writer.append(&shard("s"), to.into()).await.unwrap();
        for replica in &replicas {
            assert_eq!(replica.head(&shard("s"), Consistency::Strong).await.unwrap().entry.unwrap().data, to);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_fails_its_reads_while_its_user_lacks_access() {
    let files = Files::new();
    let users = [("narrowed", "a/"), ("removed", "b/")]
        .map(|(user, prefix)| (files.trusting().user(user, &files.add_user(user, "reader", prefix)), prefix));
    let (mut rw, mut maps) = (files.rw(), Vec::new());
    rw.start().await;
    for (identity, prefix) in users {
        let client = connect(Options { identity, ..rw.options() }).await;
        maps.push(client.with_deadline(std::time::Duration::from_secs(2)).head_map(prefix).await.unwrap());
    }
    let failure = async |map: usize| maps[map].read(headwater_client::Consistency::Eventual).await.err();
    edit(&files, r#""a/""#, r#""a/only/""#);
    assert!(
        eventually("the first map fails", async || failure(0).await).await.to_string().contains("denied")
    );
    rw.kill();
    edit(&files, "removed", "renamed");
    rw.start().await;
    assert!(
        eventually("the second map fails", async || failure(1).await)
            .await
            .to_string()
            .contains("cannot connect")
    );
    edit(&files, "renamed", "removed");
    eventually("it resumes", async || failure(1).await.is_none().then_some(())).await;
}
