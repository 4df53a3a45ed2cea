//! Sends results.

use headwater_node::pace;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::data::{FieldDescription, RowDescription};
use pgwire::messages::response::CommandComplete;

use super::row::Message;
use super::{Connection, Failure};
use crate::rows::Rows;
use crate::value::Format;
use crate::wire::OUT_BYTES;

impl Connection {
    /// Sends up to `rows_max` rows, and returns how many. Columns without a format are text.
    pub(super) async fn put_rows(
        &mut self,
        rows: &mut Rows,
        tag: &str,
        formats: &[Format],
        rows_max: u64,
    ) -> Result<u64, Failure> {
        let mut sent = 0;
        while sent < rows_max
            && let Some(mut row) = rows.next(&mut self.session.node, rows_max - sent).await?
        {
            self.put_row(&mut row, Message::Data(formats)).await?;
            sent += 1;
            // A write may have committed already, so nothing interrupts its `RETURNING`.
            self.make_room(tag == "SELECT").await?;
        }
        Ok(sent)
    }

    /// Flushes a full output buffer, and lets other sessions run.
    pub(super) async fn make_room(&mut self, can_fail: bool) -> Result<(), Failure> {
        pace().await;
        if self.wire.out.len() > OUT_BYTES {
            self.wire.flush().await?;
            if can_fail {
                self.session.node.check_interrupts()?;
                if self.session.node.is_stopping() {
                    return Err(self.session.node.stopping().into());
                }
            }
        }
        Ok(())
    }

    pub(super) fn put_asides(&mut self) {
        for message in self.session.asides.drain(..) {
            self.wire.put(message);
        }
    }

    pub(super) fn complete(&mut self, tag: String) {
        self.put_asides();
        self.wire.put(PgWireBackendMessage::CommandComplete(CommandComplete::new(tag)));
    }
}

pub(super) fn tag_of(command: &str, rows: u64) -> String {
    if command == "SHOW" { command.into() } else { format!("{command} {rows}") }
}

/// Without formats they are not known yet, and said to be text.
pub(super) fn described(columns: &[(String, pgwire::api::Type)], formats: &[Format]) -> PgWireBackendMessage {
    let field = |(place, (name, of_type)): (usize, &(String, pgwire::api::Type))| {
        let size = match of_type.oid() {
            16 => 1,
            23 | 26 => 4,
            20 => 8,
            _ => -1,
        };
        let format = i16::from(formats.get(place) == Some(&Format::Binary));
        FieldDescription::new(name.clone(), 0, 0, of_type.oid(), size, -1, format)
    };
    let fields = columns.iter().enumerate().map(field).collect();
    PgWireBackendMessage::RowDescription(RowDescription::new(fields))
}
