//! A client's session, independent of the wire protocol: settings, transaction state and statement execution.

use std::sync::Arc;

use headwater_protocol::Consistency;
use pgwire::api::Type;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::startup::ParameterStatus;
use sqlparser::ast;

use crate::error::{SqlError, sqlstate};
use crate::node::Node;
use crate::read::{self, Names, Rows, seqno_value};
use crate::settings::{self, REPORTED, Settings, on_off};
use crate::statement::{Constant, Output, Statement, view_schema};
use crate::store::Store;
use crate::tables::Namespace;
use crate::value::{Kind, Value};
use crate::{views, write};

/// What PostgreSQL would call itself if it did what this door does.
pub(crate) const SERVER_VERSION: &str = concat!("15.0 (Headwater ", env!("CARGO_PKG_VERSION"), ")");

/// A statement that was understood once and can be carried out often.
pub(crate) struct Prepared {
    statement: Statement,
    /// What its parameters are, by the places where they stand.
    pub(crate) parameters: Vec<Kind>,
    /// The types by which the client knows them.
    pub(crate) types: Vec<u32>,
    namespace: Namespace,
    /// By which its table was found, if it was looked for.
    search_path: Option<Vec<String>>,
    outputs: Arc<[Output]>,
    /// The columns of its result, if it has one.
    pub(crate) columns: Option<Vec<(String, Type)>>,
}

/// What came of a statement.
pub(crate) enum Outcome {
    /// It is done: the command's tag.
    Done(String),
    /// It gives rows; the tag's first word.
    Rows(Rows, &'static str),
}

pub(crate) struct Session {
    pub(crate) node: Node,
    pub(crate) settings: Settings,
    /// Those that it began with, to which they are set back.
    first_settings: Settings,
    pub(crate) user: String,
    pub(crate) statements: Store<Option<Arc<Prepared>>>,
    /// What a client is told beside the outcome.
    pub(crate) asides: Vec<PgWireBackendMessage>,
    pub(crate) transaction: TransactionStatus,
    /// Whether the node took writes when the session began. If one is refused because it does not any more, the session ends: a client with a pool of
    /// connections would go on with this one, and only a new one finds the node that does.
    pub(crate) began_writable: bool,
    /// Whether this transaction writes nothing, if that is settled; `default_transaction_read_only` says it otherwise.
    reads_only: Option<bool>,
    /// Whether an entry was written or removed in this transaction, or may have been, which may be one that nobody began: it lasts until the next `Sync`, or the end of
    /// a simple query.
    has_written: bool,
}

impl Session {
    pub(crate) fn new(
        node: Node,
        settings: Settings,
        user: String,
        statements: Store<Option<Arc<Prepared>>>,
    ) -> Session {
        Session {
            node,
            first_settings: settings.clone(),
            settings,
            user,
            statements,
            asides: Vec::new(),
            transaction: TransactionStatus::Idle,
            began_writable: false,
            reads_only: None,
            has_written: false,
        }
    }

    /// Understands a statement. `declared`: the types that the client gives its parameters.
    pub(crate) async fn prepare(
        &mut self,
        tree: &ast::Statement,
        declared: &[u32],
    ) -> Result<Prepared, SqlError> {
        self.check_transaction(matches!(
            tree,
            ast::Statement::Commit { .. } | ast::Statement::Rollback { .. }
        ))?;
        let (statement, parameters) = Statement::of(tree, declared)?;
        let namespace = self.namespace(&statement).await?;
        let is_looked_for = statement.table().is_some_and(|table| table.schema.is_none());
        let search_path = is_looked_for.then(|| self.settings.search_path.clone());
        let types = parameters.iter().enumerate().map(|(place, kind)| match declared.get(place) {
            Some(&oid) if oid != 0 => oid,
            _ => kind.to_type().oid(),
        });
        let types = types.collect();
        let outputs = match &statement {
            Statement::Read(read) => read.outputs.clone().into(),
            _ => Arc::default(),
        };
        let columns = columns(&statement);
        Ok(Prepared { statement, parameters, types, namespace, search_path, outputs, columns })
    }

    /// Where a statement's table is now.
    async fn namespace(&mut self, statement: &Statement) -> Result<Namespace, SqlError> {
        let Some(table) = statement.table() else { return Ok(Namespace::default()) };
        // A read is content with an old list of tables if it is with old entries: no other node is needed for it then.
        let consistency =
            if statement.writes().is_some() { Consistency::Strong } else { self.settings.consistency };
        self.node.namespace(table, &self.settings.search_path, consistency).await
    }

