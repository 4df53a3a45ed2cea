use std::fmt::Display;

use headwater_protocol::Error;
use headwater_protocol::text::Message;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};

/// The codes by which PostgreSQL's clients know what went wrong.
pub(crate) mod sqlstate {
    pub(crate) const SUCCESS: &str = "00000";
    pub(crate) const WARNING: &str = "01000";
    pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
    pub(crate) const NOT_SUPPORTED: &str = "0A000";
    pub(crate) const OUT_OF_RANGE: &str = "22003";
    pub(crate) const BAD_TIME: &str = "22007";
    pub(crate) const TIME_OUT_OF_RANGE: &str = "22008";
    pub(crate) const NEGATIVE_LIMIT: &str = "2201W";
    pub(crate) const BAD_ENCODING: &str = "22021";
    pub(crate) const BAD_PARAMETER: &str = "22023";
    pub(crate) const BAD_ESCAPE: &str = "22025";
    pub(crate) const BAD_TEXT: &str = "22P02";
    pub(crate) const BAD_BINARY: &str = "22P03";
    pub(crate) const BAD_COPY: &str = "22P04";
    pub(crate) const NOT_NULL: &str = "23502";
    pub(crate) const UNIQUE: &str = "23505";
    pub(crate) const CHECK: &str = "23514";
    pub(crate) const ACTIVE_TRANSACTION: &str = "25001";
    pub(crate) const READ_ONLY: &str = "25006";
    pub(crate) const NO_TRANSACTION: &str = "25P01";
    pub(crate) const FAILED_TRANSACTION: &str = "25P02";
    pub(crate) const IDLE_IN_TRANSACTION: &str = "25P03";
    pub(crate) const NO_STATEMENT: &str = "26000";
    pub(crate) const NOT_AUTHORIZED: &str = "28000";
    pub(crate) const WRONG_PASSWORD: &str = "28P01";
    pub(crate) const HAS_DEPENDENTS: &str = "2BP01";
    pub(crate) const NO_PORTAL: &str = "34000";
    pub(crate) const NO_SAVEPOINT: &str = "3B001";
    pub(crate) const NO_DATABASE: &str = "3D000";
    pub(crate) const NO_SCHEMA: &str = "3F000";
    pub(crate) const RETRY: &str = "40001";
    pub(crate) const UNKNOWN_OUTCOME: &str = "40003";
    pub(crate) const DENIED: &str = "42501";
    pub(crate) const SYNTAX: &str = "42601";
    pub(crate) const DUPLICATE_COLUMN: &str = "42701";
    pub(crate) const AMBIGUOUS_COLUMN: &str = "42702";
    pub(crate) const NO_COLUMN: &str = "42703";
    pub(crate) const NO_OBJECT: &str = "42704";
    pub(crate) const GROUPING: &str = "42803";
    pub(crate) const WRONG_TYPE: &str = "42804";
    pub(crate) const GENERATED_ALWAYS: &str = "428C9";
    pub(crate) const NO_TABLE: &str = "42P01";
    pub(crate) const DATABASE_EXISTS: &str = "42P04";
    pub(crate) const SCHEMA_EXISTS: &str = "42P06";
    pub(crate) const TABLE_EXISTS: &str = "42P07";
    pub(crate) const AMBIGUOUS_PARAMETER: &str = "42P08";
    pub(crate) const BAD_COLUMN_REFERENCE: &str = "42P10";
    pub(crate) const DISK_FULL: &str = "53100";
    pub(crate) const OUT_OF_MEMORY: &str = "53200";
    pub(crate) const TOO_MANY_CONNECTIONS: &str = "53300";
    pub(crate) const LIMIT_EXCEEDED: &str = "54000";
    pub(crate) const TOO_COMPLEX: &str = "54001";
    pub(crate) const TOO_MANY_COLUMNS: &str = "54011";
    pub(crate) const WRONG_STATE: &str = "55000";
    pub(crate) const IN_USE: &str = "55006";
    pub(crate) const CANCELLED: &str = "57014";
    pub(crate) const STOPPING: &str = "57P01";
    pub(crate) const CANNOT_CONNECT_NOW: &str = "57P03";
    pub(crate) const IDLE_SESSION: &str = "57P05";
    pub(crate) const CORRUPT: &str = "XX001";
}

/// Where an error's text is cut. It may quote a value of many megabytes.
const FIELD_CHARACTERS_MAX: usize = 8 << 10;

/// Why a statement failed, where that decides what the session does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    Other,
    /// The transaction lost a race. Only a new transaction can succeed.
    Conflict,
    /// The data changed during a read. Without a snapshot, the statement can be retried.
    Moved,
    /// The node is not the RW.
    NotRw,
    /// The node found that a write does not fit its shard.
    Invalid,
    /// The commit is too large, or some member could not read it.
    Unwritable,
    /// The table has changed, so the client must prepare the statement again.
    StalePlan,
}

/// The objects that a constraint violation names.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Violated {
    schema: Option<String>,
    table: Option<String>,
    column: Option<String>,
    constraint: Option<String>,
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
    pub(crate) cause: Cause,
    violated: Option<Box<Violated>>,
}

