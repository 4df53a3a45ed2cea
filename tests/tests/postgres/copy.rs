//! Migration with `COPY`, from PostgreSQL and back.

use std::pin::pin;
use std::process::Command;

use bytes::Bytes;
use futures_util::SinkExt;
use headwater_tests::kit::NodeExt;
use headwater_tests::postgresql::PostgreSql;

use crate::clients::run;
use crate::persist::{Persist, Wrote, connect};
use crate::script::{COLUMNS, unrecorded};

/// Runs a shell command. `$FROM` and `$TO` are the URLs of two servers.
pub(crate) async fn shell(command: &str, from: &str, to: &str) -> String {
    let mut shell = Command::new("bash");
    shell.args(["-c", command]);
    shell
        .env("FROM", format!("postgres://postgres@{from}/postgres"))
        .env("TO", format!("postgres://postgres@{to}/postgres"));
    run(shell, from).await
}

/// The `n`th command of the migration guide.
pub(crate) fn documented(n: usize) -> &'static str {
    let guide = include_str!("../../../docs/guides/postgres-migration.md");
    guide
        .split("```text\n")
        .skip(1)
        .filter(|block| block.contains("$FROM"))
        .nth(n)
        .unwrap()
        .split("```")
        .next()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consensus_table_moves_from_postgresql_and_back() {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), unrecorded(0));
    let theirs = postgresql.address();
    let ours = &*cluster.rw.pg_address().await;
    let client = connect(theirs).await;
    for n in 0..3 {
        let output = shell(&format!("({}) 2>&1; echo status $?", documented(n)), theirs, ours).await;
        assert!(output.trim_end().ends_with("status 1"), "a missing table must fail the command: {output}");
    }
    // Truncated shards with and without a marker, in no order.
    let fill = |shards| {
        format!(
            "INSERT INTO consensus SELECT E'sh\\tard\\\\' || s, n, CASE n WHEN -1 THEN '' ELSE sha256((s * n)::text::bytea) END
             FROM generate_series({shards}) s, generate_series(-1, 40) n
             WHERE n BETWEEN s AND s + 9 OR n = -1 AND s % 2 = 0 ORDER BY md5(s || '/' || n)"
        )
    };
    client.batch_execute(&format!("CREATE TABLE consensus {COLUMNS}; {}", fill("0, 5"))).await.unwrap();
    let all = "psql -XAtc 'SELECT * FROM consensus ORDER BY 1, 2' $FROM";

    shell(documented(0), theirs, ours).await;
    let expected = shell(all, theirs, ours).await;
    assert_eq!((expected.lines().count(), shell(all, ours, theirs).await), (63, expected.clone()));
    client.batch_execute("TRUNCATE consensus").await.unwrap();
    shell(documented(1), ours, theirs).await;
    assert_eq!(shell(all, theirs, ours).await, expected);

    // The shards continue, and stay closed to a first write.
    let persist = Persist::connect(ours).await;
    assert_eq!(persist.compare_and_set("sh\tard\\3", Some(12), b"").await, Wrote::Committed);
    assert_eq!(persist.compare_and_set("sh\tard\\4", None, b"").await, Wrote::Mismatch);

    // Larger than the test cluster's commits of 16 KiB.
    client.batch_execute(&format!("TRUNCATE consensus; {}", fill("6, 40"))).await.unwrap();
    persist.client.batch_execute("DELETE FROM consensus").await.unwrap();
    let refused = shell(&format!("({}) 2>&1 || true", documented(1)), theirs, ours).await;
    assert!(refused.contains("too large for one atomic commit"), "{refused}");
    shell(&documented(2).replace("1000", "100"), theirs, ours).await;
    assert_eq!(shell(all, ours, theirs).await, shell(all, theirs, ours).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_fails_writes_nothing() {
    let cluster = unrecorded(0).await;
    let client = connect(&cluster.rw.pg_address().await).await;
    let copy = async |last: &'static str| {
        let mut sink =
            pin!(client.copy_in("COPY consensus (sequence_number, shard, data) FROM STDIN").await?);
        for part in ["5\ta\t\\\\x0", "0\n", last] {
            sink.send(Bytes::from(part)).await?;
        }
        sink.finish().await
    };
    for (last, code) in [
        ("7\ta\t\n", "23514"),
        ("5\ta\t\n", "23505"),
        ("6\ta\n", "22P04"),
        ("0\tb\\0\t\n", "22021"),
        ("6\ta\t\\N\n", "23502"),
    ] {
        assert_eq!(copy(last).await.unwrap_err().code().unwrap().code(), code, "{last}");
    }
    assert!(client.query("SELECT * FROM consensus", &[]).await.unwrap().is_empty());
    assert_eq!(copy("4\ta\t").await.unwrap(), 2);
}
