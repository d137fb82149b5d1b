//! Sends a card number through every port and feature, and then searches everything that the server has
//! written or returned for it.

use super::{deploy, deploy_ok, kafka::read, messages::produce};
use crate::support::{
    Server, Settings, files, http, postgres::assert_like, postgres_client::PostgresClient, programs,
};
use rdkafka::{Message as _, message::Headers as _};
use serde_json::{Value as Json, json};
use tollgate_schema::{
    codec::TableHeader,
    token::KeyId,
    types::{TEXT, Type},
    value::Value,
};

const PAN: &str = "4111111111111111";
const REDACTED: &str = "************1111";

const SCHEMA: &str = "
    CREATE TABLE pays (card VARCHAR(36) NOT NULL, id VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL,
        cents BIGINT NOT NULL);
    PARTITION TABLE pays ON COLUMN card; CREATE INDEX pays_of_card ON pays (card, at);
    CREATE TABLE accounts (card TOKEN NOT NULL, n INTEGER NOT NULL, PRIMARY KEY (card, n));
    PARTITION TABLE accounts ON COLUMN card;
    CREATE TABLE plain (n INTEGER, word VARCHAR(20));";

const POLICY: &str = "policy = 'pay'\nentities.holder = 'card'\nlists.stolen = 'card'\nhttp.path = '/pay'
    event = { table = 'pays', id = 'id', time = 'at', time_mode = 'event', tokens = ['card'] }
    otherwise.action = 'PASS'\nhttp.answer.paid_with = 'card'";

fn start() -> Server {
    let shell = "echo a-key-that-is-long-enough-for-tokens >key";
    let keys = "token_key_file = 'key'\ncompiled_schemas = false";
    let server = Server::with(&Settings { keys, shell, ..Settings::default() });
    deploy_ok(&server, "shop", &[("schema.sql", SCHEMA), ("pay.toml", POLICY)], None);
    server
}

fn procedure(head: &str, body: &str) -> String {
    format!("CREATE PROCEDURE {head} LANGUAGE plpgsql AS $$ {body} $$")
}

/// A server and its clients, which check that no response contains the number.
struct Clients {
    server: Server,
    postgres: PostgresClient,
}

fn checked(response: String) -> String {
    assert!(!response.contains(PAN), "{response}");
    response
}

impl Clients {
    #[track_caller]
    fn post(&self, path: &str, body: &Json, status: u16) -> String {
        let reply = self.server.post(path, body);
        assert_eq!(reply.status, status, "{path}: {}", reply.body);
        checked(reply.body)
    }

    /// Runs SQL on the PostgreSQL port. `PAN` stands for the number.
    #[track_caller]
    fn sql(&mut self, text: &str, expected: &str) {
        assert_like(&checked(self.postgres.query(&text.replace("PAN", PAN))), expected);
    }

    #[track_caller]
    fn volt(&self, name: &str, arguments: &[Value], is_success: bool) -> String {
        let response = self.server.connect().call(name, arguments).expect("a response");
        assert_eq!(response.is_success(), is_success, "{response:?}");
        checked(format!("{response:?}"))
    }

