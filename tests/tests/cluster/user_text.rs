//! Shard, node, cluster, user and file names follow one escaping rule in every command and in the logs.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use headwater_protocol::text::needs_escape;
use headwater_tests::cluster::{Cluster, Node, program};
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::kit::{NodeExt, connect_sql};
use serde_json::Value;

/// Unescaped, it would clear the screen and start a line.
const ODD: &str = "o'\x1b[2J\nFORGED\u{9b}\u{202e}";
const PRINTED: &str = r"$'o\'\x1b[2J\nFORGED\xc2\x9b\xe2\x80\xae'";

/// Runs `headwater ARGS` in a shell, with each `@` replaced by [`PRINTED`], as if it were pasted.
fn run(dir: &Path, node: &Node, args: &str) -> Output {
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(format!("\"$0\" {}", args.replace('@', PRINTED))).arg(program("headwater"));
    shell.current_dir(dir).env("HEADWATER_NODES", node.address()).output().unwrap()
}

#[track_caller]
fn assert_escaped(text: &str) {
    assert!(!text.contains(|c| c != '\n' && needs_escape(c)), "{text:?}");
    assert_eq!(text.matches("FORGED").count(), text.matches(r"\x1b[2J\nFORGED").count(), "{text}");
}

/// Checks the exit code and the escaping, and returns everything printed.
#[track_caller]
fn printed(output: Output, code: i32) -> String {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text:?}");
    assert_escaped(&text);
    text
}

/// Each command exits with its code, and prints the name in the form that can be pasted.
#[track_caller]
fn assert_named(dir: &Path, node: &Node, commands: &[(&str, i32)]) {
    for (args, code) in commands {
        let text = printed(run(dir, node, args), *code);
        assert!(text.contains(PRINTED), "{args}: {text}");
    }
}

