//! The one shape of all errors, and their status codes.

use axum::http::StatusCode;
use axum::http::header::{ALLOW, RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use headwater_client::{ClientError, FeedGap};
use headwater_json::GapJson;
use headwater_protocol::{Error, ErrorKind, Lsn, Seqno};
use schemars::JsonSchema;
use serde::Serialize;

use super::response::{JSON, response};
use crate::auth::{CHALLENGE, Rejection};

/// A message can quote the request, and its memory is not charged.
const MESSAGE_CHARS_MAX: usize = 1500;

pub(super) type Result<T> = std::result::Result<T, ApiError>;

/// A failed request.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(crate) struct ApiError {
    error: Box<Details>,
}

#[derive(Default, Serialize, JsonSchema)]
#[schemars(inline)]
struct Details {
    #[serde(skip)]
    status: StatusCode,
    #[serde(skip)]
    allow: Option<String>,
    /// A stable name, such as `mismatch` or `replica-behind`.
    code: &'static str,
    /// An explanation. Its wording can change.
    message: String,
    /// If true, the write may have committed, or still may. If false, this request wrote nothing and never will.
    outcome_unknown: bool,
    /// Whether the same request is safe to send again, and may then succeed.
    retryable: bool,
    /// `shard-deleted`, `memory-quota` or `request-id-reused`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// The shard's head, or its last head if it is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    head: Option<u64>,
    /// For `too-far-back`, the shard's lowest seqno.
    #[serde(skip_serializing_if = "Option::is_none")]
    first: Option<u64>,
    /// For a commit's `mismatch`, the index of the first condition that does not hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    condition: Option<u32>,
    /// For a `mismatch` or a missing head, the LSN of the state that was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    lsn: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gap: Option<GapJson>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl ToString) -> ApiError {
        let message = message.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        // P3: each flag belongs to one status, but see `of_request`.
        let (outcome_unknown, retryable) =
            (status == StatusCode::GATEWAY_TIMEOUT, status == StatusCode::SERVICE_UNAVAILABLE);
        ApiError {
            error: Box::new(Details {
                status,
                code,
                message,
                outcome_unknown,
                retryable,
                ..Details::default()
            }),
        }
    }

    pub(crate) fn denied(why: impl ToString) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "denied", why)
    }

    pub(super) fn invalid(why: impl ToString) -> ApiError {
        ApiError::invalid_as(StatusCode::BAD_REQUEST, why)
    }

    pub(super) fn invalid_as(status: StatusCode, why: impl ToString) -> ApiError {
        ApiError::new(status, "invalid-argument", why)
    }

    pub(super) fn wrong_method(allowed: String) -> ApiError {
        ApiError::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "no-route",
            format!("this path supports only {allowed}"),
        )
        .with(|error| error.allow = Some(allowed))
    }

    /// A precondition, or the commit's condition with this index, does not hold.
    pub(super) fn mismatch(condition: Option<u32>, head: Option<Seqno>, deleted: bool, lsn: Lsn) -> ApiError {
        let message = match (condition, head) {
            (Some(index), _) => format!("the condition at index {index} does not hold"),
            (None, Some(head)) if deleted => format!("the shard was deleted at seqno {head}"),
            (None, Some(head)) => format!("the shard's head is {head}"),
            (None, None) => Error::UnknownShard.to_string(),
        };
        ApiError::new(StatusCode::PRECONDITION_FAILED, "mismatch", message).at(lsn).with(|error| {
            (error.condition, error.head) = (condition, head.map(Seqno::get));
            error.reason = deleted.then_some("shard-deleted");
        })
    }

    pub(super) fn gap(gap: &FeedGap) -> ApiError {
        ApiError::new(StatusCode::GONE, "gap", format!("{gap}; add skip_gaps=true to accept the loss"))
            .with(|error| error.gap = Some(gap.into()))
    }

    /// A read's reply does not fit its operation.
    pub(super) fn unexpected_reply() -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "malformed", "the read had an unexpected result")
    }

    /// The same for a write, which may have happened.
    pub(super) fn unexpected_outcome() -> ApiError {
        Error::Unknown("the write had an unexpected result".into()).into()
    }

    /// P3: a proxy may have resent a write that has a key, and another copy need not meet the same transient error.
    pub(crate) fn of_request(self, has_key: bool) -> ApiError {
        let is_transient = matches!(
            self.status(),
            StatusCode::REQUEST_TIMEOUT | StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE
        );
        self.with(|error| error.outcome_unknown |= has_key && is_transient)
    }

    /// Adds the LSN that the error reflects.
    pub(super) fn at(self, lsn: Lsn) -> ApiError {
        self.with(|error| error.lsn = Some(lsn.get()))
    }

    fn with(mut self, change: impl FnOnce(&mut Details)) -> ApiError {
        change(&mut self.error);
        self
    }

    pub(super) fn status(&self) -> StatusCode {
        self.error.status
    }

    pub(super) fn json(&self) -> String {
        serde_json::to_string(self).expect("an error has only strings and numbers")
    }
}

