//! Finds the route of a request.
//!
//! Middleware needs a route's properties before axum runs, so this module selects the path. Each path has its
//! own axum router, which guarantees that a request only reaches the handler that it was authorized for.

use super::{
    Declaration, Idempotency, Locality, Permission, Properties, Protocol, Requirement, RetrySafety, Routes,
    Subject,
};
use crate::{error::ApiError, policies::path_not_found, procedures::identity};
use axum::{
    Router,
    extract::Request,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::MethodRouter,
};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use std::ops::Range;
use tollgate_rules::model::is_server_path;
use utoipa::openapi::{Components, Paths};

/// The properties of policy endpoints. They change with each deployment, so they are not in the table.
const POLICY: Properties = Properties {
    protocol: Protocol::Policy,
    idempotency: Idempotency::Handled,
    ..Properties::new(Requirement::Login, Locality::Leader, RetrySafety::Retry)
};

/// The properties of a reserved path that has no route. It may be a mistyped path with an entity key.
const UNKNOWN: Properties = Properties {
    subject: Subject::Entity,
    idempotency: Idempotency::Inherent,
    ..Properties::new(Requirement::Change(Permission::Admin), Locality::Leader, RetrySafety::Retry)
};

/// The index of the segment that follows `/api/v1/{resource}`.
const FIRST_PARAMETER_SEGMENT: usize = 4;

/// The built-in routes, and their part of the OpenAPI document.
#[derive(Default)]
pub struct RouteTable {
    /// In order of precedence.
    endpoints: Vec<Endpoint>,
    pub paths: Paths,
    pub components: Components,
}

/// The routes that share a path template.
struct Endpoint {
    template: String,
    /// The length of the template up to its first parameter.
    prefix_bytes: usize,
    declarations: Vec<Declaration>,
    router: Router,
}

/// The route of a request.
pub struct MatchedRoute<'a> {
    pub properties: Properties,
    /// The query parameters that the OpenAPI document lists, if it describes the operation.
    pub(crate) query_parameters: Option<&'a [String]>,
    endpoint: Option<&'a Endpoint>,
}

impl RouteTable {
    /// Registers routes whose handlers share `state`.
    ///
    /// # Panics
    ///
    /// Panics if a route is already registered, or if a policy could declare the same path.
    pub fn add<S: Clone + Send + Sync + 'static>(&mut self, state: &S, routes: Routes<S>) {
        for route in routes {
            self.insert(&route.path, route.declaration, route.handler.with_state(state.clone()));
            self.paths.merge(route.documentation);
            self.components.schemas.extend(route.schemas);
        }
    }

    fn insert(&mut self, template: &str, declaration: Declaration, handler: MethodRouter) {
        assert!(is_server_path(template), "{template} must be reserved in SERVER_PATHS");

        let position = self
            .endpoints
            .binary_search_by_key(&precedence(template), |endpoint| precedence(&endpoint.template));
        let index = position.unwrap_or_else(|index| {
            self.endpoints.insert(index, Endpoint::new(template));
            index
        });

        let endpoint = &mut self.endpoints[index];
        endpoint.declarations.push(declaration);
        endpoint.router = std::mem::take(&mut endpoint.router).route(template, handler);
    }

    /// Adds the responses to unsupported methods, which axum requires to follow the last route.
    pub(crate) fn finish(mut self) -> RouteTable {
        for endpoint in &mut self.endpoints {
            endpoint.router = std::mem::take(&mut endpoint.router).method_not_allowed_fallback(wrong_method);
        }
        self
    }

    /// Returns the route of a request. Every path that the server does not reserve belongs to the policies.
    pub fn find(&self, method: &Method, path: &str) -> MatchedRoute<'_> {
        if !is_server_path(path) {
            return MatchedRoute { properties: POLICY, query_parameters: None, endpoint: None };
        }

        match self.endpoints.iter().find(|endpoint| endpoint.matches(path)) {
            Some(endpoint) => endpoint.route(method),
            None => MatchedRoute { properties: UNKNOWN, query_parameters: None, endpoint: None },
        }
    }
}

/// Returns a sort key that puts wildcards last. Literals precede parameters, because `{` follows all letters.
fn precedence(template: &str) -> (bool, &str) {
    (template.contains("{*"), template)
}

impl Endpoint {
    fn new(template: &str) -> Endpoint {
        Endpoint {
            template: template.to_string(),
            prefix_bytes: template.find('{').unwrap_or(template.len()),
            declarations: Vec::new(),
            router: Router::new().fallback(async |uri: Uri| path_not_found(&uri)),
        }
    }

    fn matches(&self, path: &str) -> bool {
        let (prefix, patterns) = self.template.split_at(self.prefix_bytes);
        let Some(rest) = path.strip_prefix(prefix) else { return false };

        let mut segments = rest.split('/');
        for pattern in patterns.split('/') {
            let Some(segment) = segments.next() else { return false };
            if pattern.starts_with("{*") {
                return true;
            }
            if pattern != segment && !pattern.starts_with('{') {
                return false;
            }
        }
        segments.next().is_none()
    }

    fn route(&self, method: &Method) -> MatchedRoute<'_> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let find =
            |method| self.declarations.iter().find(|declaration| declaration.method.as_ref() == method);
        let found = find(Some(method)).or_else(|| find(None));

