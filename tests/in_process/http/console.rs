//! Serving the console's files. `tests/compat/console.rs` tests the pages in a browser.

use super::Server;

/// The `Accept` header that Chromium 156 sends for a navigation.
const BROWSER: (&str, &str) =
    ("Accept", "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8");

#[test]
fn console_files_are_served_with_etags() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let get = |path: &str, headers: &[(&str, &str)]| server.connect().send("GET", path, headers, b"");

    let root = get("/", &[BROWSER]);
    assert_eq!((root.status, root.header("location")), (303, Some("/console/")), "{root:?}");
    assert!(get("/", &[]).body.contains("/openapi.json"), "other clients get the endpoint list");

    for (path, kind) in [
        ("/console/", "text/html"),
        ("/console/?from=-7d", "text/html"),
        ("/console/decisions/tx%2F1.5", "text/html"),
        ("/console/search?q=u1", "text/html"),
        ("/console/main.js", "text/javascript"),
        ("/console/vendor/licenses.txt", "text/plain"),
        ("/console/styles/base.css", "text/css"),
        ("/console/icon.svg", "image/svg+xml"),
    ] {
        let response = get(path, &[]);
        assert_eq!(response.status, 200, "{path}: {response:?}");
        assert!(response.header("content-type").is_some_and(|found| found.starts_with(kind)), "{response:?}");

        let policy = response.header("content-security-policy").expect("a policy");
        assert!(policy.contains("script-src 'self';") && policy.contains("frame-ancestors 'none'"));

        let tag = response.header("etag").expect("a tag").to_string();
        let again = get(path, &[("If-None-Match", &tag)]);
        assert_eq!((again.status, again.body.as_str()), (304, ""), "{path}");
    }

    for path in ["/console/nothing.js", "/console/content-security-policy", "/console/..%2FCargo.toml"] {
        assert_eq!(get(path, &[]).status, 404, "{path}");
    }
}
