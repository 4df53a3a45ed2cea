//! The same statements for PostgreSQL and for Headwater, and what each answers.
//!
//! `cargo test -p headwater-tests --test postgres same -- --nocapture` shows all that differ, and why.

use headwater_tests::kit::NodeExt;
use headwater_tests::postgresql::PostgreSql;

use crate::cluster;
use crate::raw::Raw;

/// Statements, each up to a `;` at the end of a line. Before one may stand `-- with: a | 1`, its parameters, and `-- differs:` with the reason.
const STATEMENTS: &str = include_str!("statements.sql");

#[derive(Default)]
struct Statement {
    sql: String,
    parameters: Option<Vec<&'static str>>,
    differs: Option<&'static str>,
}

fn statements() -> Vec<Statement> {
    let mut statements = Vec::new();
    let mut next = Statement::default();
    for line in STATEMENTS.lines() {
        if let Some(parameters) = line.strip_prefix("-- with: ") {
            next.parameters = Some(parameters.split(" | ").collect());
        } else if let Some(why) = line.strip_prefix("-- differs: ") {
            next.differs = Some(why);
        } else if !line.starts_with("--") {
            next.sql += &format!("{line}\n");
            if line.ends_with(';') {
                statements.push(std::mem::take(&mut next));
            }
        }
    }
    assert_eq!(next.sql.trim(), "", "the last statement ends with ;");
    statements
}

async fn answers(to: &mut Raw, statement: &Statement) -> Vec<String> {
    match &statement.parameters {
        Some(parameters) => to.execute(&statement.sql, parameters).await,
        None => to.query(&statement.sql).await,
    }
}

#[tokio::test]
async fn statement_results_match_postgresql() {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), cluster(0));
    let mut theirs = Raw::connect(postgresql.address()).await.unwrap();
    let mut ours = Raw::connect(&cluster.rw.pg_address().await).await.unwrap();
    let (mut explained, mut wrong) = (0, 0);
    let statements = statements();
    for statement in &statements {
        let (expected, found) = (answers(&mut theirs, statement).await, answers(&mut ours, statement).await);
        let differs = expected != found;
        if differs || statement.differs.is_some() {
            let why = statement.differs.unwrap_or("NOT EXPLAINED");
            println!(
                "{}\n  PostgreSQL: {expected:?}\n  Headwater:  {found:?}\n  {why}\n",
                statement.sql.trim()
            );
        }
        match (differs, statement.differs) {
            (true, Some(_)) => explained += 1,
            (false, None) => {}
            // What is said to differ and does not is wrong, too.
            (true, None) | (false, Some(_)) => wrong += 1,
        }
    }
    println!("{} statements: {explained} differ for a reason, {wrong} are wrong", statements.len());
    assert_eq!(wrong, 0, "see above");
}
