//! The built-in streams of verdicts and findings, and their delivery to webhooks.

use crate::support::{
    Server, Settings, avro,
    cluster::Cluster,
    http, lake, programs,
    security::{add_user, administer, audit_log, post_as_admin, printed, secured, user},
    stream, wait,
};
use parking_lot::Mutex;
use rdkafka::Message;
use serde_json::{Value as Json, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
};

pub(super) const SCHEMA: &str = "
    CREATE TABLE orders (email VARCHAR(40) NOT NULL PERSONAL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
        cents BIGINT PERSONAL, label VARCHAR(16)) USING TTL 9 DAYS ON COLUMN at;
    PARTITION TABLE orders ON COLUMN email;
    CREATE INDEX orders_of_buyer ON orders (email, at);";

const POLICY: &str = r#"
    policy = "orders"
    procedure = "Order"
    event = { table = "orders", time = "at", id = "id", label = "label", money = "cents", currency = "USD" }
    entities = { buyer = "email" }
    http = { path = "/api/v1/orders" }
    otherwise = { action = "ACCEPT" }
    review = { a_day = 10 }
    rule = [
        { name = "large", when = "cents >= 100", action = "REVIEW" },
        { name = "probe", when = "cents == 1", after = "0s", reason = "{email} paid a cent" },
    ]
"#;

fn get(server: &Server, path: &str) -> Json {
    administer(server, "GET", &format!("/api/v1/{path}"), &json!({}))
}

pub(super) fn deploy(server: &Server, schema: &str) {
    post_as_admin(server, "packs/shop", json!({ "files": { "schema.sql": schema, "orders.toml": POLICY } }));
}

pub(super) fn order(server: &Server, id: &str, cents: i64) {
    post_as_admin(server, "orders", json!({ "id": id, "email": format!("{id}@example"), "cents": cents }));
}

/// Submits an order that is held, and closes its review.
pub(super) fn review(server: &Server, id: &str, verdict: &str) {
    order(server, id, 100);
    let body = json!({ "id": id, "state": "closed", "verdict": verdict, "reviewer": "admin" });
    post_as_admin(server, "packs/shop/policies/orders/reviews", body);
}

#[track_caller]
fn wait_for(server: &Server, name: &str, expected: Json) {
    let status = || get(server, &format!("webhooks/{name}"));
    let is_met =
        |actual: &Json| expected.as_object().unwrap().iter().all(|(key, value)| actual[key] == *value);
    assert!(wait::until_matches(status, is_met).is_some(), "{}", status());
}

/// An endpoint that responds with the status in the request's path. It never responds to the path `/0`.
struct Endpoint {
    base: String,
    /// The status, `webhook-id` and body of each request.
    requests: Arc<Mutex<Vec<(u16, String, Json)>>>,
}

impl Endpoint {
    fn start() -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint =
            Endpoint { base: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = endpoint.requests.clone();
        let mut unanswered = Vec::new();
        let mut serve = move |mut socket: BufReader<std::net::TcpStream>| {
            let head: Vec<_> =
                (&mut socket).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let field =
                |prefix| head.iter().find_map(|line| line.strip_prefix::<&str>(prefix)?.split(' ').next());
            let status = field("POST /")?.parse().ok()?;
            let mut body = vec![0; field("content-length: ")?.parse().ok()?];

            socket.read_exact(&mut body).ok()?;
            requests.lock().push((
                status,
                field("webhook-id: ")?.into(),
                serde_json::from_slice(&body).ok()?,
            ));
            if status == 0 {
                unanswered.push(socket);
                return None;
            }

            // The body exceeds the amount that the server reads.
            let body = " ".repeat(70_000);
            write!(
                socket.get_mut(),
                "HTTP/1.1 {status} X\r\nconnection: close\r\nlocation: /200\r\n\r\n{body}"
            )
            .ok()
        };

        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                serve(BufReader::new(socket));
            }
        });
        endpoint
    }

    fn url(&self, status: u16) -> String {
        format!("{}/{status}", self.base)
    }

    /// Returns the bodies of the requests that got `status`, by message ID.
    fn received(&self, status: u16) -> BTreeMap<String, Json> {
        self.requests
            .lock()
            .iter()
            .filter(|(sent_status, ..)| *sent_status == status)
            .map(|(_, id, body)| (id.clone(), body.clone()))
            .collect()
    }
}

