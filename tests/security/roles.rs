//! Roles that the schema declares.

use super::{add_user, run_sql, secured, sql, volt};
use crate::support::{Server, wait};
use serde_json::json;
use tollgate_schema::value::Value;

#[test]
fn a_role_of_the_schema_allows_what_it_says_while_it_is_there() {
    let mut server = Server::with(&secured());
    run_sql(
        &server,
        "CREATE TABLE notes (n INTEGER); CREATE ROLE Reader WITH SQLREAD; CREATE ROLE monitor WITH ADMIN",
    );
    let refusal = sql(&mut server.connect(), "CREATE ROLE wrong WITH EVERYTHING").status_text;
    assert!(refusal.contains("role wrong: EVERYTHING is no grant"), "{refusal}");
    add_user(&server, "rita", &["reader"]);
    add_user(&server, "mona", &["monitor"]);
    let taken = server.request(
        &server.credentials,
        "POST",
        "/api/v1/roles/reader",
        &json!({ "grants": [] }).to_string(),
    );
    assert!(taken.unwrap().body.contains("the schema's"));
    server.kill();
    server.restart();
    let (mut rita, mut mona) = (volt(&server, "rita"), volt(&server, "mona"));
    assert!(sql(&mut rita, "SELECT * FROM notes").is_success());
    assert!(!sql(&mut rita, "INSERT INTO notes VALUES (1)").is_success());
    assert!(
        !mona.call("@SystemCatalog", &["SCHEMA".into()]).unwrap().is_success(),
        "the role that is built in holds"
    );
    server.wait_for_log("CREATE ROLE monitor is passed over");

    run_sql(
        &server,
        "CREATE TASK hers ON SCHEDULE DELAY 1 MILLISECONDS PROCEDURE notes.insert WITH (1) AS USER rita",
    );
    wait::until(|| server.log().contains("there is no user rita who may call").then_some(())).unwrap();
    assert_eq!(sql(&mut rita, "SELECT COUNT(*) FROM notes").into_first_table().rows, [[Value::BigInt(0)]]);

    run_sql(&server, "DROP ROLE reader");
    wait::until(|| (!sql(&mut rita, "SELECT * FROM notes").is_success()).then_some(()))
        .expect("her connection loses it");
}
