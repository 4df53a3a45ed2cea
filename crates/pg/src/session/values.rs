//! Answers queries on the session and the node: `SHOW`, `SELECT` without a table, and the system views.

use super::{Run, SERVER_VERSION, Session};
use crate::catalog::{Database, SHARED};
use crate::error::SqlError;
use crate::execute::Outcome;
use crate::rows::Rows;
use crate::scalar::{Arguments, Scalar};
use crate::settings::{self, on_off};
use crate::statement::{Constant, Statement, view_schema};
use crate::value::Value;
use crate::views;

impl Session {
    /// The schemas and tables of the session's database, as its transaction sees them.
    pub(crate) async fn database(&mut self) -> Result<Database, SqlError> {
        let catalog =
            self.block.transaction.catalog(self.node.load_catalog(self.settings.consistency).await?).await?;
        catalog.database(self.node.catalog.database()).cloned()
    }

    pub(super) async fn show(&mut self, name: &str) -> Result<Outcome, SqlError> {
        if name == "all" {
            return Err(SqlError::unsupported("SHOW ALL is not supported; name a setting"));
        }
        let row = vec![text(self.setting(name).await?)];
        Ok(Outcome::Rows(Rows::listed([row], &self.node.account).await?, "SHOW"))
    }

    pub(super) async fn values(&mut self, run: Run<'_>, is_alone: bool) -> Result<Outcome, SqlError> {
        self.block.has_queried = true;
        if !is_alone {
            self.block.transaction.take_snapshot(&mut self.node, self.settings.consistency).await?;
        }
        let account = self.node.account.clone();
        let rows = match &run.prepared.statement {
            Statement::View { view, columns } => {
                let outputs: Vec<_> = columns.iter().copied().map(Scalar::Column).collect();
                let mut rows = Rows::new(&account);
                if **view == *view_schema::TABLES {
                    views::tables(&self.database().await?, &outputs, &mut rows).await?;
                } else {
                    for row in views::rows(view, &mut self.node).await? {
                        rows.push(&outputs, &[], &row)?;
                    }
                }
                rows
            }
            Statement::Introspection(query) => query.rows(self.inventory(), run.arguments, &account).await?,
            Statement::Constants(constants) => {
                let mut row = Vec::with_capacity(constants.len());
                for (.., constant) in constants {
                    row.push(self.constant(constant, run.arguments).await?);
                }
                Rows::listed([row], &account).await?
            }
            _ => unreachable!("the statement is a view, a catalog query or a row of constants"),
        };
        Ok(Outcome::Rows(rows, "SELECT"))
    }

    async fn constant(
        &mut self,
        constant: &Constant,
        arguments: Arguments<'_>,
    ) -> Result<Option<Value>, SqlError> {
        Ok(match constant {
            Constant::Scalar(scalar) => scalar.evaluate(arguments, &[])?,
            Constant::Setting(name) => text(self.setting(name).await?),
            Constant::IsReadOnly => Some(Value::Bool(self.node.is_read_only().await?)),
            Constant::SetConfig { name, value, is_local } => {
                self.set(name, value, *is_local)?;
                text(self.setting(name).await?)
            }
            Constant::CurrentSchema => {
                let database = self.database().await?;
                self.current_schema(&database).cloned().and_then(text)
            }
            Constant::HasTable(name) => {
                let database = self.database().await?;
                Some(Value::Bool(
                    self.current_schema(&database).is_some_and(|schema| database[schema].contains_key(name)),
                ))
            }
        })
    }

    fn current_schema(&self, database: &Database) -> Option<&String> {
        self.settings.search_path.iter().find(|schema| database.contains_key(*schema))
    }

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
            "current_database" => {
                if !self.node.catalog.knows_database() {
                    self.node.load_catalog(self.settings.consistency).await?;
                }
                match self.node.catalog.database() {
                    SHARED => self.node.status().await?.cluster,
                    name => name.into(),
                }
            }
            "current_schema" => self.settings.search_path.first().cloned().unwrap_or_default(),
            "transaction_isolation" => self.block.state.isolation.into(),
            "transaction_read_only" => {
                on_off(self.block.state.reads_only || self.node.is_read_only().await?).into()
            }
            "transaction_deferrable" => on_off(self.block.state.is_deferrable).into(),
            "in_hot_standby" => on_off(self.node.is_read_only().await?).into(),
            name => self.settings.get(name).ok_or_else(|| settings::unknown(name))?.1.into(),
        })
    }
}

fn text(text: String) -> Option<Value> {
    Some(Value::Text(text.into()))
}
