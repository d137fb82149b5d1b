//! API keys on every port: creation, revocation, expiry and replication.

use super::*;
use crate::support::{cluster::Cluster, http::PersistentConnection};

const USER: &str = "api-key/pay_1";

fn create(server: &Server, options: &[&str]) -> String {
    let output = command(server, &[&["api-key", "create", "pay_1"], options].concat(), "");
    printed(&output, true);
    String::from_utf8(output.stdout).unwrap().trim_end().to_string()
}

fn send(server: &Server, key: &str, line: &str, body: &str) -> Exchange {
    Exchange::send(server, 1, line, &[&format!("Authorization: Bearer {key}")], body)
}

fn status(server: &Server, key: &str) -> u16 {
    send(server, key, "GET /api/v1/exports", "").reply.status
}

fn as_password(key: &str) -> Credentials {
    Credentials { password: key.to_string(), ..user(USER) }
}

#[test]
fn api_key_works_on_every_port_until_revoked() {
    let dynamic_sections = "[security]\nlogin_attempts = 1\n".to_string();
    let mut server = Server::with(&Settings { dynamic_sections, ..secured() });
    let key = create(&server, &["--roles", "analyst"]);
    server.kill();
    server.restart();

    // A wrong secret does not cause a lockout.
    assert!(kafka_login(&server, USER, PASSWORD).is_err());
    assert!(PostgresClient::log_in(server.postgres, USER, PASSWORD).is_err());
    assert_eq!(status(&server, &key), 200);
    assert_eq!(send(&server, &key, "GET /api/v1/api-keys", "").reply.status, 403);

    let mut volt = Connection::open_as(&server.volt.into(), &as_password(&key)).unwrap();
    let mut postgres = PostgresClient::log_in(server.postgres, USER, &key).unwrap();
    let mut kafka = kafka_login(&server, USER, &key).unwrap();
    assert!(
        ad_hoc::response(&mut volt, "SELECT 1").is_success() && postgres.query("SELECT 1").contains("D 1")
    );
    assert_eq!(fetch(&mut kafka, "FRAUD").error, ErrorCode::None);

    assert_recorded(&server, "login|api-key/pay_1|http 127.0.0.1|API key");
    assert_recorded(&server, "change|admin|http 127.0.0.1|API key pay_1: created, roles [analyst]");
    assert_eq!(send(&server, &key, &format!("DELETE /api/v1/api-keys/{key}"), "").reply.status, 403);

    let mistake = printed(&command(&server, &["api-key", "revoke", &key], ""), false);
    let list = printed(&command(&server, &["api-key", "list", "--json"], ""), true);
    assert!(list.contains(USER));

    for text in [mistake, list, audit_log(&server).concat(), server.log()] {
        assert!(!text.contains(key.strip_prefix("tgk_pay_1_").unwrap()), "{text}");
    }

    printed(&command(&server, &["api-key", "revoke", "pay_1"], ""), true);
    let successor = create(&server, &["--roles", "admin"]);
    assert_eq!([status(&server, &key), status(&server, &successor)], [401, 200]);
    assert!(ad_hoc::response(&mut volt, "SELECT 1").status_text.contains("is revoked"));
    assert!(postgres.query("SELECT 1").starts_with("E 28000"));
    assert!(kafka.try_request(11, &fetch_request("FRAUD")).is_err());
}

