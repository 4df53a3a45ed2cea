//! Chooses a session's next request: transaction control, DDL, the timestamp oracle's statements, reads and writes.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::request::Parameter::{Number, Text};
use super::request::{Isolation, Kind, Protocol, Request, Statement, Status};
use super::tables::{Contents, ORACLE, SHARDS, TABLES, Table};
use super::transaction::Transaction;

pub(super) struct Workload<'a> {
    pub(super) rng: &'a mut Rng,
    /// What the session sees. Generating a write updates it, for the later statements of the same request.
    pub(super) contents: Contents,
    pub(super) transaction: Option<&'a Transaction>,
    pub(super) may_write: bool,
    /// The tables and shards that any session has tried to delete entirely.
    pub(super) deleted: &'a mut BTreeSet<(&'static str, &'static str)>,
    /// Above every seqno so far.
    pub(super) unused_seqno: i64,
}

pub(super) fn isolation(rng: &mut Rng) -> Isolation {
    rng.choice([Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable]).unwrap()
}

pub(super) fn clause(isolation: Isolation) -> &'static str {
    match isolation {
        Isolation::ReadCommitted => "ISOLATION LEVEL READ COMMITTED",
        Isolation::RepeatableRead => "ISOLATION LEVEL REPEATABLE READ",
        Isolation::Serializable => "ISOLATION LEVEL SERIALIZABLE",
    }
}

/// Reads of everything that is stored.
pub(super) fn whole_tables() -> impl Iterator<Item = Statement> {
    let names = TABLES.iter().map(|table| table.name).chain([ORACLE]);
    names.map(|name| Statement::new("final contents", Kind::Read(name), format!("SELECT * FROM {name}")))
}

