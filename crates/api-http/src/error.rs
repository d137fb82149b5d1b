//! The HTTP error type and conversions from internal errors. Errors are serialized as
//! `{"error":{"code","message","parameter"}}`.

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use tollgate_cluster::consensus::MembershipError;
use tollgate_engine::failure::{Failure, FailureKind};
use tollgate_node::{
    calls::{CallError, request::SlotError, router::AdmissionError, schema_change::SchemaRejection},
    security::{ChangeError, LoginError, PermissionDenied, accounts::AccountsError},
};
use tollgate_procedures::parameter::ParameterError;
use tollgate_protocol::http::{CellAddress, ErrorDetails, ErrorResponse};
use tollgate_registry::{registry::RegistryError, schema_change::SchemaChangeError};
use tollgate_rules::PackError;
use tollgate_schema::{
    codec::{response::Response as VoltResponse, status::Status},
    ddl::Position,
    redact,
};
use tollgate_sys::memory_pool::OutOfMemory;

/// The default `Retry-After` in seconds, long enough for a queue to drain or a leader to be elected.
const RETRY_AFTER_S: u64 = 1;

/// An error response with a machine-readable `code` and a human-readable `message`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub status: StatusCode,
    pub code: &'static str,
    pub message: String,
    /// The name of the invalid parameter, field or header.
    pub parameter: Option<String>,
    /// Whether `parameter` is a path in the caller's message instead of the name of a column.
    pub is_message_path: bool,
    /// The position of the error in the SQL text.
    pub position: Option<Position>,
    /// The SQLSTATE of an error in a PL/pgSQL procedure or a schema change.
    pub sqlstate: Option<Box<str>>,
    /// The cell that owns the key of a misdirected request.
    pub cell: Option<Box<CellAddress>>,
    /// The `Retry-After` value in seconds, if the error is transient.
    pub retry_after_s: Option<u64>,
    /// Whether this is the stored error of an earlier request with the same idempotency key.
    pub is_replayed: bool,
}

/// The result of handling an HTTP request.
pub type Result<T, E = ApiError> = std::result::Result<T, E>;

impl ApiError {
    pub fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            code,
            message: message.into(),
            parameter: None,
            is_message_path: false,
            position: None,
            sqlstate: None,
            cell: None,
            retry_after_s: None,
            is_replayed: false,
        }
    }

    pub fn malformed(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "malformed_request", message)
    }

    /// Creates a 422 error for an invalid parameter.
    pub fn parameter(name: &str, reason: impl ToString) -> ApiError {
        let parameter = Some(name.to_string());
        ApiError {
            parameter,
            ..ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_parameter", reason.to_string())
        }
    }

    pub fn not_found(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// Creates a 503 error with `Retry-After`, for a transient condition.
    pub fn unavailable(code: &'static str, message: impl Into<String>) -> ApiError {
        ApiError {
            retry_after_s: Some(RETRY_AFTER_S),
            ..ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, message)
        }
    }

    pub fn internal(message: impl ToString) -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal_error", message.to_string())
    }

    /// Returns the error as clients see it, with card numbers redacted.
    pub(crate) fn into_details(self) -> ErrorDetails {
        let (line, column) = self.position.map(|position| (position.line, position.column)).unzip();
        ErrorDetails {
            code: self.code.to_string(),
            message: redact::text(&self.message).into_owned(),
            parameter: self.parameter.map(|name| redact::text(&name).into_owned()),
            line,
            column,
            sqlstate: self.sqlstate.map(String::from),
            cell: self.cell.map(|cell| *cell),
        }
    }

    /// Fails if the call was executed but its result exceeds the maximum response size.
    pub(crate) fn check(response: &VoltResponse<'_>) -> Result<()> {
        let text = response.status_text.unwrap_or_default();
        match response.status {
            Status::Success => Ok(()),
            _ => Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "result_too_long", text)),
        }
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> ApiError {
        let Failure { kind, parameter, text, exception, wrong_cell, is_replayed } = failure;
        let cell = wrong_cell.map(|error| Box::new(CellAddress::from(&error.owner)));
        let sqlstate = exception.map(|exception| exception.error.sqlstate.into());
        let parameter = parameter.map(|parameter| parameter.name);
        let (status, code) = match kind {
            FailureKind::Aborted => (StatusCode::CONFLICT, "aborted"),
            FailureKind::Parameter => (StatusCode::UNPROCESSABLE_ENTITY, "invalid_parameter"),
            FailureKind::Constraint => (StatusCode::CONFLICT, "constraint_violation"),
            FailureKind::WrongCell => (StatusCode::MISDIRECTED_REQUEST, "wrong_cell"),
            FailureKind::Statement | FailureKind::Interrupted => (StatusCode::CONFLICT, "refused"),
            FailureKind::OutcomeUnknown => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            FailureKind::Internal => return ApiError::internal(text),
            FailureKind::NoSpace => return ApiError::unavailable("writes_refused", text),
            FailureKind::Unavailable => return ApiError::unavailable("unavailable", text),
            FailureKind::KeyReused => {
                let error = ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "idempotency_key_reused", text);
                return ApiError { parameter: Some("Idempotency-Key".to_string()), ..error };
            }
        };

        ApiError { parameter, sqlstate, cell, is_replayed, ..ApiError::new(status, code, text) }
    }
}

