//! The message loop of one connection: runs the simple and extended query protocols, and responds in request
//! order.

use std::io;
use std::sync::Arc;

use bytes::BufMut;
use pgwire::messages::data::{FieldDescription, NoData, ParameterDescription, RowDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};

use sqlparser::ast::Statement;

use crate::error::{SqlError, sqlstate};
use crate::node::stopping;
use crate::parse::parse;
use crate::read::{Row, Rows};
use crate::session::{Outcome, Prepared, Session, no_statement};
use crate::store::Store;
use crate::value::{Format, Value};
use crate::wire::{FAREWELL_MAX, Incoming, OUT_BYTES, Wire};

/// Bytes of a statement whose parsing takes long enough to be in others' way.
const LONG_BYTES: usize = 64 << 10;

/// Portals may hold so much more than messages do: rows that are given the newest first are read all at once.
const RESULT_BYTES: usize = 32 << 20;

/// A statement with its parameters, and how far it is carried out.
struct Portal {
    /// None for an empty statement.
    prepared: Option<Arc<Prepared>>,
    parameters: Vec<Option<Value>>,
    formats: Vec<Format>,
    progress: Progress,
}

enum Progress {
    Bound,
    /// It gives more rows; the tag's first word.
    Gives(Rows, &'static str),
    Done,
}

struct Connection {
    wire: Wire,
    session: Session,
    portals: Store<Portal>,
    /// A message of the extended protocol failed: those up to the next `Sync` are passed over.
    skips: bool,
    /// Why the connection ends now, if it does.
    ends: Option<SqlError>,
}

/// Why a message is not answered as it should be.
enum Failure {
    /// The client is told.
    Sql(SqlError),
    /// There is no client any more.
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

/// Serves a client who has been let in, until he leaves or the node stops.
pub(crate) async fn run(wire: Wire, session: Session) -> io::Result<()> {
    let stop = session.node.shared.stop.clone();
    let portals = Store::new(wire.message_bytes_max + RESULT_BYTES);
    let mut connection = Connection { wire, session, portals, skips: false, ends: None };
    loop {
        while let Some(incoming) = connection.wire.take() {
            match incoming {
                Incoming::Message(PgWireFrontendMessage::Terminate(_), _) => return Ok(()),
                Incoming::Message(message, bytes) => connection.answer(message, bytes).await?,
                Incoming::TooLong(kind) => connection.too_long(kind).await?,
                Incoming::Garbled(why) => {
                    let why = SqlError::new(sqlstate::PROTOCOL_VIOLATION, why);
                    return connection.wire.end(why, FAREWELL_MAX).await;
                }
            }
            if let Some(why) = connection.ends {
                return connection.wire.end(why, FAREWELL_MAX).await;
            }
            // What he has sent ahead was not begun.
            if stop.is_stopped() {
                return connection.wire.end(stopping(), FAREWELL_MAX).await;
            }
            if connection.wire.out.len() > OUT_BYTES {
                connection.wire.flush().await?;
            }
        }
        connection.wire.flush().await?;
        let goes_on = tokio::select! {
            biased;
            () = stop.stopped() => return connection.wire.end(stopping(), FAREWELL_MAX).await,
            read = connection.wire.read() => read?,
        };
        // What was cancelled while the client had nothing under way is over.
        connection.session.node.cancel.forget();
        if !goes_on {
            return Ok(());
        }
    }
}

impl Connection {
    async fn answer(&mut self, message: PgWireFrontendMessage, bytes: usize) -> io::Result<()> {
        let answered = match message {
            PgWireFrontendMessage::Sync(_) => {
                self.skips = false;
                return self.ready().await;
            }
            _ if self.skips => return Ok(()),
            PgWireFrontendMessage::Query(query) => {
                let answered = self.query(&query.query).await;
                self.settle(answered)?;
                return if self.ends.is_none() { self.ready().await } else { Ok(()) };
            }
            PgWireFrontendMessage::Parse(parse) => self.parse(parse, bytes).await,
            PgWireFrontendMessage::Bind(bind) => self.bind(bind, bytes),
            PgWireFrontendMessage::Describe(describe) => self.describe(&describe),
            PgWireFrontendMessage::Execute(execute) => self.execute(&execute).await,
            PgWireFrontendMessage::Close(close) => {
                self.close(&close);
                Ok(())
            }
            PgWireFrontendMessage::Flush(_) => self.wire.flush().await.map_err(Failure::Io),
            // What is left of a COPY that was refused.
            PgWireFrontendMessage::CopyData(_)
            | PgWireFrontendMessage::CopyDone(_)
            | PgWireFrontendMessage::CopyFail(_) => Ok(()),
            _ => Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, "unexpected message").into()),
        };
        self.skips = answered.is_err();
        self.settle(answered)
    }

