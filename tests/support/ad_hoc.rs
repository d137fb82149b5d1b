//! Ad hoc SQL on a connection to the Volt port.

use super::line;
use tollgate_client::{CallResponse, Connection};
use tollgate_schema::value::Value;

/// Runs SQL and returns the response regardless of its status.
#[track_caller]
pub(crate) fn response(connection: &mut Connection, text: &str) -> CallResponse {
    connection.call("@AdHoc", &[text.into()]).expect("the server responds")
}

/// Runs SQL once, asserts success and returns the rows of the first result.
#[track_caller]
pub(crate) fn rows(connection: &mut Connection, text: &str) -> Vec<Vec<Value>> {
    let response = response(connection, text);
    assert!(response.is_success(), "{text}: {}", response.status_text);
    response.into_first_table().rows
}

/// Runs SQL, asserts success and returns the first value of the first row. Retries like [`line::succeed`].
pub(crate) fn value(connection: &mut Connection, text: &str) -> Option<Value> {
    line::succeed(connection, "@AdHoc", &[text.into()])
}
