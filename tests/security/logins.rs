//! Enabling authentication, passwords, lockouts and browser sessions.

use super::*;
use std::fs;

#[test]
fn remotely_reachable_node_requires_user() {
    let mut server = Server::prepare(&Settings::default());
    server.change_config("http = \"127.0.0.1", "http = \"0.0.0.0");
    let startup_error = |server: &mut Server| {
        let before = server.log().len();
        server.spawn();
        assert_eq!(server.wait_for_exit().code(), Some(1));
        server.log().split_off(before)
    };

    let error = startup_error(&mut server);
    assert!(
        error.contains("add [[users]]") && error.contains("[tls]") && error.contains("insecure = true"),
        "{error}"
    );

    // An existing database satisfies the check only if it contains a user.
    server.change_config("[listen]", "insecure = true\n[security]\nbehind_tls_proxy = true\n[listen]");
    server.restart();
    server.wait_for_log("remote access allowed, authentication disabled");
    server.stop();
    server.change_config("insecure = true", "insecure = false");
    assert!(startup_error(&mut server).contains("add [[users]]"));

    server.change_config("insecure = false", "insecure = true");
    server.restart();
    add_user(&server, "ann", &["admin"]);
    server.stop();
    server.change_config("insecure = true", "");
    server.restart();
    assert_eq!(status_with(&server, 1, &[]), 401);
}

#[test]
fn adding_never_overwrites_an_account_and_updating_never_creates_one() {
    let server = Server::with(&secured());
    add_user(&server, "ann", &["admin"]);
    let post = |path: &str, body: serde_json::Value| {
        server.request(&user("ann"), "POST", &format!("/api/v1/{path}"), &body.to_string()).unwrap().status
    };

    // Exactly one of several concurrent additions wins.
    let add = || post("users/bob", json!({ "password": PASSWORD, "roles": ["monitor"] }));
    let mut statuses =
        std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(add)).map(|thread| thread.join().unwrap()));
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409]);

    for (path, body, status) in [
        ("users/bob", json!({ "password": "another long password", "roles": ["admin"] }), 409),
        ("users/bob", json!({ "roles": ["admin"], "create": true }), 409),
        ("users/bobb", json!({ "disabled": true }), 404),
        ("users/bobb", json!({ "roles": ["admin"] }), 404),
        ("users/ann", json!({ "disabled": true }), 409),
        ("roles/gate", json!({ "grants": [], "create": false }), 404),
        ("roles/gate", json!({ "grants": [], "create": true }), 200),
        ("roles/gate", json!({ "grants": ["ADMIN"], "create": true }), 409),
    ] {
        assert_eq!(post(path, body.clone()), status, "{path} {body}");
    }

    let roles_of_bob =
        || server.request(&user("bob"), "GET", "/api/v1/session", "").unwrap().json()["roles"].clone();
    assert_eq!(roles_of_bob(), json!(["monitor"]));
    assert_eq!(post("users/bob", json!({ "password": PASSWORD, "roles": ["gate"], "create": false })), 200);
    assert_eq!(roles_of_bob(), json!(["gate"]));
}

#[test]
fn first_user_enables_authentication_and_passwords_are_not_stored() {
    let mut server =
        Server::with(&Settings { sections: "[kafka]\nplain_without_tls = true\n", ..Settings::default() });
    let mut before = server.connect();
    let add = |server: &Server, name, role, password: &str| {
        command(server, &["user", "add", name, "--roles", role], &format!("{password}\n"))
    };
    assert!(printed(&add(&server, "ann", "analyst", PASSWORD), false).contains("the role admin"));
    assert!(printed(&add(&server, "ann", "admin", "short"), false).contains("at least 12 characters"));
    assert!(printed(&add(&server, "ann", "admin", PASSWORD), true).contains("TOLLGATE_USER=ann"));
    assert!(
        ad_hoc::response(&mut before, "SELECT * FROM cards").status_text.contains("reconnect and log in")
    );
    assert!(printed(&command(&server, &["user", "list"], ""), false).contains("TOLLGATE_USER"));

    server.credentials = user("ann");
    printed(&command(&server, &["role", "set", "gate", "call:ValidateEntry", "read:FRAUD"], ""), true);
    printed(&add(&server, "gate-1", "gate", PASSWORD), true);
    assert!(
        printed(&command(&server, &["user", "disable", "gate1"], ""), false)
            .contains("user gate1 does not exist")
    );
    assert!(printed(&command(&server, &["user", "remove", "ann"], ""), false).contains("your own account"));
    assert!(printed(&command(&server, &["user", "set-roles", "ann"], ""), false).contains("would be left"));
    assert!(printed(&add(&server, "gate-1", "admin", PASSWORD), false).contains("already exists"));

    let logged = server.log();
    server.kill();
    server.restart();
    assert!(printed(&command(&server, &["user", "list"], ""), true).contains("gate-1  gate"));

    volt(&server, "gate-1");
    kafka(&server, "gate-1");

    let hash: String = ring::digest::digest(&ring::digest::SHA256, PASSWORD.as_bytes())
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    for field in [format!("Password={}", PASSWORD.replace(' ', "+")), format!("Hashedpassword={hash}")] {
        let reply = Exchange::send(
            &server,
            1,
            "POST /api/1.0/",
            &[],
            &format!("Procedure=@Ping&User=gate-1&{field}"),
        )
        .reply;
        assert_eq!(reply.json()["status"], 1, "{}", reply.body);
    }

    printed(&command(&server, &["user", "password"], "another long password\n"), true);
    assert!(
        kafka_login(&server, "ann", PASSWORD).is_err()
            && kafka_login(&server, "ann", "another long password").is_ok()
    );

    server.stop();
    let log: Vec<u8> = fs::read_dir(server.data_directory().join("log"))
        .unwrap()
        .flat_map(|file| {
            let mut beginning = Vec::new();
            fs::File::open(file.unwrap().path()).unwrap().take(1 << 20).read_to_end(&mut beginning).unwrap();
            beginning
        })
        .collect();
    let all = format!("{}{logged}{}", String::from_utf8_lossy(&log), server.log());
    assert!(all.contains("scram_sha_256") && !all.contains(PASSWORD) && !all.contains(&hash));
}