impl From<OutOfMemory> for ApiError {
    fn from(error: OutOfMemory) -> ApiError {
        match error {
            OutOfMemory::Busy { .. } => ApiError::unavailable("busy", error.to_string()),
            OutOfMemory::TooLarge { .. } => {
                ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "too_large", error.to_string())
            }
        }
    }
}

impl From<PermissionDenied> for ApiError {
    fn from(denial: PermissionDenied) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "forbidden", denial.to_string())
    }
}

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> ApiError {
        let text = error.to_string();
        match error {
            LoginError::Credentials => ApiError::new(StatusCode::UNAUTHORIZED, "login_refused", text),
            LoginError::Other(_) => ApiError::new(StatusCode::UNAUTHORIZED, "login_required", text),
            LoginError::LockedOut(remaining) => ApiError {
                retry_after_s: Some(remaining.as_secs() + 1),
                ..ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_attempts", text)
            },
        }
    }
}

impl From<AccountsError> for ApiError {
    fn from(error: AccountsError) -> ApiError {
        match error {
            AccountsError::Invalid(field, reason) => ApiError::parameter(field, reason),
            AccountsError::Unknown(text) => ApiError::not_found(text),
            AccountsError::Conflict(text) => ApiError::new(StatusCode::CONFLICT, "refused", text),
        }
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> ApiError {
        match error {
            ChangeError::Refused(error) => error.into(),
            ChangeError::Revoked(denial) => denial.into(),
            ChangeError::Call(error) => error.into(),
        }
    }
}

impl From<SlotError> for ApiError {
    fn from(error: SlotError) -> ApiError {
        match error {
            SlotError::Busy => AdmissionError::Busy.into(),
            SlotError::Interrupted(error) => ApiError::unavailable("unavailable", error.message),
            SlotError::Panic(message) => ApiError::internal(message),
        }
    }
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> ApiError {
        match error {
            CallError::Refused(error) => error.into(),
            CallError::Failed(failure) => failure.into(),
        }
    }
}

impl From<AdmissionError> for ApiError {
    fn from(error: AdmissionError) -> ApiError {
        let text = error.to_string();
        match error {
            AdmissionError::UnknownProcedure { name, hint } => {
                let text = if name.starts_with('@') {
                    format!(
                        "cannot call system procedure {name} at this endpoint; use \
                         /api/1.0/?Procedure={name}"
                    )
                } else {
                    format!("unknown procedure {name}{hint}")
                };

                ApiError::new(StatusCode::NOT_FOUND, "unknown_procedure", text)
            }
            AdmissionError::DeclaredOnly(text) => {
                ApiError::new(StatusCode::NOT_FOUND, "unknown_procedure", text)
            }
            AdmissionError::Parameter(ParameterError::Value { name, reason, .. }) => {
                ApiError::parameter(&name, reason)
            }
            AdmissionError::Parameter(_) => {
                ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_parameter", text)
            }
            AdmissionError::NeedsDestination(name) => {
                let text = format!("procedure {name} requires a target partition; add ?partition=N");
                ApiError::parameter("partition", text)
            }
            AdmissionError::NoSuchPartition(_) => ApiError::parameter("partition", text),
            AdmissionError::WritesRefused(reason) => {
                ApiError::unavailable("writes_refused", format!("writes are temporarily rejected: {reason}"))
            }
            AdmissionError::NoLeader(_) => ApiError::unavailable("unavailable", text),
            AdmissionError::Unreadable(_) => ApiError::unavailable("unavailable", text),
            AdmissionError::Busy => ApiError::unavailable("busy", text),
            AdmissionError::Stopping => ApiError::unavailable("stopping", text),
        }
    }
}

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> ApiError {
        match error {
            MembershipError::NotLeader | MembershipError::Busy => {
                ApiError::unavailable("busy", error.to_string())
            }
            _ => ApiError::new(StatusCode::CONFLICT, "refused", error.to_string()),
        }
    }
}

