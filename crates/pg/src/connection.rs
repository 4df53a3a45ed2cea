//! The message loop of one connection, and the simple query protocol. It responds in request order.
//!
//! `pgwire` provides the messages and TLS negotiation. Its own loop would accept 1 GiB messages from any
//! client, allow a minute to authenticate, drop cancelled writes, flush after every response, and have no
//! graceful shutdown. Wrapping the socket fixes little of that.

mod copy;
mod extended;
mod output;
mod row;

use std::io;

use headwater_node::memory::BufferCharge;
use pgwire::messages::response::{EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};

use crate::error::{SqlError, sqlstate};
use crate::execute::Outcome;
use crate::introspection::Introspection;
use crate::node::stopping;
use crate::parse::{Parsed, parse};
use crate::rows::RESULT_BYTES;
use crate::session::{Run, Session};
use crate::statement::{Access, Statement};
use crate::store::Store;
use crate::wire::{FAREWELL_MAX, Incoming, OUT_BYTES, Wire};
use extended::Portal;
use output::{described, tag_of};

/// Parsing a longer statement would delay other sessions.
const LONG_BYTES: usize = 64 << 10;

/// The buffered writes that a session may have without a share of the memory for requests.
const UNCHARGED_BYTES: usize = 64 << 10;

struct Connection {
    wire: Wire,
    session: Session,
    portals: Store<Portal>,
    /// Covers the writes of a large transaction until it ends.
    writes: BufferCharge,
    /// A message of the extended protocol failed, so those up to the next `Sync` are skipped.
    skips: bool,
    /// Whether nothing has arrived since the last `ReadyForQuery`.
    is_idle: bool,
    /// Whether a statement may have committed, and its `Sync` has arrived but has no response yet.
    owes_ready: bool,
    /// Why the connection ends now, if it does.
    ends: Option<SqlError>,
}

