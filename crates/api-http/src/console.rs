//! Serves the web console at `/console/` from static files embedded in the binary.
//!
//! The console needs no installation, loads no external resources, and gets its data from the public HTTP
//! API.

use crate::{error::ApiError, openapi::ApiDescription};
use axum::{
    Router,
    extract::{Extension, Path},
    http::{HeaderMap, HeaderName, StatusCode, Uri, header},
    response::{Html, IntoResponse, Redirect, Response},
    routing::get,
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use std::{
    io::Write as _,
    sync::{Arc, LazyLock},
};

const HOME: &str = "/console/";

/// The document served for every page. Routing happens in the browser.
const PAGE: &str = "index.html";

/// The first path segments of the console's pages. Other paths return 404.
const PAGES: &[&str] = &[
    "", "about", "account", "admin", "cluster", "find", "lists", "login", "review", "rules", "sql", "start",
    "streams", "why",
];

/// The content security policy, which allows only same-origin resources and forbids framing.
const POLICY: &str = include_str!("../console/content-security-policy").trim_ascii();

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../console/", $name)))),*]
    };
}

/// File names and contents, sorted by name.
const FILES: &[(&str, &str)] = files![
    "about.js" "account.js" "admin.js" "admin_audit.js" "casework.js" "chart.js" "cluster.js" "components.js"
    "decision_list.js" "dialog.js" "dom.js" "feed.js" "find.js" "format.js" "history.js" "http.js" "icon.svg"
    "index.html" "issues.js" "ledgers.js" "links.js" "lists.js" "live.js" "login.js" "main.js" "node.css"
    "outcomes.js" "page_controller.js" "pages.js" "permissions.js" "review.js" "review_case.js"
    "review_results.js" "review_verdict.js" "rule_hits.js" "rules.css" "rules.js" "rules_backtest.js"
    "rules_deploy.js" "rules_draft.js" "rules_editor.js" "rules_history.js" "rules_pack.js"
    "rules_performance.js" "samples.js" "session.js" "sql.js" "sql_calls.js" "start.js" "start_examples.js"
    "start_snippets.js" "streams.js" "style.css" "timeline.js" "upload.js" "why.js" "windows.js"
];

/// The gzip-compressed contents of `FILES`, about a third of the original size.
static COMPRESSED: LazyLock<Vec<Bytes>> =
    LazyLock::new(|| FILES.iter().map(|(_, text)| compressed(text)).collect());

pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/", get(root))
        .route("/console", get(|| async { Redirect::permanent(HOME) }))
        .route(HOME, get(|headers: HeaderMap| async move { serve_file(PAGE, &headers) }))
        .route("/console/{*path}", get(show))
}

/// Redirects browsers to the console, and returns the endpoint list to other clients.
async fn root(Extension(api): Extension<Arc<ApiDescription>>, headers: HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|kinds| kinds.to_str().ok()).unwrap_or_default();
    match accepted.contains("text/html") {
        true => Redirect::to(HOME).into_response(),
        false => Html(api.page()).into_response(),
    }
}

async fn show(Path(path): Path<String>, uri: Uri, headers: HeaderMap) -> Response {
    let first = path.split('/').next().unwrap_or_default();
    if FILES.iter().any(|(name, _)| *name == path) {
        serve_file(&path, &headers)
    } else if PAGES.contains(&first) {
        serve_file(PAGE, &headers)
    } else {
        ApiError::not_found(format!("path {} not found", uri.path())).into_response()
    }
}

/// Serves an embedded file. Browsers must revalidate on every load, so upgrades take effect immediately.
fn serve_file(name: &str, request_headers: &HeaderMap) -> Response {
    let index =
        FILES.iter().position(|(known, _)| *known == name).expect("the caller checked that the file exists");
    let text = FILES[index].1;
    let header_contains = |name: HeaderName, word: &str| {
        request_headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| value.contains(word))
    };
    let tag = format!("W/\"{:08x}\"", crc32c::crc32c(text.as_bytes()));
    let headers = [
        (header::CONTENT_TYPE, content_type(name)),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
        (header::ETAG, &tag),
    ];
    if header_contains(header::IF_NONE_MATCH, &tag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else if header_contains(header::ACCEPT_ENCODING, "gzip") {
        (headers, [(header::CONTENT_ENCODING, "gzip")], COMPRESSED[index].clone()).into_response()
    } else {
        (headers, text).into_response()
    }
}

fn compressed(text: &str) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let written = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish());
    written.expect("writing to a Vec cannot fail").into()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.') {
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml; charset=utf-8",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, path::Path};

    /// The compressed size budget of the initial page load. The decisions that it fetches add about as much.
    const BYTES_MAX: usize = 50_000;

    #[test]
    fn all_console_files_are_embedded() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
        let mut found: Vec<String> = entries.map(|name| name.into_string().unwrap()).collect();
        found.retain(|name| name != "content-security-policy");
        found.sort();
        assert_eq!(found, FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }

    /// Checks that `index.html` preloads every module that the first page imports. Each module that is not
    /// preloaded costs an extra round trip.
    #[test]
    fn initial_load_is_small_and_preloaded() {
        let page = FILES.iter().find(|(name, _)| *name == PAGE).unwrap().1;
        let is_first = |name: &str| name == PAGE || page.contains(&format!("\"/console/{name}\""));
        let first = || FILES.iter().zip(COMPRESSED.iter()).filter(|((name, _), _)| is_first(name));
        for ((name, text), _) in first() {
            for imported in text.split("from \"./").skip(1).filter_map(|rest| rest.split('"').next()) {
                assert!(is_first(imported), "{name} imports {imported}, which {PAGE} does not preload");
            }
        }
        assert!(is_first("live.js") && !is_first("why.js"));
        assert!(first().map(|(_, bytes)| bytes.len()).sum::<usize>() < BYTES_MAX);
    }

    #[test]
    fn files_are_gzipped_when_accepted() {
        let browser = HeaderMap::from_iter([(header::ACCEPT_ENCODING, "gzip, deflate, br".parse().unwrap())]);
        assert_eq!(serve_file(PAGE, &browser).headers()[header::CONTENT_ENCODING], "gzip");
        assert!(!serve_file(PAGE, &HeaderMap::new()).headers().contains_key(header::CONTENT_ENCODING));
    }
}
