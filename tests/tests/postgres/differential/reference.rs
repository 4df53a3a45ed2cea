//! One session's private PostgreSQL database.

use super::request::{Kind, Protocol, Request, Response, Statement};
use super::tables::{CONSENSUS, Contents};
use super::transaction::{Commit, Executed};
use super::wire::Connection;

pub(super) struct Reference {
    connection: Connection,
    /// The number of commits from the log that it contains.
    pub(super) applied: usize,
    /// The number of commits whose DDL the open transaction sees, if that is more.
    catalog_applied: usize,
}

/// The SQLSTATE of [`failure`].
pub(super) const FAILURE: &str = "22012";

/// A statement that fails, to put PostgreSQL into the state that an error put Headwater into.
pub(super) fn failure() -> Statement {
    Statement::new("", Kind::Invalid, "SELECT 1 / 0")
}

impl Reference {
    /// Opens database number `index`, with the contents of a new Headwater cluster.
    pub(super) async fn open(address: &str, index: usize) -> Reference {
        let name = format!("session{index}");
        let mut admin = Connection::open(address, "postgres").await;
        if admin.run(&format!("SELECT 1 FROM pg_database WHERE datname = '{name}'")).await.is_empty() {
            admin.run(&format!("CREATE DATABASE {name}")).await;
        }
        let mut connection = Connection::open(address, &name).await;
        connection.run("DROP SCHEMA IF EXISTS public, other CASCADE; CREATE SCHEMA public").await;
        connection.run(&CONSENSUS.create("")).await;
        Reference { connection, applied: 0, catalog_applied: 0 }
    }

    pub(super) async fn send(&mut self, request: &Request) -> Response {
        self.connection.send(request).await
    }

    pub(super) fn last_error(&self) -> &str {
        &self.connection.last_error
    }

    /// What the session sees now.
    pub(super) async fn contents(&mut self) -> Contents {
        Contents::read(&mut self.connection).await
    }

    /// Abandons the open transaction, if there is one, and applies the rest of the log.
    pub(super) async fn catch_up(&mut self, log: &[Commit]) {
        self.connection.run("ROLLBACK").await;
        for commit in &log[self.applied..] {
            self.replay(commit).await.expect("every private database applies the log alike");
        }
        self.applied = log.len();
        self.catalog_applied = 0;
    }

    /// Gives a transaction the newest catalog but leaves it its snapshot of the rows, as PostgreSQL does.
    /// Returns whether that restarted the transaction.
    pub(super) async fn follow_catalog(
        &mut self,
        log: &[Commit],
        effects: &[Executed],
    ) -> Result<bool, String> {
        let ddl =
            |from: usize| log[from..].iter().flatten().filter(|write| write.statement.kind == Kind::Ddl);
        if ddl(self.applied.max(self.catalog_applied)).next().is_none() {
            return Ok(false);
        }
        self.catalog_applied = log.len();
        self.connection.run("ROLLBACK; BEGIN").await;
        for Executed { statement, .. } in ddl(self.applied) {
            self.connection.run(&statement.sql).await;
        }
        let (begins, rest): (Vec<_>, Vec<_>) =
            effects.iter().cloned().partition(|effect| matches!(effect.statement.kind, Kind::Begin(_)));
        if begins.iter().any(|begin| begin.statement.sql.ends_with("READ ONLY")) {
            self.connection.run("SET TRANSACTION READ ONLY").await;
        }
        self.replay(&rest).await.map(|()| true)
    }

    /// Runs statements again. Stops at the first whose result has changed, and describes it.
    pub(super) async fn replay(&mut self, statements: &[Executed]) -> Result<(), String> {
        for Executed { statement, protocol, result } in statements {
            let request = Request::one(statement.clone(), *protocol);
            let mut response = self.send(&request).await;
            let mut now = response.error.map_or_else(|| Ok(response.outcomes.remove(0)), Err);
            // Both of two concurrent `CREATE ... IF NOT EXISTS` can commit. The second then skips, without a notice.
            if let (Ok(now), true) = (&mut now, statement.sql.contains("IF NOT EXISTS")) {
                now.notices.clear();
            }
            if now != *result {
                return Err(format!("{request}\n  gave {result:?}\n  but now gives {now:?}"));
            }
        }
        Ok(())
    }

    pub(super) async fn fail(&mut self) {
        self.send(&Request::one(failure(), Protocol::Simple)).await;
    }
}
