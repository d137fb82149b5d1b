//! OpenID Connect against `oidc_provider.js`, which signs its tokens with the Node.js crypto module.

use crate::support::{Server, Settings, http, security::*, server::free_address};
use serde_json::json;
use std::{
    io::{BufRead, BufReader},
    net::SocketAddr,
    process::{Child, Command, Stdio},
};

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
    node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/oidc_provider.js"))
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
