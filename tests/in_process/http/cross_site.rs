//! Cross-site requests captured from Chromium 156. The malicious page tries to read rows through a script
//! tag, to write through an image tag, and to send a POST that needs no CORS preflight.

use super::{Client, Server};

/// A JSONP request. All captures omit the user agent headers and use `{}` for the port.
const SCRIPT: &str =
    "GET /api/1.0/?Procedure=@AdHoc&Parameters=[%22select%20*%20from%20accounts%22]&jsonp=steal HTTP/1.1
Host: 127.0.0.1:{}
Accept: */*
Sec-Fetch-Site: same-site
Sec-Fetch-Mode: no-cors
Sec-Fetch-Dest: script
Referer: http://127.0.0.1:24000/

";

const IMAGE: &str = "GET /api/1.0/?Procedure=Pay&Parameters=[1,1] HTTP/1.1
Host: 127.0.0.1:{}
Accept: image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8
Sec-Fetch-Site: same-site
Sec-Fetch-Mode: no-cors
Sec-Fetch-Dest: image
Referer: http://127.0.0.1:24000/

";

const CALL: &str = "POST /api/v1/procedures/Pay HTTP/1.1
Host: 127.0.0.1:{}
Content-Length: 20
Content-Type: text/plain;charset=UTF-8
Accept: */*
Origin: http://127.0.0.1:24000
Sec-Fetch-Site: same-site
Sec-Fetch-Mode: no-cors
Sec-Fetch-Dest: empty
Referer: http://127.0.0.1:24000/

{\"parameters\":[1,1]}";

/// The same call as a form submission from a browser that sends no origin headers.
const FORM: &str = "POST /api/v1/procedures/Pay HTTP/1.1
Host: 127.0.0.1:{}
Content-Length: 20
Content-Type: text/plain

{\"parameters\":[1,1]}";

#[test]
fn cross_site_requests_cannot_read_or_write() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    // Old browsers omit these headers, and all browsers do so for plain HTTP to a remote address.
    let strip_headers = |request: &str| {
        let is_kept = |line: &&str| !line.starts_with("Sec-Fetch") && !line.starts_with("Referer");
        request.split('\n').filter(is_kept).collect::<Vec<_>>().join("\n")
    };
    let requests = [
        (SCRIPT.to_string(), 403),
        (SCRIPT.replace("&jsonp=steal", "").replace("Dest: script", "Dest: document"), 403),
        (IMAGE.to_string(), 403),
        (CALL.to_string(), 403),
        (strip_headers(SCRIPT), 403),
        (strip_headers(IMAGE), 405),
        (strip_headers(CALL), 403),
        (FORM.to_string(), 415),
    ];

    for (request, status) in requests {
        let port = server.address().port().to_string();
        let mut client = Client::to(server.address());
        client.write(request.replace("{}", &port).replace('\n', "\r\n").as_bytes());

        let response = client.read();
        assert_eq!(response.status, status, "{request}\n{response:?}");
        assert!(!response.body.contains("Ada"), "{response:?}");
        assert_eq!(response.header("cross-origin-resource-policy"), Some("same-origin"));
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
    }

    assert_eq!(server.call("Pay", "[1, 0]").scalar(), 10, "the balance is unchanged");
}
