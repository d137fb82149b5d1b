//! Serves the web console at `/console/` from static files embedded in the binary.
//!
//! The console needs no installation, loads no external resources, and gets its data from the public HTTP
//! API.

use crate::{
    error::ApiError,
    routing::{Locality, Properties, Requirement, RetrySafety, Route, Routes},
};
use axum::{
    extract::Path,
    http::{HeaderMap, HeaderName, Method, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use std::{
    io::Write as _,
    path::PathBuf,
    sync::{LazyLock, OnceLock},
};

pub const HOME: &str = "/console/";

/// The document served for every page. Routing happens in the browser.
const PAGE: &str = "index.html";

/// The content security policy, which allows only same-origin resources and forbids framing.
const POLICY: &str = include_str!("../console/content-security-policy").trim_ascii();

/// The paths and contents of the files in `console/`, sorted by path. See `build.rs`.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/console_files.rs"));

/// The entries of `FILES`, each prepared when it is first requested.
static ASSETS: [OnceLock<Asset>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

/// The directory that a debug build serves in place of the embedded files, so that edits need no rebuild.
static DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    if cfg!(debug_assertions) { std::env::var_os("TOLLGATE_CONSOLE_DIR").map(PathBuf::from) } else { None }
});

/// A file that is ready to be served.
#[derive(Clone)]
struct Asset {
    content_type: &'static str,
    etag: String,
    plain: Bytes,
    gzipped: Bytes,
}

impl Asset {
    fn new(path: &str, plain: Bytes) -> Asset {
        let etag = format!("W/\"{:08x}\"", crc32c::crc32c(&plain));
        Asset { content_type: content_type(path), etag, gzipped: gzip(&plain), plain }
    }

    fn find(path: &str) -> Option<Asset> {
        if let Some(directory) = &*DIRECTORY {
            return Asset::read(directory, path);
        }
        let index = FILES.binary_search_by_key(&path, |(name, _)| name).ok()?;
        Some(ASSETS[index].get_or_init(|| Asset::new(path, FILES[index].1.into())).clone())
    }

    /// Reads a file from `directory`. Returns `None` for paths that could lead out of it.
    fn read(directory: &std::path::Path, path: &str) -> Option<Asset> {
        if path.split('/').any(|segment| segment.is_empty() || segment.starts_with('.')) {
            return None;
        }
        Some(Asset::new(path, std::fs::read(directory.join(path)).ok()?.into()))
    }
}

/// The properties of static pages, which contain no data.
pub const PROPERTIES: Properties = Properties {
    is_link_target: true,
    ..Properties::new(Requirement::Public, Locality::AnyNode, RetrySafety::Retry)
};

pub(crate) fn routes() -> Routes {
    let home = |uri: Uri, headers: HeaderMap| show(Path(PAGE.into()), uri, headers);
    vec![
        Route::undocumented(Some(Method::GET), "/console", async || Redirect::permanent(HOME), PROPERTIES),
        Route::undocumented(Some(Method::GET), HOME, home, PROPERTIES),
        Route::undocumented(Some(Method::GET), "/console/{*path}", show, PROPERTIES),
    ]
}

async fn show(Path(path): Path<String>, uri: Uri, headers: HeaderMap) -> Response {
    let first = path.split('/').next().unwrap_or_default();
    let page = || Asset::find(&format!("pages/{first}/index.js")).and_then(|_| Asset::find(PAGE));
    if let Some(asset) = Asset::find(&path).or_else(page) {
        serve(asset, &headers)
    } else {
        ApiError::not_found(format!("path {} not found", uri.path())).into_response()
    }
}

/// Serves a file. Browsers must revalidate on every load, so upgrades take effect immediately.
fn serve(asset: Asset, request_headers: &HeaderMap) -> Response {
    let Asset { content_type, etag, plain, gzipped } = asset;
    let header_contains = |name: HeaderName, word: &str| {
        request_headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| value.contains(word))
    };

    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
        (header::ETAG, &etag),
    ];

    if header_contains(header::IF_NONE_MATCH, &etag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else if header_contains(header::ACCEPT_ENCODING, "gzip") {
        (headers, [(header::CONTENT_ENCODING, "gzip")], gzipped).into_response()
    } else {
        (headers, plain).into_response()
    }
}

fn gzip(bytes: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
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
    use std::{collections::BTreeSet, path::Path};

    /// Returns the paths of the modules that a file imports statically.
    fn imports(path: &str, text: &str) -> Vec<String> {
        let resolve = |relative: &str| {
            let mut segments: Vec<&str> = path.split('/').collect();
            segments.truncate(segments.len() - 1 - relative.matches("../").count());
            segments.push(relative.trim_start_matches(['.', '/']));
            segments.join("/")
        };

        let specifiers = text.split(" from \"").skip(1).filter_map(|rest| rest.split('"').next());
        specifiers.filter(|specifier| specifier.starts_with('.')).map(resolve).collect()
    }

    fn gzipped_size<'a>(paths: impl Iterator<Item = &'a str>) -> usize {
        paths.map(|path| Asset::find(path).unwrap().gzipped.len()).sum()
    }

    #[test]
    fn every_import_is_embedded() {
        for (path, text) in FILES {
            for import in imports(path, text) {
                assert!(FILES.iter().any(|(name, _)| *name == import), "{path} imports the missing {import}");
            }
        }
    }

    #[test]
    fn shell_is_small_and_preloaded() {
        let mut loaded = BTreeSet::new();
        let mut pending = vec!["main.js".to_string()];
        while let Some(path) = pending.pop() {
            let (path, text) = FILES.iter().find(|(name, _)| *name == path).unwrap();
            if loaded.insert(*path) {
                pending.extend(imports(path, text));
            }
        }

        // Each module that is not preloaded can cost an extra round trip.
        let page = include_str!("../console/index.html");
        for path in &loaded {
            assert!(page.contains(&format!("\"/console/{path}\"")), "{PAGE} does not preload {path}");
        }

        let libraries: Vec<_> = loaded.iter().copied().filter(|path| path.starts_with("vendor/")).collect();
        assert_eq!(libraries, ["vendor/preact.js"]);

        let size = gzipped_size(loaded.into_iter());
        assert!(size < 50_000, "{size} bytes");
    }

    #[test]
    fn vendored_libraries_fit_their_budget() {
        let size =
            gzipped_size(FILES.iter().map(|(path, _)| *path).filter(|path| path.starts_with("vendor/")));
        assert!((100_000..190_000).contains(&size), "{size} bytes");
    }

    #[test]
    fn development_directory_cannot_be_escaped() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        assert!(Asset::read(&directory, "lib/http.js").is_some());

        for path in
            ["../Cargo.toml", "lib/../../Cargo.toml", concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")]
        {
            assert!(Asset::read(&directory, path).is_none(), "{path}");
        }
    }

    #[test]
    fn files_are_gzipped_when_accepted() {
        let browser = HeaderMap::from_iter([(header::ACCEPT_ENCODING, "gzip, deflate, br".parse().unwrap())]);
        let page = Asset::find(PAGE).unwrap();
        assert_eq!(serve(page.clone(), &browser).headers()[header::CONTENT_ENCODING], "gzip");
        assert!(!serve(page, &HeaderMap::new()).headers().contains_key(header::CONTENT_ENCODING));
    }
}