    /// Tells the client what failed.
    fn settle(&mut self, answered: Result<(), Failure>) -> io::Result<()> {
        match answered {
            Ok(()) => Ok(()),
            Err(Failure::Io(error)) => Err(error),
            Err(Failure::Sql(error)) => {
                let error = self.session.failed(error);
                self.put_asides();
                if self.session.is_misplaced(&error) {
                    self.ends = Some(error);
                } else {
                    self.wire.put(PgWireBackendMessage::ErrorResponse(error.response(false)));
                }
                Ok(())
            }
        }
    }

    async fn too_long(&mut self, kind: u8) -> io::Result<()> {
        if self.skips {
            return Ok(());
        }
        let bytes_max = self.wire.message_bytes_max;
        let error = SqlError::new(
            sqlstate::LIMIT_EXCEEDED,
            format!("message exceeds the limit of {bytes_max} bytes"),
        );
        let error = self.session.failed(error);
        self.wire.put(PgWireBackendMessage::ErrorResponse(error.response(false)));
        if kind == b'Q' {
            return self.ready().await;
        }
        self.skips = true;
        Ok(())
    }

    /// A transaction that nobody began ends here, and with it its portals. The client need not wait for what it asked next.
    async fn ready(&mut self) -> io::Result<()> {
        self.session.synchronized();
        if self.session.transaction == TransactionStatus::Idle {
            self.portals.clear();
        }
        self.wire.put(PgWireBackendMessage::ReadyForQuery(ReadyForQuery::new(self.session.transaction)));
        // Whatever was to be cancelled is over; what comes next may be here already.
        self.session.node.cancel.forget();
        self.wire.flush().await
    }

    fn put_asides(&mut self) {
        for message in self.session.asides.drain(..) {
            self.wire.put(message);
        }
    }

