use headwater_protocol::Error;
use headwater_protocol::text::Message;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};

/// The codes by which PostgreSQL's clients know what went wrong.
pub(crate) mod sqlstate {
    pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
    pub(crate) const NOT_SUPPORTED: &str = "0A000";
    pub(crate) const NEGATIVE_LIMIT: &str = "2201W";
    pub(crate) const BAD_ENCODING: &str = "22021";
    pub(crate) const OUT_OF_RANGE: &str = "22003";
    pub(crate) const BAD_PARAMETER: &str = "22023";
    pub(crate) const BAD_TEXT: &str = "22P02";
    pub(crate) const BAD_BINARY: &str = "22P03";
    pub(crate) const NOT_NULL: &str = "23502";
    pub(crate) const UNIQUE: &str = "23505";
    pub(crate) const CHECK: &str = "23514";
    pub(crate) const READ_ONLY: &str = "25006";
    pub(crate) const FAILED_TRANSACTION: &str = "25P02";
    pub(crate) const NO_STATEMENT: &str = "26000";
    pub(crate) const NOT_AUTHORIZED: &str = "28000";
    pub(crate) const WRONG_PASSWORD: &str = "28P01";
    pub(crate) const NO_PORTAL: &str = "34000";
    pub(crate) const NO_SCHEMA: &str = "3F000";
    pub(crate) const RETRY: &str = "40001";
    pub(crate) const UNKNOWN_OUTCOME: &str = "40003";
    pub(crate) const DENIED: &str = "42501";
    pub(crate) const SYNTAX: &str = "42601";
    pub(crate) const NO_COLUMN: &str = "42703";
    pub(crate) const NO_SETTING: &str = "42704";
    pub(crate) const WRONG_TYPE: &str = "42804";
    pub(crate) const AMBIGUOUS_PARAMETER: &str = "42P08";
    pub(crate) const NO_TABLE: &str = "42P01";
    pub(crate) const SCHEMA_EXISTS: &str = "42P06";
    pub(crate) const TABLE_EXISTS: &str = "42P07";
    pub(crate) const DISK_FULL: &str = "53100";
    pub(crate) const LIMIT_EXCEEDED: &str = "54000";
    pub(crate) const TOO_COMPLEX: &str = "54001";
    pub(crate) const CANCELLED: &str = "57014";
    pub(crate) const STOPPING: &str = "57P01";
    pub(crate) const CANNOT_CONNECT_NOW: &str = "57P03";
}

/// What a client is told instead of a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SqlError {
    /// One of [`sqlstate`].
    pub(crate) code: &'static str,
    pub(crate) message: String,
    pub(crate) detail: Option<String>,
    pub(crate) hint: Option<String>,
    /// The character of the statement that it is about, from 1.
    pub(crate) position: Option<u64>,
}

impl SqlError {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> SqlError {
        SqlError { code, message: message.into(), detail: None, hint: None, position: None }
    }

    /// Something that PostgreSQL takes and Headwater does not.
    pub(crate) fn unsupported(what: impl Into<String>) -> SqlError {
        SqlError::new(sqlstate::NOT_SUPPORTED, what)
            .hint("Headwater supports a subset of SQL; docs/postgres.md lists the statements.")
    }

    pub(crate) fn detail(mut self, detail: impl Into<String>) -> SqlError {
        self.detail = Some(detail.into());
        self
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> SqlError {
        self.hint = Some(hint.into());
        self
    }

    pub(crate) fn at(mut self, position: u64) -> SqlError {
        self.position = Some(position);
        self
    }

    /// `fatal`: the connection ends with it.
    pub(crate) fn response(self, fatal: bool) -> ErrorResponse {
        ErrorResponse::new(self.fields(if fatal { "FATAL" } else { "ERROR" }))
    }

    /// The same, as something that is only worth knowing: `NOTICE` or `WARNING`.
    pub(crate) fn notice(self, severity: &str) -> NoticeResponse {
        NoticeResponse::new(self.fields(severity))
    }

    fn fields(self, severity: &str) -> Vec<(u8, String)> {
        let SqlError { code, message, detail, hint, position } = self;
        let mut fields =
            vec![(b'S', severity.into()), (b'V', severity.into()), (b'C', code.into()), (b'M', message)];
        let more = [(b'D', detail), (b'H', hint), (b'P', position.map(|position| position.to_string()))];
        fields.extend(more.into_iter().filter_map(|(field, text)| Some((field, text?))));
        // Clients print these fields to terminals and logs. Escaping also removes NUL, which would end a field.
        fields.iter_mut().for_each(|(_, text)| *text = Message(&*text).to_string());
        fields
    }
}

/// What certainly did not happen and may be tried again is a serialization failure (40001), as clients retry that by themselves.
impl From<Error> for SqlError {
    fn from(error: Error) -> SqlError {
        let code = match &error {
            Error::Unknown(_) => sqlstate::UNKNOWN_OUTCOME,
            Error::Overloaded(_) | Error::ReplicaBehind { .. } | Error::TooFewReplicas { .. } => {
                sqlstate::RETRY
            }
            Error::DiskFull => sqlstate::DISK_FULL,
            Error::NotWritable { .. } => sqlstate::READ_ONLY,
            Error::Stopping => sqlstate::CANNOT_CONNECT_NOW,
            Error::Denied(_) => sqlstate::DENIED,
            Error::InvalidArgument(_)
            | Error::UnknownShard
            | Error::CutAboveHead { .. }
            | Error::NotEmpty { .. }
            | Error::TooFarBack { .. } => sqlstate::BAD_PARAMETER,
        };
        let sql = SqlError::new(code, error.to_string());
        match error {
            Error::Stopping => SqlError::new(code, "the node is starting up, shutting down or changing role"),
            Error::Unknown(_) => {
                sql.hint("The write may have committed, or may still commit. Check before retrying.")
            }
            _ => sql,
        }
    }
}
