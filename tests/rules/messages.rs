//! End-to-end tests of ISO 8583, ISO 20022 and tokenization. Plaintext card and account numbers must never
//! reach the data directory or the server log.

use super::{deploy, deploy_ok, kafka::read, pack_directory};
use crate::support::{Server, Settings, files, http, line, stream, wait};
use rdkafka::{
    ClientConfig, Message as _,
    message::{Header, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use serde_json::json;
use std::fs;
use tollgate_schema::value::Value;

const PAN: &str = "4111111111111111";
const JSON: &str = "application/json";
const KEY_LINE: &str = "token_key_file = 'key'";

fn start(packs: &[&str]) -> Server {
    let packs = packs.iter().copied().map(pack_directory).collect();
    let shell = "echo a-key-that-is-long-enough-for-tokens >key";
    Server::with(&Settings { packs, keys: KEY_LINE, shell, ..Settings::default() })
}

fn fixture(name: &str) -> String {
    fs::read_to_string(pack_directory("../../crates/registry/tests/messages").join(name)).expect("a message")
}

/// Returns an ISO 8583 0100 message with the card number, an amount, a time and a trace number.
fn authorization(trace: u32, cents: u32) -> String {
    format!("0100522000000000000016{PAN}{cents:012}0302100000{trace:06}")
}

fn post(server: &Server, path: &str, media_type: &str, body: &str, status: u16) -> http::Reply {
    let reply = http::post(server.http, path, media_type, body).expect("a response");
    assert_eq!(reply.status, status, "{}", reply.body);
    assert!(status == 200 || !reply.body.contains(PAN), "{}", reply.body);
    reply
}

/// Produces `values` to `topic`, with the card number also in each record's key and in a header.
pub(super) fn produce(server: &Server, topic: &str, values: &[String]) {
    let producer = ClientConfig::new().set("bootstrap.servers", server.kafka.to_string()).create();
    let producer: BaseProducer = producer.expect("a producer");
    for value in values {
        let headers = OwnedHeaders::new().insert(Header { key: "card", value: Some(PAN) });
        let record = BaseRecord::to(topic).key(PAN).payload(value).headers(headers);
        producer.send(record).map_err(|(error, _)| error).expect("the producer queue has capacity");
    }

    producer.flush(wait::TIMEOUT).expect("all records are acknowledged");
}

fn token(server: &Server, number: &str) -> String {
    let reply = post(server, "/api/v1/tokens", JSON, &json!({ "numbers": [number] }).to_string(), 200);
    reply.json()["tokens"][0].as_str().expect("a token").to_string()
}

/// Kills the server and checks that its files contain the tokens but not the numbers. Finding the tokens
/// proves that the search works.
fn assert_only_tokens_are_stored(server: &mut Server, numbers: &[&str]) {
    let tokens: Vec<String> = numbers.iter().map(|number| token(server, number)).collect();
    server.kill();
    let stored = files::contents(&server.data_directory()) + &server.log();
    for (number, token) in numbers.iter().zip(tokens) {
        assert_eq!((stored.contains(&token), stored.contains(&number[2..])), (true, false), "{number}");
    }

    assert!(!stored.contains("long-enough"), "the token key must not be stored");
}

#[test]
fn card_has_one_token_on_every_protocol_and_is_never_stored() {
    let mut server = start(&["bank"]);
    let authorize = |message: &str, status| {
        post(&server, "/bank/authorizations", "application/octet-stream", message, status).body
    };
    let approval = format!("0110522000000200000016{PAN}000000005000030210000000000100");
    assert_eq!(authorize(&authorization(1, 5000), 200), approval);
    authorize(&authorization(1, 5001), 409);
    authorize(&authorization(1, 5000)[..50], 422);

    let event = ["4111 1111 1111 1111".into(), "volt".into(), "0100".into(), Value::BigInt(1)];
    line::succeed(&mut server.connect(), "Authorize", &event);
    let call = |pan| format!(r#"{{"parameters": [{pan}, "call", "0100", 1, null, null, null]}}"#);
    post(&server, "/api/v1/procedures/Authorize", JSON, &call(format!("{PAN:?}")), 200);
    post(&server, "/api/v1/procedures/Authorize", JSON, &call(PAN.to_string()), 422);
    produce(&server, "card_messages", &[authorization(2, 1), authorization(2, 2), authorization(3, 1) + "0"]);
    let dead = read(&server, "card_messages.errors", 2);
    assert_eq!(
        dead.iter().filter(|letter| letter.payload().is_some()).count(),
        1,
        "only one record was parsable"
    );
    assert!(
        authorize(&authorization(4, 5000), 200).ends_with("05"),
        "three small payments, one per protocol"
    );

    let stolen = json!({ "put": [{ "entry": PAN }] }).to_string();
    post(&server, "/api/v1/lists/stolen_cards", JSON, &stolen, 200);
    assert!(authorize(&authorization(5, 5000), 200).ends_with("43"));

    let about = |key: &str| http::get(server.http, &format!("/api/v1/decisions/about/{key}")).unwrap();
    assert!(about(PAN).body.contains("keys are tokenized"));

    let suppressions = format!("/api/v1/packs/bank/policies/authorizations/suppressions?holder={PAN}");
    assert!(http::get(server.http, &suppressions).unwrap().body.contains("keys are tokenized"));
    assert_eq!(about(&token(&server, PAN)).json()["histories"][0]["kind"], "card");
    assert_only_tokens_are_stored(&mut server, &[PAN]);
}

#[test]
fn transfers_are_evaluated_in_order_and_once() {
    let mut server = start(&["bank"]);
    let send = |xml: &str, status| post(&server, "/bank/transfers", "application/xml", xml, status).body;
    let transfers = fixture("pacs.008.001.08.xml");
    send(&transfers.replace(">4000<", ">0<"), 422);
    assert_eq!(stream::rows(&server, "TRANSFER_DECISIONS").len(), 0, "an invalid message has no decisions");

    // Skip the decision IDs, which depend on the token key.
    let statuses = |xml: String| String::from_iter(xml.split("<StsId>").skip(1).map(|status| &status[32..]));
    assert_eq!(statuses(send(&transfers, 200)), statuses(fixture("pacs.008.001.08.answer.xml")));

    produce(&server, "transfer_messages", &[transfers, fixture("pain.001.001.09.xml")]);
    assert_eq!(stream::rows(&server, "TRANSFER_DECISIONS").len(), 4);

    post(&server, "/bank/statuses", "text/xml", &fixture("pacs.002.001.10.xml"), 204);
    assert_only_tokens_are_stored(
        &mut server,
        &["DE89370400440532013000", "NL91ABNA0417164300", "447700900123"],
    );
}

#[test]
fn resent_message_gets_its_decisions_after_a_currency_is_removed() {
    let schema =
        "CREATE TABLE sent (iban VARCHAR(40) NOT NULL, id VARCHAR(99) NOT NULL, at TIMESTAMP NOT NULL,
            amount DECIMAL NOT NULL, currency VARCHAR(3) NOT NULL, euros DECIMAL NOT NULL, action VARCHAR(8));
        PARTITION TABLE sent ON COLUMN iban;
        CREATE INDEX sent_in_order ON sent (iban, at);";
    let policy = r#"policy = 'send'
        entities.debtor = 'iban'
        otherwise.action = 'ACCEPT'
        kafka = { topic = 'orders', format = 'iso20022' }

        [event]
        table = 'sent'
        time = 'at'
        id = 'id'
        inputs.euros = 'amount * lookup("rates.csv", currency, "euros")'

        [http]
        path = '/send'
        format = 'iso20022'
        body = { iban = 'DbtrAcct.Id.IBAN', id = 'id', amount = 'amount', currency = 'currency' }"#;

    let server = start(&[]);
    let deploy_rates = |rates: &str| {
        deploy_ok(
            &server,
            "orders",
            &[("schema.sql", schema), ("send.toml", policy), ("rates.csv", rates)],
            None,
        )
    };
    let send = |xml: &str, status| post(&server, "/send", "application/xml", xml, status).body;
    let stored = || server.volt_sql("SELECT COUNT(*) FROM sent").and_then(|count| count.as_integer());
    let message = fixture("pain.001.001.03.xml").replace(r#""EUR">4000"#, r#""USD">4000"#);

    deploy_rates("currency,euros\nEUR,1.0\nUSD,0.9\n");
    assert_eq!(send(&message, 200).matches("<TxSts>ACCP").count(), 2);

    deploy_rates("currency,euros\nEUR,1.0\n");
    assert_eq!(send(&message, 200).matches("<TxSts>ACCP").count(), 2);

    let other = message.replace("71614526616a", "other");
    let refusal = send(&other, 422);
    assert!(refusal.contains("in transaction 2"), "{refusal}");
    assert_eq!(stored(), Some(2), "the valid transaction of a refused message is not decided");

    // No caller waits for a record, so each of its transactions stands alone.
    produce(&server, "orders", &[message, other]);
    assert_eq!(stored(), Some(3));
    assert_eq!(read(&server, "orders.errors", 1).len(), 1);
}

#[test]
fn json_and_csv_are_tokenized_and_require_the_key() {
    let schema = "CREATE TABLE uses (pan VARCHAR(36) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE uses ON COLUMN pan;
        CREATE INDEX uses_in_order ON uses (pan, at); CREATE TOPIC lines EXECUTE PROCEDURE Uses;
        CREATE TOPIC past_lines EXECUTE PROCEDURE uses.insert;
        CREATE STREAM outbox PARTITION ON COLUMN pan (pan VARCHAR(36) NOT NULL);";
    let policy = "policy = 'Uses'\nevent = { table = 'uses', time = 'at', tokens = ['pan'] }\n\
        publish.stream = 'outbox'\n\
        entities.card = 'pan'\notherwise.action = 'PASS'\nhttp = { path = '/uses', body = { pan = 'pan' } }";
    let pack = [("schema.sql", schema), ("uses.toml", policy)];
    let rejected = deploy(&Server::start(), "uses", &pack, None);
    assert!(rejected.status >= 400 && rejected.body.contains("token_key_file"), "{}", rejected.body);

    let mut server = start(&[]);
    deploy_ok(&server, "uses", &pack, None);
    post(&server, "/uses", JSON, &json!({ "pan": PAN }).to_string(), 200);
    post(&server, "/uses", JSON, &format!(r#"{{"pan": {PAN}}}"#), 422);
    post(&server, "/uses", JSON, PAN, 400);
    produce(&server, "lines", &[PAN.to_string(), PAN.repeat(3)]);
    let query = format!("SELECT COUNT(*) FROM uses WHERE pan = '{}'", token(&server, PAN));
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &[query.into()]), Some(Value::BigInt(2)));

    // The policy's `tokens` also applies to other writers, and to the column's copy in the stream.
    let mut connection = server.connect();
    line::succeed(&mut connection, "USES.insert", &[PAN.into(), Value::Timestamp(1)]);
    line::succeed(&mut connection, "@AdHoc", &[format!("INSERT INTO outbox VALUES ('{PAN}')").into()]);
    produce(&server, "past_lines", &[format!("{PAN},2026-01-01 00:00:00")]);
    assert_only_tokens_are_stored(&mut server, &[PAN]);

    server.change_config(KEY_LINE, "");
    server.spawn();
    assert!(!server.wait_for_exit().success() && server.log().contains("token_key_file"), "{}", server.log());
}

#[test]
fn rollback_cannot_disable_tokenization() {
    let schema = "CREATE TABLE uses (pan VARCHAR(36) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE uses ON COLUMN pan;
        CREATE INDEX uses_in_order ON uses (pan, at);";
    let plaintext = "policy = 'Uses'\nevent = { table = 'uses', time = 'at' }\n\
        entities.card = 'pan'\notherwise.action = 'PASS'\nhttp = { path = '/uses', body = { pan = 'pan' } }";
    let with_tokens = plaintext.replace("time = 'at'", "time = 'at', tokens = ['pan']");
    let mut server = start(&[]);

    for policy in [plaintext, &with_tokens] {
        deploy_ok(&server, "uses", &[("schema.sql", schema), ("uses.toml", policy)], None);
    }

    post(&server, "/api/v1/packs/uses/rollback", JSON, "{}", 200);
    post(&server, "/uses", JSON, &json!({ "pan": PAN }).to_string(), 200);
    assert_only_tokens_are_stored(&mut server, &[PAN]);
}