#[test]
fn wrong_passwords_lock_a_user_out_of_every_port() {
    let server =
        Server::with(&Settings { dynamic_sections: "[security]\nlogin_attempts = 3\n".into(), ..secured() });
    add_user(&server, "ann", &["monitor"]);
    let login = |host, name: &str, password: &str| {
        let body = json!({ "user": name, "password": password }).to_string();
        Exchange::send(&server, host, "POST /api/v1/session", &[], &body)
    };
    assert_eq!(login(2, "ann", PASSWORD).reply.status, 200);

    let unknown = login(1, "my secret password", "wrong").reply;
    assert_eq!(
        (unknown.status, unknown.body),
        (401, login(1, "ann", "wrong").reply.body),
        "the response does not reveal whether a user exists"
    );
    assert!(
        Connection::open_as(&server.volt.into(), &Credentials { password: "wrong".into(), ..user("ann") })
            .is_err()
    );
    assert!(kafka_login(&server, "ann", "wrong").is_err());

    let locked = login(3, "ann", PASSWORD);
    assert_eq!(locked.reply.status, 429);
    assert!(locked.header("retry-after: ").parse::<u32>().unwrap() > 1700);
    assert!(Connection::open_as(&server.volt.into(), &user("ann")).is_err());
    assert!(kafka_login(&server, "ann", PASSWORD).err().unwrap().contains("too many failed login attempts"));
    assert_eq!(
        login(2, "ann", PASSWORD).reply.status,
        200,
        "an address with an earlier login is not locked out"
    );

    printed(&command(&server, &["user", "unlock", "ann"], ""), true);
    volt(&server, "ann");
    assert_recorded(&server, "login_refused|ann|volt 127.0.0.1|wrong password");
    assert_recorded(&server, "login_refused|ann|http 127.0.0.3|locked out");
    assert!(!audit_log(&server).concat().contains("my secret password"));
}

#[test]
fn stolen_or_revoked_cookie_is_rejected_and_audited() {
    let mut server = Server::with(&secured());
    add_user(&server, "ann", &["monitor"]);
    let body = json!({ "user": "ann", "password": PASSWORD }).to_string();
    let login = Exchange::send(&server, 1, "POST /api/v1/session", &[], &body);
    assert!(login.header("set-cookie: ").contains("; HttpOnly; SameSite=Strict"));
    assert_eq!(login.header("x-frame-options: "), "DENY");

    let cookie = login.cookie("tollgate_session");
    server.kill();
    server.restart();
    assert_eq!(status_with(&server, 1, &[&cookie]), 200, "a session survives a restart");
    assert_eq!(status_with(&server, 2, &[&cookie]), 401);
    assert_eq!(status_with(&server, 2, &[&cookie, "X-Forwarded-For: 127.0.0.1"]), 401);
    assert_recorded(&server, "login_refused|ann|http 127.0.0.2|the session was started from another address");
    assert_eq!(status_with(&server, 1, &[&cookie, "Sec-Fetch-Site: cross-site"]), 403);
    assert_eq!(status_with(&server, 1, &[&format!("{cookie}x")]), 401);

    assert_eq!(
        Exchange::send(&server, 1, "DELETE /api/v1/session", &[&cookie], "").reply.json()["user"],
        Json::Null
    );
    assert_eq!(status_with(&server, 1, &[&cookie]), 401);
    assert_recorded(&server, "logout|ann");

    let first = begin_session(&server, "ann");
    let second = begin_session(&server, "ann");
    let body = json!({ "old": PASSWORD, "new": "another long password" }).to_string();
    let renewed = Exchange::send(&server, 1, "POST /api/v1/session/password", &[&first], &body)
        .cookie("tollgate_session");
    assert_eq!([&first, &second, &renewed].map(|cookie| status_with(&server, 1, &[cookie])), [401, 401, 200]);
}

