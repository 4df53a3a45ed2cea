//! Runs one seed: sends each request to both servers, and compares the responses.

use std::collections::BTreeSet;

use fastrand::Rng;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::NodeExt;
use headwater_tests::postgresql::PostgreSql;

use super::Counts;
use super::reference::{Reference, failure};
use super::request::{Isolation, Kind, Protocol, Request, Response, Statement, Status};
use super::tables::{CONSENSUS, Contents};
use super::transaction::{Commit, Executed, Transaction};
use super::wire::Connection;
use super::workload::{self, Workload};

const SESSIONS: usize = 4;
/// This session connects to the RO, and only reads.
const READER: usize = SESSIONS - 1;
/// A name of the database that exists from the start.
const SHARED: &str = "postgres";
const SERIALIZATION_FAILURE: &str = "40001";

struct Session {
    address: String,
    default_isolation: Isolation,
    headwater: Connection,
    reference: Reference,
    status: Status,
    transaction: Option<Transaction>,
}

pub(super) struct Run<'a> {
    seed: u64,
    rng: Rng,
    database: &'static str,
    sessions: Vec<Session>,
    log: Vec<Commit>,
    deleted: BTreeSet<(&'static str, &'static str)>,
    script: Vec<String>,
    counts: &'a mut Counts,
}

async fn connect(address: &str, database: &str, isolation: Isolation) -> Connection {
    let mut connection = Connection::open(address, database).await.keeping_statements();
    connection
        .run(&format!("SET SESSION CHARACTERISTICS AS TRANSACTION {}", workload::clause(isolation)))
        .await;
    connection
}

impl<'a> Run<'a> {
    /// With `forwards`, all sessions but one connect to the RO.
    pub(super) async fn start(
        seed: u64,
        cluster: &Cluster,
        forwards: bool,
        postgresql: &PostgreSql,
        counts: &'a mut Counts,
    ) -> Self {
        let mut rng = Rng::with_seed(seed);
        let rw = cluster.rw.pg_address().await;
        let ro = cluster.ros[0].pg_address().await;
        let database = if seed.is_multiple_of(2) { SHARED } else { "created" };
        if database != SHARED {
            Connection::open(&rw, SHARED).await.run("CREATE DATABASE created").await;
            Connection::open(&rw, database).await.run(&CONSENSUS.create("IF NOT EXISTS")).await;
        }
        let mut sessions = Vec::new();
        for index in 0..SESSIONS {
            let address = if index == READER || forwards && index > 0 { &ro } else { &rw }.clone();
            let default_isolation = workload::isolation(&mut rng);
            let headwater = connect(&address, database, default_isolation).await;
            let reference = Reference::open(postgresql.address(), index).await;
            let status = Status::Idle;
            sessions.push(Session {
                address,
                default_isolation,
                headwater,
                reference,
                status,
                transaction: None,
            });
        }
        Run {
            seed,
            rng,
            database,
            sessions,
            log: Vec::new(),
            deleted: BTreeSet::new(),
            script: Vec::new(),
            counts,
        }
    }

    /// Lets a random session send a random request, or disconnect.
    pub(super) async fn step(&mut self) {
        let index = self.rng.usize(..SESSIONS);
        if let Err(change) = self.follow_log(index).await {
            return self.end_lost_race(index, &change).await;
        }
        let session = &mut self.sessions[index];
        if session.transaction.is_some() && self.rng.usize(..40) == 0 {
            return self.disconnect(index).await;
        }
        let contents = match session.status {
            Status::Failed => Contents::default(),
            _ => session.reference.contents().await,
        };
        let workload = Workload {
            rng: &mut self.rng,
            contents,
            transaction: session.transaction.as_ref(),
            may_write: index != READER,
            deleted: &mut self.deleted,
            unused_seqno: 100 * self.script.len() as i64,
        };
        let request = workload.request(session.status);
        self.compare(index, &request).await;
    }

