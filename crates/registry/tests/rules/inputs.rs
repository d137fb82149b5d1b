//! Tests of computed inputs, source fields and the detection of misspelled fields.

use super::*;
use tollgate_rules::{
    formats::{json_event, prepare},
    model::UnknownFields,
};

const SCHEMA: &str = "CREATE TABLE orders (card VARCHAR(12) NOT NULL, at TIMESTAMP NOT NULL,
    id VARCHAR(8) NOT NULL, email VARCHAR(16) PERSONAL, cents BIGINT NOT NULL,
    currency VARCHAR(3) DEFAULT 'EUR', base BIGINT NOT NULL, label VARCHAR(9));
    PARTITION TABLE orders ON COLUMN card;
    CREATE INDEX orders_in_order ON orders (card, at);";

const POLICY: &str = r#"policy = "Order"
entities = { card = "card", mailbox = "email" }
lists.banned = "email"
otherwise.action = "PASS"
rule = [{ name = "banned", when = "email in lists.banned", action = "DENY" }]
[http]
path = "/orders"
[http.body]
id = "id"
last4 = { from = "card.last4", below = 10000 }
cents = "cents"
email = "email"
currency = "currency"
[event]
table = "orders"
time = "at"
id = "id"
label = "label"
fields = { last4 = "INTEGER NOT NULL", shop = "VARCHAR(20) DEFAULT 'web'" }
[event.inputs]
id = 'id.lowerAscii()'
email = 'email.trim().lowerAscii()'
card = 'join_key(shop, last4)'
base = { from = 'cents * int(lookup("rates.csv", currency, "rate"))', above = 0 }
"#;

fn shop(from: &str, to: &str) -> PackDef {
    let files =
        [("order.toml", POLICY), ("rates.csv", "currency,rate\nEUR,1\nGBP,2\n"), ("schema.sql", SCHEMA)];
    let files = files.map(|(name, text)| (name.to_string(), text.replace(from, to))).into();
    PackDef { name: "shop".to_string(), files }
}

fn start(pack: &PackDef) -> (Database, Arc<Policy>) {
    let database = Database::new(Registry::new().pack(pack).unwrap_or_else(|error| panic!("{error}")));
    let policy = database.registry().decision_policies().get("shop", "Order").unwrap().clone();
    (database, policy)
}

#[test]
fn calls_and_typed_values_produce_the_same_events_and_errors() {
    let (mut database, policy) = start(&shop("", ""));
    for (fields, expected) in [
        ("A,1,5,        Ann@X.example  ,GBP", "a 5 ann@x.example GBP web|1 10"),
        ("b,2,5,b,,app", "b 5 b EUR app|2 5"),
        ("c,3,5,,USD", "base (position 5): cannot be computed: lookup("),
        ("c,3,-5", "base (position 5): must be greater than 0"),
        ("c,3,9000000000000000000,,GBP", "a number is too large"),
        ("c,10000,5", "last4 (position 1): must be less than 10000"),
        ("c,,5", "last4 (position 1): must not be NULL"),
        ("c,3,5,,,a-very-long-shop", "card (position 4): the computed value does not fit"),
    ] {
        let values: Vec<_> = fields
            .split(',')
            .map(|field| if field.is_empty() { Value::Null } else { field.into() })
            .collect();
        let called = database.call("Order", values.clone());
        let actual = match prepare::values(&policy.event, None, values, 0) {
            Ok((event, _)) => {
                called.unwrap();
                let is_stored =
                    |row: &Vec<Value>| [2, 4, 3, 5, 0, 6].map(|column| row[column].clone()) == event[..6];
                assert!(database.table("orders").rows.iter().any(is_stored), "{fields}");
                event[..6].iter().map(Value::to_string).collect::<Vec<_>>().join(" ")
            }
            Err(error) => {
                assert!(called.unwrap_err().to_string().contains(&error.to_string()), "{error}");
                error.to_string()
            }
        };
        assert!(actual.contains(expected), "{fields}: {actual}");
    }
}

#[test]
fn retry_may_change_its_spelling_but_not_its_values() {
    let (mut database, _) = start(&shop("", ""));
    database.call("Order", ("a", 1, 5, "ann")).unwrap();
    database.call("Order", ("A", 1, 5, " ANN")).unwrap();
    assert_eq!(database.table("orders").rows.len(), 1);

    let error = database.call("Order", ("a", 1, 5, "bob")).unwrap_err().to_string();
    assert!(error.contains("different email"), "{error}");
}