#[test]
fn session_expires_by_age_and_idle_time() {
    let with = |keys: &str| {
        Server::with(&Settings { dynamic_sections: format!("[security]\n{keys}\n"), ..secured() })
    };
    let server = with("session_ms = '1s'");
    let cookie = begin_session(&server, "admin");
    assert!(
        wait::until_true(|| status_with(&server, 1, &[&cookie]) == 401).is_some(),
        "activity does not extend the maximum lifetime"
    );

    let server = with("session_idle_ms = '1s'");
    let cookie = begin_session(&server, "admin");
    wait::pause(std::time::Duration::from_millis(1100));
    assert_eq!(status_with(&server, 1, &[&cookie]), 401);
}

/// Replays the messages that an eavesdropper could capture from a SCRAM login.
#[test]
fn replayed_login_is_rejected_and_audited() {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use ring::{digest, hmac, pbkdf2};

    let server = Server::with(&secured());
    let step = |client: &mut KafkaClient, text: &str| {
        let request = SaslAuthenticateRequest { auth_bytes: Secret(text.to_string().into()) };
        let Response::SaslAuthenticate(response) = client.request(2, &Request::SaslAuthenticate(request))
        else {
            panic!()
        };
        (response.error, String::from_utf8_lossy(&response.auth_bytes).into_owned())
    };

    let begin = || {
        let mut client = KafkaClient::connect(&server);
        client.request(
            1,
            &Request::SaslHandshake(SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".to_string() }),
        );

        let (_, challenge) = step(&mut client, "n,,n=admin,r=abc");
        (client, challenge)
    };

    let (mut honest, challenge) = begin();
    let parts: Vec<&str> = challenge.split(',').collect();
    let mut salted = [0; 32];
    let salt = STANDARD.decode(&parts[1][2..]).unwrap();
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        parts[2][2..].parse().unwrap(),
        &salt,
        PASSWORD.as_bytes(),
        &mut salted,
    );

    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let key = sign(&salted, "Client Key");
    let unsigned = format!("c=biws,{}", parts[0]);
    let signature = sign(
        digest::digest(&digest::SHA256, key.as_ref()).as_ref(),
        &format!("n=admin,r=abc,{challenge},{unsigned}"),
    );
    let proof: Vec<u8> =
        key.as_ref().iter().zip(signature.as_ref()).map(|(left, right)| left ^ right).collect();
    let last = format!("{unsigned},p={}", STANDARD.encode(proof));
    assert_eq!(step(&mut honest, &last).0, ErrorCode::None);
    assert_eq!(step(&mut begin().0, &last).0, ErrorCode::SaslAuthenticationFailed);
    assert_recorded(&server, "login_refused||kafka 127.0.0.1|malformed or replayed SASL message");
}

#[test]
fn longer_name_does_not_clear_a_lockout() {
    let server =
        Server::with(&Settings { dynamic_sections: "[security]\nlogin_attempts = 1\n".into(), ..secured() });
    let name = "a".repeat(tollgate_config::limits::ACCOUNT_NAME_BYTES_MAX);
    add_user(&server, &name, &["monitor"]);
    let status = |name: &str, password: &str| {
        let body = json!({ "user": name, "password": password }).to_string();
        Exchange::send(&server, 1, "POST /api/v1/session", &[], &body).reply.status
    };

    assert_eq!(status(&name, "wrong"), 401);
    assert_eq!(status(&format!("{name}x"), PASSWORD), 401);
    assert_eq!(status(&name, PASSWORD), 429);
}

#[test]
fn salts_of_unknown_users_are_as_stable_as_those_of_real_users() {
    let mut server = Server::with(&secured());
    add_user(&server, "stored", &["monitor"]);

    let salts = |server: &Server| {
        ["stored", "admin", "unknown"].map(|name| {
            let mut client = KafkaClient::connect(server);
            let mechanism = "SCRAM-SHA-256".to_string();
            client.request(1, &Request::SaslHandshake(SaslHandshakeRequest { mechanism }));

            let request = SaslAuthenticateRequest { auth_bytes: Secret(format!("n,,n={name},r=abc").into()) };
            let Response::SaslAuthenticate(response) = client.request(2, &Request::SaslAuthenticate(request))
            else {
                panic!()
            };
            String::from_utf8_lossy(&response.auth_bytes).split_once(",s=").unwrap().1.to_string()
        })
    };

    // Like another member of a cluster, the new process has only the configuration and the data.
    let before = salts(&server);
    server.kill();
    server.restart();
    assert_eq!(salts(&server), before);
}
