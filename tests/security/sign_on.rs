//! Single sign-on through the headers of a trusted proxy.

use super::*;

#[test]
fn identity_headers_are_trusted_only_from_proxy() {
    let proxy =
        "[security.proxy]\naddresses = ['127.0.0.5']\nuser_header = 'X-User'\ngroups_header = 'X-Groups'\n";
    let server = Server::with(&Settings { dynamic_sections: format!("{GROUPS}{proxy}"), ..secured() });
    let ann = ["X-User: ann@metro.example", "X-Groups: staff, risk", "X-Forwarded-For: 1.1.1.1, 10.0.0.9"];
    assert_eq!(status_with(&server, 5, &ann), 200);
    assert_recorded(&server, "login|ann@metro.example|http 10.0.0.9|a proxy");
    assert_eq!(status_with(&server, 1, &ann), 401);
    assert_recorded(&server, "login_refused||http 127.0.0.1|header X-User is accepted only from");
    assert_eq!(status_with(&server, 5, &["X-User: eve", "X-Groups: staff"]), 401);
    assert_eq!(
        status_with(&server, 5, &["X-User: admin", "X-Groups: risk"]),
        401,
        "the proxy cannot impersonate the local admin"
    );
    assert_eq!(status_with(&server, 5, &["X-User: eve", "X-Groups: risk", "X-Groups: staff"]), 401);
}
