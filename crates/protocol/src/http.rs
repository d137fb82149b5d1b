//! The error format of the HTTP API.

use serde::{Deserialize, Serialize};
use tollgate_schema::cell::CellEntry;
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
    /// The cell that owns the key, if the code is `wrong_cell`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<CellAddress>,
}

/// A cell and the way to reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CellAddress {
    pub name: String,
    /// The HTTP URLs of its nodes.
    pub urls: Vec<String>,
    /// The topic partitions that it owns, such as `0-2,7`.
    pub partitions: String,
}

impl From<&CellEntry> for CellAddress {
    fn from(CellEntry { name, urls, partitions }: &CellEntry) -> CellAddress {
        CellAddress { name: name.clone(), urls: urls.clone(), partitions: partitions.to_string() }
    }
}
