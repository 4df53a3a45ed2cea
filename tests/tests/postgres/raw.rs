//! A client that shows each message that it is sent: what is compared is what comes over the wire.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use headwater_tests::cluster::PATIENCE;
use pgwire::messages::cancel::CancelRequest;
use pgwire::messages::extendedquery::{
    Bind, Close, Describe, Execute, Flush, Parse, Sync, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::simplequery::Query;
use pgwire::messages::startup::Startup;
use pgwire::messages::{
    DecodeContext, Message, PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) struct Raw {
    stream: TcpStream,
    input: BytesMut,
    cancel: Option<CancelRequest>,
}

impl Raw {
    /// Connects, and waits until it may ask.
    pub(crate) async fn connect(address: &str) -> io::Result<Raw> {
        Raw::connect_to(address, "postgres").await
    }

    pub(crate) async fn connect_to(address: &str, database: &str) -> io::Result<Raw> {
        let mut raw =
            Raw { stream: TcpStream::connect(address).await?, input: BytesMut::new(), cancel: None };
        let mut startup = Startup::new();
        for (name, value) in [("user", "postgres"), ("database", database)] {
            startup.parameters.insert(name.into(), value.into());
        }
        let answers = raw.ask([PgWireFrontendMessage::Startup(startup)]).await?;
        match answers.last() {
            Some(last) if last.starts_with("ready") => Ok(raw),
            last => Err(io::Error::other(format!("{last:?}"))),
        }
    }

    /// What a simple query is answered.
    pub(crate) async fn query(&mut self, sql: &str) -> Vec<String> {
        self.ask([PgWireFrontendMessage::Query(Query::new(sql.into()))]).await.unwrap()
    }

    /// What a statement is answered whose parameters come apart from it, as text; results come in binary.
    pub(crate) async fn execute(&mut self, sql: &str, parameters: &[&str]) -> Vec<String> {
        self.ask(extended_query(sql, parameters)).await.unwrap()
    }

    /// Like [`Raw::execute`], with results in text.
    pub(crate) async fn execute_as_text(&mut self, sql: &str, parameters: &[&str]) -> Vec<String> {
        let mut messages = extended_query(sql, parameters);
        for message in &mut messages {
            if let PgWireFrontendMessage::Bind(bind) = message {
                bind.result_column_format_codes.clear();
            }
        }
        self.ask(messages).await.unwrap()
    }

    /// Asserts that one cancel request ends the statement, in the simple and in the extended protocol.
    pub(crate) async fn assert_cancellable(&mut self, sql: &str) {
        for query in [vec![PgWireFrontendMessage::Query(Query::new(sql.into()))], extended_query(sql, &[])] {
            assert_eq!(self.cancelled(query).await, ["error 57014", "ready Idle"]);
        }
    }

    async fn cancelled(&mut self, query: Vec<PgWireFrontendMessage>) -> Vec<String> {
        let first = [
            PgWireFrontendMessage::Close(Close::new(TARGET_TYPE_BYTE_STATEMENT, None)),
            PgWireFrontendMessage::Flush(Flush::new()),
        ];
        self.send(first.into_iter().chain(query)).await.unwrap();
        // An idle session ignores a cancel request. The messages share one TCP segment, so the response to the first
        // shows that the server has received the statement.
        assert!(timeout(PATIENCE, self.take(&mut Vec::new())).await.unwrap().unwrap());
        let mut request = BytesMut::new();
        self.cancel.as_ref().unwrap().encode(&mut request).unwrap();
        let mut stream = TcpStream::connect(self.stream.peer_addr().unwrap()).await.unwrap();
        stream.write_all(&request).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        let responses = timeout(PATIENCE, self.ask([])).await.expect("the statement is not cancelled");
        // The cancellation can arrive before or after these.
        let steps = ["ParseComplete", "parameters", "columns", "BindComplete"];
        let is_step = |response: &String| steps.iter().any(|step| response.starts_with(step));
        responses.unwrap().into_iter().skip_while(is_step).collect()
    }

    /// What comes until the server ends the connection, after a simple query if there is one.
    pub(crate) async fn until_closed(&mut self, sql: Option<&str>) -> Vec<String> {
        self.send(sql.map(|sql| PgWireFrontendMessage::Query(Query::new(sql.into())))).await.unwrap();
        let mut answers = Vec::new();
        while self.take(&mut answers).await.unwrap() {}
        answers
    }

    pub(crate) async fn ask(
        &mut self,
        messages: impl IntoIterator<Item = PgWireFrontendMessage>,
    ) -> io::Result<Vec<String>> {
        self.send(messages).await?;
        let mut answers = Vec::new();
        while !answers.last().is_some_and(|last: &String| last.starts_with("ready")) {
            if !self.take(&mut answers).await? {
                return Err(io::Error::other(format!("the connection ended: {answers:?}")));
            }
        }
        Ok(answers)
    }

    async fn send(&mut self, messages: impl IntoIterator<Item = PgWireFrontendMessage>) -> io::Result<()> {
        let mut out = BytesMut::new();
        messages.into_iter().for_each(|message| message.encode(&mut out).unwrap());
        self.stream.write_all(&out).await
    }

    /// Waits for a message, and adds it if it is one to be shown; false at the end.
    async fn take(&mut self, answers: &mut Vec<String>) -> io::Result<bool> {
        let context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        loop {
            if let Some(message) = PgWireBackendMessage::decode(&mut self.input, &context).unwrap() {
                if let PgWireBackendMessage::BackendKeyData(key) = &message {
                    self.cancel = Some(CancelRequest::new(key.pid, key.secret_key.clone()));
                }
                answers.extend(shown(message));
                return Ok(true);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Ok(false);
            }
        }
    }
}

/// A message without what may differ: the wording of errors, numbers of tables. Nothing for those that say how the server is set up.
fn shown(message: PgWireBackendMessage) -> Option<String> {
    Some(match message {
        PgWireBackendMessage::RowDescription(description) => {
            let fields =
                description.fields.iter().map(|f| format!("{} {}/{}", f.name, f.type_id, f.format_code));
            format!("columns {}", fields.collect::<Vec<_>>().join(", "))
        }
        PgWireBackendMessage::DataRow(mut row) => {
            let values = (0..row.field_count).map(|_| match row.data.get_i32() {
                -1 => "NULL".into(),
                length => row.data.split_to(length as usize).escape_ascii().to_string(),
            });
            format!("row {}", values.collect::<Vec<_>>().join(", "))
        }
        PgWireBackendMessage::CommandComplete(complete) => format!("done {}", complete.tag),
        PgWireBackendMessage::ReadyForQuery(ready) => format!("ready {:?}", ready.status),
        PgWireBackendMessage::ErrorResponse(error) => format!("error {}", field(&error.fields, b'C')),
        PgWireBackendMessage::NoticeResponse(notice) => format!("notice {}", field(&notice.fields, b'C')),
        PgWireBackendMessage::ParameterDescription(parameters) => {
            format!("parameters {:?}", parameters.types)
        }
        PgWireBackendMessage::ParameterStatus(_) | PgWireBackendMessage::BackendKeyData(_) => return None,
        other => format!("{other:?}"),
    })
}

fn field(fields: &[(u8, String)], wanted: u8) -> &str {
    fields.iter().find(|(field, _)| *field == wanted).map_or("", |(_, text)| text)
}

fn extended_query(sql: &str, parameters: &[&str]) -> Vec<PgWireFrontendMessage> {
    let parameters =
        parameters.iter().map(|text| (*text != "NULL").then(|| Bytes::copy_from_slice(text.as_bytes())));
    vec![
        PgWireFrontendMessage::Parse(Parse::new(None, sql.into(), Vec::new())),
        PgWireFrontendMessage::Describe(Describe::new(TARGET_TYPE_BYTE_STATEMENT, None)),
        PgWireFrontendMessage::Bind(Bind::new(None, None, Vec::new(), parameters.collect(), vec![1])),
        PgWireFrontendMessage::Execute(Execute::new(None, 0)),
        PgWireFrontendMessage::Sync(Sync::new()),
    ]
}