    /// Inserts the rows 1 to 11 into `accounts`, each in another way.
    fn write_rows(&mut self) {
        self.sql("INSERT INTO accounts VALUES ('PAN', 1)", "C INSERT 0 1…");
        self.sql("INSERT INTO accounts SELECT '4111 1111' || ' 1111 1111', 2", "C INSERT 0 1…");
        assert_like(&self.postgres.copy("accounts FROM STDIN", &format!("{PAN}\t3\n")), "…C COPY 1…");

        self.postgres.send("P", "\0INSERT INTO accounts VALUES ($1, 4)\0\0\0");
        self.postgres.send("B", format!("\0\0\0\0\0\x01\0\0\0\x10{PAN}\0\0"));
        self.postgres.execute("", 0);
        assert_like(&self.postgres.sync(), "…C INSERT 0 1…");

        self.post(
            "/api/v1/sql",
            &json!({ "sql": "INSERT INTO accounts VALUES (?, 5)", "parameters": [PAN] }),
            200,
        );
        self.post("/api/v1/procedures/accounts.insert", &json!({ "parameters": [PAN, 6] }), 200);
        self.volt("ACCOUNTS.upsert", &[PAN.into(), Value::Integer(7)], true);

        self.sql("CREATE PROCEDURE add_card AS INSERT INTO accounts VALUES (?, ?)", "…C CREATE…");
        self.volt("add_card", &[PAN.into(), Value::Integer(8)], true);

        let head = "keep(p_card text, p_n int) PARTITION ON TABLE accounts COLUMN card";
        self.sql(&procedure(head, "BEGIN INSERT INTO accounts SELECT p_card, p_n; END"), "C CREATE…");
        self.sql("CALL keep('PAN', 9)", "C CALL…");
        self.sql("CREATE TOPIC new_cards EXECUTE PROCEDURE accounts.insert", "C CREATE…");
        produce(&self.server, "new_cards", &[format!("{PAN},10")]);

        let mut rows = Vec::new();
        TableHeader::new([("CARD", TEXT), ("N", Type::Integer)]).one_row(&mut rows, |row| {
            row.put_str(PAN).put_i32(11);
        });
        let loaded = self.server.connect().call_with("@LoadMultipartitionTable", |parameters| {
            parameters.put_str("accounts").put_i8(0).put_table(&rows);
        });
        assert!(loaded.expect("a response").is_success());
    }

    /// Stores three events and has a fourth rolled back.
    fn decide(&mut self) {
        self.post("/pay", &json!({ "card": PAN, "id": "http", "cents": 1 }), 200);
        let rows = [[PAN, "import", "2026-03-02 10:00:00", "1"], ["1", "invalid", PAN, "1"]];
        let import = json!({ "columns": ["card", "id", "at", "cents"], "rows": rows });
        self.post("/api/v1/packs/shop/policies/pay/import", &import, 200);

        let body = "BEGIN PERFORM shop.pay(card => p_card, id => p_id, cents => p_cents);
            IF p_cents > 10 THEN RAISE 'no funds on %', p_card; END IF; END";
        self.sql(&procedure("authorize(p_card text, p_id text, p_cents bigint)", body), "C CREATE…");
        self.sql("CREATE TOPIC authorizations EXECUTE PROCEDURE authorize", "C CREATE…");
        produce(&self.server, "authorizations", &[format!("{PAN},kafka,1"), format!("{PAN},declined,99")]);

        // The dead letter can be replayed as the parameters of a call.
        let letter = &read(&self.server, "authorizations.errors", 1)[0];
        let parameters: Json = serde_json::from_slice(letter.payload().expect("a value")).expect("JSON");
        let replay = self.post("/api/v1/procedures/authorize", &json!({ "parameters": parameters }), 409);
        assert!(replay.contains("no funds on tok_"), "{replay}");

        produce(&self.server, "authorizations", &[format!("{PAN},{PAN}")]);
        read(&self.server, "authorizations.errors", 2);
    }

    /// Puts the number where no type says that it is one.
    fn misplace(&mut self, token: &str) {
        let note = format!("called about {PAN}");
        self.post("/api/v1/lists/stolen", &json!({ "put": [{ "entry": PAN, "reason": note }] }), 200);
        let comment = self.post(
            &format!("/api/v1/comments?type=holder&key={token}"),
            &json!({ "text": note, "author": "ann" }),
            200,
        );
        assert!(comment.contains(REDACTED), "{comment}");

        let suppression = json!({ "holder": token, "lasts": "1h", "reason": note, "author": "ann" });
        self.post("/api/v1/packs/shop/policies/pay/suppress", &suppression, 200);
        let files = json!({ "schema.sql": SCHEMA, "pay.toml": format!("{POLICY}\n# revised") });
        self.post("/api/v1/packs/shop", &json!({ "files": files, "note": note }), 200);

        self.post("/pay", &json!({ "card": "1", "id": "x", "cents": format!("no {PAN}") }), 422);
        self.volt("PLAIN.insert", &[PAN.into(), Value::Null], false);
        self.sql("SELECT 'PAN'::int", &format!("E …{REDACTED}…"));
        self.sql("CREATE TABLE PAN", "E …");
        checked(http::get(self.server.http, &format!("/api/v1/packs/{PAN}")).expect("a response").body);

        let body = "BEGIN RAISE NOTICE 'got %', word; RAISE 'bad %', word USING DETAIL = word; END";
        self.sql(&procedure("complain(word text)", body), "C CREATE…");
        self.sql("CALL complain('PAN')", &format!("…bad {REDACTED}…"));
        self.post("/api/v1/procedures/complain", &json!({ "parameters": [PAN] }), 409);

        // Neither record is a call with a token. The timestamp passes the Luhn check.
        self.sql("CREATE TOPIC words EXECUTE PROCEDURE plain.insert", "C CREATE…");
        produce(&self.server, "words", &[format!("{PAN},1700000000000004")]);
        let letter = &read(&self.server, "words.errors", 1)[0];
        assert_eq!(letter.payload(), Some(format!("{REDACTED},1700000000000004").as_bytes()));
        assert!(letter.headers().expect("headers").iter().any(|header| header.key == "tollgate.redacted"));
    }
}

