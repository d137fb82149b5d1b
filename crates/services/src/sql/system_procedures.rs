//! The interface to VoltDB's system procedures, such as `@AdHoc`. The VoltDB front end implements it, and the
//! HTTP front end calls it.

use bytes::Bytes;
use std::{net::SocketAddr, pin::Pin, sync::Arc};
use tollgate_node::{calls::request::Cancellation, security::Caller};
use tollgate_schema::value::Value;

/// Runs system procedures for callers that have no VoltDB connection.
pub trait SystemProcedures: Send + Sync {
    /// Returns whether a call with this name and first parameter is read-only. Unknown procedures count as
    /// read-only.
    fn is_read_only(&self, name: &str, first: Option<&Value>) -> bool;

    /// Runs an encoded invocation, given without its length prefix, and returns the response frame.
    /// `local` is the address that the client connected to.
    fn call<'a>(
        self: Arc<Self>,
        caller: &'a Caller,
        local: SocketAddr,
        invocation: Bytes,
        cancellation: &'a Cancellation,
    ) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send + 'a>>;
}