impl From<ClientError> for ApiError {
    fn from(cause: ClientError) -> ApiError {
        use ClientError::Refused;

        if cause.kind() == ErrorKind::Indeterminate {
            return ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown", cause);
        }
        let status = match &cause {
            _ if cause.is_shard_deleted() || cause.is_history_changed() => StatusCode::GONE,
            _ if cause.is_memory_quota() => StatusCode::INSUFFICIENT_STORAGE,
            _ if cause.is_request_id_reused() => StatusCode::UNPROCESSABLE_ENTITY,
            Refused(Error::InvalidArgument(_) | Error::OperationFailed { .. })
            | ClientError::InvalidArgument(_) => StatusCode::BAD_REQUEST,
            Refused(Error::Denied(_)) => StatusCode::FORBIDDEN,
            Refused(Error::UnknownShard) => StatusCode::NOT_FOUND,
            Refused(Error::CutAboveHead { .. } | Error::NotEmpty { .. }) => StatusCode::CONFLICT,
            Refused(Error::TooFarBack { .. }) => StatusCode::GONE,
            Refused(Error::DiskFull) => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let message = cause.to_string();
        ApiError::new(status, cause.code(), message.trim_start_matches("invalid argument: ")).with(|error| {
            error.reason = cause.reason();
            match cause {
                Refused(Error::CutAboveHead { head } | Error::NotEmpty { head }) => {
                    error.head = Some(head.get())
                }
                Refused(Error::TooFarBack { lo }) => error.first = Some(lo.get()),
                _ => error.head = cause.deleted_head().map(Seqno::get),
            }
        })
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        ClientError::from(error).into()
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> ApiError {
        match rejection {
            Rejection::Invalid => ApiError::new(
                StatusCode::UNAUTHORIZED,
                "not-admitted",
                "missing or wrong credentials: use Basic authentication, or `Authorization: Bearer NAME:SECRET`",
            ),
            Rejection::Busy => Error::Overloaded("too many secrets are waiting to be checked".into()).into(),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let header = match self.status() {
            StatusCode::UNAUTHORIZED => Some(CHALLENGE),
            StatusCode::SERVICE_UNAVAILABLE => Some((RETRY_AFTER, "1")),
            _ => self.error.allow.as_deref().map(|methods| (ALLOW, methods)),
        };
        (self.status(), header.map(|header| [header]), response(JSON, self.json() + "\n")).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p3_a_transient_error_does_not_report_a_write_with_a_key_as_failed() {
        for has_key in [false, true] {
            for (error, is_transient) in [
                (ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", "the body stalled"), true),
                (Error::MemoryQuota("the body does not fit".into()).into(), true),
                (Error::DiskFull.into(), true),
                (Error::Stopping.into(), true),
                (ApiError::mismatch(None, None, false, Lsn::ZERO), false),
                (ApiError::invalid("no shard"), false),
            ] {
                let error = error.of_request(has_key);
                assert_eq!(error.error.outcome_unknown, has_key && is_transient, "{}", error.json());
            }
        }
    }
}