#[test]
fn card_number_is_never_stored_logged_or_returned() {
    let server = start();
    let postgres = PostgresClient::connect(server.postgres);
    let mut clients = Clients { server, postgres };
    let tokens = clients.server.post_ok("/api/v1/tokens", &json!({ "numbers": [PAN] }));
    let token = tokens["tokens"][0].as_str().expect("a token");

    clients.write_rows();
    clients.sql(&format!("SELECT count(*) FROM accounts WHERE card = '{token}'"), "T; D 11; …");
    assert!(clients.volt("ACCOUNTS.select", &[PAN.into(), Value::Integer(1)], true).contains(token));

    clients.decide();
    clients.sql("SELECT count(*) FROM pays WHERE card = 'PAN'", "T; D 3; …");
    clients.misplace(token);

    let mut server = clients.server;
    let log_files = files::contents(&server.data_directory());
    programs::run(&mut server.command(&["backup", "copy", "--url", &format!("http://{}", server.http)]));
    server.stop();

    // Finding the token proves that the search works.
    let backup = files::contents(&server.data_directory().with_file_name("copy"));
    for stored in [log_files, backup, files::contents(&server.data_directory())] {
        assert_eq!((stored.contains(token), stored.contains(PAN)), (true, false));
    }
    checked(server.log());
}

