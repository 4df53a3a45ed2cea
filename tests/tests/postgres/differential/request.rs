//! What a session sends in one round trip, and the parts of the response that are compared.

use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Parameter {
    Text(String),
    Number(i64),
    Data(Vec<u8>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

/// What the comparison needs to know about a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// `BEGIN` or `SET TRANSACTION`, and the isolation level that it names.
    Begin(Option<Isolation>),
    Commit,
    Rollback,
    Savepoint(&'static str),
    Release(&'static str),
    RollbackTo(&'static str),
    /// With the name of the table.
    Read(&'static str),
    Write(&'static str),
    Ddl,
    /// Fails on both servers.
    Invalid,
}

#[derive(Clone, Debug)]
pub(super) struct Statement {
    /// The name under which its successes are counted; empty if it must fail.
    pub(super) form: &'static str,
    pub(super) kind: Kind,
    pub(super) sql: String,
    pub(super) parameters: Vec<Parameter>,
    /// Whether its `ORDER BY` fixes the order of all rows. Otherwise they are sorted before the comparison.
    pub(super) is_ordered: bool,
    /// The input of `COPY FROM STDIN`.
    pub(super) input: String,
    /// The SQLSTATE with which Headwater is documented to refuse it, although PostgreSQL would not.
    pub(super) refusal: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    Simple,
    /// One pipeline of unnamed statements, with results as text.
    Extended,
    /// One pipeline with binary results. On Headwater, each statement is prepared once per connection.
    Prepared,
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) statements: Vec<Statement>,
    pub(super) protocol: Protocol,
}

/// The result of one statement.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Outcome {
    /// Names and type OIDs.
    pub(super) columns: Vec<(String, u32)>,
    pub(super) rows: Vec<String>,
    /// The SQLSTATEs of notices and warnings.
    pub(super) notices: Vec<String>,
    pub(super) tag: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Response {
    /// Of the statements before the error, if there is one.
    pub(super) outcomes: Vec<Outcome>,
    pub(super) error: Option<String>,
    pub(super) status: Status,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Status {
    #[default]
    Idle,
    Open,
    Failed,
}

impl Parameter {
    /// In text format.
    pub(super) fn text(&self) -> String {
        match self {
            Parameter::Text(text) => text.clone(),
            Parameter::Number(number) => number.to_string(),
            Parameter::Data(data) => data.iter().fold("\\x".into(), |hex, byte| format!("{hex}{byte:02x}")),
        }
    }

    fn literal(&self) -> String {
        match self {
            Parameter::Number(number) => number.to_string(),
            other => format!("'{}'", other.text().replace('\'', "''")),
        }
    }
}

impl Statement {
    pub(super) fn new(form: &'static str, kind: Kind, sql: impl Into<String>) -> Statement {
        let (parameters, input, refusal) = Default::default();
        Statement { form, kind, sql: sql.into(), parameters, is_ordered: false, input, refusal }
    }

    pub(super) fn with(self, parameters: impl Into<Vec<Parameter>>) -> Statement {
        Statement { parameters: parameters.into(), ..self }
    }

    pub(super) fn ordered(self) -> Statement {
        Statement { is_ordered: true, ..self }
    }

    pub(super) fn refused(self, refusal: Option<&'static str>) -> Statement {
        Statement { refusal, ..self }
    }

    /// The statement with literals in place of its parameters.
    pub(super) fn inlined(&self) -> String {
        let numbered = self.parameters.iter().enumerate().rev();
        numbered.fold(self.sql.clone(), |sql, (index, value)| {
            sql.replace(&format!("${}", index + 1), &value.literal())
        })
    }

    /// Whether it changed a table or the catalog. `IF EXISTS` and `IF NOT EXISTS` send a notice if they skip.
    pub(super) fn has_changed(&self, outcome: &Outcome) -> bool {
        match self.kind {
            Kind::Write(_) => !outcome.tag.ends_with(" 0"),
            Kind::Ddl => outcome.notices.is_empty() || !self.sql.contains("EXISTS"),
            _ => false,
        }
    }
}

impl Request {
    pub(super) fn one(statement: Statement, protocol: Protocol) -> Request {
        Request { statements: vec![statement], protocol }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for statement in &self.statements {
            write!(f, "{}; ", statement.inlined())?;
            if !statement.input.is_empty() {
                write!(f, "/* {:?} */ ", statement.input)?;
            }
        }
        write!(f, "-- {:?}", self.protocol)
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outcomes.iter().try_for_each(|outcome| write!(f, "{}, ", outcome.tag))?;
        self.error.iter().try_for_each(|code| write!(f, "error {code}, "))?;
        write!(f, "{:?}", self.status)
    }
}
