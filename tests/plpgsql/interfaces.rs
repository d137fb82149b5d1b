//! Deployment of procedures to running servers, and calls through each interface.

use super::TABLES;
use crate::support::{
    Server, Settings,
    cluster::Cluster,
    documents, http,
    kafka_client::{KafkaClient, batch},
    line::succeed,
    postgres_client::PostgresClient,
    wait,
};
use serde_json::{Value as Json, json};
use tollgate_protocol::kafka::records::Compression;
use tollgate_schema::{codec::status::Status, value::Value};

const DEPOSIT: &str = "
    CREATE PROCEDURE deposit(account int, amount bigint DEFAULT 5, OUT total bigint)
    AS $body$ BEGIN
        INSERT INTO accounts AS a VALUES (account, amount)
        ON CONFLICT (id) DO UPDATE SET cents = a.cents + amount RETURNING cents INTO total;
        RAISE NOTICE $$total; %$$, total;
        IF total < 0 THEN RAISE 'overdrawn by %', -total USING ERRCODE = 'TG001', HINT = 'pay in'; END IF;
    END $body$ LANGUAGE plpgsql PARTITION ON TABLE accounts COLUMN id;";

#[test]
fn procedure_is_callable_through_every_interface() {
    let server = Server::start();
    let address = server.volt.to_string();
    let script = server.data_directory().with_file_name("script.sql");
    std::fs::write(&script, format!("{TABLES}{DEPOSIT}")).unwrap();
    let shell = server
        .command(&["sql", "--volt-address", &address])
        .stdin(std::fs::File::open(script).unwrap())
        .output();
    assert!(shell.unwrap().status.success());

    let call = |parameters: Json| {
        server.post("/api/v1/procedures/deposit", &json!({ "parameters": parameters })).json()
    };
    let reply = call(json!({ "account": 1 }));
    assert_eq!(
        (&reply["results"][0]["rows"], &reply["notices"][0]["message"]),
        (&json!([[5]]), &json!("total; 5"))
    );
    assert_eq!(call(json!([1, -6]))["error"]["sqlstate"], "TG001");
    assert_eq!(call(json!([2, null]))["error"]["sqlstate"], "23502");

    let document = http::get(server.http, "/openapi.json").unwrap().json();
    assert_eq!(document["components"]["schemas"]["DepositParameters"]["required"], json!(["account"]));

    let aborted = server.connect().call("deposit", &[1.into(), (-7).into()]).unwrap();
    assert_eq!(aborted.status, Status::UserAbort);
    let text = "overdrawn by 2 (SQLSTATE TG001 in procedure deposit, line 5; hint: pay in)";
    assert!(aborted.status_text.ends_with(text), "{aborted:?}");
    let output = server.command(&["call", "deposit", "1", "--volt-address", &address]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "NOTICE: total; 10\n");
    let reply = PostgresClient::connect(server.postgres).query("CALL deposit(1, -11, NULL)");
    assert!(reply.contains("TG001") && reply.contains("overdrawn by 1"), "{reply}");

    server.volt_sql("CREATE TOPIC deposits EXECUTE PROCEDURE deposit");
    let records = batch(&["3,20", "3,-99", "3"].map(String::from), Compression::None, None);
    KafkaClient::connect(&server).produce("deposits", 0, records.into());
    assert_eq!(server.volt_sql("SELECT cents FROM accounts WHERE id = 3"), Some(Value::BigInt(25)));
    server.volt_sql("CREATE TASK interest ON SCHEDULE DELAY 50 MILLISECONDS PROCEDURE deposit WITH (4)");
    wait::until(|| server.volt_sql("SELECT cents FROM accounts WHERE id = 4")).expect("the task runs");
}

#[test]
fn string_arguments_have_the_same_value_on_every_interface() {
    let server = Server::start();
    let ddl = "CREATE TABLE seen (id INTEGER NOT NULL, line VARCHAR(200));
        PARTITION TABLE seen ON COLUMN id;
        CREATE PROCEDURE note(k int, d date, t timestamp, z timestamptz, n numeric, b boolean, compact date)
        PARTITION ON TABLE seen COLUMN id LANGUAGE plpgsql
        AS $$ BEGIN INSERT INTO seen VALUES (k, concat_ws(',', d, t, z, n, b, compact)); END $$";
    server.volt_sql(ddl);
    server.volt_sql("CREATE TOPIC as_csv EXECUTE PROCEDURE note");
    server.volt_sql("CREATE TOPIC as_json EXECUTE PROCEDURE note PROPERTIES (topic.format='json')");
    let time = "2024-03-01T23:00:00-05:00";
    let texts = ["1", time, time, time, "1.00000000000000050", "yes", "20240301"];

    let mut client = PostgresClient::connect(server.postgres);
    client.query(&format!("CALL note('{}')", texts.join("', '")));
    server.post("/api/v1/procedures/note", &json!({ "parameters": texts })).json();
    server.connect().call("note", &texts.map(Value::from)).unwrap();
    server
        .command(&["call", "--volt-address", &server.volt.to_string(), "note"])
        .args(texts)
        .output()
        .unwrap();
    for (topic, record) in [("as_csv", texts.join(",")), ("as_json", json!(texts).to_string())] {
        KafkaClient::connect(&server).produce(topic, 0, batch(&[record], Compression::None, None).into());
    }

    let line = "2024-03-01,2024-03-01 23:00:00,2024-03-02 04:00:00+00,1.00000000000000050,t,2024-03-01";
    assert_eq!(
        client.query("SELECT line, count(*) FROM seen GROUP BY line"),
        format!("T; D {line}|6; C SELECT 1; Z I")
    );
}

