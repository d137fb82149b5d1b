//! Serving the console's files. `tests/compat/console.rs` tests the pages in a browser.

use super::Server;

/// What Chromium 156 accepts when somebody types an address.
const BROWSER: (&str, &str) =
    ("Accept", "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8");

#[test]
fn a_browser_gets_the_console_and_asks_for_each_file_once() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let get = |path: &str, headers: &[(&str, &str)]| server.connect().send("GET", path, headers, b"");

    let root = get("/", &[BROWSER]);
    assert_eq!((root.status, root.header("location")), (303, Some("/console/")), "{root:?}");
    assert!(get("/", &[]).body.contains("/openapi.json"), "programs get the list");

    for (path, kind) in [
        ("/console/", "text/html"),
        ("/console/?show=all", "text/html"),
        ("/console/why/tx%2F1.5", "text/html"),
        ("/console/find?for=u1", "text/html"),
        ("/console/main.js", "text/javascript"),
        ("/console/style.css", "text/css"),
        ("/console/icon.svg", "image/svg+xml"),
    ] {
        let answer = get(path, &[]);
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
        assert!(answer.header("content-type").is_some_and(|found| found.starts_with(kind)), "{answer:?}");
        let policy = answer.header("content-security-policy").expect("a policy");
        assert!(policy.contains("script-src 'self';") && policy.contains("frame-ancestors 'none'"));
        let tag = answer.header("etag").expect("a tag").to_string();
        let again = get(path, &[("If-None-Match", &tag)]);
        assert_eq!((again.status, again.body.as_str()), (304, ""), "{path}");
    }
    for path in ["/console/nothing.js", "/console/content-security-policy", "/console/..%2FCargo.toml"] {
        assert_eq!(get(path, &[]).status, 404, "{path}");
    }
}
