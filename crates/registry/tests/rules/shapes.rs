//! Tests of policies over table layouts that the bundled packs do not use.

use super::*;
use tollgate_registry::schema_change::SchemaChange;
use tollgate_rules::runtime::{
    labels::{EventLabel, Label},
    schedules,
};
use tollgate_schema::{record, row::RowBuf};
use tollgate_storage::{
    dynamic::{self, RowChange},
    typed::Access as _,
};

/// Returns a pack with `schema` and one policy, given extra event and entity settings and a rule condition.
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
    let (registry, _) = check_pack(&Registry::new(), pack).unwrap_or_else(|found| panic!("{found:?}"));
    Database::new(registry)
}

fn first_error(pack: &PackDef) -> String {
    check_pack(&Registry::new(), pack).map(drop).unwrap_err().remove(0).message
}

#[test]
fn history_partitioned_by_another_key_is_read_from_all_partitions() {
    let transfers = "CREATE TABLE t (payer BIGINT NOT NULL, k BIGINT NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE t ON COLUMN payer; CREATE INDEX t_from ON t (payer, at); CREATE INDEX t_to ON t (k, at);";
    for when in ["u.t.within('1d').size() == 20", "u.t.recent(30).map(t, t.payer).distinct().size() == 20"] {
        let mut database = running(&pack_over(&[EVENTS, transfers].concat(), "", "", when));
        for payer in 0..20 {
            database.call("T.insert", (payer, 1, Value::Timestamp(database.now_us))).unwrap();
        }

        let result = database.call("p", (1, Value::Null)).unwrap();
        assert_eq!(result.get::<String>("action"), "STOP", "{when}");
    }
}

#[test]
fn key_equal_to_a_narrower_null_sentinel_matches_no_row() {
    let transfers = "CREATE TABLE t (payer BIGINT NOT NULL, k INTEGER, at TIMESTAMP NOT NULL);
        PARTITION TABLE t ON COLUMN payer; CREATE INDEX t_from ON t (payer, at); CREATE INDEX t_to ON t (k, at);";
    let mut database = running(&pack_over(&[EVENTS, transfers].concat(), "", "", "u.t.size() > 0"));
    for payee in [Value::Null, Value::from(7)] {
        database.call("T.insert", (1, payee, Value::Timestamp(database.now_us))).unwrap();
    }

    let mut decide = |key: i64| database.call("p", (key, Value::Null)).unwrap();
    assert_eq!([7, i32::MIN.into()].map(|key| decide(key).get::<String>("action")), ["STOP", "PASS"]);
}

#[test]
fn entity_key_must_be_tokenized_in_all_policies() {
    let events = EVENTS.replace("k BIGINT", "k VARCHAR(40)");
    let other_events = events.replace("TABLE e", "TABLE f").replace("e_of_k ON e", "f_of_k ON f");
    let schema = format!(
        "{events} {other_events} CREATE TABLE r (k VARCHAR(40) NOT NULL, tier TINYINT, PRIMARY KEY (k)); \
         PARTITION TABLE r ON COLUMN k;"
    );
    let with_policy = |policy: &str| {
        let mut pack = pack_over(&schema, "tokens = ['k']", "", "u.e.size() > 5");
        pack.files.insert(0, ("a.toml".to_string(), policy.to_string()));
        pack
    };

    let plaintext = pack_over(&schema, "", "", "u.e.size() > 5");
    let second =
        plaintext.files[0].1.replace("policy = 'p'", "policy = 'a'").replace("table = 'e'", "table = 'f'");
    let error = first_error(&with_policy(&second));
    assert!(error.ends_with("; add k to tokens in [event]"), "{error}");

    let nightly = "policy = 'a'\nevery = '1d'\nentities = { u = { column = 'k', row = 'r' } }
        rule = [{ name = 'r', when = 'u.e.size() > 5', set = { 'u.tier' = 1 } }]";
    let tokens = running(&with_policy(nightly)).registry().policies().clone();
    assert!(tokens.iter().all(|policy| policy.sources.entities[0].check_token("4111111111111111").is_err()));
}

