//! Rejects unknown and repeated query parameters before a handler runs, so that a request such as
//! `?dry_run=true` never takes effect with its option ignored.
//!
//! An endpoint accepts the parameters that its OpenAPI operation declares.

use crate::{error::ApiError, schemas, volt_json};
use axum::http::{Method, Uri};
use tollgate_node::security::oidc::CALLBACK;
use tollgate_rules::model::is_server_path;
use utoipa::openapi::{
    OpenApi, RefOr,
    path::{Operation, ParameterIn},
};

/// The description of the built-in endpoints.
pub struct ApiDescription(pub OpenApi);

impl ApiDescription {
    /// Returns each operation with its method and path template.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (&'static str, &str, &Operation)> {
        self.0.paths.paths.iter().flat_map(|(path, item)| {
            [
                ("GET", &item.get),
                ("POST", &item.post),
                ("PUT", &item.put),
                ("PATCH", &item.patch),
                ("DELETE", &item.delete),
            ]
            .into_iter()
            .filter_map(|(method, operation)| Some((method, path.as_str(), operation.as_ref()?)))
        })
    }

    /// Renders the endpoint list as an HTML page.
    pub(crate) fn page(&self) -> String {
        let rows = self.operations().map(|(method, path, operation)| {
            let path_html = match method {
                "GET" if !path.contains('{') => format!("<a href=\"{path}\">{path}</a>"),
                _ => path.to_string(),
            };
            let summary = operation.summary.as_deref().unwrap_or_default();
            format!("<tr><td>{method}</td><td>{path_html}</td><td>{summary}</td></tr>\n")
        });
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>Tollgate</title>\n\
             <h1>Tollgate {}</h1>\n<p><a href=\"/console/\">Web console</a></p>\n<table>\n{}</table>\n</html>\n",
            env!("CARGO_PKG_VERSION"),
            rows.collect::<String>()
        )
    }
}

/// Checks the query string of a request.
pub(crate) fn check(api: &ApiDescription, method: &Method, uri: &Uri) -> Result<(), ApiError> {
    let (path, Some(query)) = (uri.path(), uri.query()) else { return Ok(()) };
    let Some(valid) = valid_names(api, method, path) else { return Ok(()) };
    let mut is_seen = vec![false; valid.len()];
    for (name, _) in form_urlencoded::parse(query.as_bytes()) {
        let problem = match valid.iter().position(|valid| *valid == name) {
            Some(index) if !std::mem::replace(&mut is_seen[index], true) => continue,
            Some(_) if schemas::is_registry_path(path) && schemas::LIST_PARAMETERS.contains(&&*name) => {
                continue;
            }
            Some(_) => "duplicate",
            // jQuery, which VoltDB's JavaScript examples use, adds `_` to bypass caches.
            None if name == "_" && volt_json::is_api_path(path) => continue,
            None => "unknown",
        };
        let remedy = match valid.is_empty() {
            true => "this endpoint takes no query parameters".to_string(),
            false => format!("specify each of these at most once: {}", valid.join(", ")),
        };
        let name = format!("{name:.64}");
        let error = ApiError::malformed(format!("{problem} query parameter '{name}'; {remedy}"));
        return Err(ApiError { parameter: Some(name), ..error });
    }
    Ok(())
}

/// Returns the query parameters of an endpoint. Returns `None` if there is nothing to check, because the
/// router will reject the request or serve a console page, whose scripts interpret the query string.
fn valid_names<'a>(api: &'a ApiDescription, method: &Method, path: &str) -> Option<Vec<&'a str>> {
    if !is_server_path(path) {
        return Some(vec![crate::policies::DRY_RUN]);
    }
    if schemas::is_registry_path(path) {
        return Some([schemas::PARAMETERS, schemas::LIST_PARAMETERS].concat());
    }
    // OAuth requires clients to ignore unrecognized response parameters (RFC 6749, section 4.1.2).
    if path == CALLBACK {
        return None;
    }
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let candidates =
        api.operations().filter(|(known, template, _)| *known == method && matches(template, path));
    // As in the router, a literal segment takes precedence over a placeholder.
    let (_, _, operation) = candidates.min_by_key(|(_, template, _)| template.matches('{').count())?;
    let names = operation.parameters.iter().flatten().filter_map(|parameter| match parameter {
        RefOr::T(parameter) if parameter.parameter_in == ParameterIn::Query => Some(parameter.name.as_str()),
        _ => None,
    });
    Some(names.collect())
}

fn matches(template: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    template
        .split('/')
        .all(|part| segments.next().is_some_and(|segment| part == segment || part.starts_with('{')))
        && segments.next().is_none()
}
