//! Who answers a request at this node, if its sender may ask: a policy, or else the route of the server's
//! own.

use crate::{
    HttpContext,
    access::{self, Action, Requirement},
    body, budget,
    error::ApiError,
    policies, revocation, schemas, spans,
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
use tollgate_rules::model::is_server_path;
use tollgate_sys::{clock, memory_pool::GUARANTEED_REQUEST_BYTES};

pub(crate) struct Handlers {
    context: Arc<HttpContext>,
    routes: TowerToHyperService<Router>,
}

impl Handlers {
    pub(crate) fn new(context: Arc<HttpContext>, routes: Router) -> Handlers {
        Handlers { context, routes: TowerToHyperService::new(routes) }
    }

    /// The paths of policies come and go with deployments, so they are none of the routes.
    pub(crate) async fn answer(&self, request: Request, voucher: &ClientIdentity) -> Response {
        let (challenge, is_registry) =
            (access::challenge(request.headers()), schemas::is_at(request.uri().path()));
        let tracer = self.context.tracer.as_deref();
        let span = tracer.and_then(|tracer| spans::begin(&self.context, tracer, &request));
        let answer = match is_server_path(request.uri().path()) {
            true => Box::pin(self.route(request, voucher)).await,
            false => Box::pin(self.decide(request, voucher)).await,
        };
        let response =
            answer.unwrap_or_else(
                |error| if is_registry { schemas::refusal(&error) } else { error.into_response() },
            );
        // Strangers do not choose what is traced.
        if let Some((tracer, span)) =
            tracer.zip(span).filter(|_| response.status() != StatusCode::UNAUTHORIZED)
        {
            spans::end(tracer, span, response.status());
        }
        with_challenge(response, challenge)
    }

    /// Charges a large body to the main pool if its sender has valid credentials. A cluster node buffers the
    /// body before the leader authenticates the request, which still decides whether it is served.
    pub(crate) async fn select_memory_allowance(
        &self,
        request: Request,
        voucher: &ClientIdentity,
    ) -> Request {
        let (head, body) = request.into_parts();
        if self.context.security.is_open() {
            budget::set_authenticated();
        } else if body::length_max(&body) > GUARANTEED_REQUEST_BYTES / 2 {
            let _ = self.caller(Requirement::Nobody, &head.headers, voucher).await;
        }
        Request::from_parts(head, body)
    }

    async fn caller(
        &self,
        need: Requirement,
        headers: &HeaderMap,
        voucher: &ClientIdentity,
    ) -> Result<Caller, ApiError> {
        let caller = self.authenticate(need, headers, voucher).await?;
        if caller.is_admitted() {
            budget::set_authenticated();
        }
        Ok(caller)
    }

    async fn authenticate(
        &self,
        need: Requirement,
        headers: &HeaderMap,
        voucher: &ClientIdentity,
    ) -> Result<Caller, ApiError> {
        let (security, origin) = (&self.context.security, access::origin(&self.context, headers, voucher));
        if need == Requirement::Nothing || security.is_open() {
            return Ok(security.anonymous(origin));
        }
        match Box::pin(access::identify(&self.context, headers, voucher)).await {
            Ok(Some(caller)) => Ok(caller),
            // A cookie that has ended must not keep its browser from the login.
            Ok(None) | Err(_)
                if need == Requirement::Nobody && !headers.contains_key(header::AUTHORIZATION) =>
            {
                Ok(security.anonymous(origin))
            }
            Ok(None) => Err(access::login_required(security, origin)),
            Err(error) => Err(error),
        }
    }

    async fn decide(&self, request: Request, voucher: &ClientIdentity) -> Result<Response, ApiError> {
        let mut caller = self.caller(Requirement::Login, request.headers(), voucher).await?;
        let (began, (head, body)) = (clock::now(), request.into_parts());
        let policy = policies::policy_for(&self.context, &head)?;
        let body = body::read(body).await?;
        caller.refresh();
        Ok(policies::decide(&self.context, &caller, policy, &head, &body, began).await?.into_response())
    }

    async fn route(&self, mut request: Request, voucher: &ClientIdentity) -> Result<Response, ApiError> {
        let need = access::need(request.method(), request.uri().path());
        let caller = self.caller(need, request.headers(), voucher).await?;
        let action = Action { context: &self.context, method: request.method(), path: request.uri().path() };
        if let Requirement::Read(permission) | Requirement::Change(permission) = need {
            caller.require(permission, &action)?;
        }
        let record = matches!(need, Requirement::Change(_)).then(|| caller.begin_change(action.to_string()));
        request.extensions_mut().insert(caller.clone());
        let is_read = request.method().is_safe() && matches!(need, Requirement::Login | Requirement::Read(_));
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