#[test]
fn verdicts_and_findings_reach_streams_topics_exports_and_webhooks() {
    let export = lake::export("lake", "lake", "").replace("events", "tollgate_verdicts");
    let server = Server::with(&Settings { dynamic_sections: export, ..Settings::default() });
    let endpoint = Endpoint::start();
    deploy(&server, SCHEMA);
    review(&server, "earlier", "genuine");

    let cli = |arguments: &[&str], succeeds| {
        let arguments = [&["webhook"], arguments, &["--url"]].concat();
        printed(
            &server.command(&arguments).arg(format!("http://{}", server.http)).output().unwrap(),
            succeeds,
        )
    };
    assert!(
        cli(&["create", "verdicts", &endpoint.url(201), "--events", "review.closed"], true)
            .starts_with("whsec_")
    );

    for status in [0, 200, 307, 410] {
        post_as_admin(
            &server,
            "webhooks",
            json!({ "name": status.to_string(), "url": endpoint.url(status) }),
        );
    }

    review(&server, "held", "fraud");
    order(&server, "cent", 1);
    wait_for(&server, "200", json!({ "status": "active", "delivered": 2 }));
    wait_for(&server, "verdicts", json!({ "delivered": 1, "pending": 0 }));
    wait_for(&server, "307", json!({ "status": "failing", "retrying": 2 }));
    wait_for(&server, "410", json!({ "status": "disabled", "dropped": 0 }));
    let is_stopped = |work: &Json| work["name"] == "410" && work["state"] == "stopped";
    let has_stopped = || get(&server, "status")["background"].as_array().unwrap().iter().any(is_stopped);
    wait::until_true(has_stopped).expect("the status names the disabled webhook");

    let verdicts = stream::rows(&server, "tollgate_verdicts");
    let received = endpoint.received(200);
    let row = verdicts.iter().find(|row| row["EVENT_ID"] == "held").unwrap();
    let verdict = &received[row["MESSAGE_ID"].as_str().unwrap()];
    let expected = json!({
        "decision_id": get(&server, "decisions/held")["id"], "event_id": "held", "pack": "shop",
        "policy": "orders", "entity": "buyer", "entity_key": "held@example", "action": "REVIEW",
        "verdict": "fraud", "is_fraud": true, "reviewer": "admin",
        "case_id": get(&server, "cases?status=closed&customer=held@example")["cases"][0]["id"],
    });
    assert_eq!((&verdict["type"], &verdict["data"]), (&json!("review.closed"), &expected));

    let record: Json =
        serde_json::from_slice(avro::read(&server, "TOLLGATE_FINDINGS", 1)[0].payload().unwrap()).unwrap();
    let finding = &received[record["MESSAGE_ID"].as_str().unwrap()]["data"];
    let found = Json::from_iter(["event_id", "kind", "rules", "reasons"].map(|key| finding[key].clone()));
    assert_eq!(found, json!(["cent", "delayed", ["probe"], "cent@example paid a cent"]));

    lake::wait_for(&server, "lake", "TOLLGATE_VERDICTS", |partitions| {
        partitions.iter().filter_map(|partition| partition["acknowledged"].as_u64()).sum::<u64>() == 2
    });

    assert!(cli(&["test", "307"], false).contains("redirects are not followed"));
    assert!(cli(&["list"], true).contains("410: the endpoint responded with 410 Gone"));
    assert_eq!(endpoint.received(200).len(), 2);
    let metric = "tollgate_webhook_messages{webhook=\"307\",state=\"retrying\"} 2";
    wait::until(|| http::get(server.http, "/metrics").unwrap().body.find(metric)).expect(metric);
}

