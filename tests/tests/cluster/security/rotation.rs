//! Secrets change while nodes run.

use std::time::Duration;

use headwater_tests::kit::{NodeExt, append_numbered, cli};

use super::*;

/// The manual's promise: a changed file applies after this time.
async fn reload() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Whether the native, PostgreSQL and HTTP endpoints accept the credentials.
async fn accepted(node: &Node, user: &str, secret: &str) -> [bool; 3] {
    let http = node.http_address().await;
    let request = format!(
        "GET /metrics HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {user}:{secret}\r\nConnection: close\r\n\r\n"
    );
    [
        open(node, Identity::default().user(user, secret)).await.is_ok(),
        sql(node, user, secret).await.is_ok(),
        hears(&http, request.as_bytes()).await.starts_with("HTTP/1.1 200"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_or_removed_secret_fails_on_every_endpoint() {
    let files = Files::new();
    let old = files.user(&["ann", "--role", "writer"]);
    let mut node = files.rw();
    node.start().await;
    assert_eq!(accepted(&node, "ann", &old).await, [true; 3]);
    let connection = open(&node, files.trusting().user("ann", &old)).await.unwrap();

    let (new, successor) = (files.user(&["ann"]), files.user(&["ann-2", "--role", "writer"]));
    reload().await;
    assert_eq!(accepted(&node, "ann", &old).await, [false; 3]);
    assert_eq!(accepted(&node, "ann", &new).await, [true; 3]);
    assert_eq!(accepted(&node, "ann-2", &successor).await, [true; 3]);
    connection.status(PATIENCE).await.expect("a new secret does not interrupt open connections");

    files.user(&["ann", "--remove"]);
    reload().await;
    assert_eq!(accepted(&node, "ann", &new).await, [false; 3]);
    assert_eq!(accepted(&node, "ann-2", &successor).await, [true; 3]);
    eventually("the removed user's connection is closed", || async {
        connection.status(PATIENCE).await.err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn appending_a_user_again_replaces_the_secret() {
    let files = Files::new();
    let append = || {
        let output = cli("user ann --role writer").run_blocking();
        assert!(output.stderr.starts_with("writer on all shards;"), "{output:?}");
        // Some editors drop the final newline.
        let contents = [files.read("users.toml").trim_end().as_bytes(), output.stdout.as_bytes()].concat();
        fs::write(files.path("users.toml"), contents).unwrap();
        output.stderr.split_whitespace().last().unwrap().to_owned()
    };
    let (old, mut node) = (append(), files.rw());
    node.start().await;
    assert_eq!(accepted(&node, "ann", &old).await, [true; 3]);
    let new = append();
    reload().await;
    for restarts in [false, true] {
        if restarts {
            node.restart().await;
        }
        assert_eq!(accepted(&node, "ann", &old).await, [false; 3]);
        assert_eq!(accepted(&node, "ann", &new).await, [true; 3]);
    }
}

/// Each step reaches one node before the other. A switchover in between needs new connections with both nodes' credentials.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_authenticate_each_other_throughout_a_rotation_of_the_cluster_secret() {
    let files = Files::new();
    let (old, new) = (files.read("secret").trim().to_owned(), "the new secret of the nodes");
    let mut cluster = files.cluster(&["tcp"]).await;
    fs::write(files.path("ro-secret"), &old).unwrap();
    cluster.ros[0].kill();
    cluster.ros[0].set("pg-listen", "127.0.0.1:0").set("http-listen", "127.0.0.1:0");
    cluster.ros[0].set("secret-file", files.path("ro-secret").display()).start().await;
    cluster.ros[0].attached().await;
    let nodes = [&cluster.rw, &cluster.ros[0]];
    let steps = [format!("{old}\nalso-accept: {new}\n"), format!("{new}\nalso-accept: {old}\n"), new.into()];
    for (step, contents) in steps.iter().enumerate() {
        fs::write(files.path("secret"), contents).unwrap();
        reload().await;
        for (from, to) in [(0, 1), (1, 0)] {
            open(nodes[to], nodes[from].identity()).await.unwrap();
        }
        assert_eq!(accepted(nodes[1], "node", &old).await, [true; 3]);
        let next = (step + 1) % 2;
        let epoch = hand_over(&cluster.client().await, nodes[next].name()).await.epoch;
        assert_eq!(cluster.settled(epoch).await, next);
        append_numbered(nodes[next], "s", step as u64).await;
        fs::write(files.path("ro-secret"), contents).unwrap();
        reload().await;
    }
    assert!(nodes.iter().all(|node| !node.log().contains("authentication failed")));
    assert_eq!(accepted(nodes[1], "node", &old).await, [false; 3]);
    assert_eq!(accepted(nodes[1], "node", new).await, [true; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_saved_on_windows_have_the_same_meaning() {
    let files = Files::new();
    let (ann, secret) = (files.add_user("ann", "reader", ""), files.read("secret"));
    fs::write(files.path("ann"), &ann).unwrap();
    for name in ["secret", "users.toml", "cert", "key", "ca", "ann"] {
        fs::write(files.path(name), format!("\u{feff}{}\r\n", files.read(name).replace('\n', "\r\n")))
            .unwrap();
    }
    let mut node = files.rw();
    node.start().await;
    assert_eq!(accepted(&node, "node", secret.trim()).await, [true; 3]);
    open(&node, files.trusting().user_from_file("ann", &files.path("ann")).unwrap()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bom_does_not_change_a_wrapped_secret_or_concatenated_users() {
    let files = Files::new();
    let wrapped = "a secret that is long\nand wrapped by openssl\n";
    fs::write(files.path("plain"), wrapped).unwrap();
    fs::write(files.path("marked"), format!("\u{feff}{wrapped}")).unwrap();
    for (own, users) in [("plain", ""), ("marked", "\u{feff}# first file\n\u{feff}")] {
        fs::copy(files.path(own), files.path("secret")).unwrap();
        fs::write(files.path("users.toml"), users).unwrap();
        let ann = files.add_user("ann", "reader", "");
        let mut node = files.rw();
        node.start().await;
        open(&node, files.trusting().user("ann", &ann)).await.unwrap();
        for file in ["plain", "marked"].map(|name| files.path(name).display().to_string()) {
            let output =
                cli(&["shards", "--deadline=60s", "--nodes", node.address(), "--secret-file", &file])
                    .run_blocking();
            assert_eq!(output.code, 0, "{own}, {file}: {output:?}");
        }
    }
}
