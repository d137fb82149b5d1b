//! The entity API: totals, timelines, linked entities, and blocking and allowing.

use crate::support::{Server, Settings, cluster::Cluster, security::*};
use serde_json::{Value as Json, json};

const SCHEMA: &str = "
    CREATE TABLE orders (buyer BIGINT NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
        phone VARCHAR(40), store VARCHAR(20), cents BIGINT, coin VARCHAR(3), action VARCHAR(8),
        label VARCHAR(16));
    PARTITION TABLE orders ON COLUMN buyer;
    CREATE INDEX orders_of_account ON orders (buyer, at);
    CREATE INDEX orders_of_merchant ON orders (store, at);";

/// Devices have no index. `trusted` overrides `blocked`, and `watched` blocks only large orders.
const POLICY: &str = r#"
    policy = "orders"
    procedure = "Order"
    entities = { account = "buyer", device = "phone", merchant = "store" }
    http = { path = "/api/v1/orders" }
    lists = { banned = "buyer", blocked = "buyer", phones = "phone", trusted = "buyer", watched = "store" }
    let = { bad_phone = "given(phone) && phone in lists.phones" }
    otherwise = { action = "ACCEPT" }
    rule = [
        { name = "banned", when = "buyer in lists.banned", action = "REJECT", precedence = "final" },
        { name = "blocked", when = "buyer in lists.blocked || bad_phone", action = "REJECT" },
        { name = "trusted", when = "buyer in lists.trusted", action = "ACCEPT", precedence = "allow" },
        { name = "watched", when = "store in lists.watched && cents > 500", action = "REJECT" },
        { name = "large", when = "cents > 1000", action = "REJECT" },
    ]
    [event]
    table = "orders"
    time = "at"
    time_mode = "replay"
    id = "id"
    label = "label"
    money = "cents"
    currency_column = "coin"
"#;

fn get(server: &Server, path: &str) -> Json {
    administer(server, "GET", &format!("/api/v1/{path}"), &json!({}))
}

fn deploy(server: &Server, pack: &str, schema: &str, policy: &str) {
    post_as_admin(
        server,
        &format!("packs/{pack}"),
        json!({ "files": { "schema.sql": schema, "policy.toml": policy } }),
    );
}

fn shop(settings: &Settings) -> Server {
    let server = Server::with(settings);
    deploy(&server, "shop", SCHEMA, POLICY);
    server
}

/// Sends an order and returns its action. All orders have the same timestamp.
fn order(server: &Server, id: &str, buyer: i64, phone: &str, cents: i64) -> Json {
    let coin = if buyer % 2 == 0 { "EUR" } else { "USD" };
    let order = json!({
        "id": id, "buyer": buyer, "phone": phone, "cents": cents, "coin": coin, "store": "mall",
        "at": "2026-03-02 10:00:00",
    });
    post_as_admin(server, "orders", order)["action"].take()
}

