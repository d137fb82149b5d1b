//! Tracing spans for HTTP requests that call a procedure or a policy.
//!
//! Spans contain only names that the server defines, because any other part of a request could be a card
//! number.

use crate::{
    HttpContext, policies,
    routing::{MatchedRoute, Protocol},
};
use axum::{extract::Request, http::StatusCode};
use tollgate_node::traces::{Attribute, Span, SpanKind, Tracer};

/// Starts a span if the request is a call and is sampled.
pub(crate) fn begin(
    context: &HttpContext,
    tracer: &Tracer,
    route: &MatchedRoute<'_>,
    request: &Request,
) -> Option<Span> {
    let traceparent = request.headers().get("traceparent").map(|value| value.as_bytes());
    let mut span = tracer.begin(SpanKind::Server, traceparent)?;
    let path = request.uri().path();
    let registry = context.router.registry();
    let procedure = match route.properties.protocol {
        Protocol::Policy => Some(policies::policy_at(context, request.uri()).ok()?.0),
        Protocol::VoltDb => None,
        _ => Some(registry.find(route.procedure_name(path)?)?),
    };

    let method = ["POST", "GET"].into_iter().find(|method| request.method() == *method)?;
    for header in request.headers().get_all("tracestate") {
        span.add_trace_state(header.as_bytes());
    }

    span.name = format!("{method} {path}");
    let text = |text: &str| Attribute::Text(text.to_string());
    span.attributes = vec![("http.request.method", text(method)), ("http.route", text(path))];

    if let Some(procedure) = procedure {
        span.attributes.push(("db.stored_procedure.name", text(&registry.get(procedure).procedure.name)));
    }
    Some(span)
}

/// Ends a span. Only 5xx statuses mark it as failed.
pub(crate) fn end(tracer: &Tracer, mut span: Span, status: StatusCode) {
    span.attributes.push(("http.response.status_code", Attribute::Number(status.as_u16().into())));
    span.error = status.is_server_error().then(|| status.as_str().to_string());
    tracer.end(span);
}
