//! The extended query protocol: prepared statements and portals.

use std::sync::Arc;

use bytes::Bytes;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{EmptyQueryResponse, TransactionStatus};

use super::output::{described, tag_of};
use super::{Connection, Failure};
use crate::cost::{ALLOCATION_BYTES, Charged, INLINE_BYTES_MAX, charge_statement, unblock_if};
use crate::error::{Cause, SqlError, sqlstate};
use crate::execute::Outcome;
use crate::parse::Script;
use crate::rows::Rows;
use crate::session::{Prepared, Run, no_statement};
use crate::statement::{Access, Control, Statement};
use crate::value::{Format, Kind, Value};

/// A statement with its parameters, and how far it has run.
pub(super) struct Portal {
    /// `None` for an empty statement.
    prepared: Option<Arc<Charged<Prepared>>>,
    parameters: Charged<Vec<Option<Value>>>,
    formats: Vec<Format>,
    progress: Progress,
    /// The number of the innermost savepoint when it was bound.
    savepoint: u64,
}

enum Progress {
    Bound,
    /// The remaining rows, and the command tag without their count.
    Returning(Rows, &'static str),
    /// Opening it failed with an error that belongs to its first `Execute`.
    Failed(Box<SqlError>),
    Done,
}

impl Connection {
    pub(super) async fn parse(&mut self, message: Parse, bytes: usize) -> Result<(), Failure> {
        let name = message.name.unwrap_or_default();
        if !name.is_empty() && self.session.statements.get(&name).is_some() {
            return Err(
                SqlError::new("42P05", format!("prepared statement \"{name}\" already exists")).into()
            );
        }
        // As in PostgreSQL, the unnamed statement is gone even if its successor fails.
        self.session.statements.remove(&name);
        let prepared = match self.first_statement(&mut Script::new(&message.query)).await? {
            None => None,
            Some((parsed, 0)) => Some(Arc::new(self.session.prepare(parsed, &message.type_oids).await?)),
            Some((parsed, _)) => {
                parsed.discard().await;
                let why = "cannot insert multiple commands into a prepared statement";
                return Err(SqlError::new(sqlstate::SYNTAX, why).into());
            }
        };
        let bytes = bytes + prepared.as_ref().map_or(0, |prepared| prepared.bytes());
        self.session.statements.put(name, bytes, prepared, &self.wire.account)?;
        self.wire.put(PgWireBackendMessage::ParseComplete(ParseComplete::new()));
        Ok(())
    }

