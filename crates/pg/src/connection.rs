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

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_node::{Stop, pace};
use pgwire::messages::response::{EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};

use crate::error::{SqlError, sqlstate};
use crate::execute::Outcome;
use crate::parse::{Parsed, Script};
use crate::rows::RESULT_BYTES;
use crate::session::{Run, Session};
use crate::statement::{Access, Statement};
use crate::store::Store;
use crate::wire::{FAREWELL_MAX, Incoming, OUT_BYTES, Wire, shed_error};
use extended::Portal;
use output::{described, tag_of};

struct Connection {
    wire: Wire,
    session: Session,
    portals: Store<Portal>,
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

/// Serves an authenticated client until it leaves, the node stops, or the role ends on which the session depends. An
/// open transaction is then discarded.
pub(crate) async fn run(wire: Wire, session: Session) -> io::Result<()> {
    let portals = Store::new(wire.message_bytes_max + RESULT_BYTES);
    let mut connection =
        Connection { wire, session, portals, skips: false, is_idle: true, owes_ready: false, ends: None };
    let ended = connection.serve().await;
    // The session's memory is free before the connection waits for its client again.
    connection.portals.clear().await;
    connection.session.close().await;
    match ended {
        Ok(None) => Ok(()),
        Ok(Some(why)) => Box::pin(connection.wire.end(why, FAREWELL_MAX)).await,
        Err(error) => match shed_error(&error) {
            Some(why) => Box::pin(connection.wire.end(why, FAREWELL_MAX)).await,
            None => Err(error),
        },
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
    /// Processes messages. Returns the fatal error to send, unless the client has left.
    async fn serve(&mut self) -> io::Result<Option<SqlError>> {
        // In a set of its own, a signal is polled only once it is ready. Each poll would take a lock that all sessions share.
        let signal = |stop: Stop| async move { stop.stopped().await }.left_future();
        let account = self.wire.account.clone();
        let closed = account.closed().map(drop).right_future();
        let mut stopped =
            FuturesUnordered::from_iter([signal(self.session.node.shared.stop.clone()), closed]);
        let mut awaits_role = false;
        loop {
            while let Some(incoming) = self.wire.take().await {
                self.is_idle = false;
                match incoming {
                    Incoming::Message(PgWireFrontendMessage::Terminate(_), _) => return Ok(None),
                    Incoming::Message(message, bytes) => self.respond(message, *bytes).await?,
                    Incoming::Refused(kind, why) => Box::pin(self.refuse(kind, why)).await?,
                    Incoming::Garbled(why) => {
                        self.ends = Some(SqlError::new(sqlstate::PROTOCOL_VIOLATION, why))
                    }
                }
                if self.ends.is_some() {
                    return Ok(self.ends.take());
                }
                // Pipelined messages are not started.
                if self.session.node.is_stopping() && !self.owes_ready {
                    return Ok(Some(self.session.node.stopping()));
                }
                self.pause().await?;
            }
            self.wire.flush().await?;
            if !awaits_role && let Some(role) = &self.session.node.rw_role {
                stopped.push(signal(role.clone()));
                awaits_role = true;
            }
            let goes_on = tokio::select! {
                biased;
                _ = stopped.next() => return Ok(Some(self.session.node.stopping())),
                read = self.wire.read() => read?,
                why = idle_timeout(&self.session), if self.is_idle => return Ok(Some(why)),
            };
            // A cancel request that arrived between statements has no effect.
            self.session.node.cancel.forget();
            if !goes_on {
                return Ok(None);
            }
        }
    }

    /// Between two messages or statements, sends a full output buffer and lets other sessions run.
    async fn pause(&mut self) -> io::Result<()> {
        if self.wire.out.len() > OUT_BYTES {
            self.wire.flush().await?;
        }
        pace().await;
        Ok(())
    }

    async fn respond(&mut self, message: PgWireFrontendMessage, bytes: usize) -> io::Result<()> {
        let result = match message {
            PgWireFrontendMessage::Sync(_) => {
                self.skips = false;
                let committed = self.session.end_implicit().await;
                return self.ready(committed.map_err(Failure::Sql)).await;
            }
            _ if self.skips => return Ok(()),
            // The text ends at its first NUL. Running it without the rest could drop a `WHERE` clause.
            PgWireFrontendMessage::Query(query) if size_of::<u32>() + query.query.len() + 1 < bytes => {
                let why = SqlError::new(sqlstate::PROTOCOL_VIOLATION, "a query cannot contain NUL");
                return Box::pin(self.refuse(b'Q', why)).await;
            }
            PgWireFrontendMessage::Query(query) => {
                let result = self.query(&query.query).await;
                self.session.is_in_batch = false;
                return self.ready(result).await;
            }
            PgWireFrontendMessage::Parse(parse) => self.parse(parse, bytes).await,
            PgWireFrontendMessage::Bind(bind) => self.bind(bind, bytes).await,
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
        self.skips = result.is_err();
        self.report(result).await
    }

    /// After an error, fails the transaction and informs the client.
    async fn report(&mut self, result: Result<(), Failure>) -> io::Result<()> {
        match result {
            Ok(()) => {}
            Err(Failure::Io(error)) => return Err(error),
            Err(Failure::Sql(error)) => {
                Box::pin(self.session.fail()).await;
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
                self.report(Err(why.into())).await
            }
        }
    }

    /// Ends a simple query or a pipeline, with its result.
    async fn ready(&mut self, result: Result<(), Failure>) -> io::Result<()> {
        self.report(result).await?;
        if self.ends.is_some() {
            return Ok(());
        }
        if self.session.status == TransactionStatus::Idle {
            self.portals.clear().await;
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
        let mut script = Script::new(sql);
        let Some((first, others)) = self.first_statement(&mut script).await? else {
            self.session.end_implicit().await?;
            self.wire.put(PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
            return Ok(());
        };
        self.session.is_in_batch = others > 0;
        self.statement(first, others == 0).await?;
        for remaining in (0..others).rev() {
            self.pause().await?;
            let parsed = script.next(&self.session.node).await?.expect("the statements were counted");
            self.statement(parsed, remaining == 0).await?;
        }
        Ok(())
    }

    /// Parses the first statement and counts the others, which stay in `script`. As in PostgreSQL, a syntax error
    /// in any of them is found before one runs. Their trees are too large to keep, so they are parsed twice.
    async fn first_statement<'a>(
        &mut self,
        script: &mut Script<'a>,
    ) -> Result<Option<(Parsed<'a>, usize)>, SqlError> {
        let (node, mut start) = (&self.session.node, *script);
        let Some(first) = script.next(node).await? else { return Ok(None) };
        if script.is_blank() {
            return Ok(Some((first, 0)));
        }
        // A session holds one large tree at a time.
        let first = if first.is_large() {
            first.discard().await;
            None
        } else {
            Some(first)
        };
        let (mut rest, mut others) = (*script, 0);
        while let Some(parsed) = rest.next(node).await? {
            parsed.discard().await;
            others += 1;
        }
        let first = if first.is_some() { first } else { start.next(node).await? };
        Ok(first.map(|first| (first, others)))
    }

    /// Runs one statement of a simple query.
    async fn statement(&mut self, parsed: Parsed<'_>, is_last: bool) -> Result<(), Failure> {
        let prepared = self.session.prepare(parsed, &[]).await?;
        if !prepared.parameters.is_empty() {
            return Err(SqlError::new("42P02", "there is no parameter $1").into());
        }
        let copied = self.copy_in(&prepared).await?;
        // As in PostgreSQL, a query is described before it runs, and anything else only if it succeeds.
        let mut description = prepared.columns.as_ref().map(|columns| described(columns, &[]));
        if matches!(prepared.statement, Statement::Table(Access::Select(_))) {
            description.take().into_iter().for_each(|message| self.wire.put(message));
        }
        let run = Run { prepared: &prepared, arguments: &[], copied: &copied, is_last, rows_max: u64::MAX };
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
        Ok(())
    }

    /// Runs a statement, sends the data of `COPY TO`, and closes the portals that the statement ends.
    async fn run(&mut self, run: Run<'_>) -> Result<Outcome, Failure> {
        let outcome = self.session.run(run).await?;
        match (outcome, &run.prepared.statement) {
            (Outcome::Rows(rows, _), Statement::Table(Access::CopyOut(select))) => {
                Box::pin(self.copy_out(rows, select.outputs.columns.len())).await
            }
            (outcome, Statement::Control(control)) => {
                Box::pin(self.close_portals(control)).await;
                Ok(outcome)
            }
            (outcome, _) => Ok(outcome),
        }
    }
}
