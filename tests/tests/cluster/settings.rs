//! The effect of settings on running nodes. The server's unit tests cover the syntax of each.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use headwater_harness::cluster::{Cluster, Node, PATIENCE, eventually, in_new_network, program};
use headwater_harness::promotion::hand_over;
use headwater_tests::kit::{NodeExt, connect_sql};

fn by_name(node: &Node) -> String {
    node.address().replace("127.0.0.1", "localhost")
}

/// Has `shell` start `rw-node FLAGS` in `dir`, run `script` once the node serves, and stop it. Returns all output.
fn with_node(mut shell: Command, dir: &Path, flags: &str, script: &str) -> String {
    let script = format!(
        r#"exec 2>&1; rm -f ready
        "$RW" --ready-file ready --segment-bytes 64KiB {flags} &
        trap 'kill $!; wait' EXIT
        until [ -e ready ]; do kill -0 $!; sleep 0.05; done
        {script}"#
    );
    shell.env("RW", program("rw-node")).env("CLI", program("headwater"));
    let output = shell.args(["-ec", &script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_cli_finds_the_local_node_on_the_default_port() {
    let Some(shell) = in_new_network("sh") else { return };
    let dir = tempfile::tempdir().unwrap();
    let script = r#""$CLI" --deadline 60s append s text
        echo 'nodes = "127.0.0.2, 127.0.0.1"' | "$CLI" --deadline 60s --config /dev/stdin head s
        "$CLI" --deadline 60s --json status"#;
    let output = with_node(shell, dir.path(), "--listen 127.0.0.1 --pg-listen 127.0.0.3", script);
    for address in ["127.0.0.1:7600", "127.0.0.3:7700", "127.0.0.1:7800"] {
        assert!(output.contains(&format!("\"{address}\"")), "{output}");
    }
}

#[test]
fn off_is_a_path_only_if_it_already_holds_data() {
    let dir = tempfile::tempdir().unwrap();
    let run = |flags: &str, command: &str| {
        let script = format!(r#""$CLI" --deadline 60s --nodes "$(cat ready)" {command}"#);
        with_node(Command::new("sh"), dir.path(), &format!("--listen 127.0.0.1:0 {flags}"), &script)
    };
    let archived_epochs = || fs::read_dir(dir.path().join("off")).unwrap().count();
    fs::create_dir(dir.path().join("off")).unwrap();
    run("--data-dir ./No --archive off", "append s text");
    assert_eq!(archived_epochs(), 0);
    run("--data-dir ./No --archive ./off", "append s text");
    let before = archived_epochs();
    let log = run("--data-dir No --archive off", "cas s --expected 1 text");
    assert!(archived_epochs() > before);
    assert_eq!(log.matches("setting not disabled").count(), 2, "{log}");
}

#[tokio::test]
async fn a_node_in_a_pod_starts_and_logs_warnings() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set_variable("HEADWATER_PORT", format!("tcp://{}", node.address()));
    node.set_variable("HEADWATER_READ_SERVICE_HOST", "127.0.0.1").set_variable("HEADWATER_CONFIG", "");
    node.set("log", "warning, wal=debug").start().await;
    node.logged("the log filter names an unknown module").await;
    assert!(!node.log().contains("INFO"));
}

#[tokio::test]
async fn start_up_errors_name_the_setting_and_its_source() {
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, file) =
        (occupied.local_addr().unwrap().to_string(), tempfile::NamedTempFile::new().unwrap());
    let path = format!("{}/below", file.path().display());
    for (flags, value) in [
        ("listen pg-listen http-listen", &*address),
        ("config data-dir ready-file secret-file users tls-ca tls-cert tls-key etcd-tls-ca", &path),
        ("advertise", "0.0.0.0"),
        ("archive etcd", "unknown://"),
    ] {
        for flag in flags.split(' ') {
            let dir = tempfile::tempdir().unwrap();
            let mut node = Node::rw(dir.path(), "rw");
            node.set(flag, value).spawn();
            assert_eq!(node.exited().await.code(), Some(1));
            assert!(node.log().contains(&format!("{} (flag --{flag})", flag.replace('-', "_"))), "{flag}");
        }
    }
}

#[tokio::test]
async fn a_host_name_is_advertised_unless_the_certificate_covers_only_the_ip() {
    for certified in ["localhost", "127.0.0.1 ::1"] {
        let dir = tempfile::tempdir().unwrap();
        let tls = rcgen::generate_simple_self_signed(Vec::from_iter(certified.split(' ').map(String::from)))
            .unwrap();
        let pem = dir.path().join("node.pem");
        fs::write(&pem, tls.cert.pem() + &tls.signing_key.serialize_pem()).unwrap();
        let mut node = Node::rw(dir.path(), "rw");
        node.listen_at(&by_name(&node));
        node.set("tls-cert", pem.display()).set("tls-key", pem.display());
        node.set("pg-listen", "localhost:0").set("http-listen", "0.0.0.0:0").start().await;
        let status = node.status().await;
        for address in [status.address, status.doors.pg.unwrap(), status.doors.http.unwrap()] {
            assert_eq!(address.starts_with("localhost:"), certified == "localhost", "{address}");
        }
    }
}

#[tokio::test]
async fn advertise_defaults_to_the_listen_port() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("advertise", "localhost").start().await;
    assert_eq!(node.status().await.address, by_name(&node));
}

#[tokio::test]
async fn a_node_recognizes_itself_in_peers_under_another_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("peers", by_name(&node)).start().await;
    assert!(!node.log().contains("waiting for a peer"));
}