    /// The simple protocol: statements in one text, results as text.
    async fn query(&mut self, sql: &str) -> Result<(), Failure> {
        let trees = parsed(sql)?;
        if trees.is_empty() {
            self.wire.put(PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
        }
        for tree in &trees {
            let prepared = self.session.prepare(tree, &[]).await?;
            if !prepared.parameters.is_empty() {
                return Err(SqlError::new("42P02", "there is no parameter $1").into());
            }
            let outcome = self.session.run(&prepared, &[]).await?;
            let formats = vec![Format::Text; prepared.columns.as_ref().map_or(0, Vec::len)];
            if let Some(columns) = &prepared.columns {
                self.wire.put(described(columns, &formats));
            }
            match outcome {
                Outcome::Done(tag) => self.complete(tag),
                Outcome::Rows(mut rows, tag) => {
                    let (given, _) = self.give(&mut rows, &formats, 0).await?;
                    self.complete(tag_of(tag, given));
                }
            }
        }
        Ok(())
    }

    async fn parse(&mut self, message: Parse, bytes: usize) -> Result<(), Failure> {
        let name = message.name.unwrap_or_default();
        if !name.is_empty() && self.session.statements.get(&name).is_some() {
            return Err(
                SqlError::new("42P05", format!("prepared statement \"{name}\" already exists")).into()
            );
        }
        let prepared = match &*parsed(&message.query)? {
            [] => None,
            [tree] => Some(Arc::new(self.session.prepare(tree, &message.type_oids).await?)),
            _ => {
                let why = "cannot insert multiple commands into a prepared statement";
                return Err(SqlError::new(sqlstate::SYNTAX, why).into());
            }
        };
        self.session.statements.put(name, bytes, prepared)?;
        self.wire.put(PgWireBackendMessage::ParseComplete(ParseComplete::new()));
        Ok(())
    }

    fn bind(&mut self, message: Bind, bytes: usize) -> Result<(), Failure> {
        let statement = message.statement_name.unwrap_or_default();
        let prepared =
            self.session.statements.get(&statement).ok_or_else(|| no_statement(&statement))?.clone();
        let kinds = prepared.as_ref().map_or(&[][..], |prepared| &prepared.parameters);
        if kinds.len() != message.parameters.len() {
            let (given, needed) = (message.parameters.len(), kinds.len());
            let why = format!(
                "bind message supplies {given} parameters, but prepared statement \"{statement}\" requires {needed}"
            );
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, why).into());
        }
        let mut parameters = Vec::with_capacity(kinds.len());
        for (place, (kind, value)) in kinds.iter().zip(&message.parameters).enumerate() {
            let format = Format::at(&message.parameter_format_codes, place)?;
            parameters.push(value.as_ref().map(|value| Value::read(*kind, format, value)).transpose()?);
        }
        let columns = prepared.as_ref().and_then(|prepared| prepared.columns.as_ref()).map_or(0, Vec::len);
        let formats = (0..columns).map(|place| Format::at(&message.result_column_format_codes, place));
        let formats = formats.collect::<Result<_, _>>()?;
        let portal = Portal { prepared, parameters, formats, progress: Progress::Bound };
        self.portals.put(message.portal_name.unwrap_or_default(), bytes, portal)?;
        self.wire.put(PgWireBackendMessage::BindComplete(BindComplete::new()));
        Ok(())
    }

    fn describe(&mut self, message: &Describe) -> Result<(), Failure> {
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

    async fn execute(&mut self, message: &Execute) -> Result<(), Failure> {
        let name = message.name.as_deref().unwrap_or_default();
        let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        let Some(prepared) = portal.prepared.clone() else {
            self.wire.put(PgWireBackendMessage::EmptyQueryResponse(EmptyQueryResponse::new()));
            return Ok(());
        };
        let begins = matches!(portal.progress, Progress::Bound);
        let (mut rows, tag) = match std::mem::replace(&mut portal.progress, Progress::Done) {
            Progress::Bound => match self.session.run(&prepared, &portal.parameters).await? {
                Outcome::Done(tag) => {
                    self.complete(tag);
                    return Ok(());
                }
                Outcome::Rows(rows, tag) => (rows, tag),
            },
            Progress::Gives(rows, tag) => (rows, tag),
            Progress::Done => {
                return Err(SqlError::new("55000", format!("portal \"{name}\" cannot be run")).into());
            }
        };
        let formats = std::mem::take(&mut portal.formats);
        let (given, is_cut) = self.give(&mut rows, &formats, message.max_rows).await?;
        if !is_cut {
            self.complete(tag_of(tag, given));
            rows = Rows::none();
        } else {
            if begins {
                self.portals.grow(name, rows.bytes())?;
            }
            self.wire.put(PgWireBackendMessage::PortalSuspended(PortalSuspended::new()));
        }
        if let Some(portal) = self.portals.get_mut(name) {
            (portal.formats, portal.progress) = (formats, Progress::Gives(rows, tag));
        }
        Ok(())
    }

    fn close(&mut self, message: &Close) {
        let name = message.name.as_deref().unwrap_or_default();
        match message.target_type {
            TARGET_TYPE_BYTE_PORTAL => self.portals.remove(name),
            _ => self.session.statements.remove(name),
        }
        self.wire.put(PgWireBackendMessage::CloseComplete(CloseComplete::new()));
    }

    /// Sends rows, `rows_max` at most if that is not 0. Gives how many, and whether that cut them.
    async fn give(
        &mut self,
        rows: &mut Rows,
        formats: &[Format],
        rows_max: i32,
    ) -> Result<(u64, bool), Failure> {
        let rows_max = u64::try_from(rows_max).ok().filter(|rows_max| *rows_max > 0).unwrap_or(u64::MAX);
        let mut given = 0;
        while given < rows_max {
            let page = rows.page(&mut self.session.node, rows_max - given).await?;
            if page.is_empty() {
                return Ok((given, false));
            }
            given += page.len() as u64;
            for row in page {
                self.put_row(&row, formats);
                if self.wire.out.len() > OUT_BYTES {
                    self.wire.flush().await?;
                    self.session.node.cancel.check()?;
                    if self.session.node.shared.stop.is_stopped() {
                        return Err(stopping().into());
                    }
                }
            }
        }
        Ok((given, true))
    }

    /// Written here and not by the messages' encoder, which would take a copy of the data.
    fn put_row(&mut self, row: &Row, formats: &[Format]) {
        let out = &mut self.wire.out;
        out.put_u8(b'D');
        let start = out.len();
        out.put_i32(0);
        out.put_u16(u16::try_from(row.len()).expect("the token limit bounds the number of columns"));
        for (value, format) in row.iter().zip(formats) {
            match value {
                Some(value) => value.write(*format, self.session.settings.bytea_output, out),
                None => out.put_i32(-1),
            }
        }
        let length = i32::try_from(out.len() - start).expect("a row is bounded by an entry's largest size");
        (&mut out[start..start + 4]).put_i32(length);
    }

    fn complete(&mut self, tag: String) {
        self.put_asides();
        self.wire.put(PgWireBackendMessage::CommandComplete(CommandComplete::new(tag)));
    }
}

/// What is long is parsed while other sessions go on elsewhere.
fn parsed(sql: &str) -> Result<Vec<Statement>, SqlError> {
    if sql.len() > LONG_BYTES { tokio::task::block_in_place(|| parse(sql)) } else { parse(sql) }
}

fn tag_of(word: &str, rows: u64) -> String {
    if word == "SELECT" { format!("SELECT {rows}") } else { word.into() }
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_PORTAL, format!("portal \"{name}\" does not exist"))
}

/// Without formats they are not known yet, and said to be text.
fn described(columns: &[(String, pgwire::api::Type)], formats: &[Format]) -> PgWireBackendMessage {
    let field = |(place, (name, of_type)): (usize, &(String, pgwire::api::Type))| {
        let size = match of_type.oid() {
            16 => 1,
            23 => 4,
            20 => 8,
            _ => -1,
        };
        let format = i16::from(formats.get(place) == Some(&Format::Binary));
        FieldDescription::new(name.clone(), 0, 0, of_type.oid(), size, -1, format)
    };
    let fields = columns.iter().enumerate().map(field).collect();
    PgWireBackendMessage::RowDescription(RowDescription::new(fields))
}
