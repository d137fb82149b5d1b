//! Registry responses: a status, a JSON body and an optional state change. Error codes and messages match
//! Confluent's, because clients rely on the codes and users on the messages.

use super::change::Change;
use serde_json::{Value as Json, json};

/// The response to a request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The body, which is JSON unless it is the text of a Protobuf schema.
    pub body: String,
    /// A change to persist and apply before the response is sent.
    pub change: Option<Change>,
}

/// The reason a request was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("HTTP 404 Not Found")]
    NoSuchPath,
    #[error("HTTP 405 Method Not Allowed")]
    Method,
    #[error("Subject '{0}' not found.")]
    NoSubject(String),
    #[error("Version {0} not found.")]
    NoVersion(String),
    #[error("Schema {0} not found")]
    NoSchemaId(String),
    #[error("Schema not found")]
    NoSchema,
    #[error("Subject '{0}' was soft deleted.Set permanent=true to delete permanently")]
    SubjectSoftDeleted(String),
    #[error("Subject '{0}' was not deleted first before being permanently deleted")]
    SubjectNotSoftDeleted(String),
    #[error("Subject '{0}' Version {1} was soft deleted.Set permanent=true to delete permanently")]
    VersionSoftDeleted(String, u32),
    #[error("Subject '{0}' Version {1} was not deleted first before being permanently deleted")]
    VersionNotSoftDeleted(String, u32),
    #[error("Subject '{0}' does not have subject-level compatibility configured")]
    NoLevel(String),
    #[error("Subject '{0}' does not have subject-level mode configured")]
    NoMode(String),
    #[error("{0}")]
    Incompatible(String),
    #[error("Unprocessable request: {0}")]
    Body(String),
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error(
        "The specified version '{0}' is not a valid version id. Allowed values are between [1, 2^31-1] \
         and the string \"latest\""
    )]
    InvalidVersion(String),
    #[error(
        "Invalid compatibility level. Valid values are none, backward, forward, full, backward_transitive, \
         forward_transitive, and full_transitive"
    )]
    InvalidLevel,
    #[error("Invalid mode. The only valid value is READWRITE")]
    InvalidMode,
    #[error("{0}")]
    NotPermitted(String),
    #[error("The specified subject '{0}' is not a valid.")]
    InvalidSubject(String),
    #[error("One or more references exist to the schema {{subject={0},version={1}}}.")]
    Referenced(String, u32),
}

impl Rejection {
    /// Returns Confluent's error code. Its first three digits are the HTTP status.
    fn code(&self) -> u32 {
        match self {
            Rejection::NoSuchPath => 404,
            Rejection::Method => 405,
            Rejection::Incompatible(_) => 409,
            Rejection::Body(_) => 422,
            Rejection::NoSubject(_) => 40401,
            Rejection::NoVersion(_) => 40402,
            Rejection::NoSchemaId(_) | Rejection::NoSchema => 40403,
            Rejection::SubjectSoftDeleted(_) => 40404,
            Rejection::SubjectNotSoftDeleted(_) => 40405,
            Rejection::VersionSoftDeleted(..) => 40406,
            Rejection::VersionNotSoftDeleted(..) => 40407,
            Rejection::NoLevel(_) => 40408,
            Rejection::NoMode(_) => 40409,
            Rejection::InvalidSchema(_) => 42201,
            Rejection::InvalidVersion(_) => 42202,
            Rejection::InvalidLevel => 42203,
            Rejection::InvalidMode => 42204,
            Rejection::NotPermitted(_) => 42205,
            Rejection::Referenced(..) => 42206,
            Rejection::InvalidSubject(_) => 42208,
        }
    }
}

/// The result of a request handler: the response body and an optional change. A string is sent verbatim.
pub(super) type Outcome = Result<(Json, Option<Change>), Rejection>;

/// Returns a successful outcome without a state change.
pub(super) fn respond(body: Json) -> Outcome {
    Ok((body, None))
}

impl From<Outcome> for Response {
    fn from(outcome: Outcome) -> Response {
        match outcome {
            Ok((Json::String(body), change)) => Response { status: 200, body, change },
            Ok((body, change)) => Response { status: 200, body: body.to_string(), change },
            Err(rejection) => {
                let code = rejection.code();
                let status = if code > 999 { code / 100 } else { code } as u16;
                let body = json!({ "error_code": code, "message": rejection.to_string() });
                Response { status, body: body.to_string(), change: None }
            }
        }
    }
}