    /// Carries a statement out.
    pub(crate) async fn run(
        &mut self,
        prepared: &Prepared,
        parameters: &[Option<Value>],
    ) -> Result<Outcome, SqlError> {
        self.check_transaction(matches!(prepared.statement, Statement::Commit | Statement::Rollback))?;
        if let Some(command) = prepared.statement.writes().filter(|_| self.reads_only()) {
            let why = format!("cannot execute {command} in a read-only transaction");
            return Err(SqlError::new(sqlstate::READ_ONLY, why));
        }
        self.node.timeout = self.settings.timeout;
        let consistency = self.settings.consistency;
        let found;
        let namespace = match &prepared.search_path {
            // In a schema that comes first somebody may have created such a table since.
            Some(path) if path.len() > 1 || *path != self.settings.search_path => {
                found = self.namespace(&prepared.statement).await?;
                &found
            }
            _ => &prepared.namespace,
        };
        let node = &mut self.node;
        match &prepared.statement {
            Statement::Read(read) => {
                let rows =
                    read::read(read, &prepared.outputs, namespace, consistency, parameters, node).await?;
                Ok(Outcome::Rows(rows, "SELECT"))
            }
            Statement::Max { shard, .. } => {
                let shard = shard.get(parameters).and_then(|called| namespace.shard(called));
                let head = match shard {
                    Some(shard) => read::head(&shard, consistency, node).await?,
                    None => None,
                };
                Ok(Outcome::Rows(Rows::one(vec![head.map(|entry| seqno_value(entry.seqno))]), "SELECT"))
            }
            Statement::Shards { .. } => {
                let namespace = namespace.clone();
                let names = Names { namespace, consistency, after: String::new(), has_ended: false };
                Ok(Outcome::Rows(Rows::Names(names), "SELECT"))
            }
            Statement::View { view, columns } => {
                let rows = views::rows(view, consistency, node).await?;
                let chosen = rows.iter().map(|row| columns.iter().map(|place| row[*place].clone()).collect());
                Ok(Outcome::Rows(Rows::listed(chosen.collect()), "SELECT"))
            }
            Statement::Constants(constants) => {
                let mut row = Vec::with_capacity(constants.len());
                for (_, constant) in constants {
                    row.push(Some(match constant {
                        Constant::Value(_, value) => value.clone(),
                        Constant::Setting(name) => text(self.setting(name).await?),
                        Constant::IsReadOnly => Value::Bool(self.is_read_only().await?),
                    }));
                }
                Ok(Outcome::Rows(Rows::one(row), "SELECT"))
            }
            Statement::Show(name) if name == "all" => {
                Err(SqlError::unsupported("SHOW ALL is not supported; name a setting"))
            }
            Statement::Show(name) => {
                Ok(Outcome::Rows(Rows::one(vec![Some(text(self.setting(name).await?))]), "SHOW"))
            }
            Statement::Append(append) => {
                self.check_unwritten()?;
                let inserted = write::append(append, namespace, parameters, &mut self.node).await;
                let inserted = self.noted(inserted)?;
                Ok(Outcome::Done(format!("INSERT 0 {inserted}")))
            }
            Statement::Truncate(truncate) => {
                self.check_unwritten()?;
                let removed = write::truncate(truncate, namespace, parameters, &mut self.node).await;
                let removed = self.noted(removed)?;
                Ok(Outcome::Done(format!("DELETE {removed}")))
            }
            Statement::CreateSchema { name, if_not_exists } => {
                let is_new = node.create_schema(name).await?;
                let what = format!("schema \"{name}\" already exists");
                self.created(is_new, *if_not_exists, sqlstate::SCHEMA_EXISTS, what, "CREATE SCHEMA")
            }
            Statement::CreateTable { table, if_not_exists } => {
                let is_new = node.create_table(table, &self.settings.search_path).await?;
                let what = format!("relation \"{}\" already exists", table.name);
                self.created(is_new, *if_not_exists, sqlstate::TABLE_EXISTS, what, "CREATE TABLE")
            }
            Statement::DropTable { tables, if_exists } => {
                for table in tables {
                    let was_there = self.node.drop_table(table, &self.settings.search_path).await?;
                    let what = format!("table \"{}\" does not exist", table.name);
                    if !was_there && !if_exists {
                        return Err(SqlError::new(sqlstate::NO_TABLE, what));
                    }
                    if !was_there {
                        self.note(SqlError::new("00000", format!("{what}, skipping")), "NOTICE");
                    }
                }
                Ok(Outcome::Done("DROP TABLE".into()))
            }
            Statement::Begin { tag, reads_only } => {
                if self.transaction == TransactionStatus::Transaction {
                    self.note(
                        SqlError::new("25001", "there is already a transaction in progress"),
                        "WARNING",
                    );
                }
                self.transaction = TransactionStatus::Transaction;
                // From here on it is settled, whatever becomes of the default.
                self.reads_only = Some(reads_only.unwrap_or_else(|| self.reads_only()));
                Ok(Outcome::Done((*tag).into()))
            }
            Statement::ReadsOnly(reads_only) => {
                self.reads_only = Some(*reads_only);
                Ok(Outcome::Done("SET".into()))
            }
            Statement::Commit => self.end_transaction(self.transaction != TransactionStatus::Error),
            Statement::Rollback => self.end_transaction(false),
            Statement::Set(name, value) => {
                let (to, tag) = match value {
                    Some(value) => (&**value, "SET"),
                    None => {
                        let first = self.first_settings.get(name).ok_or_else(|| settings::unknown(name))?;
                        (first.1, "RESET")
                    }
                };
                let name = self.settings.set(name, to)?;
                if let Some(warning) = self.settings.warning(name) {
                    self.note(warning, "WARNING");
                }
                self.report(name);
                Ok(Outcome::Done(tag.into()))
            }
            Statement::ResetAll => {
                self.reset();
                Ok(Outcome::Done("RESET".into()))
            }
            Statement::DiscardAll => {
                self.reset();
                self.statements.clear();
                Ok(Outcome::Done("DISCARD ALL".into()))
            }
            Statement::Deallocate(name) => {
                match name {
                    None => self.statements.clear(),
                    Some(name) if self.statements.get(name).is_some() => self.statements.remove(name),
                    Some(name) => return Err(no_statement(name)),
                }
                Ok(Outcome::Done(if name.is_some() { "DEALLOCATE" } else { "DEALLOCATE ALL" }.into()))
            }
            Statement::Nothing { tag } => Ok(Outcome::Done((*tag).into())),
        }
    }