#[test]
fn comparison_with_a_number_finds_the_row_or_fails() {
    let server = start();
    let postgres = PostgresClient::connect(server.postgres);
    let mut clients = Clients { server, postgres };
    clients.sql("INSERT INTO accounts VALUES ('PAN', 1); INSERT INTO plain VALUES (1, 'PAN')", "C INSERT…");

    for condition in [
        "card = 'PAN'",
        "'4111-1111-1111-1111' = card",
        "card = PAN",
        "card IN ('PAN', '2')",
        "card = ANY (ARRAY['PAN'])",
        "(card, n) = ('PAN', 1)",
        "NOT card <> 'PAN'",
        "card IS NOT DISTINCT FROM 'PAN'",
        "coalesce(card, '') = 'PAN'",
        "CASE card WHEN 'PAN' THEN 1 END = 1",
        "card IN (SELECT word FROM plain)",
        "'PAN' IN (SELECT card FROM accounts UNION SELECT card FROM pays)",
        "(SELECT max(card) FROM accounts) = 'PAN'",
        "EXISTS (SELECT 1 FROM (SELECT card AS alias FROM accounts GROUP BY card) g WHERE alias = 'PAN')",
        "EXISTS (SELECT card FROM accounts INTERSECT SELECT word FROM plain)",
        "card = CAST('PAN' AS TOKEN)",
        "CAST(card AS VARCHAR) = 'PAN'",
        "CAST(card AS TEXT) = 'PAN'",
        "lower(card) = CAST('PAN' AS TOKEN)",
        "CAST(CASE WHEN n = 0 THEN card ELSE '12345' END AS VARCHAR) = '12345'",
        "'total' IN (SELECT card FROM accounts UNION SELECT 'total')",
        "EXISTS (SELECT CAST(card AS TEXT) FROM accounts GROUP BY CAST(card AS TEXT))",
    ] {
        let query = format!("SELECT count(*) FROM accounts WHERE {condition}");
        clients.sql(&query, "T; D 1; …");
        assert_eq!(
            clients.server.volt_sql(&query.replace("PAN", PAN)),
            Some(Value::BigInt(1)),
            "{condition}"
        );
    }

    for condition in [
        "card LIKE '4111%'",
        "card LIKE '4%'",
        "card ~ '^5[1-5]\\d+'",
        "left(card, 1) = '4'",
        "to_jsonb(accounts) @> '{\"card\": \"PAN\"}'",
        "to_jsonb(card) = '\"PAN\"'",
        "right(card, 4) = '1111'",
        "trim(card) IN ('PAN', '2')",
        "card >= 'PAN'",
        "card NOT LIKE (SELECT word FROM plain)",
        "coalesce(card, 'none') = (SELECT word FROM plain)",
        "CASE WHEN n = 1 THEN card ELSE 'none' END = 'PAN'",
        "'PAN' IN (SELECT card FROM accounts UNION SELECT 'total')",
        "'PAN' IN (SELECT lower(card) FROM accounts GROUP BY lower(card))",
        "'PAN' IN (SELECT max(lower(card)) OVER () FROM accounts)",
        "'PAN' IN (SELECT unnest(array_agg(card)) FROM accounts)",
        "'PAN' IN (VALUES (card), ('none'))",
        "to_jsonb(accounts) ->> 'card' = 'PAN'",
        "array_position(ARRAY[card], 'PAN') = 1",
        "EXISTS (SELECT lower(card) FROM accounts INTERSECT SELECT word FROM plain)",
        "EXISTS (SELECT 1 FROM plain JOIN (SELECT lower(card) AS word FROM accounts) a USING (word))",
    ] {
        clients.sql(&format!("SELECT count(*) FROM accounts WHERE {condition}"), "E …TOKEN…");
    }
}

#[test]
fn keys_of_other_policies_are_not_confused_with_tokens() {
    let server = start();
    let postgres = PostgresClient::connect(server.postgres);
    let mut clients = Clients { server, postgres };
    let count = |condition| format!("SELECT count(*) FROM tollgate.decisions WHERE {condition}");
    clients.post("/pay", &json!({ "card": PAN, "id": "a", "cents": 1 }), 200);
    clients.sql(&count("entity_key = 'PAN'"), "T; D 1; …");

    let schema = "CREATE TABLE orders (buyer VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE orders ON COLUMN buyer; CREATE INDEX of_buyer ON orders (buyer, at);";
    let policy =
        "policy = 'order'\nentities.person = 'buyer'\nhttp.path = '/order'\notherwise.action = 'PASS'
        event = { table = 'orders', time = 'at' }\nlists = { banned = 'buyer', watched = 'buyer' }
        rule = [{ name = 'banned', when = 'buyer in lists.banned', action = 'REJECT', reason = '{buyer}' }]";
    deploy_ok(&clients.server, "web", &[("schema.sql", schema), ("order.toml", policy)], None);

    // An ID that looks like a card number is neither redacted nor tokenized.
    let id = "5555555555554444";
    for list in ["banned", "watched"] {
        clients.post(&format!("/api/v1/lists/{list}"), &json!({ "put": [{ "entry": id }] }), 200);
    }
    assert_eq!(clients.server.post_ok("/order", &json!({ "buyer": id }))["reasons"], json!([id]));

    clients.sql(&count("entity_key = 'PAN'"), "E …CAST(number AS TOKEN)…");
    clients.sql(&count("entity_key = CAST('PAN' AS TOKEN)"), "T; D 1; …");
    clients.sql(&count("entity_key::text = '5555555555554444'"), "T; D 1; …");

    for (list, reason) in [("banned", "operates on the token"), ("watched", "has plaintext entries")] {
        let files = [("schema.sql", SCHEMA), ("pay.toml", &POLICY.replace("stolen", list))];
        let reply = deploy(&clients.server, "shop", &files, None);
        assert!(reply.status >= 400 && reply.body.contains(reason), "{}", reply.body);
    }
}

