//! A client's session, independent of the wire protocol: it prepares and runs statements.

mod block;
mod control;
mod introspection;
mod prepare;
mod tables;
mod values;

pub(crate) use prepare::Prepared;

use std::sync::Arc;

use headwater_node::memory::BufferCharge;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::response::TransactionStatus;

use crate::cost::Charged;
use crate::error::{Cause, SqlError, sqlstate};
use crate::execute::Outcome;
use crate::node::Node;
use crate::scalar::Arguments;
use crate::settings::Settings;
use crate::statement::Statement;
use crate::store::Store;
use crate::table::Record;
use block::Block;

/// The version that clients see; the SQL is a subset of this PostgreSQL release's.
pub(crate) const SERVER_VERSION: &str = concat!("15.0 (Headwater ", env!("CARGO_PKG_VERSION"), ")");

pub(crate) struct Session {
    pub(crate) node: Node,
    /// The settings in effect.
    pub(crate) settings: Arc<Settings>,
    /// The same without `SET LOCAL`: what a commit leaves.
    lasting: Arc<Settings>,
    /// What `RESET` restores.
    first_settings: Arc<Settings>,
    /// The settings that the client last heard of.
    reported: Arc<Settings>,
    /// Covers the largest settings that the session has had, in each of their copies outside savepoints.
    settings_charge: BufferCharge,
    pub(crate) user: String,
    pub(crate) statements: Store<Option<Arc<Charged<Prepared>>>>,
    /// Notices and parameter changes to send.
    pub(crate) asides: Vec<PgWireBackendMessage>,
    /// `Idle` within an implicit transaction too.
    pub(crate) status: TransactionStatus,
    block: Block,
    /// Whether the statements are those of a simple query that has several.
    pub(crate) is_in_batch: bool,
}

/// One execution of a prepared statement.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) prepared: &'a Prepared,
    pub(crate) arguments: Arguments<'a>,
    /// The input of `COPY FROM`.
    pub(crate) copied: &'a [Record],
    /// Whether an implicit transaction ends with it.
    pub(crate) is_last: bool,
    /// How many rows the client takes at first.
    pub(crate) rows_max: u64,
}

impl Session {
    pub(crate) fn new(
        node: Node,
        settings: Settings,
        user: String,
        statements: Store<Option<Arc<Charged<Prepared>>>>,
    ) -> Session {
        let settings = Arc::new(settings);
        let mut settings_charge = node.account.charge();
        settings_charge.set(settings.text_bytes() as u64);
        Session {
            node,
            settings_charge,
            block: Block::new(&settings),
            lasting: settings.clone(),
            first_settings: settings.clone(),
            reported: settings.clone(),
            settings,
            user,
            statements,
            asides: Vec::new(),
            status: TransactionStatus::Idle,
            is_in_batch: false,
        }
    }

    pub(crate) async fn run(&mut self, run: Run<'_>) -> Result<Outcome, SqlError> {
        let statement = &run.prepared.statement;
        self.start(statement)?;
        // It is a transaction by itself, so it can commit at once, and be retried if it loses a race.
        let is_alone =
            run.is_last && self.status == TransactionStatus::Idle && self.block.transaction.is_blank();
        let outcome = match statement {
            Statement::Table(_) | Statement::Ddl(_) => self.on_tables(run, is_alone).await,
            Statement::Control(control) => Box::pin(self.control(control)).await,
            Statement::Show(name) => Box::pin(self.show(name)).await,
            Statement::Constants(_) | Statement::View { .. } | Statement::Introspection(_) => {
                Box::pin(self.values(run, is_alone)).await
            }
        }?;
        // A statement that has committed leaves a blank transaction, so this cannot fail after a commit.
        self.block.transaction.charge(&self.node.account)?;
        Ok(outcome)
    }

    /// Frees the prepared statements and the open transaction.
    pub(crate) async fn close(&mut self) {
        self.statements.clear().await;
        self.roll_back().await;
    }

    /// Checks that the transaction's state allows a statement, and starts its timeout.
    pub(crate) fn start(&mut self, statement: &Statement) -> Result<(), SqlError> {
        self.check_not_failed_for(statement)?;
        let command = statement.writes().or(statement.locks().then_some("SELECT with a locking clause"));
        if let Some(command) = command.filter(|_| self.block.state.reads_only) {
            let why = format!("cannot execute {command} in a read-only transaction");
            return Err(SqlError::new(sqlstate::READ_ONLY, why));
        }
        self.node.start_statement(&self.settings);
        Ok(())
    }

    pub(crate) fn check_not_failed_for(&self, statement: &Statement) -> Result<(), SqlError> {
        match statement {
            Statement::Control(control) if control.ends_failure() => Ok(()),
            _ => self.check_not_failed(),
        }
    }

    fn check_not_failed(&self) -> Result<(), SqlError> {
        if self.status == TransactionStatus::Error {
            let why = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(SqlError::new(sqlstate::FAILED_TRANSACTION, why));
        }
        Ok(())
    }

    /// Whether the error shows that the role on which the session depends is ending.
    pub(crate) fn is_misplaced(&self, error: &SqlError) -> bool {
        error.cause == Cause::NotRw && self.node.rw_role.is_some()
    }

    /// Sends a `WARNING` if its code is one, otherwise a `NOTICE`.
    fn note(&mut self, note: SqlError) {
        let warnings = [sqlstate::WARNING, sqlstate::ACTIVE_TRANSACTION, sqlstate::NO_TRANSACTION];
        let severity = if warnings.contains(&note.code) { "WARNING" } else { "NOTICE" };
        if self.settings.sends(severity) {
            self.asides.push(PgWireBackendMessage::NoticeResponse(note.notice(severity)));
        }
    }
}

pub(crate) fn no_statement(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_STATEMENT, format!("prepared statement \"{name}\" does not exist"))
}