    /// Disconnects every session, and then compares all tables as each session sees them.
    pub(super) async fn compare_contents(&mut self) {
        for index in 0..SESSIONS {
            self.disconnect(index).await;
        }
        for index in 0..SESSIONS {
            self.sessions[index].reference.catch_up(&self.log).await;
            for statement in workload::whole_tables() {
                self.compare(index, &Request::one(statement, Protocol::Simple)).await;
            }
        }
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Brings the private database as far up to date as the session's next statement must see it. Fails if
    /// the open transaction's writes now have another result: it has lost a race.
    async fn follow_log(&mut self, index: usize) -> Result<(), String> {
        let Session { reference, transaction, status, .. } = &mut self.sessions[index];
        match transaction {
            _ if reference.applied == self.log.len() => return Ok(()),
            Some(open) if !open.follows_log() => {
                if !reference.follow_catalog(&self.log, &open.effects).await? {
                    return Ok(());
                }
            }
            _ => {
                reference.catch_up(&self.log).await;
                reference.replay(transaction.as_ref().map_or(&[], |open| &open.effects)).await?;
            }
        }
        if *status == Status::Failed {
            reference.fail().await;
        }
        Ok(())
    }

    /// PostgreSQL would have made the race's winner wait, so there is nothing to compare. The loser must not commit.
    async fn end_lost_race(&mut self, index: usize, change: &str) {
        let request = Request::one(Statement::new("COMMIT", Kind::Commit, "COMMIT"), Protocol::Simple);
        let has_failed = self.sessions[index].status == Status::Failed;
        let found = self.send(index, &request).await;
        let is_rolled_back = match &*found.outcomes {
            [outcome] => has_failed && outcome.tag == "ROLLBACK",
            _ => found.error.as_deref() == Some(SERIALIZATION_FAILURE),
        };
        assert!(is_rolled_back && found.status == Status::Idle, "a lost race gave {found}: {change}");
        self.count("conflict");
        self.abandon(index).await;
    }

    async fn disconnect(&mut self, index: usize) {
        self.script.push(format!("{index}: -- reconnects"));
        if self.sessions[index].transaction.as_ref().is_some_and(|open| !open.writes().is_empty()) {
            self.count("disconnect with writes");
        }
        let session = &mut self.sessions[index];
        session.headwater = connect(&session.address, self.database, session.default_isolation).await;
        self.abandon(index).await;
    }

    async fn abandon(&mut self, index: usize) {
        let session = &mut self.sessions[index];
        (session.status, session.transaction) = (Status::Idle, None);
        session.reference.catch_up(&self.log).await;
    }

    async fn send(&mut self, index: usize, request: &Request) -> Response {
        self.script.push(format!("{index}: {request}"));
        let found = self.sessions[index].headwater.send(request).await;
        *self.script.last_mut().unwrap() += &format!(": {found}");
        for (position, statement) in request.statements.iter().enumerate() {
            let succeeded = usize::from(position < found.outcomes.len());
            if !statement.form.is_empty() && statement.refusal.is_none() {
                *self.counts.entry(statement.form).or_default() += succeeded;
            }
            *self.counts.entry("successful statement").or_default() += succeeded;
        }
        found
    }

    async fn compare(&mut self, index: usize, request: &Request) {
        let found = self.send(index, request).await;
        let session = &mut self.sessions[index];
        let mut open =
            session.transaction.take().unwrap_or_else(|| Transaction::new(session.default_isolation));
        for statement in request.statements.iter().take(found.outcomes.len() + 1) {
            open.attempt(statement, self.log.len());
        }

        let mut mirrored = request.clone();
        let failed = request.statements.get(found.outcomes.len());
        let is_safe = failed.is_some_and(|failed| open.snapshot_serves(failed, &self.log));
        let may_conflict = !is_safe && open.may_conflict(&self.log, self.database == SHARED);
        let allowance = allowance(request, &found, may_conflict);
        if allowance.is_some() {
            let failed = mirrored.statements.drain(found.outcomes.len()..).next().unwrap();
            if failed.kind == Kind::Commit {
                assert_eq!(found.status, Status::Idle, "a failed COMMIT ends the transaction");
                self.count("conflict");
                return self.abandon(index).await;
            }
            mirrored.statements.push(failure());
        }
        // At COMMIT, the transaction moves from its snapshot to the end of the log.
        let is_stale = session.reference.applied < self.log.len();
        let moves = is_stale && session.status == Status::Open && request.statements[0].kind == Kind::Commit;
        if moves {
            session.reference.catch_up(&self.log).await;
            if open.must_repeat_reads(&self.log) {
                let replayed = session.reference.replay(&open.history).await;
                replayed.unwrap_or_else(|change| panic!("the commit is not serializable: {change}"));
            } else {
                let replayed = session.reference.replay(&open.effects).await;
                replayed.unwrap_or_else(|change| panic!("the commit ignores a conflict: {change}"));
            }
        }

        let expected = session.reference.send(&mirrored).await;
        let error = if allowance.is_some() { found.error.clone() } else { expected.error.clone() };
        assert!(
            found == Response { error, ..expected.clone() },
            "the responses differ\n{request}\nPostgreSQL: {expected:?}\n  last error: {}\nHeadwater:  {found:?}\n  last error: {}",
            session.reference.last_error(),
            session.headwater.last_error,
        );
        let results = expected.outcomes.into_iter().map(Ok).chain(expected.error.map(Err));
        for (statement, result) in mirrored.statements.into_iter().zip(results) {
            open.record(Executed { statement, protocol: request.protocol, result });
        }
        session.status = found.status;

        let last_tag = found.outcomes.last().filter(|_| found.error.is_none()).map(|outcome| &*outcome.tag);
        match found.status {
            Status::Open | Status::Failed => session.transaction = Some(open),
            Status::Idle if last_tag.is_some_and(|tag| tag != "ROLLBACK") => self.commit(index, &open),
            Status::Idle => {}
        }
        if is_stale && last_tag.is_some_and(|tag| tag.starts_with("SELECT")) {
            self.count("read of an older snapshot");
        }
        allowance.into_iter().for_each(|event| self.count(event));
    }

    /// Appends a transaction that both servers have just committed to the log.
    fn commit(&mut self, index: usize, transaction: &Transaction) {
        let writes = transaction.writes();
        if writes.is_empty() {
            return;
        }
        self.count("commit");
        if !transaction.concurrent(&self.log).is_empty() {
            self.count(match transaction.isolation {
                Isolation::ReadCommitted => "concurrent commit at READ COMMITTED",
                Isolation::RepeatableRead => "concurrent commit at REPEATABLE READ",
                Isolation::Serializable => "concurrent commit at SERIALIZABLE",
            });
        }
        self.log.push(writes);
        self.sessions[index].reference.applied += 1;
    }
}

/// Names the reason why Headwater's error may differ from PostgreSQL's result, if there is one.
fn allowance(request: &Request, found: &Response, may_conflict: bool) -> Option<&'static str> {
    let (failed, code) = (request.statements.get(found.outcomes.len())?, found.error.as_deref()?);
    if failed.refusal == Some(code) {
        return Some("documented refusal");
    }
    (code == SERIALIZATION_FAILURE && may_conflict).then_some("conflict")
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "--- the script: session, request, and Headwater's response\n{}",
                self.script.join("\n")
            );
            eprintln!("--- to repeat it: DIFFERENTIAL_SEEDS={}..{}", self.seed, self.seed + 1);
        }
    }
}
