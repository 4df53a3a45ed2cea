//! Executes statements on the session: transaction control, `SET` and `DEALLOCATE`.

use std::sync::Arc;

use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::startup::ParameterStatus;

use super::block::outside_block;
use super::{Session, no_statement};
use crate::error::{SqlError, sqlstate};
use crate::execute::Outcome;
use crate::settings::{self, ISOLATION_LEVELS, REPORTED, on_off};
use crate::statement::{Control, Modes};

impl Control {
    /// Whether a failed transaction accepts it.
    pub(super) fn ends_failure(&self) -> bool {
        matches!(self, Control::Commit | Control::Rollback | Control::RollbackTo(_))
    }
}

impl Session {
    pub(super) async fn control(&mut self, control: &Control) -> Result<Outcome, SqlError> {
        let tag = match control {
            Control::Begin { tag, modes } => {
                if self.status == TransactionStatus::Transaction {
                    self.note(SqlError::new(
                        sqlstate::ACTIVE_TRANSACTION,
                        "there is already a transaction in progress",
                    ));
                }
                self.block.set_modes(*modes)?;
                self.status = TransactionStatus::Transaction;
                tag
            }
            Control::Commit | Control::Rollback => {
                if self.status == TransactionStatus::Idle {
                    self.note(SqlError::new(sqlstate::NO_TRANSACTION, "there is no transaction in progress"));
                }
                if *control == Control::Commit && self.status != TransactionStatus::Error {
                    self.commit().await.map(|()| "COMMIT")?
                } else {
                    self.roll_back().await;
                    "ROLLBACK"
                }
            }
            Control::Savepoint(name) => self.savepoint(name).map(|()| "SAVEPOINT")?,
            Control::Release(name) => self.release(name).await.map(|()| "RELEASE")?,
            Control::RollbackTo(name) => self.roll_back_to(name).await.map(|()| "ROLLBACK")?,
            Control::SetTransaction(modes) => {
                self.warn_outside_block("SET TRANSACTION");
                self.block.set_modes(*modes).map(|()| "SET")?
            }
            Control::SetDefaults(Modes { isolation, reads_only, is_deferrable }) => {
                isolation.map(|level| self.set("default_transaction_isolation", level, false)).transpose()?;
                reads_only
                    .map(|on| self.set("default_transaction_read_only", on_off(on), false))
                    .transpose()?;
                is_deferrable
                    .map(|on| self.set("default_transaction_deferrable", on_off(on), false))
                    .transpose()?;
                "SET"
            }
            Control::Set { tag, name, value, is_local } => {
                if *is_local {
                    self.warn_outside_block("SET LOCAL");
                }
                let first = self.first_settings.clone();
                let default = || first.get(name).or_else(|| first.get(&format!("default_{name}")));
                let value = value.as_deref().or_else(|| default().map(|(_, value)| value));
                self.set(name, value.ok_or_else(|| settings::unknown(name))?, *is_local)?;
                tag
            }
            Control::ResetAll => {
                self.reset();
                "RESET"
            }
            Control::DiscardAll => {
                self.check_no_block("DISCARD ALL")?;
                self.reset();
                self.statements.clear().await;
                "DISCARD ALL"
            }
            Control::Deallocate(None) => {
                self.statements.clear().await;
                "DEALLOCATE ALL"
            }
            Control::Deallocate(Some(name)) => {
                self.statements.get(name).ok_or_else(|| no_statement(name))?;
                self.statements.remove(name);
                "DEALLOCATE"
            }
            Control::ClosePortals => "CLOSE CURSOR ALL",
            Control::Nothing { tag } => tag,
        };
        Ok(Outcome::Done(tag.into()))
    }

    pub(super) fn set(&mut self, name: &str, value: &str, is_local: bool) -> Result<(), SqlError> {
        let mut modes = Modes::default();
        let switch = || settings::switch(value).ok_or_else(|| settings::invalid(name, value));
        match name {
            "transaction_isolation" => {
                modes.isolation = Some(settings::one_of(name, value, &ISOLATION_LEVELS)?)
            }
            "transaction_read_only" => modes.reads_only = Some(switch()?),
            "transaction_deferrable" => modes.is_deferrable = Some(switch()?),
            _ => {
                Arc::make_mut(&mut self.settings).set(name, value)?;
                if !is_local {
                    Arc::make_mut(&mut self.lasting).set(name, value)?;
                }
                // Two more copies are the reported settings, and those that a rollback restores.
                let bytes = 2 * (self.settings.text_bytes() + self.lasting.text_bytes());
                self.settings_charge.raise_to(bytes as u64)?;
            }
        }
        self.block.set_modes(modes)
    }

    fn reset(&mut self) {
        (self.settings, self.lasting) = (self.first_settings.clone(), self.first_settings.clone());
    }

    fn warn_outside_block(&mut self, command: &str) {
        if !self.is_in_block() {
            self.note(outside_block(command));
        }
    }

    /// Queues a `ParameterStatus` for each reported setting that has changed.
    pub(crate) fn report_settings(&mut self) {
        if Arc::ptr_eq(&self.reported, &self.settings) {
            return;
        }
        for (name, value) in REPORTED.into_iter().filter_map(|name| self.settings.get(name)) {
            if self.reported.get(name) != Some((name, value)) {
                self.asides.push(PgWireBackendMessage::ParameterStatus(ParameterStatus::new(
                    name.into(),
                    value.into(),
                )));
            }
        }
        self.reported = self.settings.clone();
    }
}