#[test]
fn invalid_computed_time_is_rejected() {
    let (mut database, _) = start(&shop("base = ", "at = 'timestamp(currency)'\nbase = "));
    let error = database.call("Order", ("a", 1, 5)).unwrap_err().to_string();
    assert!(error.contains("timestamp(currency) has no value"), "{error}");
}

#[test]
fn entered_keys_are_normalized_only_by_stable_expressions() {
    for (expression, expected) in [
        ("email.trim().lowerAscii()", "ann"),
        ("coalesce(email, shop).lowerAscii()", "ann"),
        ("email + \"x\"", "Ann"),
        ("given(shop) ? email : \"none\"", "Ann"),
    ] {
        let (database, policy) = start(&shop("email.trim().lowerAscii()", expression));
        let entry =
            runtime::lists::entry_normalizer(&database.registry().decision_policies(), "banned", None)("Ann");
        assert_eq!((entry.unwrap().as_str(), policy.key(1, "Ann").unwrap()), (expected, expected.into()));
        assert_eq!(policy.event.decision_id_of_text("A"), policy.event.decision_id("a"));
    }
}

#[test]
fn invalid_inputs_are_reported() {
    for (from, to, expected) in [
        ("id.lowerAscii()", "string(now)", "cannot use `now`"),
        ("id.lowerAscii()", "id + card", "id reads card before it is computed"),
        ("id.lowerAscii()", "shop", "computes id without reading this field"),
        ("(shop, last4)", "(shop, email)", "card is computed from email, which is PERSONAL"),
        ("(shop, last4)", "(shop, last5)", "did you mean"),
        ("'cents *", "'0.5 *", "convert it with int"),
        ("card = '", "label = 'shop'\ncard = '", "label is set by a label"),
        ("card = '", "CARD = 'shop'\ncard = '", "more than once"),
        ("\"INTEGER NOT NULL", "\"INTEGER, x INTEGER", "invalid type"),
        ("shop = ", "cents = ", "cents is already a column"),
        ("banned = \"email\"", "banned = { of = 'email', first = ['Ann'] }", "write 'ann'"),
    ] {
        let found = check_pack(&Registry::new(), &shop(from, to)).err().unwrap_or_default();
        assert!(found.iter().any(|diagnostic| diagnostic.message.contains(expected)), "{to}: {found:?}");
    }
}

#[test]
fn shadow_must_compute_the_same_inputs() {
    let with_shadow =
        |from, to| Registry::new().pack(&shadow::with_shadow(&shop("", ""), &shop(from, to).files));
    assert!(with_shadow("DENY", "BLOCK").is_ok());

    for (from, to, expected) in [("GBP,2", "GBP,3", "computes base"), (".trim()", "", "computes email")] {
        let error = with_shadow(from, to).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_near_misses_of_missing_fields_warn() {
    let (_, policy) = start(&shop("", ""));
    let read = |mode, more: &str| {
        let body = format!(r#"{{"id": "a", "cents": 1, "card": {{{more}}}"#);
        let inputs = &policy.trigger.http.as_ref().unwrap().inputs;
        match json_event::read(body.as_bytes(), inputs, policy.event.fields(), mode, &mut Vec::new()) {
            Ok(warning) => warning.map(|warning| warning.to_string()).unwrap_or_default(),
            Err(error) => format!("error {error}"),
        }
    };

    for name in ["eMail", "e_mail", "emial", "mail", "emaul", "emails"] {
        let more = format!(r#""last4": 1}}, "x": 1, "{name}": 1"#);
        let text = "unknown field; did you mean email?";
        assert_eq!(read(UnknownFields::Warn, &more), format!("{name}: {text}"));
        assert_eq!(read(UnknownFields::Reject, &more), format!("error {name}: {text}"));
        assert_eq!(read(UnknownFields::default(), &more), format!("error {name}: {text}"));
        assert_eq!(read(UnknownFields::Ignore, &more), "");
        assert_eq!(read(UnknownFields::Warn, &format!(r#"{more}, "email": null"#)), "");
    }

    assert_eq!(read(UnknownFields::Reject, r#""last4": 1}"#), "");
    assert!(read(UnknownFields::Reject, r#""last4": 1, "x": 1}"#).starts_with("error card.x: unknown field"));
    assert!(read(UnknownFields::Warn, r#""last_4": 1}"#).contains("is missing (card.last_4: unknown field"));
}
