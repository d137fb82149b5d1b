//! OpenID Connect against a certified provider, and against `oidc_provider.js`, which also signs tokens that
//! no real provider would.

use crate::{
    compat::tools::Service,
    support::{Server, Settings, http, programs, security::*, server::free_address},
};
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
    let config = format!(
        "{GROUPS}[security.oidc]\nissuer = 'http://{address}'\nclient_id = 'tollgate'\nclient_secret_file = 'secret'\n\
         public_url = 'http://localhost:1'\naudience = 'api'\n"
    );

    (
        provider,
        Server::with(&Settings {
            dynamic_sections: config,
            shell: "echo 'top secret' > secret",
            ..secured()
        }),
    )
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn browser_logs_in_at_a_certified_provider() {
    let config = format!(
        "{GROUPS}[security.oidc]\nissuer = 'ISSUER'\nclient_id = 'console'\nclient_secret_file = 'secret'\n\
         public_url = 'PUBLIC_URL'\nscopes = 'openid email groups'\n"
    );
    let shell = "echo 'top secret+%' > secret";
    let mut server = Server::prepare(&Settings { dynamic_sections: config, shell, ..secured() });

    let url = format!("http://{}", server.http);
    let provider = Service::identity_provider(&url);
    server.change_config("ISSUER", &format!("http://{}", provider.address));
    server.change_config("PUBLIC_URL", &url);
    server.restart();

    // The provider logs in whom the header names. Its ID tokens have no claims about the user but `sub`.
    let log_in = |account: &str| {
        let mut browser = Command::new("curl");
        browser.args([
            "--silent",
            "--location",
            "--cookie",
            "",
            "--header",
            &format!("X-Account: {account}"),
        ]);
        browser.args(["--output", "/dev/null", &format!("{url}/api/v1/session/oidc")]);
        serde_json::from_str::<serde_json::Value>(&programs::run(
            browser.arg(format!("{url}/api/v1/session")),
        ))
    };

    let session = log_in("ann").unwrap();
    assert_eq!((&session["user"], &session["roles"]), (&json!("ann@metro.example"), &json!(["analyst"])));

    assert_eq!(log_in("unverified").unwrap()["login_required"], true);
}

#[test]
fn browser_login_accepts_each_code_once() {
    let (provider, server) = start();
    // Starts a login and follows the redirect to the provider. Returns the cookie and the callback request.
    let begin = |next: &str| {
        let response = Exchange::send(&server, 1, &format!("GET /api/v1/session/oidc?next={next}"), &[], "");
        let callback_url =
            http::get(provider.address, response.header(&format!("location: http://{}", provider.address)))
                .unwrap()
                .body;

        (
            response.cookie("tollgate_sign_on"),
            format!("GET {}", callback_url.strip_prefix("http://localhost:1").expect(&callback_url)),
        )
    };

    let (cookie, callback) = begin("/console/cases");
    let (other_cookie, other_callback) = begin("//elsewhere");
    let finish = |callback: &str, cookie: &str| Exchange::send(&server, 1, callback, &[cookie], "");
    assert_eq!(
        finish(&callback, &other_cookie).reply.status,
        401,
        "a code issued to another browser must be rejected"
    );

    let finished = finish(&callback, &cookie);
    assert_eq!(finished.header("location: "), "/console/cases");

    let session =
        Exchange::send(&server, 1, "GET /api/v1/session", &[&finished.cookie("tollgate_session")], "")
            .reply
            .json();
    assert_eq!((&session["user"], &session["roles"]), (&json!("ann@metro.example"), &json!(["analyst"])));
    assert_eq!(finish(&callback, &cookie).reply.status, 401);
    let refused =
        "login_refused||http 127.0.0.1|the provider rejected the authorization code with invalid_grant";
    assert_recorded(&server, refused);

    let denied = finish("GET /api/v1/session/oidc/callback?error=access_denied", &cookie).reply;
    assert!(denied.status == 401 && denied.body.contains("access_denied"), "{}", denied.body);
    assert_eq!(finish(&other_callback, &other_cookie).header("location: "), "/console/");
}

#[test]
fn bearer_token_requires_valid_signature_and_claims() {
    let (provider, server) = start();
    let status = |overrides: &str| {
        let token = http::get(provider.address, &format!("/mint?{overrides}")).unwrap().body;
        status_with(&server, 1, &[&format!("Authorization: Bearer {token}")])
    };

    for algorithm in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"] {
        let statuses = ["", "&tamper=1"].map(|change| status(&format!("alg={algorithm}{change}")));
        assert_eq!(statuses, [200, 401], "{algorithm}");
    }

    assert_eq!(status("kid=padded"), 200);
    assert_eq!(status("aud=api"), 200);

    let forgeries = [
        "alg=none",
        "alg=HS256",
        "key=other",
        "kid=padded&alg=PS256",
        "iss=other",
        "aud=other",
        "exp=1",
        "nbf=9999999999",
        "groups=staff",
        "email=admin",
        "email_verified=false",
        "xms_edov=false",
        "sub=",
    ];

    for overrides in forgeries {
        assert_eq!(status(overrides), 401, "{overrides}");
    }

    assert_recorded(&server, "login_refused||http 127.0.0.1|the token has no valid signature");
}

#[test]
fn user_is_bound_to_the_first_subject_until_they_are_removed() {
    let (provider, mut server) = start();
    let add = |server: &Server| {
        post_as_admin(server, "users/ann@metro.example", json!({ "roles": ["monitor"], "create": true }));
    };
    let statuses = |server: &Server, subjects: [&str; 2]| {
        subjects.map(|subject| {
            let token = http::get(provider.address, &format!("/mint?sub={subject}")).unwrap().body;
            status_with(server, 1, &[&format!("Authorization: Bearer {token}")])
        })
    };

    add(&server);
    assert_eq!(statuses(&server, ["ann", "successor"]), [200, 401]);

    server.kill();
    server.restart();
    assert_eq!(statuses(&server, ["successor", "ann"]), [401, 200]);

    server.request(&user("admin"), "DELETE", "/api/v1/users/ann@metro.example", "").unwrap();
    add(&server);
    assert_eq!(statuses(&server, ["successor", "ann"]), [200, 401]);
}
