//! psql's describe commands and SQLAlchemy, compared with what they print for PostgreSQL.

use std::process::Command;

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::NodeExt;
use headwater_tests::postgresql::PostgreSql;

use crate::clients::{drivers, run, script};
use crate::cluster;
use crate::raw::Raw;

/// Both servers, with the same tables.
async fn servers() -> (PostgreSql, Cluster) {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), cluster(0));
    cluster.history().waive("the results are compared with PostgreSQL's");
    let create = "CREATE TABLE consensus (shard text, sequence_number bigint, data bytea NOT NULL,
                  PRIMARY KEY (shard, sequence_number))";
    Raw::connect(postgresql.address()).await.unwrap().query(create).await;
    (postgresql, cluster)
}

/// Runs psql with its messages among its results.
fn psql() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"exec psql --no-psqlrc --no-align "$@" 2>&1"#, "psql"]);
    shell
}

#[tokio::test(flavor = "multi_thread")]
async fn psql_describes_tables_as_on_postgresql() {
    let (postgresql, cluster) = servers().await;
    let describe = async |address: &str| {
        let mut psql = psql();
        psql.arg("--file").arg(script("introspection.psql"));
        run(psql, address).await
    };
    // Headwater's objects have no owner.
    let expected =
        describe(postgresql.address()).await.replace("|postgres", "|").replace("|pg_database_owner", "|");
    assert!(
        expected.contains(r#"PRIMARY KEY, btree ("Key", "order")"#) && !expected.contains("ERROR"),
        "{expected}"
    );
    let found = describe(&cluster.rw.pg_address().await).await;
    assert!(found == expected, "PostgreSQL:\n{expected}\nHeadwater:\n{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn psql_lists_databases_and_table_details_on_a_replica() {
    let cluster = cluster(1).await;
    cluster.history().waive("only the catalog is written");
    Raw::connect(&cluster.rw.pg_address().await).await.unwrap().query("CREATE DATABASE shop").await;
    let mut psql = psql();
    psql.args(["--tuples-only", "--command", r"\dt+", "--command", r"\l s*"]);
    let out = run(psql, &cluster.ros[0].pg_address().await).await;
    let [table, database] = out.lines().collect::<Vec<_>>()[..] else { panic!("{out}") };
    assert_eq!(table, "public|consensus|table||permanent|||");
    assert!(database.starts_with("shop||UTF8|"), "{database}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlalchemy_works_with_its_defaults() {
    let (postgresql, cluster) = servers().await;
    for driver in ["psycopg2", "psycopg"] {
        let output = async |address: &str| {
            let mut python = Command::new("python3");
            let path =
                std::env::join_paths([drivers().join("python"), drivers().join("sqlalchemy")]).unwrap();
            python.env("PYTHONPATH", path).arg(script("sqlalchemy_client.py")).arg(driver);
            run(python, address).await
        };
        let expected = output(postgresql.address()).await;
        assert!(expected.contains("[('a', 2), ('ab', 0), ('b', 1)]"), "{expected}");
        assert_eq!(output(&cluster.rw.pg_address().await).await, expected, "{driver}");
    }
}

/// Each query differs in one detail from one that Headwater answers.
#[tokio::test]
async fn other_catalog_queries_are_refused() {
    const TABLES: &str = "FROM pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace";
    const TYPE: &str = "SELECT typname AS name, oid, typarray AS array_oid, oid::regtype::text AS regtype,
                        typdelim AS delimiter FROM pg_type t WHERE t.oid = to_regtype($1) ORDER BY t.oid";
    let cluster = cluster(0).await;
    let mut raw = Raw::connect(&cluster.rw.pg_address().await).await.unwrap();
    let answered = raw.query(&format!("select C.RELNAME /* name */ {TABLES} WHERE c.relkind = 'r';")).await;
    assert_eq!(answered[1..], ["row consensus", "done SELECT 1", "ready Idle"]);
    assert!(raw.execute(TYPE, &["hstore"]).await.contains(&"done SELECT 0".into()));

    assert!(raw.execute(TYPE, &["text"]).await.contains(&"error 0A000".into()));
    for sql in [
        format!("SELECT count(*) {TABLES}"),
        format!("SELECT DISTINCT c.relname {TABLES}"),
        format!("SELECT c.reltuples {TABLES}"),
        format!("SELECT c.relname {TABLES} LIMIT 1"),
        format!("SELECT c.relname {TABLES} ORDER BY 1 LIMIT 1"),
        format!("SELECT c.relname {TABLES} ORDER BY 2"),
        format!("SELECT c.relname {TABLES} WHERE c.relkind = 'r' OR c.relkind = 'i'"),
        format!("SELECT c.relname {TABLES} WHERE (c.relkind = 'r') OR (c.relkind = 'i')"),
        format!("SELECT c.relname {TABLES} WHERE NOT pg_table_is_visible(c.oid)"),
        format!("SELECT c.relname {TABLES} WHERE c.oid = '01'"),
        format!(r"SELECT c.relname {TABLES} WHERE c.relname !~ '\bcons'"),
        format!("SELECT c.relname {TABLES} WHERE c.relname !~ '('"),
        format!("SELECT c.relname {TABLES}; SELECT 1"),
        "SELECT c2.relname FROM pg_index i, pg_class c, pg_class c2, pg_am a".into(),
        "SELECT * FROM pg_catalog.pg_roles".into(),
        "SELECT * FROM pg_tables".into(),
        "SELECT * FROM information_schema.columns".into(),
    ] {
        assert_eq!(raw.query(&sql).await, ["error 0A000", "ready Idle"], "{sql}");
    }
}