#[test]
fn account_changes_apply_to_the_next_request_of_a_connection() {
    let server = Server::with(&secured());
    let set_role = |grants| printed(&command(&server, &["role", "set", "clerk", grants], ""), true);
    set_role("SQLREAD");
    let key = create(&server, &["--roles", "clerk"]);

    let mut connection = PersistentConnection::open(server.http).unwrap();
    let mut query = |key: &str| {
        let header = format!("Authorization: Bearer {key}\r\n");
        connection.send_with("/api/v1/sql", &header, r#"{"sql": "SELECT COUNT(*) FROM cards"}"#).unwrap();
        connection.receive().unwrap().status
    };
    assert_eq!([&key, &key, &format!("{key}0"), &key].map(|key| query(key)), [200, 200, 401, 200]);

    set_role("MONITOR");
    assert_eq!(query(&key), 403);

    printed(&command(&server, &["api-key", "revoke", "pay_1"], ""), true);
    assert_eq!(query(&key), 401);
}

#[test]
fn api_key_cannot_create_credentials() {
    let server = Server::with(&secured());
    let key = create(&server, &["--roles", "admin"]);
    for (path, body) in [
        ("api-keys", json!({ "name": "other", "roles": ["admin"] })),
        ("users/eve", json!({ "password": PASSWORD, "roles": ["admin"] })),
        ("session", json!({ "user": USER, "password": key })),
        ("session/password", json!({ "old": key, "new": PASSWORD })),
    ] {
        let reply = send(&server, &key, &format!("POST /api/v1/{path}"), &body.to_string()).reply;
        assert!(reply.status == 403 && reply.body.contains("instead of an API key"), "{}", reply.body);
    }

    let ddl = "CREATE ROLE clerk WITH ADMIN;";
    let mut volt = Connection::open_as(&server.volt.into(), &as_password(&key)).unwrap();
    assert!(ad_hoc::response(&mut volt, ddl).status_text.contains("instead of an API key"));
    assert!(ad_hoc::response(&mut volt, "CREATE TABLE notes (id INTEGER)").is_success());

    let task = |name| format!("CREATE TASK {name} ON SCHEDULE EVERY 1 DAYS PROCEDURE tidy AS USER admin");
    run_sql(&server, &format!("CREATE PROCEDURE tidy AS DELETE FROM notes; {}", task("old")));
    assert!(ad_hoc::response(&mut volt, "ALTER TASK old DISABLE").is_success());
    for ddl in [
        task("new").as_str(),
        "ALTER TASK old ENABLE",
        &format!(
            "DROP TASK old; DROP PROCEDURE tidy; CREATE PROCEDURE tidy AS DELETE FROM cards; {} DISABLE",
            task("old")
        ),
    ] {
        let rejection = ad_hoc::response(&mut volt, ddl).status_text;
        assert!(rejection.contains("instead of an API key"), "{ddl}: {rejection}");
    }
}

/// Returns the body of a deployment whose schema ends with `ddl`.
fn small_pack(ddl: &str) -> String {
    let schema = format!(
        "CREATE TABLE visits (id BIGINT NOT NULL, at TIMESTAMP NOT NULL); \
         PARTITION TABLE visits ON COLUMN id; CREATE INDEX visits_by_id ON visits (id, at); {ddl}"
    );
    let policy = "policy = 'visits'\n[event]\ntable = 'visits'\ntime = 'at'\n[entities]\nguest = 'id'\n\
                  [[rule]]\nname = 'high'\nwhen = 'id > 5'\naction = 'DENY'\nreason = 'High ID'\n\
                  [otherwise]\naction = 'ALLOW'";

    json!({ "files": { "schema.sql": schema, "visits.toml": policy } }).to_string()
}

#[test]
fn api_key_is_not_a_second_person_for_its_creator() {
    let server = Server::with(&Settings { keys: "four_eyes = true", ..secured() });
    let key = as_password(&create(&server, &["--roles", "admin"]));
    add_user(&server, "bob", &["admin"]);

    let deploy = |login: &Credentials, ddl| {
        server.request(login, "POST", "/api/v1/packs/small", &small_pack(ddl)).unwrap().status
    };
    assert_eq!([&key, &user("admin"), &key].map(|login| deploy(login, "")), [202; 3]);
    assert_eq!([&key, &user("bob")].map(|login| deploy(login, "-- Changed")), [202, 200]);
}

#[test]
fn api_key_expiry_ends_open_connections() {
    let server = Server::with(&secured());
    let past = ["api-key", "create", "old", "--roles", "admin", "--expires-at", "2020-01-01"];
    assert!(printed(&command(&server, &past, ""), false).contains("in the future"));

    // On a busy machine, the key can expire before the login.
    let connect = |lifetime| {
        command(&server, &["api-key", "revoke", "pay_1"], "");
        let key = create(&server, &["--roles", "analyst", "--expires-in", lifetime]);
        Some((Connection::open_as(&server.volt.into(), &as_password(&key)).ok()?, key))
    };

    let (mut volt, key) = ["1s", "4s", "16s"].into_iter().find_map(connect).unwrap();
    wait::until_true(|| ad_hoc::response(&mut volt, "SELECT 1").status_text.contains("has expired")).unwrap();
    assert_eq!(status(&server, &key), 401);
    assert!(printed(&command(&server, &["api-key", "list"], ""), true).contains("expired"));
}

#[test]
fn api_key_works_through_followers_and_across_failover() {
    let mut cluster = Cluster::start(&secured());
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    let key = create(node, &["--roles", "analyst"]);
    assert_eq!(status(node, &key), 200);

    let mut volt = wait::until(|| Connection::open_as(&node.volt.into(), &as_password(&key)).ok()).unwrap();
    assert!(ad_hoc::response(&mut volt, "SELECT * FROM stations").is_success());

    cluster.fail_over();
    cluster.leader();
    assert!(cluster.nodes.iter().all(|node| status(node, &key) == 200));

    administer(&cluster.nodes[follower], "DELETE", "/api/v1/api-keys/pay_1", &json!({}));
    assert!(!ad_hoc::response(&mut volt, "SELECT * FROM stations").is_success());
    assert!(cluster.nodes.iter().all(|node| status(node, &key) == 401));
}
