//! Maps failures to the exceptions of `headwater/_errors.py`.

use std::collections::BTreeMap;
use std::fmt::Display;

use headwater_client::{ClientError, ErrorKind, Seqno, ShardName};
use headwater_embedded::OpenError;
use headwater_protocol::Error;
use pyo3::prelude::*;

macro_rules! exceptions {
    ($($name:ident)*) => { $(pyo3::import_exception!(headwater._errors, $name);)* };
}
exceptions! {
    HeadwaterError UnknownOutcomeError ConflictError UnavailableError AccessError InvalidArgumentError
    ShardNotFoundError ShardExistsError ShardDeletedError GapError HistoryChangedError ClosedError ViewError
}

pub(crate) fn invalid(why: impl Display) -> PyErr {
    InvalidArgumentError::new_err(why.to_string())
}

/// Why an operation failed. It is created without the GIL.
pub(crate) enum Failure {
    Client(ClientError),
    Conflict { condition: u32, shard: String, head: Option<Seqno>, deleted: bool },
    Gap { message: String, shards: Vec<(ShardName, Seqno)> },
    Python(PyErr),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Client(error)
    }
}

impl From<PyErr> for Failure {
    fn from(error: PyErr) -> Failure {
        Failure::Python(error)
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Failure {
        match error {
            OpenError::InvalidOption(_) => invalid(error).into(),
            OpenError::Unavailable(_) => UnavailableError::new_err(error.to_string()).into(),
            _ => error
                .client_error()
                .map_or_else(|| HeadwaterError::new_err(error.to_string()).into(), Failure::Client),
        }
    }
}

impl From<headwater_client::ViewError> for Failure {
    fn from(error: headwater_client::ViewError) -> Failure {
        use headwater_client::ViewError::{Behind, Client, Closed, Gap};
        let message = error.to_string();
        match error {
            Client(error) => error.into(),
            Gap(gap) => Failure::Gap { message, shards: gap.shards },
            Behind(_) => UnavailableError::new_err(message).into(),
            Closed => ClosedError::new_err(message).into(),
            _ => ViewError::new_err(message).into(),
        }
    }
}

/// Sets attributes of an exception.
macro_rules! with {
    ($py:ident, $error:expr, $($name:ident = $value:expr),*) => {{
        let error = $error;
        Ok(())$(.and(error.value($py).setattr(stringify!($name), $value)))*.err().unwrap_or(error)
    }};
}

impl Failure {
    pub(crate) fn into_exception(self, py: Python<'_>) -> PyErr {
        match self {
            Failure::Client(error) => client_exception(py, &error),
            Failure::Conflict { condition, shard, head, deleted } => {
                let state = match head {
                    _ if deleted => ": it is deleted".into(),
                    Some(head) => format!(": its head is {head}"),
                    None => String::new(),
                };
                let error =
                    ConflictError::new_err(format!("the condition on {shard:?} does not hold{state}"));
                with!(
                    py,
                    error,
                    condition = condition,
                    shard = shard,
                    head = head.map(Seqno::get),
                    deleted = deleted
                )
            }
            Failure::Gap { message, shards } => {
                let shards: BTreeMap<_, _> =
                    shards.iter().map(|(name, last)| (name.as_str(), last.get())).collect();
                with!(py, GapError::new_err(message), shards = shards)
            }
            Failure::Python(error) => error,
        }
    }
}

fn client_exception(py: Python<'_>, error: &ClientError) -> PyErr {
    use ClientError::{InvalidArgument, NotAdmitted, Refused};
    let message = error.to_string();
    if let Some(head) = error.deleted_head() {
        return with!(py, ShardDeletedError::new_err(message), head = head.get());
    }
    match error {
        _ if error.kind() == ErrorKind::Indeterminate => UnknownOutcomeError::new_err(message),
        _ if error.is_history_changed() => HistoryChangedError::new_err(message),
        _ if error.is_transient() => UnavailableError::new_err(message),
        Refused(Error::NotWritable { .. }) => UnavailableError::new_err(message),
        Refused(Error::UnknownShard) => ShardNotFoundError::new_err(message),
        Refused(Error::NotEmpty { head }) => with!(py, ShardExistsError::new_err(message), head = head.get()),
        Refused(Error::Denied(_)) | NotAdmitted { .. } => AccessError::new_err(message),
        Refused(
            Error::InvalidArgument(_)
            | Error::OperationFailed { .. }
            | Error::IdReused(_)
            | Error::CutAboveHead { .. },
        )
        | InvalidArgument(_) => invalid(message),
        _ => HeadwaterError::new_err(message),
    }
}
