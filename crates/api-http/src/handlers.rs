//! Authenticates and authorizes a request, then dispatches it to a policy endpoint or a built-in route.

use crate::{
    ApiDescription, HttpContext,
    access::{self, Action, Requirement},
    body, budget,
    error::ApiError,
    policies, query_check, revocation, schemas, spans,
};
use axum::{
    Router,
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use std::sync::Arc;
use tollgate_node::{ports::client::ClientIdentity, security::Caller};
use tollgate_rules::model::{is_newly_reserved, is_server_path};
use tollgate_sys::{clock, memory_pool::GUARANTEED_REQUEST_BYTES};

/// The dispatcher for requests that this node executes.
pub(crate) struct Handlers {
    context: Arc<HttpContext>,
    routes: TowerToHyperService<Router>,
    api: Arc<ApiDescription>,
}

impl Handlers {
    pub(crate) fn new(context: Arc<HttpContext>, routes: Router, api: ApiDescription) -> Handlers {
        Handlers { context, routes: TowerToHyperService::new(routes), api: Arc::new(api) }
    }

    /// Handles a request. Policy endpoints change with each deployment, so they bypass the static router.
    pub(crate) async fn handle(&self, request: Request, identity: &ClientIdentity) -> Response {
        let (challenge, is_registry) =
            (access::challenge(request.headers()), schemas::is_registry_path(request.uri().path()));
        let tracer = self.context.tracer.as_deref();
        let span = tracer.and_then(|tracer| spans::begin(&self.context, tracer, &request));
        let path = request.uri().path();
        let is_older_policy = is_newly_reserved(path)
            && request.method() == "POST"
            && self.context.router.registry().find_path(path).is_some();
        let result = match is_server_path(path) && !is_older_policy {
            true => Box::pin(self.route(request, identity)).await,
            false => Box::pin(self.decide(request, identity)).await,
        };
        let response = result.unwrap_or_else(|error| {
            if is_registry { schemas::error_response(&error) } else { error.into_response() }
        });
        // Unauthenticated clients must not be able to create traces.
        if let Some((tracer, span)) =
            tracer.zip(span).filter(|_| response.status() != StatusCode::UNAUTHORIZED)
        {
            spans::end(tracer, span, response.status());
        }
        with_challenge(response, challenge)
    }

    /// Charges a large body to the main memory pool, instead of the allowance for unauthenticated clients, if
    /// the client has valid credentials. A cluster node needs this early check because it buffers the body
    /// before the leader authenticates the request. The check does not grant access.
    pub(crate) async fn select_memory_allowance(
        &self,
        request: Request,
        identity: &ClientIdentity,
    ) -> Request {
        let (head, body) = request.into_parts();
        if self.context.security.is_auth_disabled() {
            budget::set_authenticated();
        } else if body::length_max(&body) > GUARANTEED_REQUEST_BYTES / 2 {
            let _ = self.caller(Requirement::OptionalLogin, &head.headers, identity).await;
        }
        Request::from_parts(head, body)
    }

    async fn caller(
        &self,
        requirement: Requirement,
        headers: &HeaderMap,
        identity: &ClientIdentity,
    ) -> Result<Caller, ApiError> {
        let caller = self.authenticate(requirement, headers, identity).await?;
        if caller.is_admitted() {
            budget::set_authenticated();
        }
        Ok(caller)
    }

    async fn authenticate(
        &self,
        requirement: Requirement,
        headers: &HeaderMap,
        identity: &ClientIdentity,
    ) -> Result<Caller, ApiError> {
        let (security, origin) = (&self.context.security, access::origin(&self.context, headers, identity));
        if requirement == Requirement::Public || security.is_auth_disabled() {
            return Ok(security.anonymous(origin));
        }
        match Box::pin(access::identify(&self.context, headers, identity)).await {
            Ok(Some(caller)) => Ok(caller),
            // An expired session cookie must not prevent the browser from logging in again.
            Ok(None) | Err(_)
                if requirement == Requirement::OptionalLogin
                    && !headers.contains_key(header::AUTHORIZATION) =>
            {
                Ok(security.anonymous(origin))
            }
            Ok(None) => Err(access::login_required(security, origin)),
            Err(error) => Err(error),
        }
    }

    async fn decide(&self, request: Request, identity: &ClientIdentity) -> Result<Response, ApiError> {
        let mut caller = self.caller(Requirement::Login, request.headers(), identity).await?;
        let (started, (head, body)) = (clock::now(), request.into_parts());
        let policy = policies::policy_for(&self.context, &head)?;
        let body = body::read(body).await?;
        query_check::check(&self.api, &head.method, &head.uri)?;
        caller.refresh();
        Ok(policies::decide(&self.context, &caller, policy, &head, &body, started).await?.into_response())
    }

    async fn route(&self, mut request: Request, identity: &ClientIdentity) -> Result<Response, ApiError> {
        let requirement = access::requirement(request.method(), request.uri().path());
        let caller = self.caller(requirement, request.headers(), identity).await?;
        let action = Action { context: &self.context, method: request.method(), path: request.uri().path() };
        if let Requirement::Read(permission) | Requirement::Change(permission) = requirement {
            caller.require(permission, &action)?;
        }
        if let Err(error) = query_check::check(&self.api, request.method(), request.uri()) {
            // A client that is still sending its body would otherwise see a broken connection.
            let _ = body::read_raw(request.into_body()).await;
            return Err(error);
        }
        let record =
            matches!(requirement, Requirement::Change(_)).then(|| caller.begin_change(action.to_string()));
        request.extensions_mut().insert(caller.clone());
        if let Some(record) = &record {
            request.extensions_mut().insert(record.clone());
        }
        request.extensions_mut().insert(self.api.clone());
        let is_read =
            request.method().is_safe() && matches!(requirement, Requirement::Login | Requirement::Read(_));
        let response = self.routes.call(revocation::guard_request(request, &caller)).await.into_response();
        if let Some(record) = record {
            record.finish(response.status().is_success()).await;
        }
        if is_read {
            caller.check_revoked()?;
        }
        Ok(revocation::guard_response(response, &caller))
    }
}

fn with_challenge(mut response: Response, challenge: Option<HeaderValue>) -> Response {
    if let Some(challenge) = challenge.filter(|_| response.status() == StatusCode::UNAUTHORIZED) {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}
