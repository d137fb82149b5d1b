//! Tables that engineers bring, in shapes that the examples do not have.

use super::*;
use crate::{
    rules::labels::{EventLabel, Label},
    schema_change::SchemaChange,
};

/// A pack with those tables, whose policy has these lines for its event, its entity and its one rule.
fn pack_over(schema: &str, event: &str, entity: &str, when: &str) -> PackDef {
    let policy = format!(
        "policy = 'p'\nevent = {{ table = 'e', time = 'at', {event} }}\nentities = {{ u = {{ column = 'k', {entity} }} }}
         otherwise = {{ action = 'PASS' }}\nrule = [{{ name = 'r', when = \"{when}\", action = 'STOP' }}]"
    );
    let files = [("p.toml", policy), ("schema.sql", schema.to_string())];
    PackDef { name: "p".to_string(), files: files.map(|(name, text)| (name.to_string(), text)).to_vec() }
}

const EVENTS: &str = "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8));
    PARTITION TABLE e ON COLUMN k; CREATE INDEX e_of_k ON e (k, at);";

fn running(pack: &PackDef) -> Database {
    let (registry, _) = check(&Registry::new(), pack).unwrap_or_else(|found| panic!("{found:?}"));
    Database::new(registry)
}

fn refusal(pack: &PackDef) -> String {
    check(&Registry::new(), pack).map(drop).expect_err("it is refused").remove(0).message
}

#[test]
fn a_history_that_is_partitioned_by_somebody_else_is_read_in_all_partitions() {
    let transfers = "CREATE TABLE t (payer BIGINT NOT NULL, k BIGINT NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE t ON COLUMN payer; CREATE INDEX t_from ON t (payer, at); CREATE INDEX t_to ON t (k, at);";
    for when in ["u.t.within('1d').size() == 20", "u.t.recent(30).map(t, t.payer).distinct().size() == 20"] {
        let mut database = running(&pack_over(&[EVENTS, transfers].concat(), "", "", when));
        for payer in 0..20 {
            database.call("T.insert", (payer, 1, Value::Timestamp(database.now_us))).expect("a row");
        }
        let answer = database.call("p", (1, Value::Null)).expect("a decision");
        assert_eq!(answer.get::<String>("action"), "STOP", "{when}");
    }
    let mut asked = pack_over(&[EVENTS, transfers].concat(), "", "", "u.t.size() > 5");
    asked.files[0].1.insert_str(0, "asked_by = 'Compiled'\n");
    assert!(refusal(&asked).contains("rows of T lie in all of them"), "{}", refusal(&asked));
}

#[test]
fn a_key_of_another_kind_is_refused_in_a_pack_and_in_later_ddl() {
    let row =
        |key: &str| format!("{EVENTS} CREATE TABLE r (k {key} NOT NULL, tier TINYINT, PRIMARY KEY (k));");
    let history = |key: &str| {
        format!(
            "{EVENTS} CREATE TABLE h (k {key} NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE h ON COLUMN k; CREATE INDEX h_of_k ON h (k, at);"
        )
    };
    for key in ["VARCHAR(8)", "DECIMAL"] {
        let told = refusal(&pack_over(&row(key), "", "row = 'r'", "u.tier > 1"));
        assert!(told.starts_with("no row of R would be found"), "{told}");
    }
    let told = refusal(&pack_over(&history("VARCHAR(8)"), "", "", "u.h.size() > 1"));
    assert!(told.starts_with("no row of H would be found"), "{told}");
    running(&pack_over(&history("VARCHAR(8)"), "", "", "k > 1"));

    let database = running(&pack_over(&row("INTEGER"), "", "row = 'r'", "u.tier > 1"));
    let alter = |key: &str| {
        let ddl = format!("ALTER TABLE r ALTER COLUMN k {key} NOT NULL");
        SchemaChange::by_ddl(database.registry(), &ddl, 0).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(alter("BIGINT"), Ok(()));
    assert!(alter("VARCHAR(8)").expect_err("no row would be found").contains("no row of R"));
}

#[test]
fn a_label_finds_its_event_by_any_key_or_index_and_its_id_in_any_spelling() {
    let schema = |id: &str, rest: &str| {
        format!(
            "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, id {id} NOT NULL,
            seen TIMESTAMP DEFAULT NOW NOT NULL, label VARCHAR(8), action VARCHAR(8) NOT NULL{rest}"
        )
    };
    let (home, in_order) = ("); PARTITION TABLE e ON COLUMN k;", "CREATE INDEX in_order ON e (k, at);");
    let by_seen = format!("{home} CREATE INDEX by_seen ON e (k, seen);");
    let event = "id = 'id', label = 'label'";
    for (id_type, id, rest) in [
        ("VARBINARY(4)", "00ff", format!("{home} {in_order}")),
        ("DECIMAL", "123456", format!("{by_seen} {in_order}")),
        ("BIGINT", "007", format!(", PRIMARY KEY (k, id, action){home} {in_order}")),
        ("VARCHAR(8)", "007", format!(", PRIMARY KEY (k, id){home} {in_order}")),
    ] {
        let when = "u.e.exists(e, e.label == 'fraud')";
        let mut database = running(&pack_over(&schema(id_type, &rest), event, "", when));
        let mut decide = |id: &str| database.call("p", (1, Value::Timestamp(5), id)).expect("a decision");
        assert_eq!([id, "11"].map(|id| decide(id).get::<String>("action")), ["PASS"; 2]);
        let policy = PolicyName { pack: "p".to_string(), policy: "p".to_string() };
        let labels = vec![EventLabel { id: id.to_string(), label: Some("fraud".to_string()) }];
        assert_eq!(database.call_own(&Label { policy, column: None, labels }), Ok(Vec::new()), "{rest}");
        let answer = database.call("p", (1, Value::Timestamp(6), "22")).expect("a decision");
        assert_eq!(answer.get::<String>("action"), "STOP", "{rest}");
        assert_eq!(database.table("e").column::<Option<String>>("label").iter().flatten().count(), 1);
    }
    let told = refusal(&pack_over(&schema("BIGINT", &by_seen), event, "", "k > 1"));
    assert!(told.starts_with("no label would find its event: CREATE INDEX"), "{told}");
}