/// This happens when a cluster that listens on host names is upgraded from release 0.1.0.
#[tokio::test(flavor = "multi_thread")]
async fn members_change_from_ip_addresses_to_host_names() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed 1")], &["tcp"]).await;
    for node in [&mut cluster.ros[0], &mut cluster.rw] {
        node.terminate();
        node.exited().await;
        node.listen_at(&by_name(node));
        node.start().await;
    }
    cluster.all_attached().await;
    let promoted = hand_over(&cluster.client().await, "ro0").await;
    assert_eq!(cluster.settled(promoted.epoch).await, 1);
    let members = cluster.ros[0].status().await.members.nodes;
    assert!(
        members.len() == 2 && members.iter().all(|member| member.address.starts_with("localhost:")),
        "{members:?}"
    );
}

#[tokio::test]
async fn sql_set_accepts_the_same_spellings() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("pg-listen", "127.0.0.1:0").start().await;
    let url = format!("postgres://ann@{}/headwater", node.pg_address().await);
    let client = connect_sql(&url.parse().unwrap()).await.unwrap();
    for setting in [
        "headwater.consistency = 'bounded 50ms'",
        "Headwater.Consistency TO STRONG",
        "statement_timeout = '5 MIN'",
        "default_transaction_read_only = ' Yes'",
        "bytea_output = 'Escape '",
    ] {
        client.batch_execute(&format!("SET {setting}")).await.expect(setting);
    }
}

#[test]
fn the_default_node_is_checked_and_misleading_variables_are_named() {
    let Some(shell) = in_new_network("sh") else { return };
    let dir = tempfile::tempdir().unwrap();
    let script = r#"HEADWATER_NODE=other "$CLI" --deadline 60s append s text
        HEADWATER_CONFIG=node.toml "$CLI" --deadline 60s --nodes 127.0.0.1 head s
        "$CLI" --deadline 60s --json doctor"#;
    let output = with_node(shell, dir.path(), "", script);
    assert!(
        output.contains("ignores HEADWATER_NODE ") && !output.contains("ignores HEADWATER_CONFIG"),
        "{output}"
    );
    assert!(output.contains("node 127.0.0.1:7600"), "{output}");
}

#[test]
fn secrets_are_read_as_people_store_them() {
    let dir = tempfile::tempdir().unwrap();
    let secret = "0123456789abcdef";
    fs::write(dir.path().join("secret"), format!("# the cluster secret\n{secret}\nAlso-Accept: {secret}\n"))
        .unwrap();
    let script = format!(
        r#"HEADWATER_SECRET=$'{secret}\r\n' "$CLI" --deadline 60s --nodes "$(cat ready)" --user node append s text"#
    );
    let output =
        with_node(Command::new("bash"), dir.path(), "--listen 127.0.0.1:0 --secret-file secret", &script);
    assert!(output.contains("including comments and further lines"), "{output}");
}

#[tokio::test]
async fn later_start_up_errors_name_the_setting_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.start().await;
    node.kill();
    let address = node.address().to_owned();
    node.set("etcd", &address).set("etcd-ttl", "100ms").spawn();
    node.exited().await;
    node.unset("etcd").set("cluster", "other").spawn();
    node.exited().await;
    for expected in [": etcd_ttl (flag --etcd-ttl) must be", "cluster (flag --cluster)"] {
        assert!(node.log().contains(expected), "{expected}: {}", node.log());
    }
    assert!(!node.log().contains("(flag --etcd)"), "{}", node.log());
}

/// Release 0.1.0 advertised IP addresses, so scripts may use them.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_found_by_any_spelling_of_its_address() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp", "tcp"]).await;
    let [promoted_ip, removed] = [0, 1].map(|i| cluster.ros[i].address().to_owned());
    for ro in &mut cluster.ros {
        ro.kill();
        ro.set("advertise", "localhost").start().await;
    }
    cluster.all_attached().await;
    // It knows the ROs only by their advertised names.
    let client = cluster.rw.client(PATIENCE).await;
    let promoted = hand_over(&client, &promoted_ip).await;
    assert_eq!(promoted.result().name, "ro0");
    cluster.settled(promoted.epoch).await;
    cluster.ros[1].kill();
    cluster.ros[0]
        .until("ro1 has detached", |status| status.replicas.iter().all(|ro| ro.name != "ro1"))
        .await;
    client.forget(&removed.replace("127.0.0.1", "LOCALHOST")).await.unwrap();
    assert_eq!(cluster.ros[0].status().await.members.nodes.len(), 2);
}

#[tokio::test]
async fn sql_settings_in_pgoptions_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("pg-listen", "127.0.0.1:0").start().await;
    let url = format!("postgres://ann@{}/headwater", node.pg_address().await);
    let mut psql = Command::new("psql");
    psql.env(
        "PGOPTIONS",
        "-c idle_session_timeout=5min -c synchronous_commit=remote_apply -c statement_timeout=1s",
    );
    let output = psql.args([&url, "-Xc", "INSERT INTO consensus VALUES ('a', 0, '')"]).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    // No RO can apply the write.
    assert!(text.contains("outcome unknown") && !text.contains("WARNING"), "{text}");
}

#[tokio::test]
async fn session_threads_sets_the_number_of_threads() {
    // Tokio's blocking threads have the same name, so the margin over the default is wide.
    let wanted = std::thread::available_parallelism().unwrap().get() + 16;
    let cluster = Cluster::start_of_equals(&[("session-threads", &wanted.to_string())], &["tcp"]).await;
    for node in cluster.nodes() {
        eventually("the session threads have started", async || {
            let threads = fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
            let names =
                threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
            (names.filter(|name| name == "sessions\n").count() >= wanted).then_some(())
        })
        .await;
    }
}
