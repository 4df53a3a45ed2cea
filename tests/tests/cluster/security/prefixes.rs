//! Users with several prefixes, and prefixes that look like patterns.

use futures_util::SinkExt;
use headwater_client::{Commit, Options, PrefixCursor, PrefixEvent, PrefixWatch, RetentionPolicy};
use headwater_embedded::{Choice, OpenError, Replica};
use headwater_protocol::Consistency::Strong;
use headwater_tests::cluster::connect;
use headwater_tests::kit::{NodeExt, append_numbered, cli, committed, shard};
use tokio_postgres::error::SqlState;

use super::*;

const OWN: [&str; 4] = ["b/1", "b/2", "d/1", "d/2"];
const OTHERS: [&str; 4] = ["a", "b", "c/1", "e"];

/// A node with these shards, and the secret of ann, who may write `OWN`.
async fn start(files: &Files) -> (Node, String) {
    files.user(&["ann", "--role=writer", "--shards=d/", "--shards=b/", "--shards=b/1", "--shards=unused/"]);
    // A rotation keeps the prefixes.
    let ann = files.user(&["ann"]);
    let mut node = files.rw();
    node.start().await;
    for name in OWN.into_iter().chain(OTHERS) {
        append_numbered(&node, name, 0).await;
    }
    (node, ann)
}