impl Workload<'_> {
    pub(super) fn request(mut self, status: Status) -> Request {
        // A first query that fails before it runs takes a snapshot on PostgreSQL only. No savepoint outlives one.
        let has_queried = self.transaction.is_some_and(|open| open.snapshot.is_some());
        let has_written = self.transaction.is_some_and(|open| !open.writes().is_empty());
        let statements = match (status, self.rng.usize(..100)) {
            (Status::Idle, 0..35) => self.begin(),
            (Status::Idle, 35..40) => [self.begin(), self.batch(), vec![self.end()]].concat(),
            (Status::Idle, 40) => vec![self.end()],
            (Status::Idle, 41) => vec![self.savepoint()],
            (Status::Open, 35..50) if has_queried => vec![self.savepoint()],
            (Status::Open, 0..35) if has_written => vec![self.end()],
            (Status::Failed, 0..60) if !self.savepoints().is_empty() => vec![self.rollback_to()],
            (Status::Open, 0..10) | (Status::Failed, 0..85) => vec![self.end()],
            (_, 50..62) => self.batch(),
            (_, 62..66) if self.may_write => vec![self.copy_in()],
            (Status::Idle, 66) if self.may_write => vec![self.delete_shards()],
            _ => vec![self.statement()],
        };
        Request {
            statements,
            protocol: self.pick(&[Protocol::Simple, Protocol::Extended, Protocol::Prepared]),
        }
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    /// True once in `times`.
    pub(super) fn rarely(&mut self, times: usize) -> bool {
        self.rng.usize(..times) == 0
    }

    /// Usually a table that exists.
    pub(super) fn table(&mut self) -> &'static Table {
        let existing: Vec<_> = TABLES.into_iter().filter(|table| self.contents.has(table.name)).collect();
        if existing.is_empty() || self.rarely(30) { self.pick(&TABLES) } else { self.pick(&existing) }
    }

    /// The first shards are chosen more often, to provoke conflicts.
    pub(super) fn shard(&mut self) -> &'static str {
        let among = self.rng.usize(1..=SHARDS.len());
        self.pick(&SHARDS[..among])
    }

    fn savepoints(&self) -> Vec<&'static str> {
        self.transaction.iter().flat_map(|open| &open.savepoints).map(|(name, _)| *name).collect()
    }

    /// `COPY` reports a table in a missing schema as a missing table, where PostgreSQL reports the schema.
    pub(super) fn copy_refusal(&self, table: &Table) -> Option<&'static str> {
        (table.name.contains('.') && !self.contents.has(table.name)).then_some("42P01")
    }

    fn batch(&mut self) -> Vec<Statement> {
        (0..self.rng.usize(2..5)).map(|_| self.statement()).collect()
    }

    fn statement(&mut self) -> Statement {
        match self.rng.usize(..100) {
            0 => Statement::new("", Kind::Invalid, "SELECT * FROM missing"),
            1..12 => self.oracle(),
            12..19 if self.may_write => self.ddl(),
            19..68 if self.may_write => self.write(),
            _ => self.read(),
        }
    }

    fn begin(&mut self) -> Vec<Statement> {
        let level = isolation(self.rng);
        let begin = |isolation, sql: String| Statement::new("BEGIN", Kind::Begin(isolation), sql);
        let clause = clause(level);
        match self.rng.usize(..12) {
            0..3 => vec![begin(None, "BEGIN".into())],
            3..5 => {
                vec![begin(None, "BEGIN".into()), begin(Some(level), format!("SET TRANSACTION {clause}"))]
            }
            5 => vec![begin(Some(level), format!("BEGIN {clause} READ ONLY"))],
            6..8 => vec![begin(Some(level), format!("START TRANSACTION {clause}"))],
            _ => vec![begin(Some(level), format!("BEGIN {clause}"))],
        }
    }

    fn end(&mut self) -> Statement {
        if self.rarely(6) {
            Statement::new("ROLLBACK", Kind::Rollback, "ROLLBACK")
        } else {
            Statement::new("COMMIT", Kind::Commit, self.pick(&["COMMIT", "END"]))
        }
    }

    fn savepoint(&mut self) -> Statement {
        let name = self.pick(&["one", "two"]);
        match self.rng.usize(..4) {
            0 if !self.savepoints().is_empty() => {
                Statement::new("RELEASE", Kind::Release(name), format!("RELEASE {name}"))
            }
            1 | 2 if !self.savepoints().is_empty() => self.rollback_to(),
            _ => Statement::new("SAVEPOINT", Kind::Savepoint(name), format!("SAVEPOINT {name}")),
        }
    }

    fn rollback_to(&mut self) -> Statement {
        let name = if self.rarely(10) { "two" } else { self.pick(&self.savepoints()) };
        Statement::new("ROLLBACK TO", Kind::RollbackTo(name), format!("ROLLBACK TO SAVEPOINT {name}"))
    }

    fn ddl(&mut self) -> Statement {
        let table = self.pick(&TABLES[1..]);
        let is_conditional = !self.rarely(4);
        let (if_not_exists, if_exists) =
            if is_conditional { ("IF NOT EXISTS", "IF EXISTS") } else { ("", "") };
        match self.rng.usize(..8) {
            0 if self.contents.has("other.log") => {
                self.contents.0.retain(|name, _| !name.starts_with("other."));
                Statement::new("DROP SCHEMA", Kind::Ddl, "DROP SCHEMA other CASCADE")
            }
            0 | 3 => {
                Statement::new("CREATE SCHEMA", Kind::Ddl, format!("CREATE SCHEMA {if_not_exists} other"))
            }
            1..3 => {
                let name = if self.rarely(5) { ORACLE } else { table.name };
                self.contents.0.remove(name);
                Statement::new("DROP TABLE", Kind::Ddl, format!("DROP TABLE {if_exists} {name}"))
            }
            _ => {
                self.contents.0.entry(table.name).or_default();
                Statement::new("CREATE TABLE", Kind::Ddl, table.create(if_not_exists))
            }
        }
    }

    /// The statements of Materialize's timestamp oracle.
    fn oracle(&mut self) -> Statement {
        let timeline = Text(self.pick(&["EpochMilliseconds", "user"]).into());
        let timestamp = Number(self.rng.i64(0..100_000));
        let (read, write) = (Kind::Read(ORACLE), Kind::Write(ORACLE));
        let new = |form, kind, sql: &str| Statement::new(form, kind, sql.replace("<t>", ORACLE));
        if self.may_write && !self.contents.has(ORACLE) {
            self.contents.0.insert(ORACLE, BTreeMap::new());
            let sql = "CREATE TABLE IF NOT EXISTS <t> (timeline text NOT NULL, read_ts DECIMAL(20,0) NOT NULL, \
                       write_ts DECIMAL(20,0) NOT NULL, PRIMARY KEY(timeline))";
            return new("oracle: CREATE TABLE", Kind::Ddl, sql);
        }
        match self.rng.usize(..if self.may_write { 10 } else { 3 }) {
            0 => new("oracle: read", read, "SELECT read_ts FROM <t> WHERE timeline = $1").with([timeline]),
            1 => new("oracle: peek", read, "SELECT write_ts FROM <t> WHERE timeline = $1").with([timeline]),
            2 => new("oracle: list", read, "SELECT timeline, GREATEST(read_ts, write_ts) FROM <t>"),
            3..5 => {
                let sql = "INSERT INTO <t> (timeline, read_ts, write_ts) VALUES ($1, $2, $3) \
                           ON CONFLICT (timeline) DO NOTHING";
                new("oracle: INSERT", write, sql).with([timeline, timestamp.clone(), timestamp])
            }
            5..7 => {
                let sql = "UPDATE <t> SET write_ts = GREATEST(write_ts, $2), read_ts = GREATEST(read_ts, $2) \
                           WHERE timeline = $1";
                new("oracle: UPDATE", write, sql).with([timeline, timestamp])
            }
            _ => {
                let sql = "UPDATE <t> SET write_ts = GREATEST(write_ts+1, $2) WHERE timeline = $1 RETURNING write_ts";
                new("oracle: UPDATE RETURNING", write, sql).with([timeline, timestamp])
            }
        }
    }
}