impl SqlError {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> SqlError {
        SqlError {
            code,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            cause: Cause::Other,
            violated: None,
        }
    }

    /// Something that PostgreSQL takes and Headwater does not.
    pub(crate) fn unsupported(what: impl Into<String>) -> SqlError {
        SqlError::new(sqlstate::NOT_SUPPORTED, what)
            .hint("Headwater supports a subset of SQL; docs/reference/sql.md lists the statements.")
    }

    /// Another transaction changed `what`.
    pub(crate) fn conflict(what: impl Display) -> SqlError {
        SqlError::new(sqlstate::RETRY, "could not serialize access due to concurrent update")
            .detail(format!("Another transaction changed {what}."))
            .hint("Nothing was written. Retry the transaction.")
            .cause(Cause::Conflict)
    }

    pub(crate) fn moved(why: &str) -> SqlError {
        SqlError::new(sqlstate::RETRY, why).cause(Cause::Moved)
    }

    pub(crate) fn truncated() -> SqlError {
        SqlError::moved("the shard was truncated while it was read")
    }

    /// The warning for a first write that succeeds without its marker row.
    pub(crate) fn marker_not_stored(why: &str) -> SqlError {
        SqlError::new(sqlstate::WARNING, format!("the marker row at -1 was not stored: {why}"))
    }

    pub(crate) fn cause(mut self, cause: Cause) -> SqlError {
        self.cause = cause;
        self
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

    pub(crate) fn column(mut self, name: &str) -> SqlError {
        self.violated.get_or_insert_default().column = Some(name.into());
        self
    }

    pub(crate) fn constraint(mut self, name: String) -> SqlError {
        self.violated.get_or_insert_default().constraint = Some(name);
        self
    }

    /// Names the table, if this is a constraint violation.
    pub(crate) fn in_table(mut self, schema: &str, table: &str) -> SqlError {
        if [sqlstate::NOT_NULL, sqlstate::UNIQUE, sqlstate::CHECK].contains(&self.code) {
            let violated = self.violated.get_or_insert_default();
            (violated.schema, violated.table) = (Some(schema.into()), Some(table.into()));
        }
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
        let SqlError { code, message, detail, hint, position, cause, violated } = self;
        let Violated { schema, table, column, constraint } = *violated.unwrap_or_default();
        let mut fields =
            vec![(b'S', severity.into()), (b'V', severity.into()), (b'C', code.into()), (b'M', message)];
        let more = [
            (b'D', detail),
            (b'H', hint),
            (b'P', position.map(|position| position.to_string())),
            (b's', schema),
            (b't', table),
            (b'c', column),
            (b'n', constraint),
            // pgjdbc, asyncpg and postgres.js prepare a statement again if the error names this routine.
            (b'R', (cause == Cause::StalePlan).then(|| "RevalidateCachedQuery".into())),
        ];
        fields.extend(more.into_iter().filter_map(|(field, text)| Some((field, text?))));
        // Clients print these fields to terminals and logs. Escaping also removes NUL, which would end a field.
        for (_, text) in &mut fields {
            let end = text.char_indices().nth(FIELD_CHARACTERS_MAX).map_or(text.len(), |(end, _)| end);
            *text = Message(&text[..end]).to_string();
        }
        fields
    }
}

/// What certainly did not happen and may be tried again is a serialization failure (40001), as clients retry that by themselves.
impl From<Error> for SqlError {
    fn from(error: Error) -> SqlError {
        let code = match &error {
            Error::Unknown(_) | Error::IdExpired => sqlstate::UNKNOWN_OUTCOME,
            Error::MemoryQuota(_) => sqlstate::OUT_OF_MEMORY,
            Error::Overloaded(_)
            | Error::ReplicaBehind { .. }
            | Error::HistoryUnreadable { .. }
            | Error::TooFewReplicas { .. } => sqlstate::RETRY,
            Error::DiskFull => sqlstate::DISK_FULL,
            Error::NotWritable { .. } => sqlstate::READ_ONLY,
            Error::Stopping => sqlstate::CANNOT_CONNECT_NOW,
            Error::Denied(_) => sqlstate::DENIED,
            Error::InvalidArgument(_)
            | Error::ShardDeleted { .. }
            | Error::OperationFailed { .. }
            | Error::IdReused(_)
            | Error::HistoryLost(_)
            | Error::UnknownShard
            | Error::CutAboveHead { .. }
            | Error::NotEmpty { .. }
            | Error::TooFarBack { .. } => sqlstate::BAD_PARAMETER,
        };
        let sql = SqlError::new(code, error.to_string());
        match error {
            Error::Stopping => SqlError::new(code, "the node is starting up, shutting down or changing role"),
            Error::Unknown(_) | Error::IdExpired => {
                sql.hint("The write may have committed, or may still commit. Check before retrying.")
            }
            Error::MemoryQuota(_) => sql.hint("Delete rows or drop tables to free memory."),
            _ if code == sqlstate::BAD_PARAMETER => sql.cause(Cause::Invalid),
            _ => sql,
        }
    }
}
