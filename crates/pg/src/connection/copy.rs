//! The `COPY` subprotocol.

use std::io;

use headwater_node::pace;
use headwater_security::Role;
use pgwire::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};

use super::row::Message;
use super::{Connection, Failure};
use crate::copy::Decoder;
use crate::cost::{Charged, INLINE_BYTES_MAX, unblock_if};
use crate::error::{SqlError, sqlstate};
use crate::execute::Outcome;
use crate::rows::Rows;
use crate::session::Prepared;
use crate::table::Record;
use crate::wire::Incoming;

/// The input that is decoded without a pause.
const STEP_BYTES: usize = 2 << 10;

impl Connection {
    /// Receives the rows of a `COPY FROM`. Any other statement has none.
    pub(super) async fn copy_in(&mut self, prepared: &Prepared) -> Result<Charged<Vec<Record>>, Failure> {
        let Some(columns) = prepared.copied_columns() else { return Ok(Charged::default()) };
        // Fail before the client sends its data, where that is certain.
        self.session.start(&prepared.statement)?;
        let node = &mut self.session.node;
        node.permit_role(Role::Writer)?;
        Box::pin(node.check_writable()).await?;
        let decoder = Decoder::new(columns, node.shared.entry_bytes_max);
        Box::pin(self.receive(decoder)).await
    }

    async fn receive(&mut self, mut decoder: Decoder) -> Result<Charged<Vec<Record>>, Failure> {
        let columns = decoder.columns();
        let mut charge = self.wire.account.charge();
        self.wire.put(PgWireBackendMessage::CopyInResponse(CopyInResponse::new(
            0,
            columns as i16,
            vec![0; columns],
        )));
        self.wire.flush().await?;
        loop {
            pace().await;
            let (message, _length) = match self.session.node.wait(self.wire.next(), false).await?? {
                Some(Incoming::Message(message, length)) => (message, length),
                Some(Incoming::Refused(_, why)) => return Err(why.into()),
                Some(Incoming::Garbled(why)) => return Err(io::Error::other(why).into()),
                None => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            };
            match message {
                PgWireFrontendMessage::CopyData(part) => {
                    for step in part.data.chunks(STEP_BYTES) {
                        let ends_long_line = decoder.line_bytes() > INLINE_BYTES_MAX && step.contains(&b'\n');
                        unblock_if(ends_long_line, || decoder.push(step)).await?;
                        // This also covers decoding the incomplete line, in a later step.
                        charge.raise_to(decoder.peak_bytes() as u64).map_err(SqlError::from)?;
                        pace().await;
                    }
                }
                PgWireFrontendMessage::CopyDone(_) => {
                    let is_large = decoder.line_bytes() > INLINE_BYTES_MAX;
                    let (records, bytes) = unblock_if(is_large, || decoder.finish()).await?;
                    charge.set(bytes as u64);
                    return Ok(Charged::new(records, charge));
                }
                PgWireFrontendMessage::CopyFail(fail) => {
                    let why = format!("COPY from stdin failed: {:.200}", fail.message);
                    return Err(SqlError::new(sqlstate::CANCELLED, why).into());
                }
                // Clients send these before they know that the statement is a COPY.
                PgWireFrontendMessage::Sync(_) | PgWireFrontendMessage::Flush(_) => {}
                _ => {
                    return Err(SqlError::new(
                        sqlstate::PROTOCOL_VIOLATION,
                        "unexpected message during COPY",
                    )
                    .into());
                }
            }
        }
    }

    pub(super) async fn copy_out(&mut self, mut rows: Rows, columns: usize) -> Result<Outcome, Failure> {
        self.wire.put(PgWireBackendMessage::CopyOutResponse(CopyOutResponse::new(
            0,
            columns as i16,
            vec![0; columns],
        )));
        let mut sent = 0u64;
        while let Some(mut row) = rows.next(&mut self.session.node, u64::MAX).await? {
            self.put_row(&mut row, Message::Copy).await?;
            sent += 1;
            self.make_room(true).await?;
        }
        self.wire.put(PgWireBackendMessage::CopyDone(CopyDone::new()));
        Ok(Outcome::Done(format!("COPY {sent}")))
    }
}
