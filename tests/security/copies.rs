//! Protection and erasure of the copies of personal columns.

use super::*;
use crate::support::{files, kafka_client::batch};
use tollgate_protocol::kafka::records::{Batches, Compression};

const SCHEMA: &str = "
    CREATE TABLE pays (account VARCHAR(20) NOT NULL, id VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL,
        email VARCHAR(40) NOT NULL PERSONAL, shop VARCHAR(20) NOT NULL, reasons VARCHAR(99));
    PARTITION TABLE pays ON COLUMN account;
    CREATE INDEX pays_of_account ON pays (account, at);
    CREATE TABLE mailboxes (email VARCHAR(40) NOT NULL PRIMARY KEY, risk INTEGER);
    PARTITION TABLE mailboxes ON COLUMN email;
    CREATE STREAM decided (id VARCHAR(20) NOT NULL, email VARCHAR(40), reasons VARCHAR(99),
        action VARCHAR(8));
    CREATE TOPIC USING STREAM decided;
    CREATE VIEW per_email (email, n) AS SELECT email, COUNT(*) FROM decided GROUP BY email;";

const POLICY: &str = "
    policy = 'pays'
    event = { table = 'pays', time = 'at', id = 'id' }
    http.path = '/pay'
    kafka.topic = 'incoming'
    publish.stream = 'decided'
    lists = { emails = 'email', shops = 'shop' }
    otherwise.action = 'PASS'

    [entities]
    holder = 'account'
    mailbox = { column = 'email', row = 'mailboxes', read = 'strict' }
    seller = { column = 'shop', read = 'strict' }

    [tags]
    seen = { of = 'mailbox', lasts = '1d' }
    busy = { of = 'seller', lasts = '1d' }

    [[rule]]
    name = 'any'
    when = 'id != \"\"'
    action = 'STOP'
    reason = 'Paid by {email}'
    tag = ['seen', 'busy']
    list = { emails = '1d', shops = '1d' }";

const ANN: &str = "ann@forgotten.example";
const BOB: &str = "bob@retained.example";

fn deploy(server: &Server, schema: &str, policy: &str) {
    let files = json!({ "schema.sql": schema, "pays.toml": policy });
    post_as_admin(server, "packs/shop", json!({ "files": files, "allow_breaking_changes": true }));
}

/// Starts a server with one payment each by Ann and Bob. The user `clerk` lacks PERSONAL.
fn shop(schema: &str, policy: &str) -> Server {
    let server = Server::with(&secured());
    deploy(&server, schema, policy);
    add_user_with(&server, "clerk", &["SQLREAD", "STREAMREAD", "REVIEW", "read:incoming.errors"]);

    for (id, email) in [("ann", ANN), ("bob", BOB)] {
        let account = format!("{id}-account");
        let event = json!({ "account": account, "id": id, "email": email, "shop": id.to_uppercase() });
        administer(&server, "POST", "/pay", &event);
    }
    server
}

fn get(server: &Server, name: &str, path: &str) -> String {
    server.request(&user(name), "GET", &format!("/api/v1/{path}"), "").unwrap().body
}

fn sql(server: &Server, name: &str, text: &str) -> String {
    server.request(&user(name), "POST", "/api/v1/sql", &json!({ "sql": text }).to_string()).unwrap().body
}

/// Returns the offset and the value of each record of a topic.
fn records(server: &Server, topic: &str) -> Vec<(i64, String)> {
    let data = fetch(&mut kafka(server, "admin"), topic);
    let mut found = Vec::new();
    for batch in Batches::new(data.records.0.concat().into()).map(Result::unwrap) {
        for record in batch.records(1 << 20).unwrap().map(Result::unwrap) {
            let value = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
            found.push((batch.head.base_offset + i64::from(record.offset_delta), value));
        }
    }

    found
}

fn erase_ann(server: &Server) -> Output {
    command(server, &["rules", "erase", "shop", "holder", "ann-account"], "")
}

