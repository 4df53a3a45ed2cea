//! A session's transaction, explicit or implicit: its modes, its savepoints and its end.

use std::sync::Arc;

use headwater_node::memory::BufferCharge;
use headwater_node::pace;
use pgwire::messages::response::TransactionStatus;

use super::Session;
use crate::cost::ALLOCATION_BYTES;
use crate::error::{SqlError, sqlstate};
use crate::settings::{Isolation, Settings};
use crate::statement::Modes;
use crate::table::NAME_BYTES_MAX;
use crate::transaction::{Mark, Transaction};

const SAVEPOINTS_MAX: usize = 10_000;
/// A copy of the settings without their values: the structure and the nodes of its map.
const SETTINGS_BYTES: usize = 2 << 10;

/// There always is one. It starts when the previous one ends, with the defaults of that moment.
pub(super) struct Block {
    pub(super) transaction: Transaction,
    pub(super) state: State,
    /// Whether it has run a statement that fixes its modes.
    pub(super) has_queried: bool,
    /// What a rollback restores.
    before: Arc<Settings>,
    savepoints: Vec<Savepoint>,
    /// Also counts those that no longer exist.
    savepoints_created: u64,
}

#[derive(Clone, Copy)]
pub(super) struct State {
    /// The level's name.
    pub(super) isolation: &'static str,
    pub(super) reads_only: bool,
    /// Commits are in serial order, so every snapshot is safe, and a deferrable transaction need not wait for one.
    pub(super) is_deferrable: bool,
}

struct Savepoint {
    name: String,
    /// Counts from 1 within the transaction, and is never reused.
    number: u64,
    mark: Mark,
    state: State,
    settings: Arc<Settings>,
    lasting: Arc<Settings>,
    /// Also covers the settings that it does not share with the previous savepoint.
    _charge: BufferCharge,
}

impl Block {
    pub(super) fn new(settings: &Arc<Settings>) -> Block {
        Block {
            transaction: Transaction::new(Isolation::of(settings.isolation)),
            state: State {
                isolation: settings.isolation,
                reads_only: settings.reads_only,
                is_deferrable: settings.is_deferrable,
            },
            has_queried: false,
            before: settings.clone(),
            savepoints: Vec::new(),
            savepoints_created: 0,
        }
    }

    /// Takes the transaction's reads and writes, and leaves none.
    pub(super) fn take(&mut self) -> Transaction {
        let blank = Transaction::new(self.transaction.isolation);
        std::mem::replace(&mut self.transaction, blank)
    }

    /// Keeps the first `count` savepoints.
    async fn truncate_savepoints(&mut self, count: usize) {
        while self.savepoints.len() > count {
            self.savepoints.pop();
            pace().await;
        }
        if self.savepoints.capacity() > 4 * count.max(1) {
            self.savepoints.shrink_to(2 * count);
        }
    }

    pub(super) fn set_modes(&mut self, modes: Modes) -> Result<(), SqlError> {
        let too_late = |what: &str| {
            SqlError::new(
                sqlstate::ACTIVE_TRANSACTION,
                format!("{what} must be set before any query or savepoint"),
            )
        };
        let is_fixed = self.has_queried || !self.savepoints.is_empty();
        if let Some(level) = modes.isolation.filter(|level| *level != self.state.isolation) {
            if is_fixed {
                return Err(too_late("the transaction isolation level"));
            }
            (self.state.isolation, self.transaction.isolation) = (level, Isolation::of(level));
        }
        if is_fixed && self.state.reads_only && modes.reads_only == Some(false) {
            return Err(too_late("transaction read-write mode"));
        }
        if is_fixed && modes.is_deferrable.is_some() {
            return Err(too_late("[NOT] DEFERRABLE"));
        }
        self.state.is_deferrable = modes.is_deferrable.unwrap_or(self.state.is_deferrable);
        self.state.reads_only = modes.reads_only.unwrap_or(self.state.reads_only);
        Ok(())
    }
}

impl Session {
    /// Ends the transaction. If the commit fails, it is rolled back.
    pub(super) async fn commit(&mut self) -> Result<(), SqlError> {
        if !self.block.transaction.is_blank() {
            self.node.start_statement(&self.settings);
            match Box::pin(self.block.take().commit(&mut self.node)).await {
                Ok(warning) => warning.into_iter().for_each(|warning| self.note(warning)),
                Err(error) => {
                    Box::pin(self.roll_back()).await;
                    return Err(error);
                }
            }
        }
        self.begin_next().await;
        Ok(())
    }

    pub(super) async fn roll_back(&mut self) {
        self.lasting = self.block.before.clone();
        self.block.take().discard().await;
        self.begin_next().await;
    }

    async fn begin_next(&mut self) {
        self.block.truncate_savepoints(0).await;
        self.node.unbind();
        self.settings = self.lasting.clone();
        (self.block, self.status) = (Block::new(&self.settings), TransactionStatus::Idle);
    }

