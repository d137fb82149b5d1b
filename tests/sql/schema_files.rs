//! Schemas loaded from SQL files listed in the configuration.

use crate::support::{
    Server, Settings, ad_hoc,
    kafka_client::{self, KafkaClient},
    wait,
};
use std::fs;
use tollgate_protocol::kafka::records::Compression;
use tollgate_schema::value::Value;

/// A shell script that creates the schema file next to the configuration before the first start.
const MAKE_SCHEMA: &str = "test -e shop.sql || cat > shop.sql <<'END'
CREATE TABLE orders (id INTEGER NOT NULL, customer VARCHAR(20), cents BIGINT DEFAULT 0 NOT NULL, PRIMARY KEY (id));
PARTITION TABLE orders ON COLUMN id;
CREATE VIEW customers (customer, n, cents) AS SELECT customer, COUNT(*), SUM(cents) FROM orders GROUP BY customer;
END
:";

#[test]
fn loads_tables_from_configured_schema_file() {
    let keys = "schema = [\"shop.sql\"]\n";
    let mut server = Server::with(&Settings { keys, shell: MAKE_SCHEMA, ..Settings::default() });
    let body = r#"{"parameters": {"id": 7, "customer": "Zoe", "cents": 250}}"#;
    let path = "/api/v1/procedures/ORDERS.insert";
    let response = server.post(path, body);
    assert_eq!(response.status, 200, "{}", response.body);

    let mut connection = server.connect();
    let order = [Value::Integer(8), Value::Varchar("Zoe".to_string()), Value::BigInt(50)];
    assert!(connection.call("ORDERS.upsert", &order).expect("the server responds").is_success());

    let customers = [[Value::Varchar("Zoe".to_string()), Value::BigInt(2), Value::BigInt(300)]];
    assert_eq!(ad_hoc::rows(&mut connection, "SELECT * FROM customers"), customers);

    // A table appended to the file is created on restart.
    server.kill();
    let schema = server.data_directory().with_file_name("shop.sql");
    let text = fs::read_to_string(&schema).expect("readable schema file");
    let text = text + "CREATE TABLE refunds (id INTEGER NOT NULL, PRIMARY KEY (id));";
    fs::write(&schema, text).expect("the schema is written");
    server.restart();
    let mut connection = server.connect();
    assert_eq!(ad_hoc::rows(&mut connection, "SELECT * FROM customers"), customers);

    ad_hoc::rows(&mut connection, "INSERT INTO refunds VALUES (7)");
    assert_eq!(ad_hoc::rows(&mut connection, "SELECT id FROM refunds"), [[Value::Integer(7)]]);

    server.kill();
    fs::write(&schema, "CREATE TABLE wrong (id INTEGERS);").expect("the schema is written");
    server.spawn();
    assert!(!server.wait_for_exit().success());
    let log = server.log();
    assert!(log.contains("shop.sql") && log.contains("INTEGERS"), "{log}");
}

const FLOAT_VIEWS: &str = "CREATE TABLE t (id INTEGER NOT NULL, a FLOAT, lim DECIMAL);
CREATE STREAM s PARTITION ON COLUMN id (id INTEGER NOT NULL, a FLOAT, lim DECIMAL);
CREATE VIEW over_t AS SELECT id, COUNT(*) AS n FROM t WHERE a >= lim GROUP BY id;
CREATE VIEW over_s AS SELECT id, COUNT(*) AS n FROM s WHERE a >= lim GROUP BY id;";