    fn reset(&mut self) {
        self.settings = self.first_settings.clone();
        REPORTED.into_iter().for_each(|name| self.report(name));
    }

    /// Of a failed transaction there is only the end to come.
    fn check_transaction(&self, ends: bool) -> Result<(), SqlError> {
        if self.transaction == TransactionStatus::Error && !ends {
            return Err(SqlError::new(
                sqlstate::FAILED_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            ));
        }
        Ok(())
    }

    /// Whether this transaction writes nothing.
    fn reads_only(&self) -> bool {
        self.reads_only.unwrap_or(self.settings.reads_only)
    }

    /// Whether the node refused a write that it would have taken when the session began. What the client himself forbade never came to the node.
    pub(crate) fn is_misplaced(&self, error: &SqlError) -> bool {
        error.code == sqlstate::READ_ONLY && self.began_writable && !self.reads_only()
    }

    /// Notes whether a write has changed anything, or may have.
    fn noted(&mut self, changed: Result<u64, SqlError>) -> Result<u64, SqlError> {
        self.has_written |= match &changed {
            Ok(rows) => *rows > 0,
            Err(error) => error.code == sqlstate::UNKNOWN_OUTCOME,
        };
        changed
    }

    /// Writes cannot be taken back, so a transaction has one at most: two could not be made to happen both or not at all.
    fn check_unwritten(&self) -> Result<(), SqlError> {
        if !self.has_written {
            return Ok(());
        }
        Err(SqlError::unsupported("only one write per transaction is supported")
            .detail("Each write commits immediately. The statements between two Sync messages, or in one simple query, also form a transaction."))
    }

    fn end_transaction(&mut self, commits: bool) -> Result<Outcome, SqlError> {
        let was_begun = self.transaction != TransactionStatus::Idle;
        self.transaction = TransactionStatus::Idle;
        self.reads_only = None;
        let has_written = std::mem::take(&mut self.has_written);
        if !was_begun {
            self.note(SqlError::new("25P01", "there is no transaction in progress"), "WARNING");
        }
        if commits {
            return Ok(Outcome::Done("COMMIT".into()));
        }
        if has_written {
            return Err(SqlError::unsupported("the transaction's write cannot be rolled back")
                .detail("Each write commits immediately."));
        }
        Ok(Outcome::Done("ROLLBACK".into()))
    }