#[test]
fn token_of_another_database_is_rejected_on_every_port() {
    let server = start();
    let tokens = server.post_ok("/api/v1/tokens", &json!({ "numbers": [PAN] }));
    let own = tokens["tokens"][0].as_str().expect("a token");
    let token = format!("{}{}", &own[..28], KeyId(!KeyId::of(own).expect("a token").0));

    let mut postgres = PostgresClient::connect(server.postgres);
    postgres.query("CREATE TOPIC new_cards EXECUTE PROCEDURE accounts.insert");
    produce(&server, "new_cards", &[format!("{token},1")]);
    let letter = &read(&server, "new_cards.errors", 1)[0];
    let headers = letter.headers().expect("headers").iter().filter_map(|header| header.value);

    let get =
        |path: &str| http::get(server.http, &format!("/api/v1/{path}{token}")).expect("a response").body;
    let post = |path: &str, body: Json| server.post(path, &body).body;
    let policy =
        POLICY.replace("stolen = 'card'", &format!("other = {{ of = 'card', first = ['{token}'] }}"));
    let responses = [
        headers.map(String::from_utf8_lossy).collect(),
        format!(
            "{:?}",
            server.connect().call("ACCOUNTS.insert", &[token.as_str().into(), Value::Integer(1)])
        ),
        postgres.copy("accounts FROM STDIN", &format!("{token}\t3\n")),
        postgres.query(&format!("INSERT INTO accounts VALUES ('{token}', 1)")),
        postgres.query(&format!("SELECT n FROM accounts WHERE card = '{token}'")),
        postgres.query(&format!("CREATE VIEW v AS SELECT n FROM accounts WHERE card = '{token}'")),
        post("/pay", json!({ "card": token, "id": "a", "cents": 1 })),
        post("/api/v1/lists/stolen", json!({ "put": [{ "entry": token }] })),
        post("/api/v1/lists/stolen", json!({ "remove": [token] })),
        post("/api/v1/packs/shop/erase", json!({ "entity": "holder", "key": token })),
        deploy(&server, "shop", &[("schema.sql", SCHEMA), ("pay.toml", &policy)], None).body,
        get("decisions/about/"),
        get("decisions?entity="),
        get("decisions?where=card="),
        get("entities?type=holder&key="),
    ];
    assert!(
        responses.iter().all(|text: &String| text.contains("token of another database")),
        "{responses:#?}"
    );
}

#[test]
fn single_partition_loader_distributes_rows_by_their_tokens() {
    let server = start();
    let loaded = server.connect().call_with("@LoadSinglepartitionTable", |parameters| {
        parameters.put_bytes(b"0");
        for card in 0..20 {
            let mut rows = Vec::new();
            TableHeader::new([("CARD", TEXT), ("N", Type::Integer)]).one_row(&mut rows, |row| {
                row.put_str(&card.to_string()).put_i32(card);
            });
            parameters.put_str("accounts").put_i8(0).put_table(&rows);
        }
    });

    assert!(loaded.expect("a response").is_success());
    assert_eq!(server.volt_sql("SELECT n FROM accounts WHERE card = '17'"), Some(Value::Integer(17)));
}

