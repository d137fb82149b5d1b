//! Roles that the schema declares.

use super::{add_user, add_user_with, administer, run_sql, secured, volt};
use crate::support::{Server, ad_hoc, wait};
use serde_json::json;
use tollgate_schema::value::Value;

#[test]
fn schema_role_grants_permissions_until_dropped() {
    let mut server = Server::with(&secured());
    run_sql(
        &server,
        "CREATE TABLE notes (n INTEGER); CREATE ROLE Reader WITH SQLREAD; CREATE ROLE monitor WITH ADMIN",
    );
    let rejection = ad_hoc::response(&mut server.connect(), "CREATE ROLE wrong WITH EVERYTHING").status_text;
    assert!(rejection.contains("role wrong: invalid grant EVERYTHING"), "{rejection}");

    add_user(&server, "rita", &["reader"]);
    add_user(&server, "mona", &["monitor"]);
    let conflict = server.request(
        &server.credentials,
        "POST",
        "/api/v1/roles/reader",
        &json!({ "grants": [] }).to_string(),
    );
    assert!(conflict.unwrap().body.contains("is declared in the schema"));

    server.kill();
    server.restart();
    let mut rita = volt(&server, "rita");
    let mut mona = volt(&server, "mona");
    assert!(ad_hoc::response(&mut rita, "SELECT * FROM notes").is_success());
    assert!(!ad_hoc::response(&mut rita, "INSERT INTO notes VALUES (1)").is_success());
    assert!(
        !mona.call("@SystemCatalog", &["SCHEMA".into()]).unwrap().is_success(),
        "the built-in role takes precedence"
    );
    server.wait_for_log("CREATE ROLE monitor is ignored");

    run_sql(
        &server,
        "CREATE TASK hers ON SCHEDULE DELAY 1 MILLISECONDS PROCEDURE notes.insert WITH (1) AS USER rita",
    );
    wait::until_true(|| server.log().contains("user rita does not exist or is not allowed to call")).unwrap();
    assert_eq!(
        ad_hoc::response(&mut rita, "SELECT COUNT(*) FROM notes").into_first_table().rows,
        [[Value::BigInt(0)]]
    );

    run_sql(&server, "DROP ROLE reader");
    wait::until_true(|| !ad_hoc::response(&mut rita, "SELECT * FROM notes").is_success())
        .expect("the open connection loses the permission");
}

#[test]
fn schema_names_only_existing_roles_and_users() {
    let server = Server::with(&secured());
    let task = "CREATE TASK nightly ON SCHEDULE EVERY 1 DAYS PROCEDURE peek AS USER";
    add_user_with(&server, "rita", &["SQLREAD"]);
    add_user(&server, "tom", &["application"]);
    run_sql(
        &server,
        &format!(
            "CREATE STREAM news (n INTEGER); CREATE TABLE notes (n INTEGER); CREATE ROLE clerk;
             CREATE PROCEDURE peek ALLOW Rita, clerk, monitor AS SELECT n FROM notes; {task} tom"
        ),
    );

    for (ddl, usage) in [
        ("CREATE TOPIC USING STREAM news ALLOW clerck", "allows role clerck"),
        ("CREATE PROCEDURE other ALLOW tom AS SELECT n FROM notes", "allows role tom"),
        ("DROP ROLE clerk", "allows role clerk"),
        (&format!("DROP TASK nightly; {task} eve"), "runs as user eve"),
    ] {
        let rejection = ad_hoc::response(&mut server.connect(), ddl).status_text;
        assert!(rejection.contains(usage), "{ddl}: {rejection}");
    }

    administer(&server, "DELETE", "/api/v1/users/rita", &json!({}));
    for (path, usage) in [("roles/rita", "allows role rita"), ("users/tom", "runs as user tom")] {
        let reply = server.request(&server.credentials, "DELETE", &format!("/api/v1/{path}"), "").unwrap();
        assert!(reply.status == 409 && reply.body.contains(usage), "{}", reply.body);
    }
}
