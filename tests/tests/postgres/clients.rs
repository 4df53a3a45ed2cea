//! Programs that nobody here wrote: psql, pgbench, psycopg 3, node-postgres and postgres.js.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use headwater_security::{Role, User};
use headwater_tests::cluster::{Node, free_port};
use headwater_tests::kit::NodeExt;
use headwater_tests::nodejs;

use crate::cluster;
use crate::script::unrecorded;

/// Where their scripts are.
pub(crate) fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/postgres/clients").join(name)
}

/// Where `scripts/install-deps --postgres` puts the drivers: in the folder that everything is built in.
pub(crate) fn drivers() -> PathBuf {
    let drivers = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("postgres-clients");
    assert!(drivers.exists(), "the drivers are missing: run `scripts/install-deps --postgres`");
    drivers
}

/// Runs a program with the door at `address` in its environment; gives what it writes.
pub(crate) async fn run(mut command: Command, address: &str) -> String {
    let (host, port) = address.rsplit_once(':').unwrap();
    for (name, value) in [
        ("PGHOST", host),
        ("PGPORT", port),
        ("PGUSER", "postgres"),
        ("PGDATABASE", "postgres"),
        ("PGCONNECT_TIMEOUT", "60"),
    ] {
        command.env(name, value);
    }
    command.stdin(Stdio::null());
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap();
    let output = output.expect("it is there after `scripts/install-deps --postgres`");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}:\n{out}\n{err}", output.status);
    out.into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn psql_runs_interactive_commands() {
    let cluster = cluster(1).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let mut psql = Command::new("psql");
    psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", "--file"])
        .arg(script("psql.sql"));
    let out = run(psql, &cluster.rw.pg_address().await).await;
    assert_eq!(out.lines().collect::<Vec<_>>(), ["orders|0|\\x6f6e65", "orders|1|two", "rw|rw", "ro0|ro"]);

    // Of several addresses it finds the one that takes writes.
    let ro = cluster.ros[0].pg_address().await;
    let rw = cluster.rw.pg_address().await;
    let port = |address: &str| address.rsplit_once(':').unwrap().1.to_owned();
    let mut psql = Command::new("psql");
    psql.env("PGTARGETSESSIONATTRS", "read-write").args([
        "--no-psqlrc",
        "--command",
        "INSERT INTO consensus VALUES ('orders', 2, '')",
    ]);
    psql.arg(format!("host=127.0.0.1,127.0.0.1 port={},{}", port(&ro), port(&rw)));
    assert_eq!(run(psql, &ro).await, "INSERT 0 1\n");
}

/// With a certificate psql encrypts, and takes the password as PostgreSQL does.
#[tokio::test(flavor = "multi_thread")]
async fn psql_authenticates_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let users = BTreeMap::from([("postgres", User::new(Role::Writer, "", "sesame"))]);
    let file = |name, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let certificate = file("certificate", &cert.pem());
    let address = format!("127.0.0.1:{}", free_port());
    let mut node = Node::rw(dir.path(), "rw");
    node.set("secret-file", file("secret", "0123456789abcdef"))
        .set("users", file("users.toml", &toml::to_string(&users).unwrap()))
        .set("tls-cert", &certificate)
        .set("tls-key", file("key", &signing_key.serialize_pem()))
        .set("pg-listen", &address);
    node.start().await;
    let mut psql = Command::new("psql");
    psql.env("PGPASSWORD", "sesame").env("PGSSLMODE", "verify-full").env("PGSSLROOTCERT", certificate);
    psql.args([
        "--no-psqlrc",
        "--tuples-only",
        "--no-align",
        "--command",
        "\\conninfo",
        "--command",
        "SELECT 1",
    ]);
    let out = run(psql, &address).await;
    assert!(out.contains("TLSv1.3") && out.ends_with("\n1\n"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pgbench_writes_with_prepared_statements() {
    const CLIENTS: usize = 4;
    let cluster = cluster(0).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let address = cluster.rw.pg_address().await;
    for shard in 0..CLIENTS {
        let first = format!("INSERT INTO consensus VALUES ('{shard}', -1, ''), ('{shard}', 0, '')");
        crate::persist::connect(&address).await.batch_execute(&first).await.unwrap();
    }
    let mut pgbench = Command::new("pgbench");
    pgbench.args([
        "--no-vacuum",
        "--protocol=prepared",
        "--define=head=0",
        "--define=first=0",
        "--transactions=100",
    ]);
    pgbench.arg(format!("--client={CLIENTS}")).arg("--file").arg(script("compare_and_set.pgbench"));
    let out = run(pgbench, &address).await;
    assert!(out.contains("actually processed: 400/400"), "{out}");
    let client = crate::persist::Persist::connect(&address).await;
    assert_eq!(client.head("3").await.unwrap().seqno.get(), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn psycopg_works_as_with_postgresql() {
    let cluster = cluster(0).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", drivers().join("python")).arg(script("psycopg_client.py"));
    assert_eq!(run(python, &cluster.rw.pg_address().await).await, "as expected\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_postgres_works_as_with_postgresql() {
    if nodejs::is_missing() {
        return;
    }
    let cluster = cluster(0).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let mut node = Command::new("node");
    node.env("NODE_PATH", drivers().join("node_modules")).arg(script("node_postgres.cjs"));
    assert_eq!(run(node, &cluster.rw.pg_address().await).await, "as expected\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_js_works_with_its_defaults() {
    if nodejs::is_missing() {
        return;
    }
    for version in ["3", "4"] {
        let cluster = unrecorded(0).await;
        let mut node = Command::new("node");
        node.env("NODE_PATH", drivers().join("node_modules")).arg(script("postgres_js.cjs")).arg(version);
        assert_eq!(run(node, &cluster.rw.pg_address().await).await, "as expected\n", "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn libpq_skips_a_node_that_has_no_role_yet() {
    let (cluster, dir) = (cluster(0).await, tempfile::tempdir().unwrap());
    let address = format!("127.0.0.1:{}", free_port());
    let rw = cluster.rw.pg_address().await;
    let (secret, users) = (dir.path().join("secret"), dir.path().join("users.toml"));
    let user = BTreeMap::from([("postgres", User::new(Role::Writer, "", "sesame"))]);
    fs::write(&secret, "0123456789abcdef").unwrap();
    fs::write(&users, toml::to_string(&user).unwrap()).unwrap();
    let mut starting = Node::rw(dir.path(), "starting");
    starting.set("secret-file", secret.display()).set("users", users.display());
    starting.set("pg-listen", &address).set("peers", format!("127.0.0.1:{}", free_port())).spawn();
    starting.logged("waiting for a peer").await;
    let mut shell = Command::new("sh");
    shell
        .arg("-c")
        .arg(format!("pg_isready -qt 60; echo $?; psql -XAtwc \"SELECT 'rw'\" postgres://{address},{rw}"));
    assert_eq!(run(shell, &address).await, "1\nrw\n");
}
