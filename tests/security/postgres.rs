//! PostgreSQL's port under users: SCRAM, TLS, masks, a catalogue of what one may see, and a follower's
//! clients.

use super::*;
use crate::support::{certificates::Authority, cluster::Cluster, postgres_client::psql};

#[test]
fn a_user_sees_what_he_may_in_rows_and_in_the_catalogue() {
    let server = Server::with(&secured());
    let schema = "CREATE TABLE people (email VARCHAR(40) PERSONAL);
        CREATE STREAM news (text VARCHAR(9)); CREATE TOPIC USING STREAM news ALLOW vip";
    run_sql(&server, schema);
    run_sql(&server, "INSERT INTO people VALUES ('ann@mail.example')");
    add_user_with(&server, "clerk", &["SQLREAD"]);
    for (name, password) in [("clerk", "a wrong password"), ("eve", PASSWORD)] {
        let refusal = PostgresClient::log_in(server.postgres, name, password).err();
        assert_eq!(refusal.as_deref(), Some("E 28P01: the user or the password is wrong"));
    }
    assert_recorded(&server, "login_refused|clerk|postgres 127.0.0.1|wrong password");
    let (mut admin, mut clerk) = (postgres(&server, "admin"), postgres(&server, "clerk"));
    // The sizes of tables are published from time to time, so a new table is not among them at once.
    let is_measured =
        || admin.ask("SELECT table_name FROM tollgate.partitions").contains("D people").then_some(());
    wait::until(is_measured).expect("the table gets its figures");
    for (text, secret) in [
        ("SELECT * FROM people", "ann@mail"),
        ("COPY people TO STDOUT", "ann@mail"),
        ("SELECT relname FROM pg_class", "D news"),
        ("SELECT table_name FROM information_schema.columns", "D news"),
        ("SELECT rolname FROM pg_roles", "D admin"),
        ("SELECT usename FROM pg_stat_activity", "D admin"),
        ("SELECT proname FROM pg_proc", "D rechargecard"),
        ("SELECT table_name FROM tollgate.partitions", "D people"),
    ] {
        let [for_admin, for_clerk] = [&mut admin, &mut clerk].map(|client| client.ask(text));
        assert!(for_admin.contains(secret), "{text}: {for_admin}");
        assert!(!for_clerk.contains(secret) && !for_clerk.starts_with('E'), "{text}: {for_clerk}");
    }
    // Rows that are kept for a cursor are not for somebody who is disabled meanwhile.
    assert_eq!(clerk.ask("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM people"), "C DECLARE CURSOR; Z I");
    administer(&server, "POST", "/api/v1/users/clerk", &json!({ "disabled": true }));
    assert_eq!(clerk.ask("FETCH c"), "E 28000: user clerk is disabled or removed");
}

#[test]
fn psql_comes_in_at_a_follower_over_tls_by_password_or_certificate() {
    let authority = Authority::new();
    let made = format!(
        "{}client_ca = {:?}\nclient_certificates = 'optional'\n",
        authority.section(),
        authority.file()
    );
    let credentials = Credentials { authorities: Some(authority.file()), ..user("admin") };
    let mut cluster = Cluster::start(&Settings { made, credentials, ..secured() });
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    administer(node, "POST", "/api/v1/users/gate-7", &json!({ "roles": ["analyst"] }));
    let (certificate, key) = authority.issue("gate-7");
    std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let (address, authority) = (node.postgres, authority.file());
    let run = |user: &str, more: &str, text: &str| {
        let url = format!("postgresql://{user}@{address}/any?sslrootcert={}&{more}", authority.display());
        let mut psql = psql(&url);
        psql.env("PGPASSWORD", if user == "admin" { PASSWORD } else { "" });
        psql.args(["--tuples-only", "--command", text]).output().unwrap()
    };
    let (verified, who) = ("sslmode=verify-ca", "SELECT current_user, COUNT(*) FROM stations");
    let certified = format!("{verified}&sslcert={}&sslkey={}", certificate.display(), key.display());
    assert_eq!(printed(&run("admin", verified, "DELETE FROM stations"), true), "DELETE 0\n");
    assert_eq!(printed(&run("gate-7", &certified, who), true), "gate-7|0\n");
    assert!(printed(&run("gate-7", verified, who), false).contains("password"));
    assert!(printed(&run("admin", "sslmode=disable", who), false).contains("speaks TLS only"));
    assert_recorded(
        node,
        &format!("login_refused||postgres 127.0.0.1 at {follower}|TLS: the client speaks without"),
    );
    cluster.fail_over();
    cluster.leader();
    assert_eq!(printed(&run("admin", verified, who), true), "admin|0\n");
}
