//! TLS on every port: rejection of plaintext, client certificates, and renewal without a restart.

use super::*;
use crate::support::{certificates::Authority, http, line, programs};
use std::fs;

/// Returns a TLS 1.1 ClientHello with cipher suites typical of that version.
fn old_hello() -> Vec<u8> {
    let hello = [&[3, 2][..], &[7; 32], &[0], &[0, 4, 0xc0, 0x13, 0, 0x2f], &[1, 0]].concat();
    [&[0x16, 3, 2, 0, hello.len() as u8 + 4, 1, 0, 0, hello.len() as u8], &hello[..]].concat()
}

#[test]
fn ports_reject_plaintext_and_old_tls_versions() {
    let authority = Authority::new();
    let server = start_with_tls(&authority, "");
    assert_eq!(http::get(server.http, "/api/v1/health").unwrap().json()["error"]["code"], "tls_required");
    assert!(
        Connection::open_as(&server.volt.into(), &user("admin"))
            .err()
            .unwrap()
            .to_string()
            .contains("TOLLGATE_CA_FILE")
    );
    assert!(KafkaClient::connect(&server).try_request(11, &fetch_request("FRAUD")).is_err());

    for (name, port) in [("volt", server.volt), ("http", server.http), ("kafka", server.kafka)] {
        assert_recorded(&server, &format!("login_refused||{name} 127.0.0.1|TLS: the client did not use TLS"));

        let mut stream = TcpStream::connect(port).unwrap();
        let mut response = Vec::new();
        stream.write_all(&old_hello()).unwrap();
        stream.read_to_end(&mut response).unwrap();
        assert_eq!((response[0], response.len()), (0x15, 7), "{name} responds only with a TLS alert");
        assert_recorded(&server, &format!("login_refused||{name} 127.0.0.1|TLS: peer is incompatible"));
    }
}

#[test]
fn cli_transfers_large_data_over_tls() {
    let authority = Authority::new();
    let server = start_with_tls(&authority, "");
    let file = server.data_directory().with_file_name("cards.csv");
    let rows: String =
        (0..20_000).map(|card| format!("{card},1,0,500,\\N,a name of card {card},\\N,\\N,0\n")).collect();
    fs::write(&file, rows).unwrap();

    let run = |arguments: &[&str]| {
        programs::run(server.command(arguments).args(["--volt-address", &server.volt.to_string()]))
    };
    run(&["load", "CARDS", file.to_str().unwrap()]);
    assert_eq!(run(&["sql", "SELECT name FROM cards"]).matches("a name of card").count(), 20_000);
}

#[test]
fn client_certificate_authenticates_common_name() {
    let authority = Authority::new();
    let server = start_with_tls(
        &authority,
        &format!("client_ca = {:?}\nclient_certificates = 'required'\n", authority.file()),
    );

    line::load(&server);
    administer(&server, "POST", "/api/v1/users/gate-7", &json!({ "roles": ["application"], "create": true }));

    let presenting =
        |certificate| Credentials { ca_file: Some(authority.file()), certificate, ..Credentials::default() };
    let can_log_in = |credentials: &Credentials| {
        let reply = server.request(
            credentials,
            "POST",
            "/api/v1/procedures/STATIONS.select",
            r#"{"parameters": [4]}"#,
        );

        [
            reply.is_ok_and(|reply| reply.status == 200),
            Connection::open_as(&server.volt.into(), credentials).is_ok(),
        ]
    };

    let valid = authority.issue("gate-7");
    let untrusted = Authority::new();
    assert_eq!(can_log_in(&presenting(Some(valid))), [true; 2]);
    assert_eq!(can_log_in(&presenting(Some(authority.issue("gate-8")))), [false; 2]);
    assert_eq!(can_log_in(&presenting(Some(untrusted.issue("gate-7")))), [false; 2]);
    assert_eq!(can_log_in(&Credentials { certificate: None, ..server.credentials.clone() }), [false; 2]);
}

#[test]
fn certificate_is_reloaded_without_restart() {
    let old = Authority::new();
    let new = Authority::new();
    let server = start_with_tls(&old, "");
    let mut before = server.connect();
    let (certificate, key) = new.issue("server");
    let trusts = |authority: &Authority| {
        let credentials = Credentials { ca_file: Some(authority.file()), ..user("admin") };
        server.request(&credentials, "GET", "/metrics", "").is_ok()
            && Connection::open_as(&server.volt.into(), &credentials).is_ok()
    };

    fs::copy(certificate, old.file().with_file_name("server.pem")).unwrap();
    wait::until_true(|| server.log().contains("cannot reload the certificate, keeping the current one"))
        .expect("the key mismatch is logged");
    assert!(trusts(&old) && !trusts(&new));

    let health = |authority: &Authority| {
        let credentials = Credentials { ca_file: Some(authority.file()), ..user("admin") };
        server.request(&credentials, "GET", "/api/v1/health", "").unwrap().body
    };
    wait::until_true(|| health(&old).contains("certificates")).expect("the failure is reported");

    fs::copy(key, old.file().with_file_name("server.key")).unwrap();
    wait::until_true(|| trusts(&new)).expect("the new certificate is served");
    wait::until_true(|| !health(&new).contains("certificates")).expect("the report ends");
    assert!(before.call("@Ping", &[]).unwrap().is_success());
}
