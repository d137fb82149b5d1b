//! Route declarations. Each route states how its requests are authorized, forwarded and retried, so that
//! middleware never has to interpret a path.

mod table;

use crate::{HttpContext, error::ApiError, schemas};
use axum::{
    handler::Handler,
    http::Method,
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, on},
};
use std::sync::Arc;
pub use table::{MatchedRoute, RouteTable};
use tollgate_config::limits::HTTP_BODY_BYTES_MAX;
pub use tollgate_registry::privileges::Permission;
use utoipa::openapi::{
    PathItem, Paths, RefOr, Schema,
    path::{Operation, ParameterIn},
};
use utoipa_axum::router::UtoipaMethodRouter;
#[doc(hidden)]
pub use utoipa_axum::routes as describe;

/// Declares the route of a handler that has a `#[utoipa::path]` attribute.
///
/// The handler is followed by its [`Requirement`], [`Locality`] and [`RetrySafety`], and then by any other
/// [`Properties`]: `route!(show, Read(Monitor), AnyNode, Retry, is_for_operators = true)`. Routes that share
/// their properties can name a constant instead.
#[macro_export]
macro_rules! route {
    ($handler:ident, $properties:ident) => {
        $crate::routing::Route::documented($crate::routing::describe!($handler), $properties)
    };
    (
        $handler:ident, $requirement:ident $(($permission:ident))?, $locality:ident, $retry_safety:ident
        $(, $property:ident = $value:expr)*
    ) => {{
        let properties = $crate::routing::Properties {
            $($property: $value,)*
            ..$crate::routing::Properties::new(
                $crate::routing::Requirement::$requirement $(($crate::routing::Permission::$permission))?,
                $crate::routing::Locality::$locality,
                $crate::routing::RetrySafety::$retry_safety,
            )
        };
        $crate::route!($handler, properties)
    }};
}

/// The authentication and authorization that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// No authentication is attempted.
    Public,
    /// A client without credentials proceeds anonymously.
    OptionalLogin,
    /// Any authenticated user. The handler may check further permissions.
    Login,
    Read(Permission),
    /// Requires the permission, and is recorded in the audit log.
    Change(Permission),
}

/// The node that executes a request in a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Locality {
    /// The node that receives the request, even if it is a follower.
    AnyNode,
    Leader,
    /// The leader, unless the request sets `Max-Age-Ms` and the local replica is fresh enough.
    LeaderOrReplica,
}

/// Whether a follower may resubmit a request after losing the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RetrySafety {
    /// The request has no effects, or records each of them in a receipt.
    Retry,
    /// Some effects have no receipts, such as membership changes and the writes of background jobs.
    NoRetry,
}

/// The treatment of the `Idempotency-Key` header, with which a client declares that it may repeat a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Idempotency {
    /// A request that has the header and can change state is rejected. This is the default.
    Unsupported,
    /// The header is not needed, because repeating a request has no further effect.
    Inherent,
    /// The handler deduplicates the request by its key, or rejects it if a repetition would have an effect.
    Handled,
}

/// The API that a route belongs to, which determines its content types and error format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Native,
    /// An endpoint that a policy declares.
    Policy,
    Mcp,
    SchemaRegistry,
    VoltDb,
}

impl Protocol {
    pub(crate) fn error_response(self, error: ApiError) -> Response {
        match self {
            Protocol::SchemaRegistry => schemas::error_response(&error),
            _ => error.into_response(),
        }
    }
}

/// The meaning of the last parameter in a route's path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The name of the procedure to call.
    Procedure,
    /// A decision ID or an event ID, which the audit log masks if it can be personal.
    Decision,
    /// An entity key, which the audit log masks.
    Entity,
    Other,
}

