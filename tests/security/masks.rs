//! Masking of personal columns in SQL, streams and the console's API.

use super::*;
use crate::support::line;

const SCHEMA: &str = "
    CREATE TABLE orders (customer BIGINT NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
        email VARCHAR(40) PERSONAL, pan VARCHAR(19) PERSONAL, cents BIGINT NOT NULL, action VARCHAR(8) NOT NULL,
        reasons VARCHAR(200) PERSONAL, severity VARCHAR(40) PERSONAL);
    PARTITION TABLE orders ON COLUMN customer;
    CREATE INDEX orders_of_customer ON orders (customer, at);
    CREATE INDEX orders_of_email ON orders (email, at);
    CREATE VIEW per_email (email, n) AS SELECT email, COUNT(*) FROM orders GROUP BY email;
    CREATE STREAM letters (email VARCHAR(40) PERSONAL, cents BIGINT);
    CREATE TOPIC USING STREAM letters;";

const POLICY: &str = r#"
    policy = "orders"
    procedure = "Order"
    event = { table = "orders", time = "at", time_mode = "replay", id = "id", history = "orders" }
    entities = { buyer = "customer", mailbox = { column = "email", read = "strict" } }
    http = { path = "/api/v1/orders" }
    let = { address = "email + '!'" }
    otherwise = { action = "ACCEPT" }
    review = { a_day = 10 }

    [[rule]]
    name = "throwaway"
    when = "address.contains('trash') && cents > 500"
    action = "REVIEW"
    reason = "{address} is a throwaway address"
"#;

const EMAIL: &str = "ann@trash.example";
const PAN: &str = "4111111111111111";

/// Starts a server with one order and one letter. The users `clerk` and `officer` have the same permissions,
/// except that only `officer` has PERSONAL.
fn shop() -> Server {
    let server = Server::with(&secured());
    let pack = json!({ "files": { "schema.sql": SCHEMA, "orders.toml": POLICY } });
    administer(&server, "POST", "/api/v1/packs/shop", &pack);

    let order = json!({ "customer": 7, "at": "2026-03-02 10:00:00", "id": "o1", "email": EMAIL, "pan": PAN, "cents": 777 });
    administer(&server, "POST", "/api/v1/orders", &order);
    run_sql(&server, &format!("INSERT INTO letters VALUES ('{EMAIL}', 777)"));
    let grants = ["SQL", "STREAMREAD", "REVIEW", "PERSONAL"];
    add_user_with(&server, "clerk", &grants[..3]);
    add_user_with(&server, "officer", &grants);
    server
}

fn check_sql_over_http(server: &Server) {
    let query = json!({ "sql": "SELECT email FROM orders" });
    let call = json!({ "name": "query", "arguments": query });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call });
    for (path, body) in [("/api/v1/sql", query), ("/mcp", call)] {
        let response = server.request(&user("clerk"), "POST", path, &body.to_string()).unwrap().body;
        assert!(response.contains("****") && !response.contains(EMAIL), "{path}: {response}");
    }
}