#[tokio::test]
async fn head_finds_what_shards_prints() {
    let cluster = Cluster::start(&[], &[]).await;
    let run = |args: &str| printed(run(cluster.dir.path(), &cluster.rw, args), 0);
    for name in [r#"'a "b" \n'"#, r#""o'brien""#, "'e\u{301} 表'"] {
        run(&format!("append {name} x"));
    }
    assert_eq!(run("shards"), "a \"b\" \\n\ne\u{301} 表\no'brien\n");
    assert_eq!(run(r#"shards | while read -r name; do "$0" head "$name" --raw; done"#), "xxx");
}

#[tokio::test]
async fn shard_names_file_names_and_data() {
    let cluster = Cluster::start(&[], &[]).await;
    let (dir, rw) = (cluster.dir.path(), &cluster.rw);
    let commands = [
        ("head @", 5),
        ("head @ --raw", 5),
        ("truncate @ 0", 5),
        ("cas @ --expected 0 x", 3),
        ("cas @ --expected none x", 0),
        ("cas @ --expected 7 x", 3),
        ("append @ $'\\e[2J\\r'", 0),
        ("head @", 0),
        ("append @ @", 0),
        ("scan @", 0),
        ("truncate @ 1", 0),
        ("watch @ --start 0", 1),
        ("shards", 0),
        ("wal dump rw", 0),
        ("append s --file @", 1),
        ("export @", 0),
        ("import @", 0),
    ];
    assert_named(dir, rw, &commands);
    for (args, code) in [
        ("watch @ --start 2 | head -1", 0),
        ("wal check @", 1),
        ("@", 2),
        ("head s --@", 2),
        ("scan s --limit @", 2),
    ] {
        assert!(printed(run(dir, rw, args), code).contains("FORGED"), "{args}");
    }

    assert_eq!(run(dir, rw, "head @ --raw").stdout, ODD.as_bytes());
    let json: Value = serde_json::from_slice(&run(dir, rw, "head @ --json").stdout).unwrap();
    assert_eq!([&json["shard"], &json["entry"]["data"]], [ODD; 2]);
}

#[tokio::test]
async fn node_and_cluster_names() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::create_dir(dir.join("archive")).unwrap();
    let mut rw = Node::rw(dir, "rw");
    rw.set("cluster", ODD).set("log", "debug").set("archive", dir.join("archive").display()).start().await;
    let mut ro = Node::ro(dir, "ro", rw.address(), "tcp");
    ro.set("cluster", ODD).set("log", "debug").set("name", ODD).set("read-lease", "on").start().await;
    ro.attached().await;
    assert_named(dir, &rw, &[("status", 0), ("wal check rw", 0), ("forget @", 1), ("append @ x", 0)]);
    rw.until("the log is archived", |status| status.positions.archived >= status.positions.visible).await;
    assert_named(dir, &rw, &[("restore archive", 0), ("restore archive --to @", 0)]);
    assert_escaped(&String::from_utf8(run(dir, &rw, "doctor").stdout).unwrap());
    printed(run(dir, &rw, "promote --to missing@"), 1);
    assert_named(dir, &rw, &[("switchover --to @", 0)]);

    // The fatal error names the directory's cluster.
    rw.kill();
    rw.set("cluster", "other").spawn();
    assert_eq!(rw.exited().await.code(), Some(1));
    assert!(rw.log().lines().last().unwrap().contains("FORGED"));
    assert!(rw.log().contains(PRINTED));
    assert_escaped(&(rw.log() + &ro.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_replica_names() {
    // Shorter than `ODD`, which the table would wrap.
    const NAME: &str = "\x1b[2J\nFORGED";
    let cluster =
        Cluster::start(&[("log", "debug"), ("embedded-read-leases", "on"), ("lease", "10s")], &[]).await;
    let (dir, rw) = (cluster.dir.path(), &cluster.rw);
    let replica = crate::fixtures::embedded::embed(rw, NAME).await;
    let text = printed(run(dir, rw, "status"), 0);
    assert!(text.contains(r"$'\x1b[2J\nFORGED'"), "{text}");
    let json: Value = serde_json::from_slice(&run(dir, rw, "status --json").stdout).unwrap();
    assert_eq!(json["nodes"][0]["status"]["embedded"]["replicas"][0]["name"], NAME);
    drop(replica);
    rw.logged("embedded replica detached").await;
    assert_escaped(&rw.log());
}

#[tokio::test]
async fn user_names() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut rw = Node::rw(dir, "rw");
    let text = printed(run(dir, &rw, "user @ --role reader --shards @ >users.toml"), 0);
    assert!(text.contains(PRINTED), "{text}");
    fs::write(dir.join("password"), text.lines().next().unwrap().rsplit(' ').next().unwrap()).unwrap();
    fs::write(dir.join("secret"), "0123456789abcdef".repeat(2)).unwrap();
    rw.set("secret-file", dir.join("secret").display()).set("users", dir.join("users.toml").display());
    rw.set("log", "debug").start().await;
    let commands = [
        ("--user @ --secret-file password head @", 5),
        ("--user @ --secret-file password append @ x", 1),
        ("--user @ --secret-file password head s", 1),
        ("--user @ --secret-file secret head s", 1),
    ];
    assert_named(dir, &rw, &commands);
    rw.logged("FORGED").await;
    assert_escaped(&rw.log());
}

#[test]
fn a_nodes_argument_errors() {
    let output = Command::new(program("rw-node")).arg(format!("--{ODD}")).output().unwrap();
    assert!(printed(output, 2).contains("FORGED"));
}

#[tokio::test]
async fn sql_errors() {
    let cluster = Cluster::start(&[PG_LISTEN], &[]).await;
    printed(run(cluster.dir.path(), &cluster.rw, "append @ x"), 0);
    let url = format!("postgres://ann@{}/headwater", cluster.rw.pg_address().await);
    let client = connect_sql(&url.parse().unwrap()).await.unwrap();
    let literal = ODD.replace('\'', "''");
    for (statement, expected) in [
        (format!("INSERT INTO consensus VALUES ('{literal}', 0, 'x')"), PRINTED),
        (format!("INSERT INTO consensus VALUES ('{literal}', 5, 'x')"), PRINTED),
        (format!("SET statement_timeout = '{literal}'"), "FORGED"),
    ] {
        let error = client.batch_execute(&statement).await.unwrap_err();
        let text = error.as_db_error().unwrap().to_string();
        assert_escaped(&text);
        assert!(text.contains(expected), "{text}");
    }
}
