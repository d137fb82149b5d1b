//! Single sign-on: a trusted proxy's header, and OpenID Connect against tests/security/provider.js, whose
//! tokens Node's cryptography signs.

use super::*;
use crate::support::{http, server::free_address};
use std::{
    io::{BufRead, BufReader},
    process::{Child, Command},
};

const GROUPS: &str = "[security]\ngroups = { risk = ['analyst'] }\n";

#[test]
fn a_header_is_believed_of_the_proxy_and_of_nobody_else() {
    let proxy =
        "[security.proxy]\naddresses = ['127.0.0.5']\nuser_header = 'X-User'\ngroups_header = 'X-Groups'\n";
    let server = Server::with(&Settings { made: format!("{GROUPS}{proxy}"), ..secured() });
    let ann = ["X-User: ann@metro.example", "X-Groups: staff, risk", "X-Forwarded-For: 1.1.1.1, 10.0.0.9"];
    assert_eq!(status_with(&server, 5, &ann), 200);
    assert_recorded(&server, "login|ann@metro.example|http 10.0.0.9|a proxy");
    assert_eq!(status_with(&server, 1, &ann), 401);
    assert_recorded(&server, "login_refused||http 127.0.0.1|X-User is taken only from");
    assert_eq!(status_with(&server, 5, &["X-User: eve", "X-Groups: staff"]), 401);
    assert_eq!(
        status_with(&server, 5, &["X-User: admin", "X-Groups: risk"]),
        401,
        "he is not the local admin"
    );
    assert_eq!(status_with(&server, 5, &["X-User: eve", "X-Groups: risk", "X-Groups: staff"]), 401);
}

struct Provider {
    address: SocketAddr,
    process: Child,
}

impl Drop for Provider {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn start() -> (Provider, Server) {
    let address = free_address();
    let mut node = Command::new("node");
    node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/security/provider.js"))
        .arg(address.port().to_string());
    let mut provider = Provider { address, process: node.stdout(Stdio::piped()).spawn().unwrap() };
    BufReader::new(provider.process.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let made = format!(
        "{GROUPS}[security.oidc]\nissuer = 'http://{address}'\nclient_id = 'tollgate'\nclient_secret_file = 'secret'\n\
         public_url = 'http://localhost:1'\n"
    );
    (provider, Server::with(&Settings { made, shell: "echo 'top secret' > secret", ..secured() }))
}

#[test]
fn a_browser_signs_on_once_with_each_code() {
    let (provider, server) = start();
    // To the provider, which says where the browser would come back to.
    let begin = |next: &str| {
        let begun = Exchange::make(&server, 1, &format!("GET /api/v1/session/oidc?next={next}"), &[], "");
        let back =
            http::get(provider.address, begun.header(&format!("location: http://{}", provider.address)))
                .unwrap()
                .body;
        (
            begun.cookie("tollgate_sign_on"),
            format!("GET {}", back.strip_prefix("http://localhost:1").expect(&back)),
        )
    };
    let ((cookie, callback), (other_cookie, other_callback)) =
        (begin("/console/review"), begin("//elsewhere"));
    let finish = |callback: &str, cookie: &str| Exchange::make(&server, 1, callback, &[cookie], "");
    assert_eq!(
        finish(&callback, &other_cookie).reply.status,
        401,
        "nobody is logged in with a stranger's code"
    );
    let finished = finish(&callback, &cookie);
    assert_eq!(finished.header("location: "), "/console/review");
    let session =
        Exchange::make(&server, 1, "GET /api/v1/session", &[&finished.cookie("tollgate_session")], "")
            .reply
            .json();
    assert_eq!((&session["user"], &session["roles"]), (&json!("ann@metro.example"), &json!(["analyst"])));
    assert_eq!(finish(&callback, &cookie).reply.status, 401);
    assert_recorded(&server, "login_refused||http 127.0.0.1|the provider does not take the code");
    assert_eq!(finish(&other_callback, &other_cookie).header("location: "), "/console/");
}

#[test]
fn a_bearer_token_is_taken_only_as_the_provider_signed_it_for_this_node() {
    let (provider, server) = start();
    let status = |wish: &str| {
        let token = http::get(provider.address, &format!("/mint?{wish}")).unwrap().body;
        status_with(&server, 1, &[&format!("Authorization: Bearer {token}")])
    };
    assert_eq!([status("alg=RS256"), status("alg=ES256")], [200; 2]);
    let forgeries = [
        "alg=none",
        "alg=HS256",
        "key=other",
        "tamper=1",
        "iss=other",
        "aud=other",
        "exp=1",
        "nbf=9999999999",
        "groups=staff",
        "email=admin",
        "email_verified=false",
    ];
    for wish in forgeries {
        assert_eq!(status(wish), 401, "{wish}");
    }
    assert_recorded(&server, "login_refused||http 127.0.0.1|the token is not signed");
}
