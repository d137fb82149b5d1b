//! TLS on every port: nothing else is spoken, certificates log users in, and are renewed without a restart.

use super::*;
use crate::support::{certificates::Authority, http, line, programs};
use std::fs;

/// A ClientHello of TLS 1.1, with ciphers of its time.
fn old_hello() -> Vec<u8> {
    let hello = [&[3, 2][..], &[7; 32], &[0], &[0, 4, 0xc0, 0x13, 0, 0x2f], &[1, 0]].concat();
    [&[0x16, 3, 2, 0, hello.len() as u8 + 4, 1, 0, 0, hello.len() as u8], &hello[..]].concat()
}

#[test]
fn no_port_speaks_without_tls_or_with_an_old_one() {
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
    assert!(KafkaClient::connect(&server).try_ask(11, &fetch_request("FRAUD")).is_err());
    for (name, port) in [("volt", server.volt), ("http", server.http), ("kafka", server.kafka)] {
        assert_recorded(
            &server,
            &format!("login_refused||{name} 127.0.0.1|TLS: the client speaks without TLS"),
        );
        let (mut stream, mut answer) = (TcpStream::connect(port).unwrap(), Vec::new());
        stream.write_all(&old_hello()).unwrap();
        stream.read_to_end(&mut answer).unwrap();
        assert_eq!((answer[0], answer.len()), (0x15, 7), "{name} answers with an alert, and nothing else");
        assert_recorded(&server, &format!("login_refused||{name} 127.0.0.1|TLS: peer is incompatible"));
    }
}

#[test]
fn the_command_line_loads_and_reads_much_over_tls() {
    let authority = Authority::new();
    let server = start_with_tls(&authority, "");
    let file = server.data_directory().with_file_name("cards.csv");
    let rows: String =
        (0..20_000).map(|card| format!("{card},1,0,500,\\N,a name of card {card},\\N,\\N,0\n")).collect();
    fs::write(&file, rows).unwrap();
    let run = |arguments: &[&str]| {
        programs::run(server.command(arguments).args(["--server", &server.volt.to_string()]))
    };
    run(&["load", "CARDS", file.to_str().unwrap()]);
    assert_eq!(run(&["sql", "SELECT name FROM cards"]).matches("a name of card").count(), 20_000);
}

#[test]
fn a_certificate_logs_in_the_user_of_its_name() {
    let authority = Authority::new();
    let server = start_with_tls(
        &authority,
        &format!("client_ca = {:?}\nclient_certificates = 'required'\n", authority.file()),
    );
    line::load(&server);
    administer(&server, "POST", "/api/v1/users/gate-7", &json!({ "roles": ["application"] }));
    let with = |certificate| Credentials {
        authorities: Some(authority.file()),
        certificate,
        ..Credentials::default()
    };
    let comes_in = |credentials: &Credentials| {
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
    let (own, stranger) = (authority.issue("gate-7"), Authority::new());
    assert_eq!(comes_in(&with(Some(own))), [true; 2]);
    assert_eq!(comes_in(&with(Some(authority.issue("gate-8")))), [false; 2]);
    assert_eq!(comes_in(&with(Some(stranger.issue("gate-7")))), [false; 2]);
    assert_eq!(comes_in(&Credentials { certificate: None, ..server.credentials.clone() }), [false; 2]);
}

#[test]
fn a_certificate_is_renewed_without_a_restart() {
    let (old, new) = (Authority::new(), Authority::new());
    let server = start_with_tls(&old, "");
    let mut before = server.connect();
    let (certificate, key) = new.issue("server");
    let trusts = |authority: &Authority| {
        let credentials = Credentials { authorities: Some(authority.file()), ..user("admin") };
        server.request(&credentials, "GET", "/metrics", "").is_ok()
            && Connection::open_as(&server.volt.into(), &credentials).is_ok()
    };
    fs::copy(certificate, old.file().with_file_name("server.pem")).unwrap();
    wait::until(|| server.log().contains("the certificate stays as it was").then_some(()))
        .expect("its key does not fit");
    assert!(trusts(&old) && !trusts(&new));
    fs::copy(key, old.file().with_file_name("server.key")).unwrap();
    wait::until(|| trusts(&new).then_some(())).expect("the new certificate is shown");
    assert!(before.call("@Ping", &[]).unwrap().is_success());
}