#[test]
fn personal_columns_are_masked_wherever_they_are_read() {
    let server = shop();
    let read_everything_as = |name: &str| {
        let mut connection = volt(&server, name);
        let queries = [
            "SELECT email, pan FROM orders",
            "SELECT MAX(email), SUM(cents) FROM orders",
            "SELECT * FROM per_email",
            "SELECT * FROM letters",
        ];

        let mut seen: Vec<String> = queries
            .iter()
            .map(|query| format!("{:?}", ad_hoc::response(&mut connection, query).into_first_table().rows))
            .collect();
        let paths = [
            "streams/LETTERS",
            "decisions",
            "decisions/o1",
            "decisions/about/7",
            "packs/shop/policies/orders/reviews",
        ];

        seen.extend(
            paths
                .map(|path| server.request(&user(name), "GET", &format!("/api/v1/{path}"), "").unwrap().body),
        );
        seen.push(
            String::from_utf8_lossy(&fetch(&mut kafka(&server, name), "letters").records.0.concat())
                .into_owned(),
        );

        seen
    };

    // Alternate between the users to check that cached responses do not leak from one to the other.
    for name in ["clerk", "officer", "clerk"] {
        for seen in read_everything_as(name) {
            let is_plain = name == "officer";
            assert_eq!(
                (seen.contains(EMAIL), seen.contains("****")),
                (is_plain, !is_plain),
                "{name}: {seen}"
            );
            assert!(is_plain || !seen.contains(PAN) && !seen.contains("ann@"), "{seen}");
        }
    }
    let seen = read_everything_as("clerk");
    assert!(seen[0].contains("****1111") && seen[6].contains(r#"["cents","777"]"#), "{seen:#?}");

    let mut clerk = volt(&server, "clerk");
    assert!(
        ad_hoc::response(&mut clerk, "SELECT id FROM orders WHERE email LIKE 'ann%'")
            .into_first_table()
            .rows
            .is_empty(),
        "a filter must not reveal a masked value"
    );

    check_sql_over_http(&server);
    assert!(ad_hoc::response(&mut clerk, "UPDATE orders SET id = pan").status_text.contains("PERSONAL"));
    assert!(
        ad_hoc::response(&mut clerk, "SELECT * FROM tollgate_accounts")
            .status_text
            .contains("table tollgate_accounts does not exist")
    );

    for path in [format!("/about/{EMAIL}"), format!("?about={EMAIL}")] {
        let finds = |name| {
            server
                .request(&user(name), "GET", &format!("/api/v1/decisions{path}"), "")
                .unwrap()
                .body
                .contains("REVIEW")
        };
        assert_eq!(["clerk", "officer"].map(finds), [false, true], "{path}");
    }
    let links = "/api/v1/packs/shop/policies/orders/links?entity=buyer&key=7&via=mailbox";
    assert_eq!(
        ["clerk", "officer"].map(|name| server.request(&user(name), "GET", links, "").unwrap().status),
        [403, 200]
    );

    check_audited_paths_are_masked(&server);
    for source in ["volt 127.0.0.1|ORDERS", "kafka 127.0.0.1|LETTERS"] {
        assert_recorded(&server, &format!("personal_read|officer|{source}"));
    }
    for key in ["7", "****"] {
        assert_recorded(&server, &format!("personal_read|officer|http 127.0.0.1|the history of {key}"));
    }
    let log = audit_log(&server);
    assert!(!log.iter().any(|line| line.starts_with("personal_read|clerk") || line.contains(EMAIL)));
}

/// Checks that keys are masked in the request paths that the audit log records for denials and changes.
fn check_audited_paths_are_masked(server: &Server) {
    add_user(server, "watcher", &["monitor"]);
    for (name, method, path, kind) in [
        ("watcher", "GET", "decisions/about/KEY", "refusal"),
        ("watcher", "GET", "decisions/KEY", "refusal"),
        ("officer", "POST", "packs/shop/ledgers/points/KEY/appeal", "change"),
    ] {
        let path_with = |key| format!("/api/v1/{}", path.replace("KEY", key));
        server.request(&user(name), method, &path_with(EMAIL), "{}").unwrap();
        let failed = if kind == "change" { "failed: " } else { "" };
        assert_recorded(
            server,
            &format!("{kind}|{name}|http 127.0.0.1|{failed}{method} {}", path_with("****")),
        );
    }
}

/// The decision IDs of a compiled procedure contain the entity key.
#[test]
fn decision_ids_do_not_reveal_personal_keys() {
    let server = Server::with(&secured());
    line::load(&server);
    line::new_card(&mut server.connect(), 987_654, 1000);
    run_sql(&server, "ALTER TABLE card_events ALTER COLUMN card_id SET PERSONAL");

    let tap = json!({ "parameters": [987_654, 1_700_000_000_000_i64, 4, 1, 0] });
    administer(&server, "POST", "/api/v1/procedures/ValidateEntry", &tap);
    add_user_with(&server, "clerk", &["DECISIONS"]);

    let id = administer(&server, "GET", "/api/v1/decisions", &json!({}))["decisions"][0]["id"].take();
    let path = &format!("/api/v1/decisions/{}", id.as_str().unwrap());
    assert!(administer(&server, "GET", path, &json!({}))["id"].to_string().contains("987654"));

    let get = |path: &str| server.request(&user("clerk"), "GET", path, "").unwrap();
    let seen = get("/api/v1/decisions").body;
    assert!(seen.contains(r#""id":"****""#) && !seen.contains("987654"), "{seen}");

    // The clerk cannot confirm a guessed card number either.
    assert_eq!(get(path).status, 404);

    let seen = get("/api/v1/decisions?about=987654&after=1").body;
    assert!(seen.contains(r#""cursor":"1""#), "{seen}");
    assert!(get("/api/v1/decisions").body.contains("entry at"));

    run_sql(&server, "ALTER TABLE card_events ALTER COLUMN station_id SET PERSONAL");
    assert!(get("/api/v1/decisions").body.contains(r#""what":"****""#), "the station is now masked");
    assert_recorded(&server, "personal_read|admin|http 127.0.0.1|decision ****");
}

#[test]
fn reasons_stay_masked_in_ledgers_and_lists_after_rule_change() {
    let server = shop();
    let deploy = |policy: &str| {
        let pack = json!({ "files": { "schema.sql": SCHEMA, "orders.toml": policy } });
        administer(&server, "POST", "/api/v1/packs/shop", &pack);
    };
    let order = |id: &str| {
        let order = json!({ "customer": 7, "id": id, "email": EMAIL, "cents": 777 });
        administer(&server, "POST", "/api/v1/orders", &order);
    };
    let get =
        |name, path: &str| server.request(&user(name), "GET", &format!("/api/v1/{path}"), "").unwrap().body;
    let declarations = "[penalties]\nheat = { of = 'buyer', lasts = '1d' }\nspam = { of = 'mailbox', lasts = '1d' }\n[lists]\nbuyers = 'customer'";

    deploy(&format!(
        "{POLICY}severity = 'email'\ngive = {{ heat = 5 }}\nlist = {{ buyers = '1d' }}\n{declarations}"
    ));
    order("o2");

    let plain = POLICY.replace("{address} is", "It is").replace("address.", "email.").replace("let = ", "# ");
    deploy(&format!("{plain}{declarations}"));
    order("o3");
    deploy(&format!("{plain}{declarations}").replace("500", "600").replace("buyers =", "#"));

    let decision_paths =
        ["decisions", "decisions/o2", "decisions/about/7", "packs/shop/policies/orders/reviews"];
    for path in decision_paths.into_iter().chain(["packs/shop/ledgers/heat/7", "lists/buyers"]) {
        let masked = get("clerk", path);
        let unmasked = get("officer", path);
        assert!(
            unmasked.contains(&format!("{EMAIL}! is")) && !masked.contains("ann@"),
            "{path}: {masked}\n{unmasked}"
        );
    }
    assert!(get("clerk", "decisions/o2").contains("REVIEW: ****"));

    // An explanation uses the rules that were active when the decision was made. In that version of the
    // rules, the reason contained no personal data.
    let harmless = get("clerk", "decisions/o3");
    assert!(
        harmless.contains("REVIEW: It is a throwaway address.") && !harmless.contains("ann@"),
        "{harmless}"
    );

    let by_key = format!("packs/shop/ledgers/spam/{EMAIL}");
    assert!(get("clerk", &by_key).contains("PERSONAL") && get("officer", &by_key).contains("balance"));
    assert_recorded(&server, "personal_read|officer|http 127.0.0.1|GET /api/v1/packs/shop/ledgers/spam/****");
    assert!(
        get("clerk", "decisions").contains("It is a throwaway address"),
        "the decision list also shows the unmasked reason"
    );
}

#[test]
fn decision_stays_masked_after_column_is_unused_or_dropped() {
    let server = shop();
    let schema = format!(
        "{SCHEMA} CREATE TABLE people (customer BIGINT NOT NULL PRIMARY KEY, name VARCHAR(20) PERSONAL, note VARCHAR(20));
         PARTITION TABLE people ON COLUMN customer;"
    );
    let deploy = |policy: &str| {
        let pack = json!({ "files": { "schema.sql": schema, "orders.toml": policy } });
        administer(&server, "POST", "/api/v1/packs/shop", &pack);
    };
    let plain = POLICY.replace("{address} is", "It is");
    let with_row =
        plain.replace(r#"buyer = "customer""#, r#"buyer = { column = "customer", row = "people" }"#);

    deploy(&with_row.replace("It is", "{buyer.note} has").replace("cents > 500", "buyer.name != ''"));
    run_sql(&server, "INSERT INTO people VALUES (7, 'Annabel', 'Elm Street')");
    administer(
        &server,
        "POST",
        "/api/v1/orders",
        &json!({ "customer": 7, "id": "o2", "email": EMAIL, "cents": 1 }),
    );
    deploy(&plain);

    for change in [
        "ALTER TABLE people ALTER note SET PERSONAL",
        "ALTER TABLE people DROP name",
        "ALTER TABLE people ADD name VARCHAR(20)",
        "DROP TABLE people",
    ] {
        run_sql(&server, change);
        for path in ["decisions", "decisions/o2", "decisions/about/7", "packs/shop/policies/orders/reviews"] {
            let [masked, unmasked] = ["clerk", "officer"]
                .map(|name| server.request(&user(name), "GET", &format!("/api/v1/{path}"), "").unwrap().body);
            assert!(unmasked.contains("Elm Street has"), "{change}, {path}: {unmasked}");
            assert_eq!(
                unmasked.contains("Annabel"),
                path == "decisions/o2",
                "only the explanation shows rule inputs"
            );
            assert!(!masked.contains("Annabel") && !masked.contains("Elm"), "{change}, {path}: {masked}");
        }
    }
}

#[test]
fn suppressing_personal_key_needs_permission_and_reports_are_audited() {
    let server = shop();
    let suppress = |name| {
        let body = json!({ "holder": "7", "lasts": "1h" }).to_string();
        server
            .request(&user(name), "POST", "/api/v1/packs/shop/policies/orders/suppress", &body)
            .unwrap()
            .status
    };
    assert_eq!(suppress("clerk"), 200);

    run_sql(&server, "ALTER TABLE orders ALTER COLUMN customer SET PERSONAL");
    assert_eq!(["clerk", "officer"].map(suppress), [403, 200]);

    administer(&server, "POST", "/api/v1/packs/shop/report", &json!({}));
    assert_recorded(&server, "personal_read|admin|http 127.0.0.1|POST /api/v1/packs/shop/report");
}

#[test]
fn history_masks_per_policy_and_ignores_unused_tables() {
    let server = shop();
    let plain = POLICY.replace("{address} is", "It is");
    let other = plain
        .replace("policy = \"orders", "policy = \"other")
        .replace("Order", "Other")
        .replace("v1/orders", "v1/other");
    let deploy = |files| {
        let body = json!({ "files": files, "allow_breaking_changes": true });
        administer(&server, "POST", "/api/v1/packs/shop", &body)
    };
    let history = |policy: &str| {
        let path = format!("/api/v1/decisions/about/7?policy={policy}");
        server.request(&user("clerk"), "GET", &path, "").unwrap().body
    };

    deploy(json!({ "schema.sql": SCHEMA, "orders.toml": POLICY, "other.toml": other }));
    for (policy, id) in [("orders", "o2"), ("other", "o3")] {
        let order = json!({ "customer": 7, "id": id, "email": EMAIL, "cents": 777 });
        administer(&server, "POST", &format!("/api/v1/{policy}"), &order);
    }
    let seen = history("other");
    assert!(seen.contains("It is a throwaway") && !seen.contains("ann@"), "{seen}");

    run_sql(
        &server,
        "CREATE TABLE visits (customer BIGINT NOT NULL PERSONAL, at TIMESTAMP NOT NULL);
         PARTITION TABLE visits ON COLUMN customer; CREATE INDEX visits_of_customer ON visits (customer, at)",
    );
    deploy(json!({ "schema.sql": SCHEMA, "orders.toml": plain }));
    let seen = history("orders");
    assert!(seen.contains("It is a throwaway") && !seen.contains("ann@"), "{seen}");
}

#[test]
fn tokenizing_through_list_requires_personal_permission() {
    let shell = "echo 0123456789abcdef0123456789abcdef0123456789abcdef > token.key";
    let server = Server::with(&Settings { shell, keys: "token_key_file = 'token.key'", ..secured() });
    let schema = "CREATE TABLE pays (card VARCHAR(36 BYTES) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE pays ON COLUMN card; CREATE INDEX of_card ON pays (card, at);";
    let policy = "policy = 'pay'\nprocedure = 'Pay'\nentities.holder = 'card'\nlists.stolen = 'card'
        event = { table = 'pays', time = 'at', tokens = ['card'] }\notherwise.action = 'PASS'";

    administer(
        &server,
        "POST",
        "/api/v1/packs/pay",
        &json!({ "files": { "schema.sql": schema, "pay.toml": policy } }),
    );
    add_user(&server, "clerk", &["reviewer"]);

    let change = |name: &str, entry: &str| {
        [json!({ "put": [{ "entry": entry }] }), json!({ "remove": [entry] })].map(|body| {
            server.request(&user(name), "POST", "/api/v1/lists/stolen", &body.to_string()).unwrap().status
        })
    };
    assert_eq!(change("clerk", "4111111111111111"), [403; 2]);
    let body = json!({ "numbers": ["1"] }).to_string();
    let tokens = server.request(&user("admin"), "POST", "/api/v1/tokens", &body).unwrap().json();
    assert_eq!(change("clerk", tokens["tokens"][0].as_str().unwrap()), [200; 2]);
    assert_eq!(change("admin", "4111111111111111"), [200; 2]);

    // A query could otherwise try every number.
    add_user_with(&server, "reader", &["SQLREAD"]);
    let query = "SELECT count(*) FROM pays WHERE card = '4111111111111111'";
    assert!(postgres(&server, "reader").query(query).contains("requires the PERSONAL permission"));
}

#[test]
fn masked_amount_of_a_review_is_a_string() {
    let server = shop();
    let policy = POLICY.replace(r#"id = "id","#, r#"id = "id", money = "cents","#);
    let pack = json!({ "files": { "schema.sql": SCHEMA, "orders.toml": policy } });
    administer(&server, "POST", "/api/v1/packs/shop", &pack);
    run_sql(&server, "ALTER TABLE orders ALTER COLUMN cents SET PERSONAL");

    let amounts = ["clerk", "officer"].map(|name| {
        let reply = server.request(&user(name), "GET", "/api/v1/packs/shop/policies/orders/reviews", "");
        reply.unwrap().json()["reviews"][0]["money"].take()
    });
    assert_eq!(amounts, [json!("****"), json!(777)]);
}