/// Why a message was not processed.
enum Failure {
    /// The client gets this error.
    Sql(SqlError),
    /// The connection is lost.
    Io(io::Error),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Failure {
        Failure::Sql(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Io(error)
    }
}

/// Serves an authenticated client until it leaves or the node stops. An open transaction is then discarded.
pub(crate) async fn run(wire: Wire, session: Session) -> io::Result<()> {
    let stop = session.node.shared.stop.clone();
    let portals = Store::new(wire.message_bytes_max + RESULT_BYTES);
    let mut connection = Connection {
        writes: wire.account.charge(),
        wire,
        session,
        portals,
        skips: false,
        is_idle: true,
        owes_ready: false,
        ends: None,
    };
    loop {
        while let Some(incoming) = connection.wire.take() {
            connection.is_idle = false;
            match incoming {
                Incoming::Message(PgWireFrontendMessage::Terminate(_), _) => return Ok(()),
                Incoming::Message(message, bytes) => connection.answer(message, bytes).await?,
                Incoming::Refused(kind, why) => connection.refuse(kind, why).await?,
                Incoming::Garbled(why) => {
                    connection.ends = Some(SqlError::new(sqlstate::PROTOCOL_VIOLATION, why))
                }
            }
            if let Some(why) = connection.ends {
                return connection.wire.end(why, FAREWELL_MAX).await;
            }
            // Pipelined messages are not started.
            if stop.is_stopped() && !connection.owes_ready {
                return connection.wire.end(stopping(), FAREWELL_MAX).await;
            }
            if connection.wire.out.len() > OUT_BYTES {
                connection.wire.flush().await?;
            }
        }
        connection.wire.flush().await?;
        let goes_on = tokio::select! {
            biased;
            () = stop.stopped() => return connection.wire.end(stopping(), FAREWELL_MAX).await,
            read = connection.wire.read() => read?,
            why = idle_timeout(&connection.session), if connection.is_idle => {
                return connection.wire.end(why, FAREWELL_MAX).await;
            }
        };
        // A cancel request that arrived between statements has no effect.
        connection.session.node.cancel.forget();
        if !goes_on {
            return Ok(());
        }
    }
}

/// Returns the reason to close an idle session, once its timeout has passed.
fn idle_timeout(session: &Session) -> impl Future<Output = SqlError> + use<> {
    let (timeout, code, name) = match session.status {
        TransactionStatus::Idle => (session.settings.idle_timeout, sqlstate::IDLE_SESSION, "idle-session"),
        _ => (
            session.settings.idle_in_transaction_timeout,
            sqlstate::IDLE_IN_TRANSACTION,
            "idle-in-transaction",
        ),
    };
    async move {
        match timeout {
            Some(timeout) => tokio::time::sleep(timeout).await,
            None => std::future::pending().await,
        }
        SqlError::new(code, format!("terminating connection due to {name} timeout"))
    }
}

impl Connection {
    async fn answer(&mut self, message: PgWireFrontendMessage, bytes: usize) -> io::Result<()> {
        let answered = match message {
            PgWireFrontendMessage::Sync(_) => {
                self.skips = false;
                let committed = self.session.end_implicit().await;
                return self.ready(committed.map_err(Failure::Sql)).await;
            }
            _ if self.skips => return Ok(()),
            PgWireFrontendMessage::Query(query) => {
                let answered = self.query(&query.query).await;
                self.session.is_in_batch = false;
                return self.ready(answered).await;
            }
            PgWireFrontendMessage::Parse(parse) => self.parse(parse, bytes).await,
            PgWireFrontendMessage::Bind(bind) => self.bind(bind, bytes),
            PgWireFrontendMessage::Describe(describe) => self.describe(&describe),
            PgWireFrontendMessage::Execute(execute) => self.execute(&execute).await,
            PgWireFrontendMessage::Close(close) => {
                self.close(&close);
                Ok(())
            }
            PgWireFrontendMessage::Flush(_) => self.wire.flush().await.map_err(Failure::Io),
            // The rest of a COPY that failed.
            PgWireFrontendMessage::CopyData(_)
            | PgWireFrontendMessage::CopyDone(_)
            | PgWireFrontendMessage::CopyFail(_) => Ok(()),
            _ => Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, "unexpected message").into()),
        };
        self.skips = answered.is_err();
        self.report(answered)
    }

    /// After an error, fails the transaction and informs the client.
    fn report(&mut self, answered: Result<(), Failure>) -> io::Result<()> {
        match answered {
            Ok(()) => {}
            Err(Failure::Io(error)) => return Err(error),
            Err(Failure::Sql(error)) => {
                self.session.fail();
                self.put_asides();
                if self.session.is_misplaced(&error) {
                    self.ends = Some(error);
                } else {
                    self.wire.put(PgWireBackendMessage::ErrorResponse(error.response(false)));
                }
            }
        }
        Ok(())
    }

    async fn refuse(&mut self, kind: u8, why: SqlError) -> io::Result<()> {
        match kind {
            _ if self.skips => Ok(()),
            // The rest of a COPY that failed.
            b'd' => Ok(()),
            b'Q' => self.ready(Err(why.into())).await,
            _ => {
                self.skips = true;
                self.report(Err(why.into()))
            }
        }
    }

    /// Charges `bytes` of buffered writes to the node's memory for requests. Their commit copies them once more.
    fn charge_writes(&mut self, bytes: usize) -> Result<(), SqlError> {
        if bytes > UNCHARGED_BYTES {
            self.writes.raise_to(2 * bytes as u64)?;
        }
        Ok(())
    }

    /// Ends a simple query or a pipeline, with its result.
    async fn ready(&mut self, answered: Result<(), Failure>) -> io::Result<()> {
        self.report(answered)?;
        if self.ends.is_some() {
            return Ok(());
        }
        if self.session.status == TransactionStatus::Idle {
            self.portals.clear();
            self.writes.release();
        }
        self.session.report_settings();
        self.put_asides();
        self.wire.put(PgWireBackendMessage::ReadyForQuery(ReadyForQuery::new(self.session.status)));
        (self.is_idle, self.owes_ready) = (true, false);
        // The next statement may be here already, and no cancel request so far was meant for it.
        self.session.node.cancel.forget();
        self.wire.flush().await
    }

    /// The simple protocol: statements in one text, results as text.
    async fn query(&mut self, sql: &str) -> Result<(), Failure> {
        let trees = parsed(sql)?;
        if trees.is_empty() {
            self.session.end_implicit().await?;
            self.wire.put(PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
        }
        self.session.is_in_batch = trees.len() > 1;
        for (number, tree) in (1..).zip(&trees) {
            let prepared = self.session.prepare(tree, &[]).await?;
            if !prepared.parameters.is_empty() {
                return Err(SqlError::new("42P02", "there is no parameter $1").into());
            }
            let copied = self.copy_in(&prepared).await?;
            // As in PostgreSQL, a query is described before it runs, and anything else only if it succeeds.
            let mut description = prepared.columns.as_ref().map(|columns| described(columns, &[]));
            if matches!(prepared.statement, Statement::Table(Access::Select(_))) {
                description.take().into_iter().for_each(|message| self.wire.put(message));
            }
            let is_last = number == trees.len();
            let run =
                Run { prepared: &prepared, arguments: &[], copied: &copied, is_last, rows_max: u64::MAX };
            let tag = match self.run(run).await? {
                Outcome::Done(tag) => tag,
                Outcome::Rows(mut rows, tag) => {
                    description.into_iter().for_each(|message| self.wire.put(message));
                    tag_of(tag, self.put_rows(&mut rows, tag, &[], u64::MAX).await?)
                }
            };
            // The last statement must not report success before the commit has succeeded.
            if is_last {
                self.session.end_implicit().await?;
            }
            self.complete(tag);
        }
        Ok(())
    }

    /// Runs a statement, and sends the data of `COPY TO`.
    async fn run(&mut self, run: Run<'_>) -> Result<Outcome, Failure> {
        let outcome = self.session.run(run).await?;
        // A statement that has committed leaves nothing buffered, so this cannot fail after a commit.
        self.charge_writes(self.session.buffered_bytes())?;
        match (outcome, &run.prepared.statement) {
            (Outcome::Rows(rows, _), Statement::Table(Access::CopyOut(select))) => {
                Box::pin(self.copy_out(rows, select.outputs.columns.len())).await
            }
            (outcome, _) => Ok(outcome),
        }
    }
}

/// Parses; a long text does not block other sessions meanwhile.
fn parsed(sql: &str) -> Result<Vec<Parsed>, SqlError> {
    if let Some(query) = Introspection::recognize(sql)? {
        return Ok(vec![Parsed::Introspection(query)]);
    }
    let trees = if sql.len() > LONG_BYTES { tokio::task::block_in_place(|| parse(sql)) } else { parse(sql) };
    Ok(trees?.into_iter().map(Parsed::Tree).collect())
}
