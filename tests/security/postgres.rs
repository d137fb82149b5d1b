//! Authentication, masking and catalog visibility on the PostgreSQL port.

use super::*;

#[test]
fn permissions_filter_rows_and_catalog() {
    let server = Server::with(&secured());
    let schema = "CREATE TABLE people (email VARCHAR(40) PERSONAL);
        CREATE STREAM news (text VARCHAR(9)); CREATE TOPIC USING STREAM news ALLOW vip";
    run_sql(&server, schema);
    run_sql(&server, "INSERT INTO people VALUES ('ann@mail.example')");
    add_user_with(&server, "clerk", &["SQLREAD"]);
    for (name, password) in [("clerk", "a wrong password"), ("eve", PASSWORD)] {
        let rejection = PostgresClient::log_in(server.postgres, name, password).err();
        assert_eq!(rejection.as_deref(), Some("E 28P01: invalid user name or password"));
    }
    assert_recorded(&server, "login_refused|clerk|postgres 127.0.0.1|wrong password");
    let (mut admin, mut clerk) = (postgres(&server, "admin"), postgres(&server, "clerk"));
    // Table sizes are published periodically, so a new table does not appear immediately.
    let is_measured =
        || admin.query("SELECT table_name FROM tollgate.partitions").contains("D people").then_some(());
    wait::until(is_measured).expect("the table's statistics are published");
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
        let [for_admin, for_clerk] = [&mut admin, &mut clerk].map(|client| client.query(text));
        assert!(for_admin.contains(secret), "{text}: {for_admin}");
        assert!(!for_clerk.contains(secret) && !for_clerk.starts_with('E'), "{text}: {for_clerk}");
    }
    // A disabled user cannot fetch the rows buffered in an open cursor.
    assert_eq!(clerk.query("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM people"), "C DECLARE CURSOR; Z I");
    administer(&server, "POST", "/api/v1/users/clerk", &json!({ "disabled": true }));
    assert_eq!(clerk.query("FETCH c"), "E 28000: user clerk is disabled or removed");
}