/// The shards of the next complete group of entries.
async fn changed(watch: &mut PrefixWatch) -> Vec<String> {
    let mut names = Vec::new();
    loop {
        match tokio::time::timeout(PATIENCE, watch.next()).await.unwrap().unwrap().unwrap() {
            PrefixEvent::Entry { shard, .. } => names.push(shard.to_string()),
            PrefixEvent::Complete { .. } => return names,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn native_requests_reach_all_of_a_users_prefixes_and_nothing_else() {
    let files = Files::new();
    let (node, ann) = start(&files).await;
    let options = Options { identity: files.trusting().user("ann", &ann), ..node.options() };
    let client = connect(options.clone()).await;
    for (prefix, after, limit, expected, more) in [
        ("", "", 2, &OWN[..2], true),
        ("", "", 4, &OWN[..], false),
        ("", "b/1", 2, &OWN[1..3], true),
        ("", "c", 9, &OWN[2..], false),
        ("b", "", 9, &OWN[..2], false),
        ("d/2", "", 9, &OWN[3..], false),
    ] {
        let expected = (Vec::from_iter(expected.iter().copied().map(shard)), more);
        let page = client.shards(prefix, after, limit, Strong).await.unwrap();
        assert_eq!((page.names, page.more), expected);
        let page = client.list(prefix, after, limit, Strong).await.unwrap();
        assert_eq!((page.shards.into_iter().map(|info| info.name).collect(), page.more), expected);
    }
    denied(client.shards("c", "", 9, Strong).await);
    for name in OWN.map(shard) {
        assert!(client.head(&name, Strong).await.unwrap().entry.is_some());
    }

    let mut watch = client.watch_prefix(PrefixCursor::new(""));
    assert_eq!(changed(&mut watch).await, OWN);
    let both = Commit::new().append(&shard("b/1"), "x").append(&shard("d/1"), "x");
    for name in OTHERS {
        denied(client.head(&shard(name), Strong).await);
        let why = "user ann can access only shards with the prefix b/ or d/ or unused/";
        let error = Error::Denied(format!("{why}, but the commit's operation at index 2 names `{name}`"));
        assert_eq!(client.commit(&both.clone().delete(&shard(name))).await, Err(error.into()));
        append_numbered(&node, name, 1).await;
    }
    committed(&client, both).await;
    assert_eq!(changed(&mut watch).await, ["b/1", "d/1"]);
    append_numbered(&node, "d/2", 1).await;
    assert_eq!(changed(&mut watch).await, ["d/2"]);

    let error = Replica::open(options, crate::fixtures::embedded::over(Choice::Auto)).await.err().unwrap();
    assert!(matches!(&error, OpenError::Denied(why) if why.contains("the role replica")), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_that_looks_like_a_pattern_causes_a_warning() {
    let files = Files::new();
    for (prefix, warns) in [("orders/*", true), ("orders/%", true), ("a/,b/", true), ("a%2Fb/", false)] {
        let output = cli(&["user", "ann", "--role", "reader", "--shards", prefix]).run_blocking();
        assert_eq!(output.code, 0, "{output:?}");
        assert_eq!(output.stderr.contains("is matched literally"), warns, "{prefix}");
    }
    files.add_user("ann", "reader", "orders/*");
    let mut node = files.rw();
    node.start().await;
    node.logged("the shard prefix orders/* is matched literally; remove the wildcard").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_reaches_all_of_a_users_prefixes_and_nothing_else() {
    let files = Files::new();
    let (node, ann) = start(&files).await;
    let session = sql(&node, "ann", &ann).await.unwrap();
    let listed = async |filter: &str| {
        let rows = session.query(&format!("SELECT shard FROM consensus {filter}"), &[]).await.unwrap();
        Vec::from_iter(rows.iter().map(|row| row.get::<_, String>(0)))
    };
    assert_eq!(listed("").await, OWN);
    assert_eq!(listed("WHERE shard LIKE '%/1'").await, ["b/1", "d/1"]);
    assert_eq!(listed("WHERE shard > 'b/1'").await, OWN[1..]);
    for statement in [
        "SELECT shard FROM consensus WHERE shard LIKE 'c%'",
        "SELECT shard FROM consensus WHERE shard IN ('b/1', 'c/1')",
        "INSERT INTO consensus VALUES ('d/3', 0, ''), ('c/3', 0, '')",
    ] {
        let error = session.batch_execute(statement).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{statement}");
    }
    let mut copy = Box::pin(session.copy_in("COPY consensus FROM STDIN").await.unwrap());
    copy.send(Bytes::from("b/3\t0\tx\nd/3\t0\tx\n")).await.unwrap();
    assert_eq!(copy.as_mut().finish().await.unwrap(), 2);

    // A change between the prefixes is no conflict.
    session
        .batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO consensus VALUES ('d/4', 0, '')")
        .await
        .unwrap();
    assert_eq!(session.execute("DELETE FROM consensus WHERE shard LIKE '%'", &[]).await.unwrap(), 7);
    append_numbered(&node, "c/1", 1).await;
    session.batch_execute("COMMIT").await.unwrap();
    let left = node.connect().await.shards("", "", 99, Strong, PATIENCE).await.unwrap();
    assert_eq!(left.names, OTHERS.map(shard));
}

#[tokio::test(flavor = "multi_thread")]
async fn t1_only_an_admin_of_a_prefix_changes_its_policies_and_only_its_users_list_them() {
    let files = Files::new();
    let (root, bob) =
        (files.user(&["root", "--role=admin"]), files.user(&["bob", "--role=admin", "--shards=b/"]));
    let (node, ann) = start(&files).await;
    let user =
        |name, secret| connect(Options { identity: files.trusting().user(name, secret), ..node.options() });
    let (root, bob, ann) = (user("root", &root).await, user("bob", &bob).await, user("ann", &ann).await);
    for (prefix, is_bobs) in
        [("", false), ("b", false), ("b/", true), ("b/1", true), ("c/", false), ("d/2", false)]
    {
        let policy = RetentionPolicy::new(prefix);
        denied(ann.set_retention(&policy).await);
        assert!(if is_bobs { &bob } else { &root }.set_retention(&policy).await.unwrap());
        denied(ann.remove_retention(prefix).await);
        if !is_bobs {
            denied(bob.set_retention(&policy).await);
            denied(bob.remove_retention(prefix).await);
        }
    }
    let visible = ["", "b", "b/", "b/1", "d/2"].map(RetentionPolicy::new);
    assert_eq!(ann.retention(Strong).await.unwrap().policies, visible);
    assert_eq!(bob.retention(Strong).await.unwrap().policies, visible[..4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_needs_access_to_exactly_its_prefix() {
    use headwater_client::{Consistency, Options, ViewError};

    let files = Files::new();
    let identity = files.trusting().user("ann", &files.add_user("ann", "reader", "flags/"));
    let mut rw = files.rw();
    rw.start().await;
    let options = rw.options();
    let reader = headwater_tests::cluster::connect(Options { identity, ..options.clone() }).await;
    let map = reader.head_map("flags/").await.unwrap();
    headwater_tests::cluster::connect(options).await.append(&shard("flags/a"), "on".into()).await.unwrap();
    assert_eq!(map.read(Consistency::Strong).await.unwrap()["flags/a"].data, "on");
    for prefix in ["", "flags", "other/"] {
        let view = reader.open_view(prefix, crate::fixtures::views::Entries::default()).await;
        for error in [view.err(), reader.head_map(prefix).await.err()] {
            assert!(
                matches!(&error, Some(ViewError::Client(error)) if error.code() == "denied"),
                "{error:?}"
            );
        }
    }
}