#[test]
fn copies_of_a_personal_column_are_masked_or_denied() {
    let policy = format!("{POLICY}\nset = {{ 'mailbox.risk' = 1 }}");
    let server = shop(SCHEMA, &policy);
    let read_as = |name| {
        let tables = ["pays", "decided", "per_email", "mailboxes"];
        let rows = tables.map(|table| sql(&server, name, &format!("SELECT * FROM {table}")));
        let paths = ["streams/DECIDED", "lists/emails", "lists/shops", "packs/shop/ledgers/busy/ANN"];
        [rows, paths.map(|path| get(&server, name, path))].concat()
    };

    for (masked, clear) in read_as("clerk").into_iter().zip(read_as("admin")) {
        assert!(clear.contains(ANN) && !masked.contains(ANN), "{clear}\n{masked}");
    }
    assert!(get(&server, "clerk", "lists/shops").contains("ANN"));
    assert!(get(&server, "clerk", "streams/DECIDED").contains("STOP"));

    let removal = json!({ "remove": [ANN] }).to_string();
    assert_eq!(server.request(&user("clerk"), "POST", "/api/v1/lists/emails", &removal).unwrap().status, 403);
    assert_eq!(
        fetch(&mut kafka(&server, "clerk"), "incoming.errors").error,
        ErrorCode::TopicAuthorizationFailed
    );

    let unmask = "ALTER STREAM decided ALTER COLUMN email SET NOT PERSONAL";
    assert!(sql(&server, "admin", unmask).contains("DECIDED.EMAIL must stay PERSONAL"));

    // The old rows and entries stay protected when the policy stops writing them.
    let schema = SCHEMA.replace("action VARCHAR(8)", "action VARCHAR(8), more INTEGER");
    let policy = POLICY.replace("publish.stream = 'decided'", "");
    deploy(&server, &schema, &policy.replace("emails = 'email', ", "").replace("emails = '1d', ", ""));
    assert!(!read_as("clerk").concat().contains(ANN));

    run_sql(&server, unmask);
    assert!(get(&server, "clerk", "streams/DECIDED").contains(ANN));
}

#[test]
fn procedures_cannot_store_personal_values_unmasked() {
    let server = Server::with(&secured());
    run_sql(
        &server,
        "CREATE TABLE people (id INTEGER, email VARCHAR(40) PERSONAL, phone VARCHAR(40), born INTEGER PERSONAL);
         CREATE STREAM notes (text VARCHAR(99))",
    );
    let create = |body: &str| {
        let head = "CREATE PROCEDURE p(given text, year int) LANGUAGE plpgsql AS $$ DECLARE a text; b text; r record;";
        postgres(&server, "admin").query(&format!("{head} BEGIN {body} END $$"))
    };

    for body in [
        "INSERT INTO notes SELECT email FROM people;",
        "SELECT email INTO a FROM people; b := 'to ' || a; INSERT INTO notes VALUES (b);",
        "FOR r IN SELECT * FROM people LOOP INSERT INTO notes VALUES (b); b := a; a := r.email; END LOOP;",
        "DELETE FROM people RETURNING email INTO a; INSERT INTO notes VALUES (a);",
        "INSERT INTO notes VALUES (given); INSERT INTO people (email) VALUES (given);",
        "INSERT INTO notes VALUES (given); INSERT INTO people (email) VALUES (lower(trim(given)));",
        "INSERT INTO notes VALUES (given); a := lower(given); b := a; UPDATE people SET email = b;",
        "INSERT INTO people (email) SELECT e FROM (SELECT given || 'x' AS e) s; INSERT INTO notes VALUES (given);",
        "PERFORM email::bigint FROM people; EXCEPTION WHEN others THEN INSERT INTO notes VALUES (SQLERRM);",
        "INSERT INTO people (email) VALUES (given); EXCEPTION WHEN others THEN
            GET STACKED DIAGNOSTICS a = PG_EXCEPTION_DETAIL; INSERT INTO notes VALUES (a);",
        "UPDATE people SET born = coalesce(nullif(year, 0), born); INSERT INTO notes VALUES (year::text);",
    ] {
        let response = create(body);
        assert!(response.contains("NOTES.TEXT would store a personal value unmasked"), "{body}: {response}");
    }

    for body in [
        "INSERT INTO notes SELECT email FROM people",
        "BEGIN INSERT INTO notes VALUES ('to ' || $1); INSERT INTO people (email) VALUES (lower($1)); END",
    ] {
        let response = sql(&server, "admin", &format!("CREATE PROCEDURE q AS {body}"));
        assert!(response.contains("NOTES.TEXT would store"), "{body}: {response}");
    }

    // Neither a number that is part of a personal value nor a condition becomes personal.
    run_sql(
        &server,
        "CREATE PROCEDURE guest AS BEGIN
            INSERT INTO people (id, email) VALUES ($1, 'guest' || CAST($1 AS VARCHAR));
            UPDATE people SET email = CASE WHEN $2 = 'closed' THEN '' ELSE email END WHERE id = $1;
            INSERT INTO notes VALUES ($2);
        END",
    );

    let response = create(
        "SELECT phone INTO a FROM people WHERE email = given; INSERT INTO notes VALUES (a);
        EXCEPTION WHEN others THEN INSERT INTO notes VALUES (SQLSTATE);",
    );
    assert!(!response.contains("would"), "{response}");

    let mask_phone = "ALTER TABLE people ALTER COLUMN phone SET PERSONAL";
    assert!(sql(&server, "admin", mask_phone).contains("NOTES.TEXT would store"));
    run_sql(&server, "ALTER STREAM notes ALTER COLUMN text SET PERSONAL");
    run_sql(&server, mask_phone);
}