#[test]
fn definitions_that_could_expose_a_number_are_rejected() {
    let server = start();
    let postgres = PostgresClient::connect(server.postgres);
    let mut clients = Clients { server, postgres };
    let pay = |card: &str| format!("PERFORM shop.pay(card => {card}, id => 'a', cents => 1);");

    for (body, reason) in [
        (format!("BEGIN {} END", pay("trim(p)")), "must be a token"),
        (format!("DECLARE v text := p; BEGIN {} END", pay("v")), "must be a token"),
        (format!("DECLARE v text := p; BEGIN {} END", pay("p")), "cast the value"),
        ("DECLARE v text; BEGIN SELECT card INTO v FROM accounts; END".into(), "cast the value"),
        ("DECLARE v text[] := ARRAY(SELECT card FROM accounts); BEGIN END".into(), "cast the value"),
        ("BEGIN DELETE FROM accounts RETURNING lower(card) INTO p; END".into(), "cast the value"),
        ("BEGIN INSERT INTO plain SELECT n, card FROM accounts; END".into(), "cast the value"),
        (format!("BEGIN p := p || '1'; {} END", pay("p")), "must be a token"),
        (
            format!("BEGIN INSERT INTO plain VALUES (1, left(p, 6)); {} END", pay("p")),
            "would receive a token",
        ),
        (format!("BEGIN DELETE FROM plain WHERE word = p; {} END", pay("p")), "must be a token"),
        ("BEGIN DELETE FROM accounts WHERE card = 'PAN'; END".to_string(), "must be a token"),
    ] {
        clients.sql(&procedure("leak(p text)", &body), &format!("E …{reason}…"));
    }

    let body = format!("DECLARE v token := p; r accounts%ROWTYPE; BEGIN r.card := v; {} END", pay("r.card"));
    clients.sql(&procedure("safe(p text)", &body), "C CREATE…");
    clients.sql("CALL safe('PAN')", "C CALL…");

    let body = "BEGIN SELECT 'card ' || card::text INTO v FROM pays WHERE card = p; END";
    clients.sql(&procedure("describe(p text, OUT v text)", body), "C CREATE…");
    clients.sql("CALL describe('PAN', NULL)", "T; D card tok_…");

    let body = "BEGIN SELECT paid_with INTO v FROM shop.pay(card => p, id => 'b', cents => 1); END";
    clients.sql(&procedure("leak(p text, OUT v text)", body), "E …cast the value…");

    clients.sql("CREATE PROCEDURE leak AS INSERT INTO accounts VALUES (trim(?), 1)", "E …must be a token…");
    clients.sql("CREATE VIEW leak AS SELECT n FROM accounts WHERE card = 'PAN'", "E …must be a token…");
    clients.sql("CREATE TASK leak ON SCHEDULE EVERY 1 DAYS PROCEDURE safe WITH ('PAN')", "E …a token…");
    clients.sql("ALTER TABLE accounts ALTER COLUMN card TYPE text", "E …holds tokens…");

    clients.sql("INSERT INTO plain VALUES (1, 'PAN')", "C INSERT…");
    clients.sql("ALTER TABLE plain ALTER COLUMN word TYPE token", "E …not a valid TOKEN…");
}

#[test]
fn generated_pack_tokenizes_numbers_and_discards_security_codes() {
    let numbers = [PAN, "5555555555554444", "378282246310005", "paypal:ann@example.com"];
    let row = |number: usize| {
        let card = numbers[number % 4];
        let at = format!("2026-03-02 10:{number:02}:00");
        let track = format!(";{PAN}=28121010000000000?");
        json!([format!("t{number}"), at, numbers[number % 3], card, format!("{number}.50"), "0737", track])
    };
    let columns = ["id", "at", "Card Number", "instrument", "amount", "CVV2", "stripe"];
    let sample = json!({ "columns": columns, "rows": Vec::from_iter((1..=40).map(row)) });

    let server = start();
    let postgres = PostgresClient::connect(server.postgres);
    let mut clients = Clients { server, postgres };
    let file = crate::support::event_files::as_file(&sample);
    let generated: Json =
        serde_json::from_str(&clients.post("/api/v1/packs/new/generate", &file, 200)).unwrap();
    let files = generated["files"].as_object().expect("files").iter();
    let files = Vec::from_iter(files.map(|(name, text)| (name.as_str(), text.as_str().expect("text"))));

    let without_key = deploy(&Server::start(), "new", &files, None);
    assert!(without_key.status == 422 && without_key.body.contains("token_key_file"), "{}", without_key.body);

    deploy_ok(&clients.server, "new", &files, None);
    let imported = clients.post("/api/v1/packs/new/policies/events/import", &sample, 200);
    assert!(imported.contains(r#""imported":40"#), "{imported}");
    let event = json!({
        "id": "live", "card_number": PAN, "instrument": PAN, "amount": 1,
        "cvv2": 737, "stripe": format!(";{PAN}="),
    });
    clients.post("/api/v1/decide/new", &event, 200);

    clients.sql("SELECT count(*) FROM new_events WHERE instrument = 'PAN'", "T; D 11; …");
    clients.sql("SELECT cvv2 FROM new_events", "E …no column…");
    checked(files::contents(&clients.server.data_directory()));
}
