//! SQL over HTTP: `POST /api/v1/sql` with JSON and CSV results and stale reads, and the MCP endpoint.

use crate::support::{Server, Settings, ad_hoc, http, lake::settings};
use serde_json::{Value as Json, json};
use tollgate_schema::value::Value;

fn post(server: &Server, path: &str, accept: &str, body: &Json) -> http::Reply {
    let headers = format!("Content-Type: application/json\r\nAccept: {accept}");
    http::post_with(server.http, path, &headers, &body.to_string()).unwrap()
}

fn post_sql(server: &Server, body: &Json) -> http::Reply {
    post(server, "/api/v1/sql", "*/*", body)
}

#[test]
fn sql_over_http_and_mcp() {
    let server = Server::with(&settings(String::new()));
    let inserts = r#"INSERT INTO things (id) VALUES (2);
        INSERT INTO things VALUES (1, -127, 300, 9007199254740993, 0.5, -1.25, 'Zürich, "HB"', '\x00ff',
            '1970-01-01 00:00:01.000005')"#;
    let changes = post_sql(&server, &json!({ "sql": inserts })).json();
    assert_eq!(changes["results"], json!([{ "changed_rows": 1 }, { "changed_rows": 1 }]));

    json_and_csv(&server);
    error_responses(&server);
    mcp(&server);
    assert_eq!(ad_hoc::rows(&mut server.connect(), "SELECT COUNT(*) FROM things"), [[Value::BigInt(2)]]);
}

fn json_and_csv(server: &Server) {
    let all = json!({ "sql": "SELECT * FROM things WHERE id <= ? AND ? = 'x' ORDER BY id", "parameters": [2, "x"] });
    let response = post_sql(server, &all).json();
    let result = &response["results"][0];
    assert_eq!(result["columns"][5], json!({ "name": "exact", "type": "DECIMAL" }));

    let big = 9_007_199_254_740_993_i64;
    let first = json!([1, -127, 300, big, 0.5, "-1.25", "Zürich, \"HB\"", "00FF", 1_000_005]);
    assert_eq!(result["rows"], json!([first, [2, null, null, null, null, null, null, null, null]]));
    assert!(response["age_ms"].is_u64(), "{response}");

    let csv = "id,tiny,small,big,ratio,exact,words,octets,moment\r\n1,-127,300,9007199254740993,0.5,-1.25,\
               \"Zürich, \"\"HB\"\"\",00FF,1970-01-01 00:00:01.000005\r\n2,,,,,,,,\r\n";
    assert_eq!(post(server, "/api/v1/sql", "application/json;q=0.5, text/csv", &all).body, csv);

    let formulas =
        json!({ "sql": "SELECT '=1+1' AS \"@a\", ' -2+3' AS b, 'x;=1' AS c, '-1.5' AS d, '' AS e" });
    assert_eq!(
        post(server, "/api/v1/sql", "text/csv", &formulas).body,
        "\"'@a\",b,c,d,e\r\n\"'=1+1\",\"' -2+3\",\"x;=1\",-1.5,\"\"\r\n"
    );

    let money = json!({ "sql": "SELECT ? + ? AS total", "parameters": [0.1, 0.2] });
    assert_eq!(post(server, "/api/v1/sql", "text/*", &money).body, "total\r\n0.3\r\n");
    assert_eq!(post(server, "/api/v1/sql?format=csv", "application/json", &all).body, csv);
}

fn error_responses(server: &Server) {
    let reply = post_sql(server, &json!({ "sql": "SELECT id,\n  nothing FROM things" }));
    let error = &reply.json()["error"];
    assert_eq!((reply.status, &error["code"]), (422, &"unknown_column".into()), "{error}");
    assert_eq!((&error["line"], &error["column"]), (&2.into(), &3.into()), "{error}");

    let delete = json!({ "sql": "DELETE FROM things" });
    assert_eq!(post(server, "/api/v1/sql", "image/png", &delete).status, 406);
    assert_eq!(post(server, "/api/v1/sql?format=xml", "*/*", &delete).status, 400);
    assert_eq!(post_sql(server, &json!({ "sql": "DELETE FROM things", "read_only": true })).status, 422);
    assert_eq!(post_sql(server, &json!({ "sql": "INSERT INTO things (id) VALUES (1)" })).status, 409);

    let reply = post_sql(server, &json!({ "sql": "SELECT ?", "parameters": [{}] }));
    assert_eq!(reply.json()["error"]["parameter"], "parameters[0]");
}