#[test]
fn only_administrators_manage_webhooks_and_personal_data_is_masked_and_erased() {
    let server = Server::with(&Settings { partitions: 1, ..secured() });
    let endpoint = Endpoint::start();
    deploy(&server, SCHEMA);
    for role in ["analyst", "application", "monitor"] {
        add_user(&server, role, &[role]);
    }

    let send = |name, method, path: &str, body: &Json| {
        server.request(&user(name), method, &format!("/api/v1/{path}"), &body.to_string()).unwrap()
    };
    let new = json!({ "name": "app", "url": endpoint.url(500) });
    for (field, value) in [("name", json!("a/b")), ("url", json!("ftp://a")), ("events", json!([]))] {
        let mut body = new.clone();
        body[field] = value;
        assert_eq!(send("admin", "POST", "webhooks", &body).json()["error"]["parameter"], field);
    }
    assert_eq!(
        ["analyst", "admin", "admin"].map(|name| send(name, "POST", "webhooks", &new).status),
        [403, 200, 409]
    );

    for path in ["webhooks", "webhooks/app", "webhooks/app/messages"] {
        let [denied, shown] = ["analyst", "admin"].map(|name| send(name, "GET", path, &json!({})));
        assert_eq!((denied.status, shown.status, shown.body.contains("whsec_")), (403, 200, false));
    }
    let query = send("admin", "POST", "sql", &json!({ "sql": "SELECT * FROM tollgate_webhooks" }));
    assert!(query.body.contains("does not exist"), "{}", query.body);

    review(&server, "jane", "fraud");
    post_as_admin(&server, "orders", json!({ "id": "jane2", "email": "jane@example", "cents": 1 }));
    review(&server, "other", "fraud");
    wait_for(&server, "app", json!({ "retrying": 3 }));
    let logs = audit_log(&server).concat() + &server.log();
    assert!(logs.contains("webhook app: created, destination 127.0.0.1") && !logs.contains("whsec_"));

    let streams = ["streams/TOLLGATE_VERDICTS", "streams/TOLLGATE_FINDINGS"];
    for path in streams {
        let [denied, masked, clear] =
            ["monitor", "application", "analyst"].map(|name| send(name, "GET", path, &json!({})));
        assert_eq!(denied.status, 403);
        assert!(masked.body.contains("\"EVENT_ID\":\"jane") && !masked.body.contains('@'), "{}", masked.body);
        assert!(clear.body.contains("jane@example"));
    }
    let erase = json!({ "entity": "buyer", "key": "jane@example", "keep_files": true });
    assert!(send("admin", "POST", "packs/shop/erase", &erase).body.contains("\"TOLLGATE_DELIVERIES\":2"));

    let left =
        [streams[0], streams[1], "webhooks/app/messages"].map(|path| get(&server, path).to_string()).concat();
    assert!(!left.contains("jane") && left.matches("other@example").count() == 2, "{left}");
}

#[test]
fn undelivered_messages_survive_failover_trimming_and_repartitioning() {
    let settings = Settings { sections: "[limits]\nstream_rows = 1\n", ..Settings::default() };
    let mut cluster = Cluster::start(&settings);
    let endpoint = Endpoint::start();
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    deploy(node, SCHEMA);

    post_as_admin(node, "webhooks", json!({ "name": "app", "url": endpoint.url(500) }));
    review(node, "rejected", "fraud");
    wait_for(node, "app", json!({ "retrying": 1 }));

    post_as_admin(node, "webhooks/app", json!({ "url": endpoint.url(0) }));
    for id in 0..12 {
        review(node, &id.to_string(), "genuine");
    }
    wait::until(|| endpoint.received(0).pop_first()).expect("a request in flight");
    post_as_admin(node, "webhooks/app", json!({ "enabled": false }));
    cluster.fail_over();

    let node = &cluster.nodes[follower];
    programs::run(&mut node.command(&["backup", "copy", "--url", &format!("http://{}", node.http)]));
    let mut restored = Server::prepare(&Settings { partitions: 3, ..settings });
    let mut restore = restored.command(&["restore", "--data-dir", "data", "--partitions", "3"]);
    programs::run(restore.arg(node.data_directory().with_file_name("copy")));
    restored.restart();

    // The copy sends nothing until it is promoted, not even on request.
    post_as_admin(&restored, "webhooks/app", json!({ "url": endpoint.url(202), "enabled": true }));
    post_as_admin(&restored, "webhooks/app/retry", json!({}));
    assert_eq!(restored.post("/api/v1/webhooks/app/test", "").status, 409);
    let is_withheld = |work: &Json| work["kind"] == "webhook" && work["state"] == "withheld";
    wait::until_true(|| get(&restored, "status")["background"].as_array().unwrap().iter().any(is_withheld))
        .expect("the sender waits");
    wait_for(&restored, "app", json!({ "delivered": 0 }));
    assert!(endpoint.received(202).is_empty());
    post_as_admin(&restored, "admin/promote", json!({}));

    for (server, status) in [(node, 200), (&restored, 202)] {
        post_as_admin(server, "webhooks/app", json!({ "url": endpoint.url(status), "enabled": true }));
        post_as_admin(server, "webhooks/app/retry", json!({}));
        wait_for(server, "app", json!({ "status": "active", "pending": 0, "dropped": 0 }));

        let received = endpoint.received(status);
        let events =
            BTreeSet::from_iter(received.values().map(|message| message["data"]["event_id"].as_str()));
        assert_eq!((received.len(), events.len()), (13, 13));

        for (id, body) in endpoint.received(500).into_iter().chain(endpoint.received(0)) {
            assert_eq!(received[&id], body, "every attempt has the same ID and body");
        }
    }
}
