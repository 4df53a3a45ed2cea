//! Runs statements on tables: directly if possible, otherwise in the transaction, with retries.

use std::time::Instant;

use headwater_protocol::Consistency;

use super::{Run, Session};
use crate::error::{Cause, SqlError, sqlstate};
use crate::execute::direct::Direct;
use crate::execute::{Executor, Outcome};
use crate::node::timed_out;
use crate::settings::Isolation;
use crate::statement::{Access, Ddl, Statement};

/// How often a read is repeated because its shards changed meanwhile.
const READS_MAX: usize = 20;

impl Session {
    /// `is_alone`: the statement is a transaction by itself.
    pub(super) async fn on_tables(&mut self, run: Run<'_>, mut is_alone: bool) -> Result<Outcome, SqlError> {
        if let Statement::Ddl(ddl @ (Ddl::CreateDatabase { .. } | Ddl::DropDatabase { .. })) =
            &run.prepared.statement
        {
            self.check_no_block(ddl.tag())?;
            is_alone = true;
        }
        self.block.has_queried = true;
        match self.directly(run, is_alone).await? {
            Some(outcome) => Ok(outcome),
            None => Box::pin(self.with_retries(run, is_alone)).await,
        }
    }

    async fn directly(&mut self, run: Run<'_>, is_alone: bool) -> Result<Option<Outcome>, SqlError> {
        let statement = &run.prepared.statement;
        let (Statement::Table(access), Some((name, _))) = (statement, &run.prepared.target) else {
            return Ok(None);
        };
        let (transaction, writes) = (&self.block.transaction, statement.writes().is_some());
        let leaves_no_trace = transaction.is_blank() && transaction.isolation == Isolation::ReadCommitted;
        if !is_alone && (writes || statement.locks() || !leaves_no_trace) {
            return Ok(None);
        }
        let level = self.settings.consistency;
        let path = &self.settings.search_path;
        if writes {
            self.node.bind().await?;
        }
        let mut cached = self.cached_table(name);
        if cached.is_none() && self.node.is_rw && self.node.applied_catalog().is_none() {
            // The RW's own state is current, and reading it needs no lease.
            Box::pin(self.node.load_catalog(Consistency::Eventual)).await?;
            cached = self.cached_table(name);
        }
        let found = match cached {
            Some(table) => name.schemas(path).first().zip(Some(table)),
            None if writes && !self.node.is_rw && !self.node.forwards() => None,
            None => {
                let catalog =
                    self.node.load_catalog(if writes { Consistency::Strong } else { level }).await?;
                let found = catalog.find(self.node.catalog.database(), name, path);
                found.map(|(schema, table)| (schema, table.clone()))
            }
        };
        let Some((schema, table)) = found.filter(|(_, table)| run.prepared.fits(table)) else {
            return Ok(None);
        };
        let direct = Direct { node: &mut self.node, table: &table, arguments: run.arguments };
        match access {
            Access::Select(select) => direct.select(select, level, run.rows_max).await,
            Access::Insert(insert) => {
                direct.insert(&name.name, insert).await.map_err(|error| error.in_table(schema, &name.name))
            }
            Access::Delete(delete) => Box::pin(direct.delete(delete)).await,
            _ => Ok(None),
        }
    }

