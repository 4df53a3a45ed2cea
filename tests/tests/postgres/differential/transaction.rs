//! What a session's open transaction has done, and which conflicts it may report.

use std::collections::BTreeSet;

use super::reference::{FAILURE, failure};
use super::request::{Isolation, Kind, Outcome, Protocol, Statement};

use super::tables::CONSENSUS;

const NO_TABLE: &str = "42P01";

/// A statement as PostgreSQL ran it, with its outcome or SQLSTATE.
#[derive(Clone, Debug)]
pub(super) struct Executed {
    pub(super) statement: Statement,
    pub(super) protocol: Protocol,
    pub(super) result: Result<Outcome, String>,
}

/// The writes of one transaction that Headwater committed.
pub(super) type Commit = Vec<Executed>;

pub(super) struct Transaction {
    pub(super) isolation: Isolation,
    /// The length of the log at its first statement other than transaction control.
    pub(super) snapshot: Option<usize>,
    /// Every statement, including failed ones and those that were rolled back.
    pub(super) history: Vec<Executed>,
    /// The statements that reproduce its state: transaction control, and the writes that stand.
    pub(super) effects: Vec<Executed>,
    /// Each savepoint, and the length of `effects` after it.
    pub(super) savepoints: Vec<(&'static str, usize)>,
    tables: BTreeSet<&'static str>,
    has_tried_write: bool,
    has_locks: bool,
    has_tried_ddl: bool,
}

impl Transaction {
    pub(super) fn new(isolation: Isolation) -> Transaction {
        let (history, effects, savepoints, tables) = Default::default();
        let (has_tried_write, has_locks, has_tried_ddl) = (false, false, false);
        Transaction {
            isolation,
            snapshot: None,
            history,
            effects,
            savepoints,
            tables,
            has_tried_write,
            has_locks,
            has_tried_ddl,
        }
    }

    /// Whether its next statement must see the latest commit.
    pub(super) fn follows_log(&self) -> bool {
        self.isolation == Isolation::ReadCommitted || self.snapshot.is_none()
    }

    /// Notes a statement that Headwater executed, successfully or not, when the log had `log_length` commits.
    pub(super) fn attempt(&mut self, statement: &Statement, log_length: usize) {
        match statement.kind {
            Kind::Read(table) | Kind::Write(table) => drop(self.tables.insert(table)),
            Kind::Ddl => self.has_tried_ddl = true,
            _ => return,
        }
        self.has_tried_write |= !matches!(statement.kind, Kind::Read(_));
        self.has_locks |= matches!(statement.kind, Kind::Read(_)) && statement.sql.contains(" FOR ");
        self.snapshot.get_or_insert(log_length);
    }

    pub(super) fn record(&mut self, executed: Executed) {
        match (&executed.result, executed.statement.kind) {
            // As in PostgreSQL, finding that a table exists or is missing is not a serializable read.
            (Err(code), kind) if kind == Kind::Ddl || code == NO_TABLE => {
                let result = Err(FAILURE.into());
                self.history.push(Executed { statement: failure(), protocol: Protocol::Simple, result });
            }
            (Ok(outcome), Kind::Ddl) if !executed.statement.has_changed(outcome) => {}
            _ => self.history.push(executed.clone()),
        }
        let Ok(outcome) = &executed.result else { return };
        let find = |name| self.savepoints.iter().rposition(|(own, _)| *own == name).unwrap();
        match executed.statement.kind {
            Kind::Begin(isolation) => self.isolation = isolation.unwrap_or(self.isolation),
            Kind::Savepoint(name) => self.savepoints.push((name, self.effects.len() + 1)),
            Kind::Release(name) => self.savepoints.truncate(find(name)),
            Kind::RollbackTo(name) => {
                let index = find(name);
                self.effects.truncate(self.savepoints[index].1);
                return self.savepoints.truncate(index + 1);
            }
            _ if executed.statement.has_changed(outcome) => {}
            _ => return,
        }
        self.effects.push(executed);
    }

    pub(super) fn writes(&self) -> Commit {
        let is_write = |executed: &&Executed| matches!(executed.statement.kind, Kind::Write(_) | Kind::Ddl);
        self.effects.iter().filter(is_write).cloned().collect()
    }

    /// The commits of other sessions since its first statement.
    pub(super) fn concurrent<'a>(&self, log: &'a [Commit]) -> &'a [Commit] {
        &log[self.snapshot.unwrap_or(log.len())..]
    }

    /// Whether its reads must give the same results at its commit. As in PostgreSQL, `ROLLBACK TO` frees the tables
    /// that were read since the savepoint for a concurrent `DROP`, and then those reads cannot be repeated.
    pub(super) fn must_repeat_reads(&self, log: &[Commit]) -> bool {
        let has_freed = self.history.iter().any(|own| matches!(own.statement.kind, Kind::RollbackTo(_)));
        let mut others = self.concurrent(log).iter().flatten();
        let may_lack_table = has_freed && others.any(|write| write.statement.sql.starts_with("DROP"));
        self.isolation == Isolation::Serializable && !self.writes().is_empty() && !may_lack_table
    }

    /// Whether `statement` needs only the snapshot, and no other session has removed what it reads (R8).
    pub(super) fn snapshot_serves(&self, statement: &Statement, log: &[Commit]) -> bool {
        let interferes = |table, Statement { kind, sql, .. }: &Statement| match kind {
            Kind::Write(written) => {
                *written == table && (sql.starts_with("DELETE") || sql.starts_with("UPDATE"))
            }
            _ => self.has_tried_ddl || sql.starts_with("DROP"),
        };
        match statement.kind {
            Kind::Read(table) if self.isolation != Isolation::ReadCommitted => {
                !self.concurrent(log).iter().flatten().any(|write| interferes(table, &write.statement))
            }
            Kind::Commit => !self.has_tried_write && !self.has_locks,
            _ => false,
        }
    }

    /// Whether 40001 is an allowed result. It never is for a `READ COMMITTED` transaction that only reads.
    pub(super) fn may_conflict(&self, log: &[Commit], is_shared_database: bool) -> bool {
        // The shared `public.consensus` has the empty prefix, so validating a listing of it covers all tables.
        let validates = self.isolation == Isolation::Serializable || self.has_locks;
        let covers_all = is_shared_database && validates && self.tables.contains(CONSENSUS.name);
        let overlaps = |write: &Executed| match write.statement.kind {
            Kind::Write(table) => covers_all || self.has_tried_ddl || self.tables.contains(table),
            _ => true,
        };
        (self.isolation != Isolation::ReadCommitted || self.has_tried_write || self.has_locks)
            && self.concurrent(log).iter().flatten().any(overlaps)
    }
}