        // An unsupported method runs no handler. Any route of the path can decide who gets the 405 response.
        let declaration = found.or(self.declarations.last()).expect("an endpoint has a route");
        MatchedRoute {
            properties: declaration.properties,
            query_parameters: found.and_then(|declaration| declaration.query_parameters.as_deref()),
            endpoint: Some(self),
        }
    }
}

impl MatchedRoute<'_> {
    /// Rejects an `Idempotency-Key` that would not make the request safe to repeat.
    pub(crate) fn check_idempotency_key(&self, request: &Request) -> Result<(), ApiError> {
        // VoltDB's API also calls procedures with GET.
        let is_read = request.method().is_safe() && self.properties.protocol != Protocol::VoltDb;
        if is_read
            || self.properties.idempotency != Idempotency::Unsupported
            || identity(request.headers())?.is_none()
        {
            return Ok(());
        }

        let reason = "this endpoint does not deduplicate requests; remove the Idempotency-Key header, and \
                      check whether a request took effect before you repeat it";
        Err(ApiError::parameter("Idempotency-Key", reason))
    }

    /// Runs the handler of a built-in route.
    pub(crate) async fn call(&self, request: Request) -> Response {
        match self.endpoint {
            Some(endpoint) => {
                TowerToHyperService::new(endpoint.router.clone()).call(request).await.into_response()
            }
            None => path_not_found(request.uri()).into_response(),
        }
    }

    /// Returns the indexes of the path segments that can contain the route's [`Subject`].
    pub(crate) fn subject_segments(&self) -> Range<usize> {
        let Some(endpoint) = self.endpoint else { return FIRST_PARAMETER_SEGMENT..usize::MAX };
        let Some((before, _)) = endpoint.template.rsplit_once('{') else { return 0..0 };
        let index = before.matches('/').count();
        index..index + 1
    }

    /// Returns the name of the procedure in `path`, if the route calls one.
    pub(crate) fn procedure_name<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.properties.subject != Subject::Procedure {
            return None;
        }
        path.split('/').nth(self.subject_segments().start)
    }
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let text = format!("{} does not support method {method}", uri.path());
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{console, routing::Route, schemas, search, streams};
    use Requirement::{Change, Login, Public, Read};
    use axum::{body::Body, http::header};

    /// Returns a table of real declarations, whose handlers are replaced because they need a server.
    fn table() -> RouteTable {
        let mut table = RouteTable::default();
        for route in
            [console::routes(), schemas::routes(), search::routes(), streams::routes()].into_iter().flatten()
        {
            let Declaration { method, properties, .. } = route.declaration;
            table.add(&(), vec![Route::undocumented(method, &route.path, async || {}, properties)]);
        }

        table.add(&(), vec![Route::undocumented(None, "/api/v1/decisions/{id}", async || {}, UNKNOWN)]);
        table.finish()
    }

    #[test]
    fn unlisted_paths_require_admin() {
        for path in ["/api/v1/health/x", "/api/v1/streams/s/new", "/config", "/api/v1/admin/new"] {
            let requirement = table().find(&Method::POST, path).properties.requirement;
            assert_eq!(requirement, Change(Permission::Admin), "{path}");
        }
    }

    #[tokio::test]
    async fn most_specific_route_authorizes_and_handles_a_request() {
        let table = table();
        for (method, path, requirement, status) in [
            (Method::GET, "/api/v1/decisions/totals", Read(Permission::Decisions), 200),
            (Method::GET, "/api/v1/decisions/totals2", Change(Permission::Admin), 200),
            (Method::HEAD, "/api/v1/streams/s", Login, 200),
            (Method::PUT, "/api/v1/streams/s", Login, 405),
            (Method::GET, "/api/v1/streams/", Login, 404),
            (Method::GET, "/console/", Public, 200),
            (Method::GET, "/console/lib/http.js", Public, 200),
            (Method::HEAD, "/subjects/s/versions", Login, 200),
            (Method::POST, "/subjects/", Change(Permission::Admin), 200),
            (Method::POST, "/subjects/s", Login, 200),
            (Method::DELETE, "/subjects/s", Change(Permission::Admin), 200),
            (Method::POST, "/subjects/s/versions/", Change(Permission::StreamWrite), 200),
            (Method::POST, "/subjects/s/%76ersions", Change(Permission::Admin), 200),
            (Method::POST, "/compatibility/subjects/s/versions/1", Login, 200),
        ] {
            let route = table.find(&method, path);
            assert_eq!(route.properties.requirement, requirement, "{method} {path}");

            let request = Request::builder().method(&method).uri(path).body(Body::empty()).unwrap();
            let response = route.call(request).await;
            assert_eq!(response.status().as_u16(), status, "{method} {path}");
            assert!(status != 405 || response.headers().contains_key(header::ALLOW));
        }
    }

    #[test]
    #[should_panic(expected = "must be reserved")]
    fn route_cannot_take_a_path_that_is_open_to_policies() {
        RouteTable::default().add(&(), vec![Route::undocumented(None, "/api/v1/new", async || {}, UNKNOWN)]);
    }
}