    async fn with_retries(&mut self, run: Run<'_>, is_alone: bool) -> Result<Outcome, SqlError> {
        let (shared, deadline) = (self.node.shared.clone(), self.node.deadline(Instant::now()));
        let mut _turn = None;
        if let (true, Statement::Table(Access::Update(update))) = (is_alone, &run.prepared.statement)
            && let Some(key) = &update.filter.key
        {
            let queue = shared.updates.of(&key.bytes(run.arguments)?.unwrap_or_default());
            let turn = tokio::time::timeout_at(deadline.into(), queue.lock());
            _turn = Some(self.node.wait(turn, false).await?.map_err(|_| timed_out())?);
        }
        let (mark, mut attempts) = (self.block.transaction.mark(), 0);
        loop {
            let error = match self.attempt(run, is_alone).await {
                Err(error) => error,
                outcome => return outcome,
            };
            attempts += 1;
            let may_succeed = match error.cause {
                Cause::Conflict => is_alone,
                // For a write, this is a race lost before the commit.
                Cause::Moved if is_alone && run.prepared.statement.writes().is_some() => true,
                Cause::Moved => !self.block.transaction.has_snapshot() && attempts < READS_MAX,
                _ => false,
            };
            if !may_succeed || Instant::now() >= deadline {
                return Err(error);
            }
            if is_alone {
                drop(self.block.take())
            } else {
                self.block.transaction.roll_back_to(mark).await
            }
            tokio::task::yield_now().await;
        }
    }

    async fn attempt(&mut self, run: Run<'_>, is_alone: bool) -> Result<Outcome, SqlError> {
        let statement = &run.prepared.statement;
        // A lock ends with its transaction, so a lone statement's lock has no effect.
        let locks = statement.locks() && !is_alone;
        let needs_rw = locks || matches!(statement, Statement::Table(_)) && statement.writes().is_some();
        let consistency = if needs_rw || statement.writes().is_some() {
            Consistency::Strong
        } else {
            self.settings.consistency
        };
        let (node, transaction) = (&mut self.node, &mut self.block.transaction);
        if is_alone {
            node.unbind();
        }
        if locks || statement.writes().is_some() {
            node.bind().await?;
        }
        if needs_rw {
            node.check_writable().await?;
        }
        // One statement reads one state anyway.
        if !is_alone {
            transaction.take_snapshot(node, consistency).await?;
        }
        transaction.has_locks |= locks;
        let mut executor =
            Executor { node, transaction, arguments: run.arguments, consistency, notices: Vec::new() };
        let path = &self.settings.search_path;
        let outcome = match (statement, &run.prepared.target) {
            (Statement::Ddl(ddl), _) => executor.ddl(ddl, path).await?,
            (Statement::Table(access), Some((name, _))) => {
                let catalog = executor.catalog().await?;
                let located = catalog.locate(executor.node.catalog.database(), name, path)?;
                let (table, schemas, name) = (&*located.table, name.schemas(path), &located.name);
                if !run.prepared.fits(table) {
                    let why = "cached plan must not change result type";
                    return Err(SqlError::new(sqlstate::NOT_SUPPORTED, why)
                        .hint("The table has other columns now. Prepare the statement again.")
                        .cause(Cause::StalePlan));
                }
                if needs_rw {
                    // Reading the catalog may have shown that the node has stepped down.
                    executor.node.check_writable().await?;
                }
                // Otherwise the statement could wait for an LSN that a failover has lost.
                executor.transaction.check_history(executor.node)?;
                let only_inserts = matches!(access, Access::CopyIn(_))
                    || matches!(access, Access::Insert(insert) if insert.guard.is_none());
                if !only_inserts {
                    executor.transaction.check_not_replaced(&located, schemas)?;
                }
                if needs_rw || executor.transaction.has_snapshot() {
                    executor.transaction.depend_on(&located)?;
                }
                match access {
                    Access::Select(select) | Access::CopyOut(select) => {
                        executor.select(table, select, run.rows_max).await
                    }
                    Access::Insert(insert) => executor.insert(table, name, insert).await,
                    Access::Update(update) => executor.update(table, update).await,
                    Access::Delete(delete) => executor.delete(table, delete).await,
                    Access::CopyIn(_) => executor.copy(table, name, run.copied).await,
                }
                .map_err(|error| error.in_table(&located.schema, name))?
            }
            _ => unreachable!("the statement is DDL or has a table"),
        };
        let mut notices = executor.notices;
        if is_alone {
            notices.extend(self.block.take().commit(&mut self.node).await?);
        }
        notices.into_iter().for_each(|notice| self.note(notice));
        Ok(outcome)
    }
}