fn pluck(list: &Json, field: &str) -> Vec<Json> {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

fn entity_request(entity_type: &str, key: &str) -> Json {
    json!({ "entities": [{ "type": entity_type, "key": key }] })
}

#[test]
fn totals_keep_types_and_currencies_apart() {
    let server = shop(&Settings::default());
    order(&server, "a", 7, "../a b&é", 100);
    order(&server, "b", 8, "7", 2000);
    order(&server, "c", 8, "7", 30);
    order(&server, "d", 9, "7", 5);
    post_as_admin(&server, "packs/shop/policies/orders/labels", json!({ "labels": [["c", "fraud"]] }));

    let found = &get(&server, "entities?key=7")["entities"];
    assert_eq!(pluck(found, "type"), ["account", "device"]);

    let totals = &found[1]["totals"];
    assert_eq!(["events", "declined", "fraud"].map(|name| totals[name].clone()), [3, 1, 1]);
    assert_eq!((&totals["labels"], &totals["complete"]), (&json!({ "fraud": 1 }), &json!(true)));

    let amounts = ["currency", "total", "declined", "fraud"].map(|name| pluck(&totals["amounts"], name));
    assert_eq!(json!(amounts), json!([["EUR", "USD"], [2030.0, 5.0], [2000.0, 0.0], [30.0, 0.0]]));

    for (query, key) in [("007", "7"), ("..%2Fa+b%26%C3%A9", "../a b&é")] {
        let found = &get(&server, &format!("entities?key={query}"))["entities"];
        assert_eq!((pluck(found, "key"), &found[0]["totals"]["events"]), (vec![json!(key)], &json!(1)));
    }

    for (query, expected) in [
        ("?key=7&type=acount", "expected one of: account"),
        ("?key=x&type=account", "BIGINT"),
        ("/events?key=7&type=account&cursor=x", "cursor"),
        ("/events?key=7&type=account&policy=x", "no policy x"),
        ("/links?key=7&type=account&depth=9", "from 1 to 4"),
    ] {
        let reply =
            server.request(&server.credentials, "GET", &format!("/api/v1/entities{query}"), "").unwrap();
        assert!(reply.status == 422 && reply.body.contains(expected), "{query}: {}", reply.body);
    }
}

#[test]
fn the_timeline_pages_through_equal_timestamps_in_two_packs() {
    let server = shop(&Settings::default());
    let rename = |text: &str| text.replace("orders", "refunds").replace("Order", "Refund");
    deploy(&server, "desk", &rename(SCHEMA), &rename(POLICY));
    for number in 10..22 {
        order(&server, &format!("o{number}"), number % 5, "p", number * 60);
        let id = format!("r{number}");
        let at = format!("2026-03-02 {:02}:00:00", number - 5);

        post_as_admin(
            &server,
            "refunds",
            json!({ "id": id, "buyer": number, "phone": "p", "store": "mall", "cents": 1, "at": at }),
        );
    }

    for (filter, count) in [
        ("type=device&key=p", 24),
        ("type=merchant&key=mall", 24),
        ("type=merchant&key=mall&outcome=reject", 5),
        ("type=merchant&key=mall&policy=desk.refunds", 12),
        ("type=device&key=p&from=2026-03-02T10:00:00Z&to=2026-03-02T12:00:00Z", 14),
    ] {
        let all = get(&server, &format!("entities/events?{filter}"))["events"].take();
        assert!(pluck(&all, "at").iter().rev().map(Json::as_str).is_sorted(), "{all}");

        let mut paged = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(query) = cursor {
            let page = get(&server, &format!("entities/events?{filter}&limit=2{query}"));
            paged.extend(pluck(&page["events"], "event_id"));
            cursor = page["next_cursor"].as_str().map(|cursor| format!("&cursor={cursor}"));
        }

        assert_eq!((paged.len(), paged), (count, pluck(&all, "event_id")), "{filter}");
    }
}

#[test]
fn links_are_followed_through_devices_but_not_through_hubs() {
    let server = shop(&Settings::default());
    for (buyer, phone) in [(1, "a"), (2, "a"), (2, "b"), (3, "b"), (3, "c"), (4, "c"), (1, "")] {
        order(&server, &format!("{buyer}{phone}"), buyer, phone, 1);
    }
    for buyer in 100..200 {
        order(&server, &buyer.to_string(), buyer, "", 1);
    }
    post_as_admin(&server, "entities/block", entity_request("account", "2"));

    let graph = get(&server, "entities/links?type=account&key=1");
    let nodes = ["key", "hub", "status"].map(|name| pluck(&graph["nodes"], name));
    let expected =
        json!([["1", "a", "mall", "2"], [false, false, true, false], [null, null, null, "blocked"]]);
    assert_eq!((json!(nodes), &graph["complete"]), (expected, &json!(true)));
    assert_eq!(graph["nodes"][2]["neighbors"], json!({ "account": 104, "device": 3 }));
    assert_eq!(graph["edges"][1], json!({ "source": 0, "target": 2, "events": 2 }));

    let hub = get(&server, "entities/links?type=merchant&key=mall&depth=1&types=account");
    assert_eq!((pluck(&hub["nodes"], "key").len(), &hub["complete"]), (101, &json!(false)));

    let links = json!([
        { "key": "2", "shares": "a", "with": "1", "depth": 1 },
        { "key": "3", "shares": "b", "with": "2", "depth": 2 },
    ]);
    let found = get(&server, "packs/shop/policies/orders/links?entity=account&key=1&via=device");
    assert_eq!(found, json!({ "links": links, "complete": true }));
}

#[test]
fn large_histories_are_reported_as_partial() {
    let server = shop(&Settings { partitions: 1, ..Settings::default() });
    let insert = "INSERT INTO orders (buyer, at, id, phone, store, action)";
    post_as_admin(
        &server,
        "sql",
        json!({ "sql": format!("{insert} VALUES (1, NOW, 'x', 'old', 'mall', 'ACCEPT')") }),
    );

    for power in 0..14 {
        let sql = format!("{insert} SELECT buyer + {}, at, id, phone, store, action FROM orders", 1 << power);
        post_as_admin(&server, "sql", json!({ "sql": sql }));
    }

    order(&server, "recent", 99_999, "new", 1);
    let totals = &get(&server, "entities?type=merchant&key=mall")["entities"][0]["totals"];
    assert_eq!((&totals["events"], &totals["complete"]), (&json!(5000), &json!(false)));
    assert_eq!(pluck(&get(&server, "entities/events?type=device&key=new")["events"], "event_id"), ["recent"]);

    let remedy = "CREATE INDEX orders_of_device ON orders (phone, at);";
    let paths = [
        "entities?key=",
        "entities/events?type=device&key=",
        "entities/links?type=device&key=",
        "decisions/about/",
    ];

    let warns = || paths.map(|path| get(&server, &format!("{path}unseen")).to_string().contains(remedy));
    assert_eq!(warns(), [true; 4]);

    let pack = json!({ "files": { "schema.sql": SCHEMA, "policy.toml": POLICY } });
    assert!(post_as_admin(&server, "packs/shop/check", pack)["findings"].to_string().contains(remedy));

    deploy(&server, "shop", &format!("{SCHEMA}{remedy}"), POLICY);
    assert_eq!(warns(), [false; 4]);
}

#[test]
fn blocking_overrides_an_allow_entry_and_survives_failover() {
    let mut cluster = Cluster::start(&Settings::default());
    let follower = (cluster.leader() + 1) % 3;
    let server = &cluster.nodes[follower];
    deploy(server, "shop", SCHEMA, POLICY);
    let types = get(server, "entities/types");
    let lists = &types["types"][0]["lists"];
    assert_eq!(
        json!(["list", "default", "overridden_by"].map(|name| pluck(lists, name))),
        json!([["banned", "blocked", "trusted"], [false, true, true], [[], ["trusted"], ["banned"]]])
    );

    post_as_admin(server, "entities/allow", entity_request("account", "7"));
    assert_eq!(order(server, "a", 7, "p", 2000), "ACCEPT");

    // A conditional list does not block, and a request fails as a whole.
    let mixed =
        json!({ "entities": [{ "type": "account", "key": 7 }, { "type": "merchant", "key": "mall" }] });
    let reply = server.request(&server.credentials, "POST", "/api/v1/entities/block", &mixed.to_string());
    assert_eq!(reply.unwrap().json()["error"]["code"], "no_list");
    assert_eq!(order(server, "b", 7, "p", 1), "ACCEPT");

    let entities = json!([{ "type": "account", "key": "007" }, { "type": "device", "key": "q" }]);
    let result = post_as_admin(
        server,
        "entities/block",
        json!({ "entities": entities, "reason": "ring", "expires_in": "7d" }),
    );
    assert_eq!(
        result,
        json!({
            "added": 2, "updated": 0, "kept": 0, "removed": 1, "policies": ["shop.orders"], "warnings": [],
        })
    );

    let shorter =
        post_as_admin(server, "entities/block", json!({ "entities": entities, "expires_in": "1s" }));
    assert!(shorter["kept"] == 2 && shorter["warnings"].to_string().contains("2 of 2"), "{shorter}");

    cluster.fail_over();
    cluster.leader();
    let server = &cluster.nodes[follower];
    assert_eq!([order(server, "c", 7, "p", 1), order(server, "d", 8, "q", 1)], ["REJECT"; 2]);

    let entry = &get(server, "entities?type=account&key=7")["entities"][0]["lists"][0];
    assert!(entry["reason"] == "ring" && entry["until"].as_str() > entry["at"].as_str(), "{entry}");

    post_as_admin(server, "lists/banned", json!({ "put": [{ "entry": 7 }] }));
    let warnings =
        post_as_admin(server, "entities/allow", entity_request("account", "7"))["warnings"].to_string();
    assert!(warnings.contains("still blocked. It matches 7 on banned"), "{warnings}");
    assert_eq!(post_as_admin(server, "entities/reset", entity_request("account", "7"))["removed"], 2);
    assert_eq!([order(server, "e", 7, "p", 1), order(server, "f", 7, "p", 2000)], ["ACCEPT", "REJECT"]);
}

#[test]
fn uuids_tokens_and_addresses_are_blocked_by_points() {
    const UUID: &str = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11";
    const PAN: &str = "4111111111111111";

    let keys = "token_key_file = 'key'";
    let shell = "echo a-key-that-is-long-enough-for-tokens >key";
    let server = Server::with(&Settings { keys, shell, ..Settings::default() });
    let schema = "CREATE TABLE visits (who UUID NOT NULL, at TIMESTAMP NOT NULL, pan VARCHAR(40),
        ip VARCHAR(40)); PARTITION TABLE visits ON COLUMN who; CREATE INDEX of_who ON visits (who, at);";
    let policy = r#"
        policy = "visits"
        procedure = "Visit"
        event = { table = "visits", time = "at", tokens = ["pan"] }
        entities = { guest = "who", card = "pan", address = "ip" }
        http = { path = "/api/v1/visits" }
        lists = { a = "who", b = "pan", c = { of = "ip", match = "network" }, blocked_softly = "who" }
        rule = [
            { name = "weak", when = "who in lists.blocked_softly", points = 10 },
            { name = "strong", when = "who in lists.a || pan in lists.b || ip in lists.c", points = 90 },
        ]
        score = {}
        level = [{ from = 80, level = "H", action = "REJECT" }, { from = 0, level = "L", action = "ACCEPT" }]
    "#;

    deploy(&server, "visits", schema, policy);
    let visit = || {
        post_as_admin(&server, "visits", json!({ "who": UUID, "pan": PAN, "ip": "10.0.0.1" }))["action"]
            .take()
    };
    let token = post_as_admin(&server, "tokens", json!({ "numbers": [PAN] }))["tokens"][0].take();

    for (entity_type, key) in [("guest", UUID), ("card", token.as_str().unwrap()), ("address", "10.0.0.1")] {
        assert_eq!(visit(), "ACCEPT");
        post_as_admin(&server, "entities/block", entity_request(entity_type, key));
        assert_eq!(visit(), "REJECT", "{entity_type}");

        let nodes = &get(&server, &format!("entities/links?type={entity_type}&key={key}"))["nodes"];
        assert_eq!(json!(pluck(nodes, "status")), json!(["blocked", null, null]), "{entity_type}");
        post_as_admin(&server, "entities/reset", entity_request(entity_type, key));
    }

    let reply =
        server.request(&server.credentials, "GET", &format!("/api/v1/entities?key={PAN}"), "").unwrap();
    assert!(reply.body.contains("tokenized") && !reply.body.contains(PAN), "{}", reply.body);
}

