//! Online schema changes, including changes under load and recovery after a crash.

use crate::support::{Server, ad_hoc, line, wait};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use tollgate_client::Connection;
use tollgate_schema::value::Value;

fn run(connection: &mut Connection, text: &str) -> Result<Vec<Vec<Value>>, String> {
    let response =
        connection.call("@AdHoc", &[Value::Varchar(text.to_string())]).expect("the server responds");
    if response.is_success() { Ok(response.into_first_table().rows) } else { Err(response.status_text) }
}

fn count(connection: &mut Connection, table: &str) -> i64 {
    let rows = ad_hoc::rows(connection, &format!("SELECT COUNT(*) FROM {table}"));
    rows[0][0].as_integer().expect("an integer count")
}

#[test]
fn create_alter_and_drop_table_online() {
    let mut server = Server::start();
    let mut connection = server.connect();
    ad_hoc::rows(
        &mut connection,
        "CREATE TABLE shops (id INTEGER NOT NULL, name VARCHAR(20), PRIMARY KEY (id));
        PARTITION TABLE shops ON COLUMN id;",
    );
    let response =
        server.post("/api/v1/procedures/SHOPS.insert", &json!({"parameters": {"id": 1, "name": "Ann's"}}));
    assert_eq!(response.status, 200, "{}", response.body);

    ad_hoc::rows(&mut connection, "ALTER TABLE shops ADD COLUMN city VARCHAR(20) DEFAULT 'Wien' NOT NULL");
    ad_hoc::rows(
        &mut connection,
        "CREATE VIEW cities (city, n) AS SELECT city, COUNT(*) FROM shops GROUP BY city",
    );
    ad_hoc::rows(&mut connection, "CREATE INDEX shops_by_name ON shops (name)");
    let response = server.post(
        "/api/v1/procedures/SHOPS.insert",
        &json!({"parameters": {"id": 2, "name": "Bo's", "city": "Graz"}}),
    );
    assert_eq!(response.status, 200, "{}", response.body);

    let text = |text: &str| Value::Varchar(text.to_string());
    let cities = [[text("Graz"), Value::BigInt(1)], [text("Wien"), Value::BigInt(1)]];
    assert_eq!(ad_hoc::rows(&mut connection, "SELECT * FROM cities ORDER BY city"), cities);

    server.kill();
    server.restart();
    let mut connection = server.connect();
    assert_eq!(ad_hoc::rows(&mut connection, "SELECT * FROM cities ORDER BY city"), cities);

    let error =
        run(&mut connection, "ALTER TABLE shops DROP COLUMN city").expect_err("a view depends on the column");
    assert!(error.contains("would invalidate view CITIES"), "{error}");

    ad_hoc::rows(&mut connection, "ALTER TABLE shops DROP COLUMN city CASCADE");
    assert_eq!(
        ad_hoc::rows(&mut connection, "SELECT * FROM shops WHERE id = 2"),
        [[Value::Integer(2), text("Bo's")]]
    );

    ad_hoc::rows(&mut connection, "DROP TABLE shops");
    assert_eq!(server.post("/api/v1/procedures/SHOPS.insert", &json!({"parameters": {"id": 3}})).status, 404);

    ad_hoc::rows(&mut connection, "CREATE TABLE shops (id BIGINT NOT NULL, PRIMARY KEY (id))");
    assert_eq!(count(&mut connection, "shops"), 0);
    assert!(server.stop().success(), "{}", server.log());
}

#[test]
fn columns_used_by_compiled_procedures_cannot_be_dropped() {
    let mut server = Server::start();
    let mut connection = server.connect();
    let error = run(&mut connection, "ALTER TABLE cards DROP COLUMN balance")
        .expect_err("a procedure uses the column");
    assert!(error.contains("ValidateEntry") && error.contains("BALANCE"), "{error}");

    ad_hoc::rows(&mut connection, "ALTER TABLE cards ADD COLUMN country VARCHAR(2)");
    line::load(&server);
    line::new_card(&mut connection, 7, 1000);

    let recharge = [Value::Integer(7), Value::Integer(50), Value::Integer(1)];
    assert!(connection.call("RechargeCard", &recharge).expect("the server responds").is_success());

    ad_hoc::rows(&mut connection, "UPDATE cards SET country = 'AT' WHERE card_id = 7");
    assert!(connection.call("RechargeCard", &recharge).expect("the server responds").is_success());

    let card = ad_hoc::rows(&mut connection, "SELECT balance, country FROM cards WHERE card_id = 7");
    assert_eq!(card, [[Value::Integer(1100), Value::Varchar("AT".to_string())]]);
    assert!(server.stop().success(), "{}", server.log());
}

/// After a crash, every acknowledged row must exist with the added column, and no schema change may be
/// partially applied.
#[test]
fn schema_changes_under_load_survive_crash() {
    let mut server = Server::start();
    let mut connection = server.connect();
    ad_hoc::rows(
        &mut connection,
        "CREATE TABLE taps (id BIGINT NOT NULL, PRIMARY KEY (id)); PARTITION TABLE taps ON COLUMN id;",
    );

    for round in 0..6 {
        let address = server.volt;
        let stop = AtomicBool::new(false);
        let written = std::thread::scope(|scope| {
            let load = scope.spawn(|| {
                let mut connection =
                    Connection::open(&address.into()).expect("the server accepts connections");
                let mut written = 0;
                while !stop.load(Ordering::Relaxed) {
                    let statement = format!("INSERT INTO taps (id) VALUES ({})", round * 1_000_000 + written);
                    match connection.call("@AdHoc", &[Value::Varchar(statement)]) {
                        Ok(response) if response.is_success() => written += 1,
                        Ok(response) => {
                            assert!(response.status_text.contains("try again"), "{}", response.status_text)
                        }
                        Err(_) => return written,
                    }
                }

                written
            });

            let column = format!("ALTER TABLE taps ADD COLUMN c{round} INTEGER DEFAULT {round} NOT NULL");
            ad_hoc::rows(&mut connection, &column);
            ad_hoc::rows(&mut connection, &format!("CREATE TABLE other{round} (id INTEGER)"));
            wait::pause(std::time::Duration::from_millis(20));
            server.kill();
            stop.store(true, Ordering::Relaxed);
            load.join().expect("the load thread panicked")
        });

        server.restart();
        connection = server.connect();
        let condition = format!("id >= {} AND c{round} = {round}", round * 1_000_000);
        let found = count(&mut connection, &format!("taps WHERE {condition}"));
        assert!(
            found == written || found == written + 1,
            "found {found} rows, expected {written} plus at most one in doubt"
        );
        assert_eq!(count(&mut connection, &format!("other{round}")), 0);
    }

    assert!(server.stop().success(), "{}", server.log());
}

#[test]
fn open_connection_sees_updated_default_procedure() {
    let server = Server::start();
    let mut connection = server.connect();
    ad_hoc::rows(
        &mut connection,
        "CREATE TABLE shops (id INTEGER NOT NULL, name VARCHAR(20), PRIMARY KEY (id))",
    );

    let before = connection
        .call("SHOPS.insert", &[Value::Integer(1), Value::from("Ann's")])
        .expect("the server responds");
    assert!(before.is_success(), "{}", before.status_text);

    ad_hoc::rows(&mut connection, "ALTER TABLE shops DROP COLUMN name");
    let after = connection.call("SHOPS.insert", &[Value::Integer(2)]).expect("the server responds");
    assert!(after.is_success(), "{}", after.status_text);
}
