//! The error format of the HTTP API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of an error response.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ErrorResponse {
    pub error: ErrorDetails,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct ErrorDetails {
    /// A stable identifier, such as `invalid_parameter`.
    pub code: String,
    pub message: String,
    /// The name of the invalid parameter, field or header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameter: Option<String>,
    /// The position of the error in the SQL text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<u32>,
    /// The SQLSTATE of an error in a PL/pgSQL procedure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqlstate: Option<String>,
}