#[test]
fn erasure_blanks_all_copies_and_keeps_offsets() {
    let mut server = shop(SCHEMA, POLICY);
    let invalid = [json!({ "account": "ann-account", "email": ANN }), json!({ "email": BOB })];
    let invalid = invalid.map(|record| record.to_string());
    kafka(&server, "admin").produce("incoming", 0, batch(&invalid, Compression::None, None).into());

    // This also puts the stream's rows in the cache of the Kafka port.
    let topics = ["decided", "incoming.errors"];
    let before = topics.map(|topic| records(&server, topic));
    assert!(before.iter().all(|records| records[0].1.contains(ANN)), "{before:?}");

    let text = printed(&erase_ann(&server), true);
    assert!(text.contains("DECIDED: 1 blanked") && text.contains("incoming.errors: 1 blanked"), "{text}");

    for _ in 0..2 {
        for (topic, before) in topics.into_iter().zip(&before) {
            let after = records(&server, topic);
            assert!(after[0].0 == 0 && after.iter().all(|(_, value)| !value.contains("ann")), "{after:?}");
            assert_eq!((after.len(), after.last()), (before.len(), before.last()));
        }

        // The shop keeps its tag and its list entry.
        assert!(get(&server, "admin", "packs/shop/ledgers/busy/ANN").contains(r#""rule":"any""#));
        assert!(get(&server, "admin", "lists/shops").contains("ANN"));

        server.kill();
        let contents = files::contents(&server.data_directory());
        assert!(!contents.contains(ANN) && !contents.contains("ann-account") && contents.contains(BOB));
        server.restart();
    }
}

#[test]
fn erasure_reports_dead_letters_that_may_be_another_customers() {
    let server = shop(SCHEMA, POLICY);
    let produce = |record: serde_json::Value| {
        let records = batch(&[record.to_string()], Compression::None, None);
        kafka(&server, "admin").produce("incoming", 0, records.into());
    };

    // Bob's address is in the events of the shop BOB, but this record is about another shop.
    produce(json!({ "email": BOB, "shop": "elsewhere" }));
    let output = command(&server, &["rules", "erase", "shop", "seller", "BOB"], "");
    let text = printed(&output, output.status.success());
    assert!(!text.contains("incoming.errors"), "{text}");
    assert!(!sql(&server, "admin", "SELECT * FROM pays").contains(BOB));

    produce(json!({ "email": ANN }));
    let before = records(&server, "incoming.errors");
    let text = printed(&erase_ann(&server), false);
    assert!(text.contains("topic incoming.errors at offset 1 of partition 0, which has"), "{text}");
    assert!(before[0].1.contains(BOB) && records(&server, "incoming.errors") == before, "{before:?}");

    command(&server, &["rules", "erase", "shop", "mailbox", ANN], "");
    assert_eq!(records(&server, "incoming.errors"), [before[0].clone(), (1, String::new())]);
}

#[test]
fn erasure_finds_the_owner_of_a_dead_letter_in_the_format_of_its_topic() {
    let others = "id = 'id', email = 'email', shop = 'shop'";
    let mappings = format!(
        "http.body = {{ account_id = 'account', {others} }}
        kafka = {{ topic = 'incoming', record = {{ account_id = 'payer.account', {others} }} }}"
    );
    let policy = POLICY.replace("'account'", "'account_id'").replace("kafka.topic = 'incoming'", &mappings);
    let server = shop(&SCHEMA.replace("account", "account_id"), &policy);

    run_sql(&server, "CREATE TABLE moves (payee VARCHAR(20), account_id VARCHAR(20), cents INTEGER)");
    for (name, format) in [("csv", "csv"), ("avro", "avro"), ("array", "json"), ("nested", "json")] {
        let properties = format!("PROPERTIES (producer.format.value={format})");
        run_sql(&server, &format!("CREATE TOPIC {name}_moves EXECUTE PROCEDURE moves.insert {properties}"));
    }

    let fields = ["payee", "ACCOUNT_ID", "cents"].map(|name| json!({ "name": name, "type": "string" }));
    let schema = json!({ "type": "record", "name": "Move", "fields": fields }).to_string();
    let registered =
        administer(&server, "POST", "/subjects/avro_moves-value/versions", &json!({ "schema": schema }));
    let header = format!("\0\0\0\0{}", registered["id"].as_u64().unwrap() as u8 as char);

    // Ann pays Bob, and then Bob pays Ann. A short Avro string starts with twice its length.
    let parties = [["ann-account", "bob-account"], ["bob-account", "ann-account"]];
    let topics = [
        (
            "incoming",
            parties.map(|[payer, payee]| json!({ "payer": { "account": payer }, "shop": payee }).to_string()),
        ),
        ("array_moves", parties.map(|[payer, payee]| json!([payee, payer, "bad"]).to_string())),
        (
            "nested_moves",
            parties.map(|[payer, payee]| json!({ "to": payee, "account": { "id": payer } }).to_string()),
        ),
        ("csv_moves", parties.map(|[payer, payee]| format!("{payee},{payer},bad"))),
        ("avro_moves", parties.map(|[payer, payee]| format!("{header}\x16{payee}\x16{payer}\x06bad"))),
    ];
    for (topic, invalid) in &topics {
        kafka(&server, "admin").produce(topic, 0, batch(invalid, Compression::None, None).into());
    }

    let text = printed(&erase_ann(&server), false);
    for (topic, [_, bobs]) in topics {
        assert_eq!(records(&server, &format!("{topic}.errors")), [(0, String::new()), (1, bobs)]);
        assert!(text.contains(&format!("topic {topic}.errors at offset 1 of partition 0")), "{text}");
    }
}

#[test]
fn erasure_blanks_dead_letters_with_any_spelling_of_a_normalized_key() {
    let policy = POLICY.replace("id = 'id' }", "id = 'id', inputs.email = 'email_normal(email)' }");
    let server = shop(SCHEMA, &policy);
    let spelled = "Ann@Forgotten.Example";
    let invalid = [json!({ "email": spelled }).to_string(), format!("1,{spelled},2"), format!("1,{BOB},2")];
    kafka(&server, "admin").produce("incoming", 0, batch(&invalid, Compression::None, None).into());

    let values = || Vec::from_iter(records(&server, "incoming.errors").into_iter().map(|(_, value)| value));

    // The second record is not JSON, so it may be that of someone who pays Ann.
    let text = printed(&command(&server, &["rules", "erase", "shop", "mailbox", ANN], ""), false);
    assert!(text.contains("at offset 1 of partition 0, which has the key but no readable owner"), "{text}");
    assert_eq!(values(), ["", &invalid[1], &invalid[2]]);

    let output = command(&server, &["rules", "erase", "shop", "mailbox", ANN, "--unowned-dead-letters"], "");
    assert!(!printed(&output, output.status.success()).contains("readable owner"));
    assert_eq!(values(), ["", "", &invalid[2]]);
}

#[test]
fn erasure_fails_and_names_what_retains_data() {
    let views = "CREATE VIEW first (action, n, email) AS SELECT action, COUNT(*), MIN(email)
            FROM decided GROUP BY action;
        CREATE VIEW buyers (action, n, m) AS SELECT action, COUNT(*), COUNT(DISTINCT email)
            FROM decided GROUP BY action;
        CREATE TABLE referrals (referrer VARCHAR(20) PERSONAL);";
    let server = shop(&format!("{SCHEMA}{views}"), POLICY);
    run_sql(&server, "INSERT INTO referrals VALUES ('ann-account')");

    for _ in 0..2 {
        let text = printed(&erase_ann(&server), false);
        assert!(text.contains("view FIRST") && text.contains("view BUYERS"), "{text}");
        assert!(text.contains("table REFERRALS") && text.contains("DECIDED, whose rows"), "{text}");
        assert!(!text.contains("verified") && !text.contains("PER_EMAIL"), "{text}");
    }

    run_sql(&server, "DROP VIEW first; DROP VIEW buyers");
    run_sql(&server, "DELETE FROM referrals");
    assert!(printed(&erase_ann(&server), true).contains("verified"));
    assert!(!get(&server, "admin", "streams/DECIDED").contains(ANN));
    assert!(!sql(&server, "admin", "SELECT * FROM pays").contains(ANN));
}

#[test]
fn erasure_fails_if_stream_rows_outlive_the_events_that_identify_them() {
    let server = shop(SCHEMA, POLICY);
    run_sql(&server, "DELETE FROM pays WHERE id = 'ann'");
    let text = printed(&erase_ann(&server), false);
    assert!(text.contains("possibly stream DECIDED, in 1 of its rows"), "{text}");

    // The old row has no value in the new column.
    deploy(&server, &SCHEMA.replace("action VARCHAR(8)", "action VARCHAR(8), account VARCHAR(20)"), POLICY);
    let text = printed(&erase_ann(&server), false);
    assert!(text.contains("possibly stream DECIDED, in 1 of its rows"), "{text}");
}

#[test]
fn erasure_keeps_what_other_customers_share() {
    let server = shop(&SCHEMA.replace("decided (id VARCHAR(20) NOT NULL, ", "decided ("), POLICY);
    for (account, id) in [("cat-account", "cat"), ("ann-account", "again")] {
        administer(
            &server,
            "POST",
            "/pay",
            &json!({ "account": account, "id": id, "email": BOB, "shop": "S" }),
        );
    }

    let text = printed(&erase_ann(&server), false);
    assert!(
        text.contains("possibly stream DECIDED, in 4 of its rows") && text.contains("list emails"),
        "{text}"
    );
    assert!(
        sql(&server, "admin", &format!("SELECT COUNT(*) FROM decided WHERE email = '{BOB}'"))
            .contains("[[3]]")
    );

    let listed = get(&server, "admin", "lists/emails");
    assert!(listed.contains(BOB) && !listed.contains(ANN), "{listed}");
}

#[test]
fn erasure_removes_or_names_the_copies_of_procedures_and_views() {
    let more = "CREATE STREAM receipts (id VARCHAR(20), email VARCHAR(40) PERSONAL);
        CREATE TABLE contacts (email VARCHAR(40) PERSONAL);
        CREATE VIEW shouted (email, n) AS SELECT UPPER(email), COUNT(*) FROM decided GROUP BY UPPER(email);";
    let server = shop(&format!("{SCHEMA}{more}"), POLICY);
    run_sql(&server, "CREATE STREAM outside (account VARCHAR(20) PERSONAL)");
    run_sql(&server, "INSERT INTO outside VALUES ('ann-account')");
    run_sql(&server, "INSERT INTO receipts SELECT id, email FROM pays");
    run_sql(&server, "INSERT INTO contacts SELECT email FROM pays");

    let text = printed(&erase_ann(&server), false);
    assert!(text.contains("table CONTACTS") && text.contains("stream OUTSIDE"), "{text}");
    assert!(!text.contains("RECEIPTS") && !text.contains("SHOUTED"), "{text}");

    for table in ["receipts", "shouted"] {
        let rows = sql(&server, "admin", &format!("SELECT * FROM {table}")).to_lowercase();
        assert!(rows.contains(BOB) && !rows.contains(ANN), "{rows}");
    }
}

#[test]
fn erasure_covers_other_packs_on_the_same_table() {
    let server = shop(SCHEMA, POLICY);
    let policy = "policy = 'audit'
        event = { table = 'pays', time = 'at', id = 'id' }
        entities.customer = 'account'
        http.path = '/audit'
        publish.stream = 'audited'
        otherwise.action = 'PASS'";
    let schema = "CREATE STREAM audited (account VARCHAR(20), email VARCHAR(40));";
    post_as_admin(
        &server,
        "packs/second",
        json!({ "files": { "schema.sql": schema, "audit.toml": policy } }),
    );

    let event = json!({ "account": "ann-account", "id": "again", "email": ANN, "shop": "S" });
    administer(&server, "POST", "/audit", &event);
    assert!(get(&server, "admin", "streams/AUDITED").contains(ANN));

    let text = printed(&erase_ann(&server), true);
    assert!(text.contains("AUDITED: 1 blanked") && text.contains("PAYS: 2 deleted"), "{text}");
    assert!(!files::contents(&server.data_directory()).contains(ANN));

    let text = printed(&command(&server, &["rules", "erase", "shop", "mailbox", BOB], ""), false);
    assert!(text.contains("possibly the decisions of second.audit"), "{text}");
}

#[test]
fn personal_values_are_followed_through_calls_of_policies() {
    let server = shop(SCHEMA, POLICY);
    run_sql(&server, "CREATE TABLE notes (text VARCHAR(999))");
    let create = |shop: &str, rest: &str| {
        postgres(&server, "admin").query(&format!(
            "CREATE PROCEDURE p(address text) LANGUAGE plpgsql AS $$ DECLARE known text; r record; BEGIN
             SELECT MIN(email) INTO known FROM pays;
             CALL shop.pays(account => 'a', id => 'i', email => address, shop => {shop}) INTO r; {rest} END $$"
        ))
    };

    for (shop, rest, column) in [
        ("known", "", "PAYS.SHOP"),
        ("'s'", "INSERT INTO notes VALUES (r.reasons);", "NOTES.TEXT"),
        ("'s'", "INSERT INTO notes VALUES (address);", "NOTES.TEXT"),
    ] {
        let response = create(shop, rest);
        assert!(response.contains(&format!("{column} would store a personal value")), "{rest}: {response}");
    }

    let response = create("'s'", "INSERT INTO notes VALUES (r.action);");
    assert!(response.contains("CREATE PROCEDURE"), "{response}");
}

#[test]
fn copy_by_a_procedure_of_a_schema_file_becomes_personal() {
    let shell = "echo 'CREATE TABLE people (email VARCHAR(40) PERSONAL);
        CREATE TABLE notes (text VARCHAR(99), kind VARCHAR(9));
        CREATE PROCEDURE note AS INSERT INTO notes SELECT email, ? FROM people;' > people.sql";
    let mut server = Server::with(&Settings { shell, keys: "schema = ['people.sql']", ..secured() });
    add_user_with(&server, "clerk", &["SQLREAD"]);
    run_sql(&server, &format!("INSERT INTO people VALUES ('{ANN}')"));
    post_as_admin(&server, "procedures/note", json!({ "parameters": ["reminder"] }));

    for _ in 0..2 {
        let [masked, clear] = ["clerk", "admin"].map(|name| sql(&server, name, "SELECT * FROM notes"));
        assert!(clear.contains(ANN) && !masked.contains(ANN) && masked.contains("reminder"), "{masked}");

        server.kill();
        server.restart();
    }
}

#[test]
fn erasure_names_a_copy_in_any_text_column_of_a_compiled_schema() {
    let server = Server::with(&secured());
    run_sql(
        &server,
        "INSERT INTO cards (card_id, name) VALUES (1, 'Ann Lee'), (2, 'Bob Ray');
        INSERT INTO trains VALUES (1, 'Hired by Ann Lee')",
    );
    let erase = |card| command(&server, &["rules", "erase", "transit", "card", card, "--keep-files"], "");

    assert!(printed(&erase("2"), true).contains("CARDS: 1 deleted"));
    assert!(printed(&erase("1"), false).contains("table TRAINS, which has the key or a personal value"));
}
