//! Users, prefixes and TLS in the HTTP API.

use headwater_tests::kit::flags::API;
use headwater_tests::kit::{NodeExt, shard};

use super::*;

async fn cluster(files: &Files, transports: &[&str]) -> Cluster {
    let flags = files.flags();
    Cluster::start_of_equals(
        &[&flags.each_ref().map(|(flag, path)| (*flag, &**path))[..], &API].concat(),
        transports,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn p4_every_node_applies_the_users_role_and_prefixes() {
    let files = Files::new();
    let (ann, bob) = (files.add_user("ann", "writer", "a/"), files.add_user("bob", "reader", "a/"));
    let cluster = cluster(&files, &["tcp"]).await;
    cluster.client().await.append(&shard("b"), "hidden".into()).await.unwrap();
    for node in cluster.nodes() {
        for mut http in [node.http().await, node.http().await.user("ann", &bob)] {
            // It exceeds the sockets' buffers.
            let response = http.call("POST /shards/a/1", vec![0; 6 << 20]).await;
            response.error(401, "not-admitted");
            assert!(
                response.headers["www-authenticate"].starts_with("Basic")
                    && response.headers["connection"] == "close"
            );
        }
        let mut http = node.http().await.user("ann", &ann);
        http.call("POST /shards/a/1 | Host: any-name", "x").await.ok();
        for (request, body) in [
            ("GET /shards/b", ""),
            ("GET /entries/b", ""),
            ("GET /watch/b", ""),
            ("GET /feed?prefix=b", ""),
            ("POST /heads", r#"{"shards": ["a/1", "b"]}"#),
            ("POST /shards/b", ""),
            ("PUT /shards/b", ""),
            ("DELETE /shards/b", ""),
            ("DELETE /entries/b?cut=0", ""),
            ("POST /shards/b?producer=a/p&sequence=0", ""),
            ("POST /shards/a/1?producer=p&sequence=0", ""),
            ("POST /commit", r#"{"conditions": [{"if": "head", "shard": "b", "head": null}]}"#),
            ("PUT /retention", r#"{"prefix": "a/"}"#),
            ("DELETE /retention?prefix=a/", ""),
        ] {
            http.call(request, body).await.error(403, "denied");
        }
        // A proxy sends several users' requests on one connection.
        let mut http = http.user("bob", &bob);
        http.call("POST /shards/a/1", "x").await.error(403, "denied");
        assert_eq!(http.get("/shards").await.ok()["shards"].as_array().unwrap().len(), 1);
        assert_eq!(http.stream("/feed").await.event("message").await.1["changes"][0]["shard"], "a/1");
        assert_eq!(node.status().await.errors["denied"], 15);
    }

    let url = format!("https://{}/v1/shards/a/2", cluster.ros[0].http_address().await);
    let mut curl = Command::new("curl");
    curl.args([
        "-sf",
        "--noproxy",
        "*",
        "-u",
        &format!("ann:{ann}"),
        "-d",
        "x",
        "-w",
        "%{num_connects}",
        &url,
        &url,
    ]);
    let output =
        String::from_utf8(curl.arg("--cacert").arg(files.path("ca")).output().unwrap().stdout).unwrap();
    assert!(output.contains(r#""seqno":1"#) && output.ends_with('0'), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_user_loses_access() {
    let files = Files::new();
    let users = [("kept", "a"), ("narrowed", "a/"), ("removed", "a")]
        .map(|(name, prefix)| (name, files.add_user(name, "reader", prefix)));
    let cluster = cluster(&files, &[]).await;
    let connect = async |(name, secret): &(&str, String)| cluster.rw.http().await.user(name, secret);
    let mut feeds = join_all(users.iter().map(async |user| connect(user).await.stream("/feed").await)).await;
    join_all(feeds.iter_mut().map(|feed| feed.event("caught-up"))).await;
    fs::write(
        files.path("draft"),
        files.read("users.toml").replace("\"a/\"", "\"b/\"").replace("removed", "other"),
    )
    .unwrap();
    fs::rename(files.path("draft"), files.path("users.toml")).unwrap();
    eventually("the file is reloaded", async || {
        (connect(&users[2]).await.get("/shards").await.status == 401).then_some(())
    })
    .await;
    cluster.client().await.append(&shard("a/1"), "x".into()).await.unwrap();
    feeds[0].event("message").await;
    assert_eq!(feeds[1].failure().await["code"], "denied");
    assert_eq!(feeds[2].failure().await["code"], "not-admitted");
}

#[tokio::test(flavor = "multi_thread")]
async fn i4_a_key_belongs_to_its_user_on_every_node() {
    let files = Files::new();
    let users = ["ann", "bob"].map(|name| (name, files.add_user(name, "writer", "a/")));
    let cluster = cluster(&files, &["tcp"]).await;
    for node in cluster.nodes() {
        for (seqno, (name, secret)) in users.iter().enumerate() {
            let mut http = node.http().await.user(name, secret);
            assert_eq!(http.call("POST /shards/a/1 | Idempotency-Key: k", "x").await.ok()["seqno"], seqno);
        }
    }
}
