//! The statements of the SQL guide and reference, in the released and the current manual.

use bytes::Bytes;
use futures_util::{SinkExt, TryStreamExt};
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::NodeExt;
use headwater_tests::manual::{Manual, blocks};

use crate::raw::Raw;
use crate::script::{sessions, summary, unrecorded};

const GUIDE: &str = "docs/guides/postgres.md";
const REFERENCE: &str = "docs/reference/sql.md";

/// The rows with which each page's statements start. Each of the first three statements is one commit.
const ROWS: [&str; 4] = [
    "INSERT INTO t VALUES ('orders/2', 0, 'a')",
    "INSERT INTO t VALUES ('orders/1', 0, 'b'), ('orders/1', 1, 'c')",
    "INSERT INTO t VALUES ('other', 0, 'd')",
    "INSERT INTO o VALUES ('clock', 5, 6)",
];

struct Case {
    /// The start of the comment above the statement.
    comment: &'static str,
    parameters: &'static [&'static str],
    /// In the form of [`summary`].
    result: &'static str,
}

const fn case(comment: &'static str, parameters: &'static [&'static str], result: &'static str) -> Case {
    Case { comment, parameters, result }
}

/// One case for each statement of the reference, in its order.
const CASES: &[Case] = &[
    case("Head", &["orders/1"], r"1, \\x63"),
    case("Scan", &["orders/1", "0", "9"], r"0, \\x62; 1, \\x63"),
    case("The heads of several", &["{orders/1,missing}"], "orders/1, 1"),
    case("The next page", &["orders/1"], "orders/2; other"),
    case("Sizes", &[], "orders/1, 2, 1; orders/2, 1, 0"),
    case("A whole table", &[], "orders/1 0 \\\\x62; orders/1 1 \\\\x63; orders/2 0 \\\\x61; other 0 \\\\x64"),
    case("The entries after an LSN", &["0"], r"orders/2, 0, \\x61; orders/1, 0, \\x62; orders/1, 1, \\x63"),
    case("Append if the head", &["orders/1", "2", "e", "1"], "INSERT 0 1"),
    case("Append after the row", &["orders/1", "3", "f", "2"], "INSERT 0 1"),
    case("Insert one or more", &["orders/1", "4", "g"], "INSERT 0 1"),
    case("Create a shard", &["marked", "7", "h"], "INSERT 0 2"),
    case("Create a shard", &["plain", "8", "i"], "INSERT 0 1"),
    case("Truncate", &["orders/1", "3"], "DELETE 3"),
    case("Delete the oldest", &["4"], "DELETE 2"),
    case("Update an oracle", &["clock", "3"], "7"),
    case("Load rows", &["loaded\t9\tj\n"], "COPY 1"),
];

/// The table after those cases.
const FINAL_ROWS: &str = r"loaded, 9, \\x6a; marked, -1, \\x; marked, 7, \\x68; orders/1, 4, \\x67; other, 0, \\x64; plain, 8, \\x69";

struct Statement {
    comment: String,
    sql: String,
}

fn statements(markdown: &str) -> Vec<Statement> {
    let mut statements = Vec::new();
    let mut comment = "";
    let mut sql = String::new();
    let blocks = blocks(markdown);
    for line in blocks.iter().filter(|(language, _)| language == "sql").flat_map(|(_, code)| code.lines()) {
        match line.strip_prefix("-- ") {
            Some(text) => comment = text,
            None => sql += &format!("{line}\n"),
        }
        if sql.ends_with(";\n") {
            statements.push(Statement { comment: comment.into(), sql: std::mem::take(&mut sql) });
        }
    }
    statements
}

async fn run(cluster: &Cluster, session: &mut Raw, sql: &str, parameters: &[&str]) -> String {
    if sql.contains("TO STDOUT") {
        let client = cluster.rw.sql().await;
        let chunks: Vec<Bytes> = client.copy_out(sql).await.unwrap().try_collect().await.unwrap();
        return String::from_utf8(chunks.concat()).unwrap().trim_end().replace('\t', " ").replace('\n', "; ");
    }
    if sql.contains("FROM STDIN") {
        let client = cluster.rw.sql().await;
        let mut sink = std::pin::pin!(client.copy_in(sql).await.unwrap());
        sink.send(Bytes::from(parameters.concat())).await.unwrap();
        return format!("COPY {}", sink.finish().await.unwrap());
    }
    let mut messages = session.execute_as_text(sql, parameters).await;
    // The LSN and the time differ between runs.
    if sql.starts_with("SELECT lsn, commit_time, ") {
        for row in messages.iter_mut().filter(|message| message.starts_with("row ")) {
            *row = format!("row {}", row.splitn(3, ", ").last().unwrap());
        }
    }
    summary(&messages)
}

#[tokio::test]
async fn every_statement_has_its_documented_effect() {
    for manual in [Manual::released(), Manual::Current] {
        println!("Following {}", manual.name());
        let cluster = unrecorded(0).await;
        let [mut session] = sessions(&cluster).await;
        for Statement { sql, .. } in statements(&manual.read(GUIDE)) {
            assert_eq!(summary(&session.query(&sql).await), "CREATE TABLE", "{sql}");
        }
        for insert in ROWS {
            assert!(summary(&session.query(insert).await).starts_with("INSERT"), "{insert}");
        }

        let statements = statements(&manual.read(REFERENCE));
        assert_eq!(statements.len(), CASES.len(), "each statement needs a case");
        for (Statement { comment, sql }, case) in statements.iter().zip(CASES) {
            assert!(comment.starts_with(case.comment), "`{comment}` is not the case `{}`", case.comment);
            assert_eq!(run(&cluster, &mut session, sql, case.parameters).await, case.result, "{sql}");
        }
        assert_eq!(summary(&session.query("SELECT * FROM t ORDER BY 1, 2").await), FINAL_ROWS);
    }
}