impl From<SchemaRejection> for ApiError {
    fn from(rejection: SchemaRejection) -> ApiError {
        let text = rejection.to_string();
        match rejection {
            SchemaRejection::Call(error) => error.into(),
            SchemaRejection::Forbidden(_) => ApiError::new(StatusCode::FORBIDDEN, "forbidden", text),
            SchemaRejection::Upgrade(_) => ApiError::new(StatusCode::CONFLICT, "upgrade_under_way", text),
            SchemaRejection::Conflict(_) => ApiError::new(StatusCode::CONFLICT, "deploy_conflict", text),
            SchemaRejection::Breaking(_) => ApiError::new(StatusCode::CONFLICT, "breaking_change", text),
            SchemaRejection::TestsFailed(_) => {
                ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "tests_failed", text)
            }
            SchemaRejection::Unknown(_) => ApiError::not_found(text),
            SchemaRejection::RulesetChanged { .. } => {
                ApiError::new(StatusCode::PRECONDITION_FAILED, "ruleset_changed", text)
            }
            SchemaRejection::Change(SchemaChangeError::Registry(RegistryError::Pack(
                PackError::Invalid { .. },
            ))) => ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_rules", text),
            SchemaRejection::Change(_) | SchemaRejection::User(_) | SchemaRejection::Canceled(_) => {
                ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_schema", text)
            }
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let ApiError { status, retry_after_s, is_replayed, .. } = self;
        let mut response = (status, axum::Json(ErrorResponse { error: self.into_details() })).into_response();
        if let Some(seconds) = retry_after_s {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if is_replayed {
            response
                .headers_mut()
                .insert(crate::procedures::IDEMPOTENT_REPLAYED, HeaderValue::from_static("true"));
        }

        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_engine::failure::InvalidParameter;

    #[test]
    fn failure_kinds_map_to_status_and_code() {
        let check = |failure: Failure, expected: (u16, &str, &str, Option<&str>)| {
            let error = ApiError::from(failure);
            let actual =
                (error.status.as_u16(), error.code, error.message.as_str(), error.parameter.as_deref());
            assert_eq!(actual, expected);
        };

        let aborted = Failure::new(FailureKind::Aborted, "no such card");
        check(aborted, (409, "aborted", "no such card", None));

        let parameter = Some(InvalidParameter { name: "card_id".to_string(), position: 0 });
        let wrong = Failure { parameter, ..Failure::new(FailureKind::Parameter, "must not be NULL") };
        check(wrong, (422, "invalid_parameter", "must not be NULL", Some("card_id")));

        let text = "duplicate key in CARDS violates unique constraint PK";
        check(Failure::new(FailureKind::Constraint, text), (409, "constraint_violation", text, None));

        let unavailable = Failure::new(FailureKind::Unavailable, "not applied: x");
        check(unavailable, (503, "unavailable", "not applied: x", None));
        check(Failure::new(FailureKind::Internal, "panic"), (500, "internal_error", "panic", None));
    }
}
