//! A user who is limited to a prefix lists those shards and no others.

use headwater_tests::kit::{append_numbered, cli};

use super::*;

const OWN: [&str; 3] = ["orders/1", "orders/2", "orders/21"];

#[tokio::test(flavor = "multi_thread")]
async fn every_listing_is_narrowed_to_the_users_prefix() {
    let files = Files::new();
    let ann = files.add_user("ann", "reader", "orders/");
    let mut node = files.rw();
    node.start().await;
    for name in ["a", "orders", "orders0", "z"].into_iter().chain(OWN) {
        append_numbered(&node, name, 0).await;
    }

    let connection = open(&node, files.trusting().user("ann", &ann)).await.unwrap();
    for (prefix, after, expected, more) in [
        ("", "", &OWN[..2], true),
        ("", "a", &OWN[..2], true),
        ("", "orders/1", &OWN[1..], false),
        ("", "orders/21", &[], false),
        ("orders", "", &OWN[..2], true),
        ("orders/2", "", &OWN[1..], false),
    ] {
        let page = connection.shards(prefix, after, 2, Consistency::Strong, PATIENCE).await.unwrap();
        let names = Vec::from_iter(page.names.iter().map(ShardName::as_str));
        assert_eq!((&names[..], page.more), (expected, more), "{prefix} after {after}");
    }
    denied(connection.shards("orders0", "", 2, Consistency::Strong, PATIENCE).await);

    let session = sql(&node, "ann", &ann).await.unwrap();
    let rows = session.query("SELECT DISTINCT shard FROM consensus", &[]).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(0))), OWN);

    let [secret, export] = ["ann", "export"].map(|name| files.path(name).display().to_string());
    fs::write(&secret, &ann).unwrap();
    let run = |args: &[&str]| {
        let login = ["--nodes", node.address(), "--user", "ann", "--secret-file", &secret];
        let output = cli(&[args, &login].concat()).run_blocking();
        assert_eq!(output.code, 0, "{output:?}");
        output.stdout
    };
    assert_eq!(Vec::from_iter(run(&["shards"]).lines()), OWN);
    let report: serde_json::Value = serde_json::from_str(&run(&["--json", "export", &export])).unwrap();
    let exported = report["shards"].as_array().unwrap().iter().map(|shard| shard["shard"].as_str().unwrap());
    assert_eq!(Vec::from_iter(exported), OWN);
    assert!(report["lsn"].is_u64(), "{report}");
}
