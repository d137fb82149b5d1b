//! `/console/…`: pages for people, in plain files that are part of the binary. So nothing is installed beside
//! it, and a browser loads nothing from elsewhere. What they show they ask the HTTP port for, like anybody.
//!
//! Runs on: net threads. It never knows: what is on a page.

use crate::{error::ApiError, openapi};
use axum::{
    Router,
    extract::Path,
    http::{HeaderMap, HeaderName, StatusCode, Uri, header},
    response::{Html, IntoResponse, Redirect, Response},
    routing::get,
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use std::{io::Write as _, sync::LazyLock};

const HOME: &str = "/console/";

/// Answers every address that is a page; the page itself looks which one it is.
const PAGE: &str = "index.html";

/// Addresses of pages begin with one of these; another one is a mistake, and is told so.
const PAGES: &[&str] = &[
    "", "about", "account", "admin", "cluster", "find", "lists", "login", "review", "rules", "sql", "start",
    "streams", "why",
];

/// What a page may do: run and load what this port serves, and nothing else. No other page may frame it.
const POLICY: &str = include_str!("../console/content-security-policy").trim_ascii();

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../console/", $name)))),*]
    };
}

/// Names and texts, in the order of their names.
const FILES: &[(&str, &str)] = files![
    "about.js" "account.js" "admin.js" "admin_audit.js" "casework.js" "chart.js" "cluster.js"
    "decision_list.js" "dom.js" "feed.js" "find.js" "format.js" "history.js" "http.js" "icon.svg" "index.html"
    "ledgers.js" "links.js" "lists.js" "live.js" "login.js" "main.js" "node.css" "outcomes.js" "pages.js"
    "parts.js" "permissions.js" "readings.js" "review.js" "review_case.js" "review_results.js"
    "review_verdict.js" "rule_hits.js" "rules.css" "rules.js" "rules_change.js" "rules_draft.js"
    "rules_editor.js" "rules_figures.js" "rules_history.js" "rules_pack.js" "rules_trial.js" "session.js"
    "sql.js" "sql_calls.js" "start.js" "start_programs.js" "start_trials.js" "streams.js" "style.css"
    "time_line.js" "troubles.js" "upload.js" "why.js" "windows.js" "work_dialog.js" "work_page.js"
];

/// The texts of all files as browsers prefer them: a third as long.
static COMPRESSED: LazyLock<Vec<Bytes>> =
    LazyLock::new(|| FILES.iter().map(|(_, text)| compressed(text)).collect());

pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/", get(root))
        .route("/console", get(|| async { Redirect::permanent(HOME) }))
        .route(HOME, get(|headers: HeaderMap| async move { answer(PAGE, &headers) }))
        .route("/console/{*path}", get(show))
}

/// Browsers are led to the console; programs get the list of what there is.
async fn root(headers: HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|kinds| kinds.to_str().ok()).unwrap_or_default();
    match accepted.contains("text/html") {
        true => Redirect::to(HOME).into_response(),
        false => Html(openapi::page()).into_response(),
    }
}

async fn show(Path(path): Path<String>, uri: Uri, headers: HeaderMap) -> Response {
    let first = path.split('/').next().unwrap_or_default();
    if FILES.iter().any(|(name, _)| *name == path) {
        answer(&path, &headers)
    } else if PAGES.contains(&first) {
        answer(PAGE, &headers)
    } else {
        ApiError::not_found(format!("there is nothing at {}", uri.path())).into_response()
    }
}

/// One of the files. Browsers ask each time whether they have the newest one: an upgrade is seen at once.
fn answer(name: &str, asked: &HeaderMap) -> Response {
    let place = FILES.iter().position(|(known, _)| *known == name).expect("it was found by its name");
    let text = FILES[place].1;
    let says = |name: HeaderName, word: &str| {
        asked.get(name).and_then(|value| value.to_str().ok()).is_some_and(|value| value.contains(word))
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
    if says(header::IF_NONE_MATCH, &tag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else if says(header::ACCEPT_ENCODING, "gzip") {
        (headers, [(header::CONTENT_ENCODING, "gzip")], COMPRESSED[place].clone()).into_response()
    } else {
        (headers, text).into_response()
    }
}

fn compressed(text: &str) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let written = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish());
    written.expect("memory takes what is written").into()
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

    /// All files of a first load. The decisions that it shows have as much again.
    const BYTES_MAX: usize = 50_000;

    #[test]
    fn every_file_of_the_console_is_served() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
        let mut found: Vec<String> = entries.map(|name| name.into_string().unwrap()).collect();
        found.retain(|name| name != "content-security-policy");
        found.sort();
        assert_eq!(found, FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }

    /// What the first page imports and the document does not name would cost one more round trip.
    #[test]
    fn the_first_load_is_small_and_asked_for_at_once() {
        let page = FILES.iter().find(|(name, _)| *name == PAGE).unwrap().1;
        let is_first = |name: &str| name == PAGE || page.contains(&format!("\"/console/{name}\""));
        let first = || FILES.iter().zip(COMPRESSED.iter()).filter(|((name, _), _)| is_first(name));
        for ((name, text), _) in first() {
            for imported in text.split("from \"./").skip(1).filter_map(|rest| rest.split('"').next()) {
                assert!(is_first(imported), "{name} imports {imported}, which {PAGE} does not name");
            }
        }
        assert!(is_first("live.js") && !is_first("why.js"));
        assert!(first().map(|(_, bytes)| bytes.len()).sum::<usize>() < BYTES_MAX);
    }

    #[test]
    fn a_browser_gets_it_compressed() {
        let browser = HeaderMap::from_iter([(header::ACCEPT_ENCODING, "gzip, deflate, br".parse().unwrap())]);
        assert_eq!(answer(PAGE, &browser).headers()[header::CONTENT_ENCODING], "gzip");
        assert!(!answer(PAGE, &HeaderMap::new()).headers().contains_key(header::CONTENT_ENCODING));
    }
}