/// The properties of a route that middleware acts on.
#[derive(Clone, Copy)]
pub struct Properties {
    pub requirement: Requirement,
    pub locality: Locality,
    pub retry_safety: RetrySafety,
    pub idempotency: Idempotency,
    pub protocol: Protocol,
    pub subject: Subject,
    /// Whether the handler can read stored events or values derived from them. If the caller may see personal
    /// data, the request is then audited as a read of it. The default follows from the route's permission.
    pub reads_rows: bool,
    /// Whether the route runs ad hoc SQL, which is canceled if the client disconnects from a follower.
    pub runs_sql: bool,
    /// See [`Ticket::is_bounded`](tollgate_node::peers::ticket::Ticket::is_bounded).
    pub is_bounded: bool,
    /// Whether a leadership transfer proceeds without waiting for the request.
    pub is_long_running: bool,
    /// Whether the route is also served on the connection slots that are reserved for operators.
    pub is_for_operators: bool,
    /// Whether other sites may link to the route. Browsers attach credentials to links, so the route must do
    /// no work on the user's behalf.
    pub is_link_target: bool,
    /// The maximum size of the request body.
    pub body_bytes_max: usize,
}

impl Properties {
    pub const fn new(requirement: Requirement, locality: Locality, retry_safety: RetrySafety) -> Properties {
        use Permission::{Backup, Decisions, Review, Rules};

        let reads_rows = matches!(
            requirement,
            Requirement::Read(Decisions | Review | Rules | Backup)
                | Requirement::Change(Decisions | Review | Rules | Backup)
        );

        Properties {
            reads_rows,
            requirement,
            locality,
            retry_safety,
            idempotency: Idempotency::Unsupported,
            protocol: Protocol::Native,
            subject: Subject::Other,
            runs_sql: false,
            is_bounded: false,
            is_long_running: false,
            is_for_operators: false,
            is_link_target: false,
            body_bytes_max: HTTP_BODY_BYTES_MAX,
        }
    }
}

/// The routes of a module, whose handlers take the state `S`.
pub type Routes<S = Arc<HttpContext>> = Vec<Route<S>>;

/// A handler with its path, method and properties.
pub struct Route<S> {
    path: String,
    declaration: Declaration,
    handler: MethodRouter<S>,
    documentation: Paths,
    schemas: Vec<(String, RefOr<Schema>)>,
}

struct Declaration {
    /// `None` matches the methods that no other route of the path has.
    method: Option<Method>,
    properties: Properties,
    /// `None` if the route is not in the OpenAPI document.
    query_parameters: Option<Vec<String>>,
}

impl<S: Clone + Send + Sync + 'static> Route<S> {
    /// Implements [`route!`](crate::route).
    pub fn documented(
        (schemas, documentation, handler): UtoipaMethodRouter<S>,
        properties: Properties,
    ) -> Route<S> {
        let (path, item) = documentation.paths.iter().next().expect("a handler has a path");
        let mut operations = operations(item).into_iter();
        let (method, operation) = operations.next().expect("a handler has a method");
        assert!(operations.next().is_none(), "{path} needs a separate handler for each method");

        let query_parameters = Some(query_parameters(operation));
        let declaration = Declaration { method: Some(method), properties, query_parameters };
        Route { path: path.clone(), declaration, handler, documentation, schemas }
    }

    /// Declares a route that the OpenAPI document omits. Without a method, it handles all remaining methods.
    pub fn undocumented<T: 'static>(
        method: Option<Method>,
        path: &str,
        handler: impl Handler<T, S>,
        properties: Properties,
    ) -> Route<S> {
        let handler = match method.clone() {
            Some(method) => on(method.try_into().expect("the method is a standard one"), handler),
            None => any(handler),
        };
        let declaration = Declaration { method, properties, query_parameters: None };

        Route {
            path: path.to_string(),
            declaration,
            handler,
            documentation: Paths::new(),
            schemas: Vec::new(),
        }
    }
}

/// Returns the operations of a path in an OpenAPI document.
pub fn operations(item: &PathItem) -> Vec<(Method, &Operation)> {
    let methods = [
        (Method::GET, &item.get),
        (Method::POST, &item.post),
        (Method::PUT, &item.put),
        (Method::PATCH, &item.patch),
        (Method::DELETE, &item.delete),
    ];

    methods.into_iter().filter_map(|(method, operation)| Some((method, operation.as_ref()?))).collect()
}

fn query_parameters(operation: &Operation) -> Vec<String> {
    let names = operation.parameters.iter().flatten().filter_map(|parameter| match parameter {
        RefOr::T(parameter) if parameter.parameter_in == ParameterIn::Query => Some(parameter.name.clone()),
        _ => None,
    });
    names.collect()
}