#[test]
fn key_type_mismatch_is_rejected_in_packs_and_ddl() {
    let row =
        |key: &str| format!("{EVENTS} CREATE TABLE r (k {key} NOT NULL, tier TINYINT, PRIMARY KEY (k));");
    let history = |key: &str| {
        format!(
            "{EVENTS} CREATE TABLE h (k {key} NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE h ON COLUMN k; CREATE INDEX h_of_k ON h (k, at);"
        )
    };

    for key in ["VARCHAR(8)", "DECIMAL"] {
        let message = first_error(&pack_over(&row(key), "", "row = 'r'", "u.tier > 1"));
        assert!(message.starts_with("no row of R would match"), "{message}");
    }

    let message = first_error(&pack_over(&history("VARCHAR(8)"), "", "", "u.h.size() > 1"));
    assert!(message.starts_with("no row of H would match"), "{message}");
    running(&pack_over(&history("VARCHAR(8)"), "", "", "k > 1"));

    let database = running(&pack_over(&row("INTEGER"), "", "row = 'r'", "u.tier > 1"));
    let alter = |key: &str| {
        let ddl = format!("ALTER TABLE r ALTER COLUMN k {key} NOT NULL");
        SchemaChange::by_ddl(database.registry(), &ddl, 0).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(alter("BIGINT"), Ok(()));
    assert!(alter("VARCHAR(8)").unwrap_err().contains("no row of R"));
}

/// Sets the timestamp of the events with key 1, as an `UPDATE` would.
fn move_events(database: &mut Database, at_us: i64) {
    let catalog = database.catalog();
    let mut tx = database.partition_of(1);
    let id = catalog.find("e").unwrap();
    let changes = Vec::from_iter(tx.store().scan(id).map(|row| {
        let mut values = record::decode_row(catalog.table(id), row.row());
        let mut new = RowBuf::default();
        values[1] = Value::Timestamp(at_us);
        record::encode_row(catalog.table(id), &values, 0, &mut new.fixed, &mut new.tail).unwrap();
        RowChange { old: row.row().to_buf(), new: Some(new) }
    }));
    dynamic::change_rows(tx.store_mut(), id, &changes).unwrap();
}

#[test]
fn label_finds_its_event_with_any_index_and_id_type() {
    let schema = |id: &str, rest: &str| {
        format!(
            "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, id {id} NOT NULL,
            seen TIMESTAMP DEFAULT NOW NOT NULL, label VARCHAR(8), action VARCHAR(8) NOT NULL{rest}"
        )
    };

    let partitioning = "); PARTITION TABLE e ON COLUMN k;";
    let in_order = "CREATE INDEX in_order ON e (k, at);";
    let by_seen = format!("{partitioning} CREATE INDEX by_seen ON e (k, seen);");
    let event = "id = 'id', label = 'label'";

    for (id_type, id, rest) in [
        ("VARBINARY(4)", "00ff", format!("{partitioning} {in_order}")),
        ("DECIMAL", "123456", format!("{by_seen} {in_order}")),
        ("BIGINT", "8", by_seen.clone()),
        ("BIGINT", "007", format!(", PRIMARY KEY (k, id, action){partitioning} {in_order}")),
        ("VARCHAR(8)", "007", format!(", PRIMARY KEY (k, id){partitioning} {in_order}")),
    ] {
        let when = if rest == by_seen { "id == 22" } else { "u.e.exists(e, e.label == 'fraud')" };
        let mut database = running(&pack_over(&schema(id_type, &rest), event, "", when));
        let at_us = database.now_us - 10;
        let mut decide = |id: &str| database.call("p", (1, Value::Timestamp(at_us), id)).unwrap();
        assert_eq!([id, "11"].map(|id| decide(id).get::<String>("action")), ["PASS"; 2]);

        if id_type != "VARBINARY(4)" {
            move_events(&mut database, at_us - 1);
        }

        let policy = PolicyName { pack: "p".to_string(), policy: "p".to_string() };
        let labels = vec![EventLabel::new(id, Some("fraud"))];
        let report = database.call_system(&Label { policy, column: None, labels });
        assert_eq!(report.map(|report| report.unknown), Ok(Vec::new()), "{rest}");

        let result = database.call("p", (1, Value::Timestamp(at_us + 1), "22")).unwrap();
        assert_eq!(result.get::<String>("action"), "STOP", "{rest}");
        assert_eq!(database.table("e").column::<Option<String>>("label").iter().flatten().count(), 1);
    }

    let unindexed = format!(", PRIMARY KEY (k, id, action){partitioning}");
    let message = first_error(&pack_over(&schema("BIGINT", &unindexed), event, "", "k > 1"));
    assert!(message.starts_with("labels need an index to find their events; add CREATE INDEX"), "{message}");
}

/// Appends `lines` to the policy of a pack built by `pack_over`.
fn with_lines(mut pack: PackDef, lines: &str) -> PackDef {
    pack.files[0].1 += &format!("\n{lines}");
    pack
}

#[test]
fn layouts_that_would_fail_events_or_miss_rows_are_rejected() {
    let with_columns =
        |columns: &str| EVENTS.replace("action VARCHAR(8)", &format!("action VARCHAR(8), {columns}"));
    let plain = |schema: &str| pack_over(schema, "", "", "k > 1");
    let stream = |columns: &str, key: &str, lines: &str| {
        let schema = format!(
            "{} CREATE STREAM s PARTITION ON COLUMN {key} ({columns});",
            with_columns("m BIGINT NOT NULL")
        );
        with_lines(plain(&schema), lines)
    };

    let later = |mut pack: PackDef| {
        pack.files[0].1 = pack.files[0].1.replace("}]", "}, { name = 'l', when = 'k > 2', after = '1s' }]");
        pack
    };
    let second = |pack: PackDef, changes: &[(&str, &str)]| {
        let text = changes
            .iter()
            .fold(pack.files[0].1.replace("'p'", "'q'"), |text, (from, to)| text.replace(from, to));
        PackDef { files: [pack.files, vec![("q.toml".to_string(), text)]].concat(), ..pack }
    };

    let publish = "publish = { stream = 's' }";
    let alerts = "alerts = { stream = 's' }";
    let narrow_row = format!(
        "{EVENTS} CREATE TABLE r (k INTEGER NOT NULL, tier TINYINT, PRIMARY KEY (k)); PARTITION TABLE r ON \
         COLUMN k;"
    );
    let mut setting = pack_over(&narrow_row, "", "row = 'r'", "k > 1");
    setting.files[0].1 =
        setting.files[0].1.replace("action = 'STOP'", "action = 'STOP', set = { 'u.tier' = 1 }");

    let string_keyed = EVENTS.replace("BIGINT", "VARCHAR(8)").replace(" e ", " f ").replace("e_of", "f_of");
    let holders = pack_over(&format!("{EVENTS} {string_keyed}"), "", "", "u.heat > 1");
    let ledger = "penalties = { heat = { of = 'u', lasts = '1d' } }";
    let by_seen = with_columns("id BIGINT NOT NULL, seen TIMESTAMP NOT NULL")
        .replace("CREATE INDEX", "CREATE INDEX by_seen ON e (k, seen); CREATE INDEX")
        + "CREATE STREAM s PARTITION ON COLUMN k (k BIGINT NOT NULL);";

    for (pack, message) in [
        (stream("m BIGINT NOT NULL", "m", publish), "partition it on k BIGINT"),
        (stream("k VARCHAR(20) NOT NULL", "k", publish), "partition it on k BIGINT"),
        (
            later(stream("k BIGINT NOT NULL, m INTEGER", "k", alerts)),
            "S.M cannot hold the value of every event",
        ),
        (
            later(stream("k BIGINT NOT NULL, action VARCHAR(3)", "k", alerts)),
            "ALERT does not fit in S.ACTION",
        ),
        (plain(&with_columns("score INTEGER DEFAULT 0 NOT NULL")), "E.SCORE is NOT NULL"),
        (plain(&with_columns("severity TINYINT NOT NULL")), "E.SEVERITY is NOT NULL"),
        (plain(&with_columns("advice INTEGER")), "E.ADVICE cannot hold the value of every event"),
        (
            pack_over(&with_columns("label VARCHAR(8) NOT NULL"), "label = 'label'", "", "k > 1"),
            "E.LABEL is NOT NULL",
        ),
        (setting, "R.k is too narrow for the keys that `set` may insert"),
        (
            second(plain(&with_columns("booked TIMESTAMP NOT NULL")), &[("'at'", "'booked'")]),
            "the rows of E ordered by AT",
        ),
        (
            second(with_lines(holders, ledger), &[("'e'", "'f'"), (ledger, "")]),
            "its ledger entries would not be found",
        ),
        (
            with_lines(pack_over(&by_seen, "id = 'id', alert_if_late = true", "", "k > 1"), alerts),
            "late events would be missed",
        ),
    ] {
        let found = check_pack(&Registry::new(), &pack).map(drop).expect_err(message);
        assert!(matches!(&found[..], [only] if only.message.contains(message)), "{message}: {found:?}");

        // If the pack is already active, it keeps running and does not block unrelated DDL.
        let active = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
        assert!(SchemaChange::by_ddl(&active, "CREATE TABLE other (a INTEGER)", 0).is_ok(), "{message}");
    }
}

#[test]
fn index_that_determines_the_window_time_cannot_be_dropped() {
    let bets = "CREATE TABLE b (k BIGINT NOT NULL, placed TIMESTAMP NOT NULL, settled TIMESTAMP NOT NULL);
        PARTITION TABLE b ON COLUMN k; CREATE INDEX first ON b (k, placed); CREATE INDEX second ON b (k, settled);";
    let database = running(&pack_over(&[EVENTS, bets].concat(), "", "", "u.b.within('1h').size() > 1"));
    let change =
        |ddl| SchemaChange::by_ddl(database.registry(), ddl, 0).map(drop).map_err(|error| error.to_string());
    assert_eq!(change("DROP INDEX second"), Ok(()));
    assert!(change("DROP INDEX first").unwrap_err().contains("would use SETTLED"));
}

#[test]
fn a_policy_without_entities_runs_in_the_partition_of_its_event() {
    let mut pack = pack_over(&EVENTS.replace("(k BIGINT", "(price DECIMAL, k BIGINT"), "", "", "k > 1");
    pack.files[0].1 = pack.files[0].1.replace("entities = ", "# ");
    let mut database = running(&pack);
    for key in 0..20 {
        database.call("p", (1, key, Value::Null)).unwrap();
    }
}

#[test]
fn a_schedule_takes_its_keys_from_the_table_that_its_rules_name() {
    let other = EVENTS.replace("BIGINT", "VARCHAR(8)").replace(" e ", " a ").replace("e_of", "a_of");
    let policy =
        "policy = 'night'\nevery = '1d'\nentities = { u = 'k' }\ntags = { busy = { of = 'u', lasts = '1d' } }
        rule = [{ name = 'r', when = 'u.e.size() > 0', tag = ['busy'] }]";
    let files =
        vec![("night.toml".to_string(), policy.to_string()), ("schema.sql".to_string(), other + EVENTS)];
    let mut database = running(&PackDef { name: "p".to_string(), files });

    database.call("A.insert", ("other", Value::Timestamp(1), "")).unwrap();
    database.call("E.insert", (7, Value::Timestamp(1), "")).unwrap();
    let policy = database.registry().policies().get("p", "night").unwrap().clone();
    assert_eq!(
        schedules::entity_keys(&policy, &database.read_snapshots(), &mut || ()),
        Ok(vec!["7".to_string()])
    );
}