#[test]
fn json_topics_pass_arrays_and_documents_like_http() {
    let server = Server::start();
    let ddl = "CREATE TABLE seen (id INTEGER NOT NULL, line VARCHAR(200));
        PARTITION TABLE seen ON COLUMN id;
        CREATE PROCEDURE note(k int, list int[], doc jsonb) PARTITION ON TABLE seen COLUMN id LANGUAGE plpgsql
        AS $$ BEGIN INSERT INTO seen VALUES (k, concat_ws(',', list[2], doc ->> 'a')); END $$";
    server.volt_sql(ddl);
    server.volt_sql("CREATE TOPIC notes EXECUTE PROCEDURE note PROPERTIES (topic.format='json')");

    let arguments = json!({ "k": 1, "list": [2, 3], "doc": { "a": "b" } });
    server.post("/api/v1/procedures/note", &json!({ "parameters": arguments })).json();
    let records = batch(&[arguments.to_string()], Compression::None, None);
    KafkaClient::connect(&server).produce("notes", 0, records.into());

    let mut client = PostgresClient::connect(server.postgres);
    assert_eq!(client.query("SELECT line, count(*) FROM seen GROUP BY line"), "T; D 3,b|2; C SELECT 1; Z I");
}

#[test]
fn http_results_have_the_types_of_the_branch_taken() {
    let server = Server::start();
    let ddl = "CREATE PROCEDURE shape(n int, INOUT list text[] = NULL, INOUT doc jsonb = NULL)
        LANGUAGE plpgsql AS $$ BEGIN
            IF n = 0 THEN SELECT 1::tinyint AS a, 'x' AS b; END IF;
            FOR i IN 1..n LOOP RETURN QUERY SELECT i = 1 AS a, gen_random_uuid() AS b; END LOOP;
        END $$";
    assert_eq!(server.post("/api/v1/sql", &json!({ "sql": ddl })).json()["error"], Json::Null);

    let call = |parameters: Json| {
        server.post("/api/v1/procedures/shape", &json!({ "parameters": parameters })).json()
    };
    let sets = &call(json!([0, ["a b", null], { "k": 1 }]))["results"];
    assert_eq!(
        json!([sets[0]["rows"], sets[1]["rows"]]),
        json!([[[1, "x"]], [["{\"a b\",NULL}", "{\"k\": 1}"]]])
    );

    let sets = &call(json!([2]))["results"];
    assert_eq!(
        json!([sets[0]["rows"][0][0], sets[1]["rows"][0][0], sets[1]["columns"][1]["type"]]),
        json!([true, false, "UUID"])
    );
    assert_ne!(sets[0]["rows"][0][1], sets[1]["rows"][0][1]);
    assert_eq!(call(json!({}))["error"]["parameter"], "n");

    for page in ["docs/reference/plpgsql.md", "docs/guides/stored-procedures.md"] {
        server.volt_sql(&documents::blocks(page, "sql")[0]);
    }
}

#[test]
fn replacement_is_atomic_under_load_and_survives_failover() {
    const LAST: i64 = 5;

    let mut cluster = Cluster::start(&Settings::default());
    let follower = &cluster.nodes[1];
    let deploy = |version: i64| {
        format!(
            "CREATE OR REPLACE PROCEDURE bump(k int, OUT v bigint) PARTITION ON TABLE accounts COLUMN id
             LANGUAGE plpgsql AS $$ BEGIN v := {version};
             UPDATE accounts SET cents = cents + v WHERE id = k; END $$;
             CREATE OR REPLACE PROCEDURE plain AS SELECT {version}"
        )
    };

    follower.volt_sql(&format!("{TABLES}{}", deploy(1)));
    follower.volt_sql("INSERT INTO accounts VALUES (1, 0)");

    let mut connection = follower.connect();
    let mut seen = Vec::new();
    std::thread::scope(|scope| {
        let deployer = scope.spawn(|| {
            for version in 2..=LAST {
                follower.volt_sql(&deploy(version));
            }
        });
        while !deployer.is_finished() {
            let Some(Value::BigInt(version)) = succeed(&mut connection, "bump", &[1.into()]) else {
                panic!()
            };
            seen.push(version);
        }
    });
    assert!(seen.is_sorted(), "{seen:?}");

    cluster.fail_over();
    cluster.leader();
    let restarted = &cluster.nodes[0];
    crate::support::cluster::transfer(restarted, "0");
    assert_eq!(restarted.volt_sql("SELECT cents FROM accounts"), Some(Value::BigInt(seen.iter().sum())));
    assert_eq!(succeed(&mut restarted.connect(), "bump", &[1.into()]), Some(Value::BigInt(LAST)));
    assert_eq!(succeed(&mut restarted.connect(), "plain", &[]), Some(Value::BigInt(LAST)));
}
