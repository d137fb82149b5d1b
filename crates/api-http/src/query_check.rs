//! Rejects unknown and repeated query parameters before a handler runs, so that a request such as
//! `?dry_run=true` never takes effect with its option ignored.
//!
//! An endpoint accepts the parameters that its OpenAPI operation declares.

use crate::{
    error::{ApiError, Result},
    policies,
    routing::{MatchedRoute, Protocol},
    schemas,
};
use axum::http::Uri;

/// Checks the query string of a request.
pub(crate) fn check(route: &MatchedRoute<'_>, uri: &Uri) -> Result<()> {
    let Some(query) = uri.query() else { return Ok(()) };
    let Some(valid) = valid_names(route) else { return Ok(()) };
    let protocol = route.properties.protocol;

    let mut is_seen = vec![false; valid.len()];
    for (name, _) in form_urlencoded::parse(query.as_bytes()) {
        let problem = match valid.iter().position(|valid| *valid == name) {
            Some(index) if !is_seen[index] => {
                is_seen[index] = true;
                continue;
            }
            Some(_) if protocol == Protocol::SchemaRegistry && schemas::LIST_PARAMETERS.contains(&&*name) => {
                continue;
            }
            Some(_) => "duplicate",
            // jQuery, which VoltDB's JavaScript examples use, adds `_` to bypass caches.
            None if name == "_" && protocol == Protocol::VoltDb => continue,
            None => "unknown",
        };

        let remedy = if valid.is_empty() {
            "this endpoint takes no query parameters".to_string()
        } else {
            format!("specify each of these at most once: {}", valid.join(", "))
        };

        let name = format!("{name:.64}");
        let error = ApiError::malformed(format!("{problem} query parameter '{name}'; {remedy}"));
        return Err(ApiError { parameter: Some(name), ..error });
    }
    Ok(())
}

/// Returns the query parameters of a route, or `None` if it accepts any.
fn valid_names<'a>(route: &MatchedRoute<'a>) -> Option<Vec<&'a str>> {
    match route.properties.protocol {
        Protocol::Policy => Some(vec![policies::DRY_RUN]),
        Protocol::SchemaRegistry => Some([schemas::PARAMETERS, schemas::LIST_PARAMETERS].concat()),
        _ => Some(route.query_parameters?.iter().map(String::as_str).collect()),
    }
}