    /// The end of a transaction that nobody began.
    pub(crate) fn synchronized(&mut self) {
        if self.transaction == TransactionStatus::Idle {
            (self.has_written, self.reads_only) = (false, None);
        }
    }

    /// A statement failed, and with it its transaction.
    pub(crate) fn failed(&mut self, error: SqlError) -> SqlError {
        self.node.cancel.forget();
        if self.transaction == TransactionStatus::Transaction {
            self.transaction = TransactionStatus::Error;
        }
        if self.has_written && error.detail.is_none() {
            return error.detail("An earlier write in this transaction is not rolled back.");
        }
        error
    }

    fn created(
        &mut self,
        is_new: bool,
        if_not_exists: bool,
        code: &'static str,
        what: String,
        tag: &str,
    ) -> Result<Outcome, SqlError> {
        match (is_new, if_not_exists) {
            (false, false) => return Err(SqlError::new(code, what)),
            (false, true) => self.note(SqlError::new(code, format!("{what}, skipping")), "NOTICE"),
            (true, _) => {}
        }
        Ok(Outcome::Done(tag.into()))
    }

    fn note(&mut self, note: SqlError, severity: &str) {
        self.asides.push(PgWireBackendMessage::NoticeResponse(note.notice(severity)));
    }

    fn report(&mut self, name: &str) {
        if REPORTED.contains(&name)
            && let Some((name, value)) = self.settings.get(name)
        {
            let status = ParameterStatus::new(name.into(), value.into());
            self.asides.push(PgWireBackendMessage::ParameterStatus(status));
        }
    }

    pub(crate) async fn is_read_only(&mut self) -> Result<bool, SqlError> {
        Ok(self.node.status().await?.role == headwater_protocol::status::Role::Ro)
    }

    /// What `SHOW` gives.
    async fn setting(&mut self, name: &str) -> Result<String, SqlError> {
        Ok(match name {
            "headwater.lsn" => self.node.lsn.to_string(),
            "server_version" => SERVER_VERSION.into(),
            "server_version_num" => "150000".into(),
            "version" => format!("PostgreSQL {SERVER_VERSION}, a shard log"),
            "server_encoding" => "UTF8".into(),
            "integer_datetimes" => "on".into(),
            "is_superuser" => "off".into(),
            "session_authorization" => self.user.clone(),
            "current_database" => self.node.status().await?.cluster,
            "current_schema" => self.settings.search_path.first().cloned().unwrap_or_default(),
            "transaction_read_only" => on_off(self.reads_only() || self.is_read_only().await?).into(),
            "in_hot_standby" => on_off(self.is_read_only().await?).into(),
            name => match self.settings.get(name) {
                Some((_, value)) => value.to_owned(),
                None => return Err(settings::unknown(name)),
            },
        })
    }
}

pub(crate) fn no_statement(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_STATEMENT, format!("prepared statement \"{name}\" does not exist"))
}

fn text(text: String) -> Value {
    Value::Text(text.into())
}

/// Names and types of a result's columns; none if there is no result.
fn columns(statement: &Statement) -> Option<Vec<(String, Type)>> {
    Some(match statement {
        Statement::Read(read) => {
            read.outputs.iter().map(|output| (output.name.clone(), output.column.kind().to_type())).collect()
        }
        Statement::Max { name, .. } => vec![(name.clone(), Type::INT8)],
        Statement::Shards { name, .. } => vec![(name.clone(), Type::TEXT)],
        Statement::View { view, columns } => {
            let all = view_schema::columns(view);
            columns.iter().map(|place| (all[*place].0.to_owned(), all[*place].1.clone())).collect()
        }
        Statement::Constants(constants) => {
            let of_type = |constant: &Constant| match constant {
                Constant::Value(of_type, _) => of_type.clone(),
                Constant::Setting("version") => Type::TEXT,
                Constant::Setting(_) => Type::NAME,
                Constant::IsReadOnly => Type::BOOL,
            };
            constants.iter().map(|(name, constant)| (name.clone(), of_type(constant))).collect()
        }
        Statement::Show(name) => vec![(name.clone(), Type::TEXT)],
        _ => return None,
    })
}
