//! Authenticates and authorizes a request, then dispatches it to a policy endpoint or a built-in route.

use crate::{
    HttpContext,
    access::{self, Action},
    body, budget,
    error::Result,
    policies, policy_batches, query_check, revocation,
    routing::{MatchedRoute, Protocol, Requirement, RouteTable},
    spans,
};
use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use std::sync::Arc;
use tollgate_node::{
    calls::request::{RequestContext, scope},
    ports::client::ClientIdentity,
    security::Caller,
};
use tollgate_sys::{clock, memory_pool::GUARANTEED_REQUEST_BYTES};

/// The dispatcher for requests that this node executes.
pub(crate) struct Handlers {
    pub(crate) context: Arc<HttpContext>,
    pub(crate) routes: Arc<RouteTable>,
}

impl Handlers {
    pub(crate) async fn handle(
        &self,
        route: &MatchedRoute<'_>,
        request: Request,
        identity: &ClientIdentity,
    ) -> Response {
        let challenge = access::challenge(request.headers());
        let tracer = self.context.tracer.as_deref();
        let span = tracer.and_then(|tracer| spans::begin(&self.context, tracer, route, &request));

        let result = match route.properties.protocol {
            Protocol::Policy => Box::pin(self.decide(route, request, identity)).await,
            _ => Box::pin(self.call(route, request, identity)).await,
        };
        let response = result.unwrap_or_else(|error| route.properties.protocol.error_response(error));

        // Unauthenticated clients must not be able to create traces.
        if let Some(tracer) = tracer
            && let Some(span) = span
            && response.status() != StatusCode::UNAUTHORIZED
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
    ) -> Result<Caller> {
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
    ) -> Result<Caller> {
        let security = &self.context.security;
        let origin = access::origin(&self.context, headers, identity);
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

    async fn decide(
        &self,
        route: &MatchedRoute<'_>,
        request: Request,
        identity: &ClientIdentity,
    ) -> Result<Response> {
        let mut caller = self.caller(route.properties.requirement, request.headers(), identity).await?;
        let started = clock::now();
        let (head, body) = request.into_parts();
        let policy = policies::policy_for(&self.context, &head)?;
        let body = body::read(body).await?;

        query_check::check(route, &head.uri)?;
        caller.refresh();
        if policy_batches::is_batch(&head.headers) {
            return Box::pin(policy_batches::decide(&self.context, &caller, policy, &head, &body, started))
                .await;
        }

        Ok(policies::decide(&self.context, &caller, policy, &head, &body, started).await?.into_response())
    }

    async fn call(
        &self,
        route: &MatchedRoute<'_>,
        mut request: Request,
        identity: &ClientIdentity,
    ) -> Result<Response> {
        let requirement = route.properties.requirement;
        let caller = self.caller(requirement, request.headers(), identity).await?;
        let action =
            Action { context: &self.context, route, method: request.method(), path: request.uri().path() };
        if let Requirement::Read(permission) | Requirement::Change(permission) = requirement {
            caller.require(permission, &action)?;
        }

        let checked =
            query_check::check(route, request.uri()).and_then(|()| route.check_idempotency_key(&request));
        if let Err(error) = checked {
            // A client that is still sending its body would otherwise see a broken connection.
            let _ = body::read_raw(request.into_body()).await;
            return Err(error);
        }

        if route.properties.reads_rows {
            action.audit_read(&caller);
        }

        let record =
            matches!(requirement, Requirement::Change(_)).then(|| caller.begin_change(action.to_string()));
        request.extensions_mut().insert(caller.clone());
        if let Some(record) = &record {
            request.extensions_mut().insert(record.clone());
        }

        request.extensions_mut().insert(self.routes.clone());
        let is_read =
            request.method().is_safe() && matches!(requirement, Requirement::Login | Requirement::Read(_));

        let request_context = RequestContext::without_deadline(&self.context.sql.resources, &caller);
        let handler = route.call(revocation::guard_request(request, &caller));
        let response = scope(Some(request_context), handler).await;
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
    if let Some(challenge) = challenge
        && response.status() == StatusCode::UNAUTHORIZED
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}