    /// Commits an implicit transaction: at `Sync`, or at the end of a simple query.
    pub(crate) async fn end_implicit(&mut self) -> Result<(), SqlError> {
        if self.status == TransactionStatus::Idle { self.commit().await } else { Ok(()) }
    }

    /// After an error, rolls back an implicit transaction, or marks an explicit one as failed.
    pub(crate) async fn fail(&mut self) {
        self.node.cancel.forget();
        if self.status == TransactionStatus::Idle {
            return self.roll_back().await;
        }
        self.status = TransactionStatus::Error;
        // What no savepoint can restore is freed now: the error may be that the node has no memory for it.
        match self.block.savepoints.last() {
            Some(last) => self.block.transaction.roll_back_to(last.mark).await,
            None => self.block.take().discard().await,
        }
        self.block.transaction.force_charge(&self.node.account);
    }

    pub(super) fn savepoint(&mut self, name: &str) -> Result<(), SqlError> {
        self.check_explicit("SAVEPOINT")?;
        if self.block.savepoints.len() >= SAVEPOINTS_MAX {
            let why = format!("a transaction can have at most {SAVEPOINTS_MAX} savepoints");
            return Err(
                SqlError::new(sqlstate::LIMIT_EXCEEDED, why).hint("Release those that it no longer needs.")
            );
        }
        let (settings, lasting) = (self.settings.clone(), self.lasting.clone());
        let (mark, state) = (self.block.transaction.mark(), self.block.state);
        let previous = self.block.savepoints.last();
        let mut kept =
            previous.map_or([&self.block.before; 2], |last| [&last.settings, &last.lasting]).to_vec();
        let mut bytes = 2 * size_of::<Savepoint>() + NAME_BYTES_MAX + ALLOCATION_BYTES;
        for copy in [&settings, &lasting] {
            if !kept.iter().any(|kept| Arc::ptr_eq(kept, copy)) {
                bytes += SETTINGS_BYTES + copy.text_bytes();
                kept.push(copy);
            }
        }
        let mut charge = self.node.account.charge();
        charge.raise_to(bytes as u64)?;
        self.block.savepoints_created += 1;
        self.block.savepoints.push(Savepoint {
            number: self.block.savepoints_created,
            name: shortened(name).into(),
            mark,
            state,
            settings,
            lasting,
            _charge: charge,
        });
        Ok(())
    }

    /// The number of the innermost savepoint, or 0. Later savepoints have larger numbers.
    pub(crate) fn savepoint_number(&self) -> u64 {
        self.block.savepoints.last().map_or(0, |savepoint| savepoint.number)
    }

    pub(super) async fn release(&mut self, name: &str) -> Result<(), SqlError> {
        let index = self.find_savepoint("RELEASE SAVEPOINT", name)?;
        self.block.state = self.block.savepoints[index].state;
        self.block.truncate_savepoints(index).await;
        Ok(())
    }

    pub(super) async fn roll_back_to(&mut self, name: &str) -> Result<(), SqlError> {
        let index = self.find_savepoint("ROLLBACK TO SAVEPOINT", name)?;
        self.block.truncate_savepoints(index + 1).await;
        let Savepoint { mark, state, settings, lasting, .. } = &self.block.savepoints[index];
        self.block.transaction.roll_back_to(*mark).await;
        (self.settings, self.lasting, self.block.state) = (settings.clone(), lasting.clone(), *state);
        self.status = TransactionStatus::Transaction;
        Ok(())
    }

    fn find_savepoint(&self, command: &str, name: &str) -> Result<usize, SqlError> {
        self.check_explicit(command)?;
        let short = shortened(name);
        let index = self.block.savepoints.iter().rposition(|savepoint| savepoint.name == short);
        index.ok_or_else(|| {
            SqlError::new(sqlstate::NO_SAVEPOINT, format!("savepoint \"{name}\" does not exist"))
        })
    }

    fn check_explicit(&self, command: &str) -> Result<(), SqlError> {
        if self.status == TransactionStatus::Idle { Err(outside_block(command)) } else { Ok(()) }
    }

    /// Whether `BEGIN`, or a simple query with several statements, has opened a block.
    pub(super) fn is_in_block(&self) -> bool {
        self.status != TransactionStatus::Idle || self.is_in_batch
    }

    /// For commands that cannot be rolled back.
    pub(super) fn check_no_block(&self, command: &str) -> Result<(), SqlError> {
        if self.is_in_block() || !self.block.transaction.is_blank() {
            let why = format!("{command} cannot run inside a transaction block");
            return Err(SqlError::new(sqlstate::ACTIVE_TRANSACTION, why));
        }
        Ok(())
    }
}

pub(super) fn outside_block(command: &str) -> SqlError {
    SqlError::new(sqlstate::NO_TRANSACTION, format!("{command} can only be used in transaction blocks"))
}

/// An identifier, cut as PostgreSQL cuts it.
fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}
