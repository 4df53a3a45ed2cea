//! Sends a request over either protocol, and collects the response.

use std::collections::HashMap;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use pgwire::messages::copy::{CopyData, CopyDone};
use pgwire::messages::extendedquery::{Bind, Describe, Execute, Parse, Sync, TARGET_TYPE_BYTE_PORTAL};
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::simplequery::Query;
use pgwire::messages::startup::Startup;
use pgwire::messages::{
    DecodeContext, PgWireBackendMessage as Backend, PgWireFrontendMessage as Frontend, ProtocolVersion,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::request::{Kind, Outcome, Protocol, Request, Response, Statement, Status};

/// Neither server has a reason to block, so this only turns a hang into a failure that shows the script.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    stream: TcpStream,
    input: BytesMut,
    /// The names of prepared statements by their SQL, if this connection keeps them.
    prepared: Option<HashMap<String, String>>,
    names_used: usize,
    /// The message of the last error, for reports.
    pub(super) last_error: String,
}

impl Connection {
    pub(super) async fn open(address: &str, database: &str) -> Connection {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (input, last_error) = Default::default();
        let mut connection = Connection { stream, input, prepared: None, names_used: 0, last_error };
        let mut startup = Startup::new();
        startup.parameters.extend([("user".into(), "postgres".into()), ("database".into(), database.into())]);
        connection.write([Frontend::Startup(startup)]).await;
        while !matches!(connection.read().await, Backend::ReadyForQuery(_)) {}
        connection
    }

    /// Makes [`Protocol::Prepared`] reuse statements, also across DDL.
    pub(super) fn keeping_statements(self) -> Connection {
        Connection { prepared: Some(HashMap::new()), ..self }
    }

    /// Runs SQL that must succeed, and returns the rows of its last statement.
    pub(super) async fn run(&mut self, sql: &str) -> Vec<String> {
        let mut response =
            self.send(&Request::one(Statement::new("", Kind::Ddl, sql), Protocol::Simple)).await;
        assert_eq!(response.error, None, "{sql}: {}", self.last_error);
        response.outcomes.pop().unwrap().rows
    }

    pub(super) async fn send(&mut self, request: &Request) -> Response {
        let (messages, parsed) = self.messages(request);
        self.write(messages).await;
        let mut parsed = parsed.into_iter();
        let (mut response, mut outcome) = (Response::default(), Outcome::default());
        loop {
            let statement = request.statements.get(response.outcomes.len());
            match self.read().await {
                Backend::ParseComplete(_) => {
                    if let (Some(prepared), Some((sql, Some(name)))) = (&mut self.prepared, parsed.next()) {
                        prepared.insert(sql, name);
                    }
                }
                Backend::RowDescription(description) => {
                    outcome.columns = description.fields.into_iter().map(|f| (f.name, f.type_id)).collect();
                }
                Backend::DataRow(mut row) => {
                    let values = (0..row.field_count).map(|_| match row.data.get_i32() {
                        -1 => "NULL".into(),
                        length => row.data.split_to(length as usize).escape_ascii().to_string(),
                    });
                    outcome.rows.push(values.collect::<Vec<_>>().join("|"));
                }
                Backend::CopyData(row) => outcome.rows.push(row.data.escape_ascii().to_string()),
                Backend::CopyInResponse(_) => {
                    // Message boundaries need not be row boundaries.
                    let chunks = statement.unwrap().input.as_bytes().chunks(7).map(Bytes::copy_from_slice);
                    let data = chunks.map(|chunk| Frontend::CopyData(CopyData::new(chunk)));
                    let sync = (request.protocol != Protocol::Simple).then(|| Frontend::Sync(Sync::new()));
                    self.write(data.chain([Frontend::CopyDone(CopyDone::new())]).chain(sync)).await;
                }
                Backend::NoticeResponse(notice) => outcome.notices.push(field(&notice.fields, b'C')),
                Backend::CommandComplete(complete) => {
                    if !statement.is_some_and(|statement| statement.is_ordered) {
                        outcome.rows.sort();
                    }
                    response.outcomes.push(Outcome { tag: complete.tag, ..std::mem::take(&mut outcome) });
                }
                Backend::ErrorResponse(error) => {
                    response.error = Some(field(&error.fields, b'C'));
                    self.last_error = field(&error.fields, b'M');
                }
                Backend::ReadyForQuery(ready) => {
                    response.status = match ready.status {
                        TransactionStatus::Idle => Status::Idle,
                        TransactionStatus::Transaction => Status::Open,
                        TransactionStatus::Error => Status::Failed,
                    };
                    return response;
                }
                _ => {}
            }
        }
    }

    /// Also returns the SQL and the name of each `Parse` message.
    fn messages(&mut self, request: &Request) -> (Vec<Frontend>, Vec<(String, Option<String>)>) {
        if request.protocol == Protocol::Simple {
            let statements: Vec<_> = request.statements.iter().map(Statement::inlined).collect();
            return (vec![Frontend::Query(Query::new(statements.join("; ")))], Vec::new());
        }
        let is_prepared = request.protocol == Protocol::Prepared;
        let (mut messages, mut parsed) = (Vec::new(), Vec::new());
        for Statement { sql, parameters, .. } in &request.statements {
            let prepared = self.prepared.as_ref().filter(|_| is_prepared);
            let mut name = prepared.and_then(|prepared| prepared.get(sql)).cloned();
            if name.is_none() {
                self.names_used += 1;
                name = prepared.map(|_| format!("s{}", self.names_used));
                messages.push(Frontend::Parse(Parse::new(name.clone(), sql.clone(), Vec::new())));
                parsed.push((sql.clone(), name.clone()));
            }
            let values = parameters.iter().map(|value| Some(value.text().into())).collect();
            messages.extend([
                Frontend::Bind(Bind::new(None, name, Vec::new(), values, vec![is_prepared.into()])),
                Frontend::Describe(Describe::new(TARGET_TYPE_BYTE_PORTAL, None)),
                Frontend::Execute(Execute::new(None, 0)),
            ]);
        }
        messages.push(Frontend::Sync(Sync::new()));
        (messages, parsed)
    }

    async fn write(&mut self, messages: impl IntoIterator<Item = Frontend>) {
        let mut out = BytesMut::new();
        messages.into_iter().for_each(|message| message.encode(&mut out).unwrap());
        self.stream.write_all(&out).await.unwrap();
    }

    async fn read(&mut self) -> Backend {
        let context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        loop {
            if let Some(message) = Backend::decode(&mut self.input, &context).unwrap() {
                return message;
            }
            let read = tokio::time::timeout(RESPONSE_TIMEOUT, self.stream.read_buf(&mut self.input)).await;
            let bytes = read.expect("the server responds").unwrap();
            assert!(bytes > 0, "the server closed the connection; its last error: {}", self.last_error);
        }
    }
}

fn field(fields: &[(u8, String)], wanted: u8) -> String {
    fields.iter().find(|(field, _)| *field == wanted).map(|(_, text)| text.clone()).unwrap_or_default()
}
