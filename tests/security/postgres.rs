//! Authentication, masking and catalog visibility on the PostgreSQL port.

use super::*;

#[test]
fn permissions_filter_rows_and_catalog() {
    let server = Server::with(&secured());
    let schema = "CREATE TABLE people (email VARCHAR(40) PERSONAL);
        CREATE STREAM news (text VARCHAR(9)); CREATE TOPIC USING STREAM news ALLOW auditor";
    run_sql(&server, schema);
    run_sql(&server, "INSERT INTO people VALUES ('ann@mail.example')");
    add_user_with(&server, "clerk", &["SQLREAD"]);

    for (name, password) in [("clerk", "a wrong password"), ("eve", PASSWORD)] {
        let rejection = PostgresClient::log_in(server.postgres, name, password).err();
        assert_eq!(rejection.as_deref(), Some("E 28P01: invalid user name or password"));
    }

    assert_recorded(&server, "login_refused|clerk|postgres 127.0.0.1|wrong password");

    let mut admin = postgres(&server, "admin");
    let mut clerk = postgres(&server, "clerk");

    // Table sizes are published periodically, so a new table does not appear immediately.
    let is_measured = || admin.query("SELECT table_name FROM tollgate.partitions").contains("D people");
    wait::until_true(is_measured).expect("the table's statistics are published");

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
        let for_admin = admin.query(text);
        let for_clerk = clerk.query(text);
        assert!(for_admin.contains(secret), "{text}: {for_admin}");
        assert!(!for_clerk.contains(secret) && !for_clerk.starts_with('E'), "{text}: {for_clerk}");
    }

    // A disabled user cannot fetch the rows buffered in an open cursor.
    assert_eq!(clerk.query("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM people"), "C DECLARE CURSOR; Z I");
    administer(&server, "POST", "/api/v1/users/clerk", &json!({ "disabled": true }));
    assert_eq!(clerk.query("FETCH c"), "E 28000: user clerk is disabled or removed");
}

#[test]
fn writes_do_not_reveal_protected_data() {
    let server = Server::with(&secured());
    let schema = "CREATE TABLE people (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40) PERSONAL);
        CREATE TABLE copies (text VARCHAR(40));
        CREATE STREAM news (text VARCHAR(9)); CREATE TOPIC USING STREAM news ALLOW auditor";
    run_sql(&server, schema);
    add_user_with(&server, "clerk", &["SQLREAD"]);
    add_user_with(&server, "loader", &["SQLREAD", "SQL"]);
    assert!(postgres(&server, "clerk").copy("copies FROM STDIN", "a\n").starts_with("E 42501"));

    let mut loader = postgres(&server, "loader");
    loader.pipeline(&[
        "INSERT INTO people VALUES (1, 'ann@mail.example') RETURNING email",
        "SELECT * FROM people",
    ]);

    let response = loader.sync();
    assert!(response.ends_with("C SELECT 1; Z I") && !response.contains("ann@mail"), "{response}");

    for text in [
        "INSERT INTO people VALUES (1) ON CONFLICT (id) DO UPDATE SET email = '' WHERE people.email > 'a'",
        "INSERT INTO copies VALUES ('') RETURNING (SELECT email FROM people)",
        "INSERT INTO news VALUES ('') RETURNING *",
        "UPDATE copies SET text = email FROM people",
        "DELETE FROM copies USING news",
        "DELETE FROM people RETURNING email",
        "SELECT * FROM news",
    ] {
        assert!(loader.query(text).starts_with("E 42501"), "{text}");
        loader.pipeline(&["INSERT INTO copies VALUES ('')", text]);
        assert!(loader.sync().starts_with("1; 2; E 42501"), "{text}");
    }
}

#[test]
fn cached_plans_respect_each_caller() {
    let server = Server::with(&secured());
    run_sql(&server, "CREATE TABLE people (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40) PERSONAL)");
    run_sql(&server, "INSERT INTO people VALUES (1, 'ann@mail.example')");
    add_user_with(&server, "clerk", &["SQLREAD"]);
    let mut admin = postgres(&server, "admin");
    let mut clerk = postgres(&server, "clerk");

    for (text, for_admin, for_clerk) in [
        ("SELECT email FROM people WHERE id = $1", "D ann@mail", "C SELECT 1"),
        ("INSERT INTO people VALUES ($1) ON CONFLICT DO NOTHING", "C INSERT 0 0", "E 42501"),
    ] {
        admin.prepare(text);
        clerk.prepare(text);
        for _ in 0..2 {
            assert!(admin.run_prepared(&[Some("1")]).contains(for_admin), "{text}");
            let response = clerk.run_prepared(&[Some("1")]);
            assert!(response.contains(for_clerk) && !response.contains("ann@mail"), "{text}: {response}");
        }
    }
}

#[test]
fn call_needs_only_permission_for_the_procedure() {
    let server = Server::with(&secured());
    run_sql(&server, "CREATE PROCEDURE answer(OUT n int) LANGUAGE plpgsql AS $$ BEGIN n := 42; END $$");
    add_user_with(&server, "clerk", &["SQL"]);
    add_user_with(&server, "app", &["call:answer"]);
    assert!(postgres(&server, "clerk").query("CALL answer(NULL)").starts_with("E 42501"));

    let mut app = postgres(&server, "app");
    assert_eq!(app.query("CALL answer(NULL)"), "T; D 42; C CALL; Z I");

    app.pipeline(&["CALL RechargeCard(1, 1)"]);
    assert!(app.sync().starts_with("E 42501"));
}
