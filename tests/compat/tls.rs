//! Third-party clients that log in over TLS.

use crate::{
    compat::tools::{self, psql},
    support::{Settings, certificates::Authority, cluster::Cluster, line, programs, security::*, wait},
};
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use std::process::Command;
use tollgate_client::Credentials;

#[test]
fn curl_gets_a_secure_cookie_over_tls_1_2() {
    let authority = Authority::new();
    let server = start_with_tls(&authority, "");
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--tls-max", "1.2", "--cacert"]).arg(authority.file());

    let login = json!({ "user": "admin", "password": PASSWORD }).to_string();
    let output =
        programs::run(curl.args(["--json", &login, &format!("https://{}/api/v1/session", server.http)]));
    assert!(output.contains("; Secure") && output.contains("\"ADMIN\""), "{output}");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn librdkafka_logs_in_with_a_client_certificate() {
    let authority = Authority::new();
    let config = format!("client_ca = {:?}\nclient_certificates = 'required'\n", authority.file());
    let server = start_with_tls(&authority, &config);
    administer(&server, "POST", "/api/v1/users/gate-7", &json!({ "roles": ["application"], "create": true }));

    let identity = authority.issue("gate-7");
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string()).set("security.protocol", "ssl");
    for (key, file) in [
        ("ssl.ca.location", authority.file()),
        ("ssl.certificate.location", identity.0),
        ("ssl.key.location", identity.1),
    ] {
        config.set(key, file.display().to_string());
    }

    let consumer: BaseConsumer = config.create().unwrap();
    assert_eq!(consumer.fetch_watermarks("FRAUD", 0, wait::TIMEOUT).unwrap(), (0, 0));
    assert_recorded(&server, "login|gate-7|kafka 127.0.0.1|certificate");
}

#[test]
fn voltdb_python_client_logs_in_over_tls() {
    let mut python = tools::python();
    let authority = Authority::new();
    let server = start_with_tls(&authority, "");
    line::load(&server);
    add_user_with(&server, "gate", &["call:STATIONS.select"]);
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/secured.py"));

    let output =
        programs::run(python.arg(server.volt.port().to_string()).arg(authority.file()).arg(PASSWORD));
    assert_eq!(output, "done\n");
}

#[test]
fn psql_logs_in_to_follower_with_password_or_certificate() {
    let authority = Authority::new();
    let dynamic_sections = format!(
        "{}client_ca = {:?}\nclient_certificates = 'optional'\n",
        authority.section(),
        authority.file()
    );

    let credentials = Credentials { ca_file: Some(authority.file()), ..user("admin") };
    let mut cluster = Cluster::start(&Settings { dynamic_sections, credentials, ..secured() });
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    administer(node, "POST", "/api/v1/users/gate-7", &json!({ "roles": ["analyst"], "create": true }));

    let (certificate, key) = authority.issue("gate-7");
    std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let address = node.postgres;
    let authority = authority.file();
    let run = |user: &str, options: &str, text: &str| {
        let url = format!("postgresql://{user}@{address}/any?sslrootcert={}&{options}", authority.display());
        let mut psql = psql(&url);
        psql.env("PGPASSWORD", if user == "admin" { PASSWORD } else { "" });
        psql.args(["--tuples-only", "--command", text]).output().unwrap()
    };

    let verified = "sslmode=verify-ca";
    let query = "SELECT current_user, COUNT(*) FROM stations";
    let certified = format!("{verified}&sslcert={}&sslkey={}", certificate.display(), key.display());
    assert_eq!(printed(&run("admin", verified, "DELETE FROM stations"), true), "DELETE 0\n");

    // The follower checks logins against its own replica, which may not have the new user yet.
    wait::until_true(|| run("gate-7", &certified, query).status.success()).expect("the user is replicated");
    assert_eq!(printed(&run("gate-7", &certified, query), true), "gate-7|0\n");
    assert!(printed(&run("gate-7", verified, query), false).contains("password"));
    assert!(printed(&run("admin", "sslmode=disable", query), false).contains("this node requires TLS"));
    assert_recorded(
        node,
        &format!("login_refused||postgres 127.0.0.1 at {follower}|TLS: the client did not use TLS"),
    );

    cluster.fail_over();
    cluster.leader();
    assert_eq!(printed(&run("admin", verified, query), true), "admin|0\n");
}