#[test]
fn personal_keys_and_amounts_are_hidden() {
    let server = Server::with(&secured());
    let schema = SCHEMA.replace("(40)", "(40) PERSONAL").replace("cents BIGINT", "cents BIGINT PERSONAL");
    deploy(&server, "shop", &schema, POLICY);
    order(&server, "a", 7, "secret", 987_654_321);
    post_as_admin(&server, "entities/block", entity_request("account", "7"));
    add_user_with(&server, "clerk", &["REVIEW"]);
    add_user_with(&server, "reader", &["DECISIONS"]);

    let read = |name: &str, path: &str| {
        server.request(&user(name), "GET", &format!("/api/v1/entities{path}"), "").unwrap()
    };
    for path in ["", "/events", "/links"] {
        let [plain, masked] =
            ["admin", "clerk"].map(|name| read(name, &format!("{path}?type=account&key=7")));
        assert!(plain.body.contains("987654321") && masked.status == 200, "{}", plain.body);
        assert!(!masked.body.contains("987654321") && !masked.body.contains("secret"), "{}", masked.body);
        assert_eq!(read("clerk", &format!("{path}?type=device&key=secret")).status, 403);
    }

    assert_eq!(read("clerk", "?key=secret").body, read("clerk", "?key=wrong").body);
    assert_eq!(read("clerk", "/links?type=account&key=7").json()["complete"], false);
    assert_eq!(["clerk", "reader"].map(|name| read(name, "?key=7").body.contains("blocked")), [true, false]);

    for (name, entity_type) in [("clerk", "device"), ("reader", "account")] {
        let body = entity_request(entity_type, "8").to_string();
        assert_eq!(server.request(&user(name), "POST", "/api/v1/entities/block", &body).unwrap().status, 403);
    }

    assert_recorded(&server, "personal_read|admin|http 127.0.0.1|GET /api/v1/entities/");
    assert_recorded(&server, "change|admin|http 127.0.0.1|done: POST /api/v1/entities/block");
}