#[test]
fn views_that_compare_floats_count_the_same_on_every_interface() {
    let keys = "schema = [\"views.sql\"]\n";
    let mut server = Server::prepare(&Settings { keys, ..Settings::default() });
    fs::write(server.data_directory().with_file_name("views.sql"), FLOAT_VIEWS).unwrap();
    server.restart();

    let mut connection = server.connect();
    let mut check_and_drop = |interface: &str| {
        for source in ["t", "s"] {
            for amount in ["19.98", "19.99", "20"] {
                ad_hoc::rows(&mut connection, &format!("INSERT INTO {source} VALUES (1, {amount}, 19.99)"));
            }
            let counts = ad_hoc::rows(&mut connection, &format!("SELECT n FROM over_{source}"));
            assert_eq!(counts, [[Value::BigInt(2)]], "{interface}: {source}");
        }
        assert!(
            ad_hoc::response(&mut connection, "DROP TABLE t CASCADE; DROP STREAM s CASCADE").is_success()
        );
    };
    check_and_drop("schema file");

    assert!(ad_hoc::response(&mut server.connect(), FLOAT_VIEWS).is_success());
    check_and_drop("@AdHoc");

    let reply = server.http_sql(FLOAT_VIEWS);
    assert_eq!(reply.status, 200, "{}", reply.body);
    check_and_drop("HTTP");

    let output =
        server.command(&["sql", "--volt-address", &server.volt.to_string(), FLOAT_VIEWS]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    check_and_drop("shell");
}

const TILLS: &str = "LOAD CLASSES tills.jar;
file -inlinebatch END_OF_TABLES
CREATE TABLE tills (nr INTEGER NOT NULL, shop INTEGER, cents INTEGER, PRIMARY KEY (nr));
PARTITION TABLE tills ON COLUMN nr;
CREATE TABLE shops (id INTEGER NOT NULL PRIMARY KEY, city VARCHAR(9));
CREATE VIEW takings (city, cents) AS SELECT city, SUM(cents) FROM tills JOIN shops ON shop = id GROUP BY city;
CREATE PROCEDURE Pay AS BEGIN UPDATE tills SET cents = cents + ? WHERE nr = ?; SELECT 1; END;
PARTITION PROCEDURE Pay ON TABLE tills COLUMN nr PARAMETER 1;
CREATE DIRECTED PROCEDURE Clear AS UPDATE tills SET cents = ?;
CREATE PROCEDURE Open AS INSERT INTO tills VALUES ?, ?, ?;
CREATE PROCEDURE FROM CLASS tills.Audit;
END_OF_TABLES
file rows.sql";

const ROWS: &str = "INSERT INTO shops VALUES (1, 'Graz');
exec tills.insert 1 1 0; exec Open 2 1 0; INSERT INTO tills SELECT nr + 2, shop, 5 FROM tills;
exec Pay 100 2; exec @Quiesce;
exec tills.insert 1 1 0;";

#[test]
fn sqlcmd_file_seeds_rows_once() {
    let mut server = Server::prepare(&Settings { keys: "schema = [\"tills.sql\"]\n", ..Settings::default() });
    let directory = server.data_directory();
    let write = |name: &str, text: &str| fs::write(directory.with_file_name(name), text).unwrap();
    write("tills.sql", TILLS);
    write("rows.sql", ROWS);
    server.spawn();
    assert!(!server.wait_for_exit().success());
    assert!(
        server.log().contains("rows.sql, statement on line 4: duplicate key in TILLS"),
        "{}",
        server.log()
    );

    write("rows.sql", "exec Audit;");
    server.spawn();
    assert!(!server.wait_for_exit().success());
    assert!(server.log().contains("cannot run EXEC Audit"), "{}", server.log());

    // The failed starts must not have stored any rows.
    write("rows.sql", ROWS.rsplit_once('\n').unwrap().0);
    server.restart();
    let takings = |server: &Server| ad_hoc::rows(&mut server.connect(), "SELECT * FROM takings");
    assert_eq!(takings(&server), [["Graz".into(), Value::BigInt(110)]]);

    server.wait_for_log("skipped EXEC @Quiesce");
    ad_hoc::rows(&mut server.connect(), "DELETE FROM tills WHERE nr = 3");
    server.kill();
    write("tills.sql", &format!("CREATE TABLE more (a INTEGER);\n{TILLS}"));
    server.restart();
    assert_eq!(takings(&server), [["Graz".into(), Value::BigInt(105)]]);

    let task =
        "CREATE TASK clear ON SCHEDULE DELAY 9 MILLISECONDS PROCEDURE Clear WITH (1) RUN ON PARTITIONS";
    ad_hoc::rows(&mut server.connect(), task);
    wait::until_true(|| takings(&server)[0][1] == Value::BigInt(3))
        .expect("the task runs in every partition");
    ad_hoc::rows(&mut server.connect(), "DROP PROCEDURE Clear CASCADE");
    assert!(!server.connect().call("Clear", &[Value::Integer(1)]).unwrap().is_success());

    // Statements that would never run are errors.
    let file = directory.with_file_name("tills.sql");
    let output = server.command(&["schema", "apply", file.to_str().unwrap()]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("--skip-seed-data"), "{output:?}");

    server.kill();
    write("rows.sql", "INSERT INTO shops VALUES (2, 'Linz');");
    server.spawn();
    assert!(!server.wait_for_exit().success());
    assert!(server.log().contains("rows.sql have changed"), "{}", server.log());
}

const CUSTOM_CARDS: &str = "CREATE TABLE cards (id INTEGER NOT NULL, colour VARCHAR(9), PRIMARY KEY (id));
PARTITION TABLE cards ON COLUMN id;
CREATE STREAM moves PARTITION ON COLUMN id (id INTEGER NOT NULL, cents INTEGER);
CREATE VIEW sums AS SELECT id, COUNT(*) AS n, SUM(cents) AS cents FROM moves GROUP BY id;
CREATE VIRTUAL VIEW colours AS SELECT colour, SUM(cents) AS cents FROM cards JOIN sums USING (id) GROUP BY colour;
INSERT INTO cards SELECT n, 'red' FROM generate_series(1, 40) n;
INSERT INTO moves SELECT id, id FROM cards;";

#[test]
fn disabling_compiled_schemas_frees_names_and_stream_view_deletes_persist() {
    let keys = "schema = [\"own.sql\"]\ncompiled_schemas = true\n";
    let mut server = Server::prepare(&Settings { keys, ..Settings::default() });
    let schema = server.data_directory().with_file_name("own.sql");
    fs::write(&schema, CUSTOM_CARDS).unwrap();
    server.spawn();
    assert!(!server.wait_for_exit().success());
    assert!(
        server.log().contains("CARDS already exists (it is compiled into this server"),
        "{}",
        server.log()
    );

    server.change_config("compiled_schemas = true", "compiled_schemas = false");
    server.restart();
    let mut connection = server.connect();
    assert_eq!(ad_hoc::rows(&mut connection, "DELETE FROM sums WHERE cents > 3"), [[Value::BigInt(37)]]);

    let columns = connection.call("@SystemCatalog", &["COLUMNS".into()]).unwrap().into_first_table().rows;
    assert_eq!(columns.iter().filter(|row| row[2] == "COLOURS".into()).count(), 2);

    server.kill();
    server.change_config("schema = [\"own.sql\"]\ncompiled_schemas = false", "compiled_schemas = true");
    server.spawn();
    assert!(!server.wait_for_exit().success());
    assert!(server.log().contains("table CARDS differs from its declaration"), "{}", server.log());

    server.change_config("compiled_schemas = true", "schema = [\"own.sql\"]\ncompiled_schemas = false");
    fs::write(schema, format!("{CUSTOM_CARDS} CREATE INDEX by_n ON sums (n);")).unwrap();
    server.restart();

    // With `allow_stale`, the query scans the partitions one at a time.
    let body = r#"{"sql": "SELECT colour || cents AS total FROM colours", "allow_stale": true}"#;
    let response = server.post("/api/v1/sql", body);
    assert!(response.body.contains(r#""red6""#), "{}", response.body);
}

#[test]
fn compiled_schemas_can_be_disabled_and_reenabled() {
    let mut server = Server::with(&Settings { keys: "compiled_schemas = true\n", ..Settings::default() });
    ad_hoc::rows(&mut server.connect(), "INSERT INTO stations (station_id, name) VALUES (1, 'Davis')");
    ad_hoc::rows(&mut server.connect(), "ALTER TABLE cards ADD COLUMN colour INTEGER");
    for (before, now) in [(true, false), (false, true)] {
        server.kill();
        server.change_config(&format!("compiled_schemas = {before}"), &format!("compiled_schemas = {now}"));
        server.restart();
        assert_eq!(ad_hoc::rows(&mut server.connect(), "SELECT name FROM stations"), [["Davis".into()]]);

        let response = server.connect().call("RechargeCard", &[1, 1, 1].map(Value::Integer)).unwrap();
        assert_eq!(response.is_success(), now, "{}", response.status_text);

        let record = kafka_client::batch(&["1,1,1".to_string()], Compression::None, None);
        let error = KafkaClient::connect(&server).produce("RECHARGE", 0, record.into()).error_message;
        assert_eq!(error.is_some_and(|text| text.contains("RECHARGE cannot accept records")), !now);
    }
}