    pub(super) async fn bind(&mut self, message: Bind, bytes: usize) -> Result<(), Failure> {
        let statement = message.statement_name.unwrap_or_default();
        let prepared =
            self.session.statements.get(&statement).ok_or_else(|| no_statement(&statement))?.clone();
        if let Some(prepared) = &prepared {
            self.session.check_not_failed_for(&prepared.statement)?;
        }
        let kinds = prepared.as_ref().map_or(&[][..], |prepared| &prepared.parameters);
        if kinds.len() != message.parameters.len() {
            let (given, needed) = (message.parameters.len(), kinds.len());
            let why = format!(
                "bind message supplies {given} parameters, but prepared statement \"{statement}\" requires {needed}"
            );
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, why).into());
        }
        let mut charge = self.wire.account.charge();
        charge_statement(&mut charge, bytes + kinds.len() * (size_of::<Option<Value>>() + ALLOCATION_BYTES))?;
        let read = |(place, (kind, value)): (usize, (&Kind, &Option<Bytes>))| {
            let format = Format::at(&message.parameter_format_codes, place)?;
            value.as_ref().map(|value| Value::read(*kind, format, value)).transpose()
        };
        let decode = || {
            let mut parameters = Vec::with_capacity(kinds.len());
            for parameter in kinds.iter().zip(&message.parameters).enumerate() {
                parameters.push(read(parameter)?);
            }
            Ok::<_, SqlError>(parameters)
        };
        // Copying and decoding hexadecimal are several times as fast as tokenizing.
        let is_large = bytes + kinds.len() * ALLOCATION_BYTES > 4 * INLINE_BYTES_MAX;
        let parameters = Charged::new(unblock_if(is_large, decode).await?, charge);
        let columns = prepared.as_ref().and_then(|prepared| prepared.columns.as_ref()).map_or(0, Vec::len);
        let formats = (0..columns).map(|place| Format::at(&message.result_column_format_codes, place));
        let formats = formats.collect::<Result<_, _>>()?;
        let name = message.portal_name.unwrap_or_default();
        let is_query = prepared.as_ref().is_some_and(|prepared| {
            matches!(
                prepared.statement,
                Statement::Table(Access::Select(_)) | Statement::View { .. } | Statement::Introspection(_)
            )
        });
        let has_table =
            prepared.as_ref().is_some_and(|prepared| matches!(prepared.statement, Statement::Table(_)));
        let execute_follows = (is_query || has_table) && self.wire.execute_follows(&name).await?;
        // If `Execute` follows at once, the client cannot tell which of the two messages took the snapshot.
        let opened = (is_query && !execute_follows).then(|| name.clone());
        let savepoint = self.session.savepoint_number();
        let portal = Portal { prepared, parameters, formats, progress: Progress::Bound, savepoint };
        self.portals.put(name, bytes, portal, &self.wire.account)?;
        if let Some(name) = opened {
            Box::pin(self.open(&name)).await?;
        }
        if execute_follows {
            self.wire.start_provisional();
        }
        self.wire.put(PgWireBackendMessage::BindComplete(BindComplete::new()));
        Ok(())
    }

    /// Starts a query that was just bound, which fixes its rows.
    async fn open(&mut self, name: &str) -> Result<(), SqlError> {
        let Some(Portal { prepared: Some(prepared), parameters, .. }) = self.portals.get(name) else {
            unreachable!("the portal has a query");
        };
        let run = Run { prepared, arguments: parameters, copied: &[], is_last: false, rows_max: 1 };
        let opened = self.session.run(run).await.map(|outcome| {
            let Outcome::Rows(rows, tag) = outcome else { unreachable!("a query returns rows") };
            Progress::Returning(rows, tag)
        });
        let progress = match opened {
            // PostgreSQL meets invalid data, conflicts and limits only when it reads rows.
            Err(error) if matches!(&error.code[..2], "22" | "40" | "53" | "54") => {
                Progress::Failed(Box::new(error))
            }
            opened => opened?,
        };
        self.portals.get_mut(name).expect("a query closes no portal").progress = progress;
        Ok(())
    }

    /// Closes the portals that end with a statement that has just succeeded.
    pub(super) async fn close_portals(&mut self, control: &Control) {
        match control {
            Control::Commit | Control::Rollback | Control::ClosePortals | Control::DiscardAll => {
                self.portals.clear().await
            }
            Control::RollbackTo(_) => {
                let savepoint = self.session.savepoint_number();
                self.portals.retain(|portal| portal.savepoint < savepoint).await;
            }
            _ => {}
        }
    }

    pub(super) fn describe(&mut self, message: &Describe) -> Result<(), Failure> {
        let name = message.name.as_deref().unwrap_or_default();
        let (prepared, formats) = match message.target_type {
            TARGET_TYPE_BYTE_STATEMENT => {
                let prepared = self.session.statements.get(name).ok_or_else(|| no_statement(name))?;
                let types = prepared.as_ref().map_or_else(Vec::new, |prepared| prepared.types.clone());
                self.wire.put(PgWireBackendMessage::ParameterDescription(ParameterDescription::new(types)));
                (prepared, &[][..])
            }
            TARGET_TYPE_BYTE_PORTAL => {
                let portal = self.portals.get(name).ok_or_else(|| no_portal(name))?;
                (&portal.prepared, &*portal.formats)
            }
            _ => return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, "invalid DESCRIBE message").into()),
        };
        let description = match prepared.as_ref().and_then(|prepared| prepared.columns.as_ref()) {
            Some(columns) => described(columns, formats),
            None => PgWireBackendMessage::NoData(NoData::new()),
        };
        self.wire.put(description);
        Ok(())
    }

    /// PostgreSQL reports a stale plan in response to `Bind`, and postgres.js 4 prepares the statement again only then.
    /// Here, running the statement finds it, so the unsent responses to its `Bind` and `Describe` are withdrawn.
    ///
    /// Invariant: every `Execute` ends the provisional output, so the result of a statement is never withdrawn.
    pub(super) async fn execute(&mut self, message: &Execute) -> Result<(), Failure> {
        let result = self.run_portal(message).await;
        let is_stale = matches!(&result, Err(Failure::Sql(error)) if error.cause == Cause::StalePlan);
        self.wire.end_provisional(is_stale);
        result
    }

    async fn run_portal(&mut self, message: &Execute) -> Result<(), Failure> {
        let name = message.name.as_deref().unwrap_or_default();
        let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        let Some(prepared) = portal.prepared.clone() else {
            self.wire.put(PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
            return Ok(());
        };
        self.session.check_not_failed_for(&prepared.statement)?;
        let progress = std::mem::replace(&mut portal.progress, Progress::Done);
        let (mut arguments, formats) = (std::mem::take(&mut portal.parameters), portal.formats.clone());
        let limit =
            u64::try_from(message.max_rows).ok().filter(|rows| *rows > 0 && prepared.columns.is_some());
        let (rows_max, mut is_last) = (limit.unwrap_or(u64::MAX), false);
        let (mut rows, tag) = match progress {
            Progress::Bound => {
                let copied = self.copy_in(&prepared).await?;
                is_last = self.session.status == TransactionStatus::Idle
                    && matches!(prepared.statement, Statement::Table(_) | Statement::Ddl(_))
                    && self.wire.sync_follows().await?;
                self.owes_ready = is_last;
                let run =
                    Run { prepared: &prepared, arguments: &arguments, copied: &copied, is_last, rows_max };
                match self.run(run).await? {
                    Outcome::Rows(rows, tag) => (rows, tag),
                    Outcome::Done(tag) => {
                        self.complete(tag);
                        return Ok(());
                    }
                }
            }
            Progress::Returning(rows, tag) => {
                self.session.node.start_statement(&self.session.settings);
                (rows, tag)
            }
            Progress::Failed(error) => return Err(Failure::Sql(*error)),
            Progress::Done => {
                return Err(
                    SqlError::new(sqlstate::WRONG_STATE, format!("portal \"{name}\" cannot be run")).into()
                );
            }
        };
        let sent = self.put_rows(&mut rows, tag, &formats, rows_max).await?;
        // Before `Sync`, the statement may have committed already, and must not fail any more.
        if sent < rows_max || is_last {
            (rows, arguments) = Default::default();
        }
        self.portals.hold(name, rows.bytes())?;
        if sent < rows_max {
            self.complete(tag_of(tag, sent));
        } else {
            self.wire.put(PgWireBackendMessage::PortalSuspended(PortalSuspended::new()));
        }
        if let Some(portal) = self.portals.get_mut(name) {
            // The remaining rows share the parameters' memory, so that stays charged.
            (portal.progress, portal.parameters) = (Progress::Returning(rows, tag), arguments);
        }
        Ok(())
    }

    pub(super) fn close(&mut self, message: &Close) {
        let name = message.name.as_deref().unwrap_or_default();
        match message.target_type {
            TARGET_TYPE_BYTE_PORTAL => self.portals.remove(name),
            _ => self.session.statements.remove(name),
        }
        self.wire.put(PgWireBackendMessage::CloseComplete(CloseComplete::new()));
    }
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_PORTAL, format!("portal \"{name}\" does not exist"))
}