fn mcp(server: &Server) {
    let send = |message: Json| post(server, "/mcp", "application/json, text/event-stream", &message);
    let request = |method: &str, params: Json| {
        let response =
            send(json!({ "jsonrpc": "2.0", "id": "a", "method": method, "params": params })).json();
        assert_eq!(response["id"], "a");
        response
    };

    for (offer, version) in [("2025-06-18", "2025-06-18"), ("2099-01-01", "2025-11-25")] {
        let response = request("initialize", json!({ "protocolVersion": offer }));
        assert_eq!(response["result"]["protocolVersion"], version);
    }

    assert_eq!(send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" })).status, 202);
    assert_eq!(send(json!([])).status, 400);
    assert_eq!(http::get(server.http, "/mcp").unwrap().status, 405);
    assert_eq!(request("resources/list", json!({}))["error"]["code"], -32_601);
    assert_eq!(request("tools/list", json!({}))["result"]["tools"][2]["name"], "query");

    let call = |name: &str, arguments: Json| {
        let result = request("tools/call", json!({ "name": name, "arguments": arguments }))["result"].take();
        let text = result["content"][0]["text"].as_str().unwrap();
        if result["isError"] == true { Err(text.to_string()) } else { Ok(text.parse::<Json>().unwrap()) }
    };

    let tables = call("list_tables", json!({})).unwrap().to_string();
    assert!(
        tables.contains(r#"{"name":"EVENTS","kind":"stream"}"#) && !tables.contains("TOLLGATE_"),
        "{tables}"
    );
    assert_eq!(call("describe_table", json!({ "table": "things" })).unwrap()["primary_key"], json!(["ID"]));
    assert!(call("describe_table", json!({ "table": "thing" })).unwrap_err().contains("did you mean THINGS"));

    let single =
        call("query", json!({ "sql": "SELECT moment FROM things WHERE id = ?", "parameters": [1] })).unwrap();
    assert_eq!(single["rows"], json!([["1970-01-01 00:00:01.000005"]]));

    let tables = (0..10).map(|number| format!("things t{number}")).collect::<Vec<_>>().join(", ");
    let many = call("query", json!({ "sql": format!("SELECT t0.id FROM {tables}") })).unwrap();
    assert_eq!((many["rows"].as_array().unwrap().len(), &many["row_count"]), (1000, &1024.into()));

    for text in ["DELETE FROM things", "SELECT 1; DELETE FROM things", "DROP TABLE things"] {
        assert!(call("query", json!({ "sql": text, "read_only": false })).is_err(), "{text}");
    }
}

/// The history table is large enough to be scanned in slices. In the second pass, updates and out-of-order
/// inserts move rows, which forces the query to use its fallback strategy.
#[test]
fn stale_query_counts_rows_once_during_concurrent_writes() {
    let server = Server::with(&Settings { partitions: 1, ..Settings::default() });
    let mut connection = server.connect();
    ad_hoc::value(
        &mut connection,
        "CREATE TABLE visits (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, old INTEGER, room DECIMAL);
        PARTITION TABLE visits ON COLUMN k; CREATE INDEX visits_of ON visits (k, at)",
    );

    let insert = |first: u32, count: u32, old: u32| {
        let rows = format!("generate_series({first}, {}) AS s (n)", first + count - 1);
        format!("INSERT INTO visits SELECT MOD(n, 9000), TO_TIMESTAMP(SECOND, n), {old}, 0 FROM {rows}")
    };
    for part in 0..5 {
        ad_hoc::value(&mut connection, &insert(part * 50_000, 50_000, 1));
    }

    for moves in [false, true] {
        std::thread::scope(|scope| {
            let dashboard = scope.spawn(|| {
                let query = json!({"sql": "SELECT SUM(old) FROM visits", "allow_stale": true});
                // Scans run at low priority, so they may time out on a busy machine.
                let responses = (0..30).map(|_| post_sql(&server, &query).body);
                let responses: Vec<_> =
                    responses.filter(|body| !body.contains("\"timeout\"")).take(3).collect();
                assert!(
                    !responses.is_empty() && responses.iter().all(|body| body.contains("[[250000]]")),
                    "{responses:?}"
                );
            });

            for round in (0..300).take_while(|_| !dashboard.is_finished()) {
                ad_hoc::value(
                    &mut connection,
                    &insert(if moves { 0 } else { 250_000 } + round * 200, 200, 0),
                );
                if moves {
                    ad_hoc::value(&mut connection, &format!("UPDATE visits SET at = NOW WHERE k = {round}"));
                }
            }
        });
    }
}

#[test]
fn postgresql_types_have_json_representations() {
    let server = Server::with(&settings(String::new()));
    let run = |text: &str, parameters: Json| {
        let reply = post_sql(&server, &json!({ "sql": text, "parameters": parameters }));
        assert_eq!(reply.status, 200, "{text}: {}", reply.body);
        reply.json()["results"][0]["rows"][0].clone()
    };

    run(
        "CREATE TABLE fees (id INTEGER, cents BIGINT, tag BYTEA, paid TIMESTAMP, fee DECIMAL(4, 1))",
        json!([]),
    );
    run(
        "INSERT INTO fees VALUES (1, 3, ?, ?, 1.25), (2, 4, NULL, NULL, 0)",
        json!(["\\x00ff", "1970-01-01 00:00:00.000005"]),
    );
    let found = run(
        "SELECT * FROM fees WHERE tag = decode(?, 'hex') AND paid = to_timestamp(MICROS, ?) AND id IN ?",
        json!(["00FF", 5, [1, 6]]),
    );
    assert_eq!(found, json!([1, 3, "00FF", 5, "1.3"]));

    for (expression, expected) in [
        ("COALESCE(SUM(cents), 0) + 16", json!(23)),
        ("(SELECT total FROM (SELECT SUM(cents) OVER () AS total FROM fees UNION SELECT 7) t)", json!(7)),
        ("SUM(cents) FILTER (WHERE id > 2)", Json::Null),
        ("SUM(cents) * 2000000000000000000", json!("14000000000000000000")),
        ("SUM(cents::NUMERIC)", json!("7")),
        ("EXTRACT(SECOND FROM MAX(paid))", json!("0.000005")),
        ("SUM(cents) / COUNT(*)", json!("3.5000000000000000")),
        ("SUM(cents)::BIGINT / 2", json!(3)),
        ("SUM(CASE WHEN cents > 3 THEN 1 ELSE id * 2 END) / 2", json!(1)),
        ("EXTRACT(YEAR FROM MAX(paid))", json!(1970)),
        ("MAX(paid) + INTERVAL '1 second'", json!(1_000_005)),
        ("MAX(paid)::DATE + 1", json!(86_400_000_000_i64)),
        ("ARRAY_AGG(fee ORDER BY id)", json!(["1.3", "0.0"])),
    ] {
        assert_eq!(run(&format!("SELECT {expression} FROM fees"), json!([]))[0], expected, "{expression}");
    }
}

#[test]
fn call_returns_its_notices() {
    let server = Server::with(&settings(String::new()));
    let ddl = "CREATE PROCEDURE greet(n int) LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'got %', n; END $$";
    assert_eq!(post_sql(&server, &json!({ "sql": ddl })).status, 200);

    let called = post_sql(&server, &json!({ "sql": "CALL greet(7)" })).json();
    assert_eq!(called["notices"][0]["message"], "got 7");

    let direct = post(&server, "/api/v1/procedures/greet", "*/*", &json!({ "parameters": [7] })).json();
    assert_eq!(called["notices"], direct["notices"]);
}
