//! Regression tests for packs and events that passed `check` but produced a wrong decision or none.

use super::*;
use serde_json::{Value as Json, json};
use tollgate_rules::{
    deploy::change_warnings,
    runtime::{lists, stored_decision::StoredDecision, system_tables},
};
use tollgate_storage::{Store, typed::Access};

/// Returns the one-rule test pack, with `from` replaced by `to` in its policy and `more` appended.
pub(super) fn edited(from: &str, to: &str, more: &str) -> PackDef {
    let mut pack = pack_of(&["size > 5"]);
    assert!(pack.files[1].1.contains(from), "{from}");
    pack.files[1].1 = pack.files[1].1.replace(from, to) + more;
    pack
}

fn with_file(mut pack: PackDef, name: &str, text: &str) -> PackDef {
    pack.files.push((name.to_string(), text.to_string()));
    pack
}

pub(super) const TABLE: &str = "[[table]]\nname = 't'\nfile = 't.csv'\n";

/// Returns the one-rule test pack, with decision tables declared before the rule and `rows` in `t.csv`.
pub(super) fn tables(declarations: &str, rows: &str) -> PackDef {
    with_file(edited("[[rule]]", &format!("{declarations}[[rule]]"), ""), "t.csv", rows)
}

pub(super) fn with_ddl(mut pack: PackDef, ddl: &str) -> PackDef {
    pack.files[0].1 += ddl;
    pack
}

/// Returns the one-rule test pack with event IDs, plus a copy of its policy that uses `table`.
fn with_second_policy(table: &str, event_settings: &str) -> PackDef {
    let pack = edited("time = 'at'", "time = 'at', id = 'kind'", "");
    let copy = pack.files[1].1.replace("policy = 'things'", "policy = 'second'");
    let copy = copy.replace("table = 'things'", &format!("table = '{table}', {event_settings}"));
    let others = pack.files[0].1.replace("things", "others");
    with_file(with_ddl(pack, &others), "second.toml", &copy)
}

pub(super) fn running(pack: &PackDef) -> Database {
    let registry = Registry::new().pack(pack).unwrap_or_else(|error| panic!("{error}"));
    Database::new(registry.bind(registry.catalog().clone()))
}

/// Sends an event with the given `size`, and returns the stored decision and its explanation.
pub(super) fn explained(database: &mut Database, size: i64) -> (StoredDecision<'static>, Json) {
    explained_with(database, size, "kind".into())
}

fn explained_with(database: &mut Database, size: i64, kind: Value) -> (StoredDecision<'static>, Json) {
    let result = database.call("things", (1, Value::Null, size, size, kind)).unwrap();
    let id = parse_id(&result.get::<String>("id")).unwrap();
    let policy = database.registry().policies().get("things", "things").unwrap().clone();
    let stored =
        system_tables::decision_in(&policy.event, &policy.sources, database.partition_of(1).store(), &id)
            .unwrap()
            .unwrap();
    let explained = explanation::explain(&id, &stored.decision, &policy);

    (stored.decision, json!(explained))
}

/// Sends an event with the given `size`, and returns the action and the explanation's remarks.
pub(super) fn decide(database: &mut Database, size: i64) -> (String, Json) {
    let (decision, explained) = explained(database, size);
    (decision.evaluation.action.into_owned(), explained["remarks"].clone())
}

#[test]
fn rules_see_the_event_as_it_is_stored() {
    let mut pack = pack_of(&["price >= 100"]);
    pack.files[0].1 = pack.files[0].1.replace("DECIMAL", "PG_CATALOG.NUMERIC(10, 2)");
    let mut database = running(&pack);

    for (price, action) in [("99.994", "PASS"), ("99.995", "STOP")] {
        let result = database.call("things", (1, Value::Null, 1, price, "kind")).unwrap();
        assert_eq!(result.get::<String>("action"), action, "{price}");
    }
}

#[test]
fn limit_matches_on_arithmetic_overflow() {
    const LARGE: i64 = 4_000_000_000;

    let past = "owner.things.within('1d')";
    let too_large = json!(["r0 is treated as a match because its arithmetic overflowed."]);
    for (limit, sizes) in [
        ("size * size > 1000".to_string(), &[LARGE][..]),
        ("int(price * price) > 1000".to_string(), &[LARGE]),
        ("given(size * size) && size * size > 1000".to_string(), &[LARGE]),
        ("price * price * price > 1000".to_string(), &[LARGE]),
        ("int(string(size) + string(size)) > 1000".to_string(), &[LARGE]),
        ("owner.things.since(timestamp(size * size)).size() > 9".to_string(), &[LARGE]),
        // These overflow within a single row, or only when two rows are added.
        (format!("{past}.sum(t, t.size * t.size) > 1000"), &[LARGE, 1]),
        (format!("{past}.exists(t, t.size * t.size > 1000)"), &[LARGE, 1]),
        (format!("{past}.sum(t, t.size * t.size) + size > 1000"), &[3_000_000_000, 3_000_000_000, 1]),
        (format!("{past}.map(t, t.size * t.size).avg() > 1000"), &[3_000_000_000, 3_000_000_000, 1]),
    ] {
        // Large rule sets use the rule index, while small ones are evaluated sequentially.
        for others in [0, 30] {
            let others: Vec<_> = (0..others).map(|number| format!("size == -{number}")).collect();
            let conditions: Vec<_> = [&limit].into_iter().chain(&others).map(String::as_str).collect();
            let mut database = running(&pack_of(&conditions));
            let last = sizes.iter().map(|size| decide(&mut database, *size)).last();
            assert_eq!(last, Some(("STOP".to_string(), too_large.clone())), "{limit}");
        }
    }
}

#[test]
fn overflowed_decimal_sum_does_not_wrap() {
    let enormous: Decimal = "99000000000000000000000000".parse().unwrap();
    // Rows are summed in batches, so the larger counts overflow across a batch boundary.
    for rows in [2, 3, 4, 7, 65, 69, 200] {
        let mut database = running(&pack_of(&["owner.things.within('1d').sum(t, t.price) > 1000"]));
        for _ in 0..rows {
            let row = (1, Value::Timestamp(database.now_us - 1), 1, enormous, "kind", "PASS");
            database.call("THINGS.insert", row).unwrap();
        }

        let too_large = json!(["r0 is treated as a match because its arithmetic overflowed."]);
        assert_eq!(decide(&mut database, 1), ("STOP".to_string(), too_large), "{rows} rows");
    }
}

#[test]
fn overflow_never_allows_and_only_the_events_own_zero_divisor_declines() {
    let allow = "[[rule]]\nname = 'vip'\nwhen = 'size * size > 0'\naction = 'PASS'\nprecedence = 'allow'";
    let mut database = running(&edited("", "", allow));
    assert_eq!(decide(&mut database, 4_000_000_000), ("STOP".to_string(), Json::Null));

    let overruled = json!(["r0 has action STOP, but vip takes precedence."]);
    assert_eq!(decide(&mut database, 6), ("PASS".to_string(), overruled));
    assert_eq!(decide(&mut running(&pack_of(&["100 / size > 5"])), 0).0, "STOP");
    assert_eq!(decide(&mut running(&pack_of(&["size / owner.things.size() > 5"])), 9).0, "PASS");

    let mild = "[[rule]]\nname = 'small'\nwhen = 'size * size < 100'\naction = 'REVIEW'\n[[rule]]";
    assert_eq!(decide(&mut running(&edited("[[rule]]", mild, "")), 4_000_000_000).0, "STOP");
}

#[test]
fn overflow_selects_the_strictest_table_row() {
    let pack = edited("[[rule]]\nname = 'r0'\nwhen = '''size > 5'''\naction = 'STOP'", SCORED_TABLE, "");
    let rows = "size * size,points\n<= 1000,5\n> 10000,90\n> 1000,30";
    let mut database = running(&with_file(pack, "t.csv", rows));
    assert_eq!([1, 50, 4_000_000_000].map(|size| decide(&mut database, size).0), ["PASS", "PASS", "STOP"]);

    let overruled = json!([
        "t_3 also matched, but only the first matching row applies: t_2.",
        "Group large has 90 points, capped at 80.",
        "The score maps to STOP, but vip takes precedence."
    ]);
    assert_eq!(decide(&mut database, 777), ("PASS".to_string(), overruled));
}

#[test]
fn later_rule_does_not_hide_an_overflow() {
    let one_rule = "[[rule]]\nname = 'r0'\nwhen = '''size > 5'''\naction = 'STOP'";
    let table = |last: &str| {
        let pack = edited(one_rule, "table = [{ name = 't', file = 't.csv' }]", "");
        with_file(
            pack,
            "t.csv",
            &format!("size * size,kind,action\n> 1000,,REFUSE\n,kind,PASS\n{last},,BLOCK"),
        )
    };

    let rule = |(when, action): (&str, &str)| {
        format!("[[rule]]\nname = '{}'\nwhen = '{when}'\naction = '{action}'\n", action.to_lowercase())
    };
    let rules = |last| {
        let rules = [("size * size > 1000", "REFUSE"), ("size > 1", "PASS"), (last, "BLOCK")].map(rule);
        edited(one_rule, &rules.concat(), "")
    };

    // The last rule either matches normally or also overflows.
    for pack in [table(""), table("> 1000000"), rules("size > 0"), rules("size * size > 1000000")] {
        let mut database = running(&pack);
        assert_eq!(
            [5, 4_000, 4_000_000_000].map(|size| decide(&mut database, size).0),
            ["PASS", "REFUSE", "REFUSE"]
        );
    }
}

const SCORED_TABLE: &str = "table = [{ name = 't', file = 't.csv', group = 'large' }]
    rule = [{ name = 'vip', when = 'size == 777', action = 'PASS', precedence = 'allow' }]
    score = { groups = { large = 80 } }
    level = [{ from = 0, level = 'LOW', action = 'PASS' }, { from = 70, level = 'HIGH', action = 'STOP' }]";

#[test]
fn rule_cannot_add_a_cidr_range_to_a_list() {
    let more =
        "list = { nets = '1d' }\n[[rule]]\nname = 'listed'\nwhen = 'kind in lists.nets'\naction = 'STOP'
        [lists]\nnets = { of = 'kind', match = 'network' }";
    let mut database = running(&edited("", "", more));
    let events = [(9, "::/0"), (1, "::1"), (9, "::1"), (1, "::1")];
    let actions = events.map(|(size, address)| {
        database.call("things", (1, Value::Null, size, 1, address)).unwrap().get::<String>("action")
    });
    assert_eq!(actions, ["STOP", "PASS", "STOP", "STOP"]);
}

#[test]
fn explanation_mentions_overruled_table_rows() {
    let pack = edited("[[rule]]", "[[table]]\nname = 't'\nfile = 't.csv'\n[[rule]]", "");
    let mut database = running(&with_file(pack, "t.csv", "size,action\n> 1,PASS\n> 0,STOP"));
    let remarks = [
        "t_2 also matched, but only the first matching row applies: t_1.",
        "r0 has action STOP, but t_1 comes first.",
    ];
    assert_eq!(decide(&mut database, 6), ("PASS".to_string(), json!(remarks)));
}

/// Returns a pack that publishes its decisions to a stream with these additional columns.
fn publishing(columns: &str) -> PackDef {
    let stream =
        format!("CREATE STREAM outbox PARTITION ON COLUMN owner_id (owner_id BIGINT NOT NULL, {columns});");
    with_ddl(edited("", "", "[publish]\nstream = 'outbox'"), &stream)
}

#[test]
fn misleading_pack_is_rejected_unless_already_deployed() {
    const LEVEL: &str = "[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'\n";

    for (pack, expected) in [
        (edited("action = 'STOP'", "points = 60", LEVEL), "levels have no effect without a score"),
        (
            edited(
                "action = 'STOP'",
                "points = 150",
                &format!("[score]\n{LEVEL}{}", LEVEL.replace('0', "120")),
            ),
            "the maximum score is 100",
        ),
        (edited("time = 'at'", "time = 'at', label = 'action'", ""), "would overwrite the decision field"),
        (
            edited(
                "time = 'at'",
                "time = 'at', columns = { kind = 'decision.action' }",
                "[http]\npath = '/things'\nbody = { owner_id = 'owner', size = 'size', kind = 'kind' }",
            ),
            "would overwrite the caller's value",
        ),
        (edited("action = 'STOP'", "points = 60", ""), "the points of rule r0 have no effect"),
        (edited("", "", &format!("[score]\n{LEVEL}")), "the action of rule r0 is ignored"),
        (
            with_file(edited("", "", TABLE), "t.csv", "size,action\n> 3,PASS"),
            "table t would be evaluated before rule r0",
        ),
        (pack_of(&["at > now - duration('1y')"]), "`duration('1y')` never has a value"),
        (pack_of(&["at > timestamp('01.03.2026')"]), "example: timestamp(\"2026-03-02T10:00:00Z\")"),
        (pack_of(&["price % 0 > 1"]), "division by zero"),
        (
            pack_of(&["owner.things.map(t, t.size).distinct().sum(x, x / 100) > 2"]),
            "cannot be mapped after distinct()",
        ),
        (edited("size > 5", IN_DEEP, DEEP), "nested at most 3 levels"),
        (
            edited(
                "action = 'STOP'",
                "points = 5\ngroup = 'v'",
                &format!("[score]\ngroups = {{ v = -5 }}\n{LEVEL}"),
            ),
            "use 0 or more",
        ),
        (
            edited("", "", &format!("{NESTED_BODY}[kafka]\ntopic = 'things_in'")),
            "read differently from thing.size in [http.body]",
        ),
        (tables(TABLE, "size;action\n>= 10.000 && size < 20.000;STOP"), "remove thousands separators"),
        (tables(&TABLE.repeat(2), "size,action\n> 3,STOP"), "table t is declared more than once"),
        (edited("", "", "[http]\npath = '/prüfen'"), "only ASCII characters"),
        (edited("", "", "[lists]\nsizes = { of = 'size', first = ['007'] }"), "write '7'"),
        (publishing("kind VARCHAR(8) NOT NULL"), "OUTBOX.KIND is NOT NULL"),
        (publishing("kind VARCHAR(4)"), "OUTBOX.KIND cannot hold the value of every event"),
        (publishing("kind VARCHAR(20 BYTES)"), "OUTBOX.KIND cannot hold the value of every event"),
        (publishing("price BIGINT"), "change it to DECIMAL"),
        (publishing("ruleset VARCHAR(8)"), "change it to VARCHAR(16 BYTES)"),
        (with_second_policy("others", "history = 'things'"), "things already refers to the rows of OTHERS"),
        (publishing("size INTEGER"), "change it to BIGINT"),
        (tables(TABLE, "kind;action\n1.168.100.200;STOP"), "is too long for"),
        (pack_of(&["size > 5 && size < 3"]), "r0 never matches: the constraints on `size` contradict"),
        (pack_of(&["kind == 'a' && kind == 'b'"]), "r0 never matches: the constraints on `kind` contradict"),
        (pack_of(&["now.getMonth() == 12"]), "11 (December)"),
        (pack_of(&["7 == now.getDayOfWeek('Europe/Berlin')"]), "0 (Sunday)"),
        (pack_of(&["kind.lowerAscii() == 'Bonn'"]), "an uppercase letter"),
        (pack_of(&["kind == 'Frankfurt am Main'"]), "too long for VARCHAR(8"),
        (
            pack_of(&["owner.things.exists(t, t.action == 'STPO')"]),
            "no policy produces action STPO; did you mean STOP?",
        ),
        (pack_of(&["owner.things.within('31d').size() > 5"]), "further than the 30d TTL of THINGS"),
    ] {
        let found = check_pack(&Registry::new(), &pack).map(drop).expect_err(expected);
        assert!(
            matches!(&found[..], [only] if only.is_error && only.message.contains(expected)),
            "{found:?}"
        );

        // If the pack is already active, it must keep running with a warning.
        let registry = Registry::new().pack(&pack).unwrap();
        assert!(registry.bind(registry.catalog().clone()).pack_warnings().concat().contains(expected));

        SchemaChange::by_ddl(&registry, "CREATE TABLE other (id INTEGER)", 0).map(drop).unwrap();
        let start = |catalog| SchemaChange::by_schemas(&registry, &Store::new(catalog), 0, 0).map(drop);
        assert!(start(registry.catalog().clone()).is_ok() && start(Arc::default()).is_err(), "{expected}");
    }

    for pack in [
        publishing("kind VARCHAR(9), size DECIMAL"),
        pack_of(&["owner.things.map(t, t.size).distinct().sum(x, x) > 2"]),
        edited("size > 5", "deep.size() > 0", DEEP),
        edited("", "", &format!("{NESTED_BODY}[kafka]\ntopic = 'things_in'\nrecord = {{}}")),
    ] {
        check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
    }
}

const NESTED_BODY: &str = "[http]\npath = '/things'\nbody = { owner_id = 'owner_id', size = 'thing.size' }\n";

/// A definition with three nested history scans. `IN_DEEP` nests it in a fourth.
const DEEP: &str = "[let]
    deep = 'owner.things.filter(x, owner.things.exists(y, owner.things.exists(z, z.size == x.size + y.size)))'";
const IN_DEEP: &str = "owner.things.exists(w, deep.exists(q, q.size == w.size))";

#[test]
fn ineffective_rules_warn() {
    let score = "[score]\ngroups = { velocity = 10 }\n[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'";
    for (pack, expected) in [
        (with_ddl(edited("", "", ""), "ALTER TABLE things ADD PRIMARY KEY (owner_id);"), "the same owner_id"),
        (edited("action = 'STOP'", "points = 5\ngroup = 'velocty'", score), "did you mean velocity?"),
        (tables(TABLE, "size,action\n> 9,\n> 7,STOP"), "row 1 of table t has no action"),
        (
            edited("", "", "list = { l = '1d' }\n[lists]\nl = { of = 'kind', match = 'prefix' }"),
            "a short value",
        ),
    ] {
        let (_, found) = check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
        assert!(matches!(&found[..], [only] if only.message.contains(expected)), "{found:?}");
    }
}

#[test]
fn long_severity_does_not_fail_the_event() {
    let pack = edited("", "", "severity = \"'medium'\"");
    let mut database = running(&with_ddl(pack, "ALTER TABLE things ADD COLUMN severity VARCHAR(4);"));
    assert_eq!(decide(&mut database, 6).0, "STOP");
}

#[test]
fn numeric_list_entries_are_normalized() {
    for (column, entry) in [("size", " 0042"), ("price", "42.0")] {
        let lists = format!("[lists]\nbad = '{column}'");
        let mut database = running(&edited("size > 5", &format!("{column} in lists.bad"), &lists));
        let form = lists::entry_normalizer(database.registry().policies(), "bad", None);
        assert!(form("abc").is_err_and(|error| error.to_string().contains("the list holds values of type")));

        database.add_to_list("bad", &[form(entry).unwrap()]).unwrap();
        assert_eq!([42, 43].map(|size| decide(&mut database, size).0), ["STOP", "PASS"], "{column}");
    }
}

#[test]
fn list_lookup_works_across_numeric_types() {
    for (operand, of) in [("price", "size"), ("size", "price"), ("double(size)", "size")] {
        let pack = edited("size > 5", &format!("{operand} in lists.l"), &format!("[lists]\nl = '{of}'"));
        let mut database = running(&pack);
        let entry = lists::entry_normalizer(database.registry().policies(), "l", None)("42").unwrap();
        database.add_to_list("l", &[entry]).unwrap();
        assert_eq!([42, 43].map(|size| decide(&mut database, size).0), ["STOP", "PASS"], "{operand}");
    }
}

#[test]
fn long_list_entry_added_by_a_rule_is_found() {
    let more = "list = { l = '1d' }\n[[rule]]\nname = 'listed'\nwhen = 'kind in lists.l'\naction = 'STOP'
        [lists]\nl = 'kind'";
    let mut pack = edited("", "", more);
    pack.files[0].1 = pack.files[0].1.replace("kind VARCHAR(8)", "kind VARCHAR(2000)");

    let mut database = running(&pack);
    for size in [9, 1] {
        let result = database.call("things", (1, Value::Null, size, 1, "k".repeat(1500))).unwrap();
        assert_eq!(result.get::<String>("action"), "STOP");
    }
}

#[test]
fn level_can_start_at_the_minimum_integer() {
    let level = format!("[score]\n[[level]]\nfrom = {}\nlevel = 'LOW'\naction = 'PASS'", i64::MIN);
    let level = format!("{level}\n[[level]]\nfrom = 50\nlevel = 'HIGH'\naction = 'STOP'");
    assert_eq!(decide(&mut running(&edited("action = 'STOP'", "points = 5", &level)), 9).0, "PASS");
}

#[test]
fn deployment_that_orphans_decisions_warns() {
    let policies = |pack: &PackDef| running(pack).registry().policies().clone();
    let before = policies(&edited("", "", ""));
    for (from, to, expected) in [
        ("size > 5", "size > 6", None),
        ("policy = 'things'", "policy = 'items'", Some("policy things.things was removed")),
        ("time = 'at'", "time = 'at', id = 'kind'", Some("things.things uses a different `id`")),
    ] {
        let warnings = change_warnings::find(&before, &policies(&edited(from, to, "")));
        assert_eq!(
            Vec::from_iter(warnings.iter().filter_map(|warning| warning.split(':').next())),
            Vec::from_iter(expected)
        );
    }
}

#[test]
fn renaming_an_action_that_rules_test_for_warns() {
    let policies = |action: &str, operand: &str| {
        let mut pack = edited("'STOP'", action, "");
        pack.files[1].1 = pack.files[1].1.replace("size > 5", &format!("owner.things.exists(t, {operand})"));
        running(&pack).registry().policies().clone()
    };

    let before = policies("'STOP'", "t.action == 'STOP'");
    let warnings = |operand| change_warnings::find(&before, &policies("'REFUSE'", operand)).concat();
    assert!(
        warnings("t.action in ['REFUSE', 'PASS']")
            .starts_with("earlier events of things.things still have action STOP")
    );
    assert_eq!(["t.action in ['STOP', 'REFUSE']", "t.size > 5"].map(warnings), ["", ""]);
}

#[test]
fn invalid_definition_is_not_reported_as_unknown() {
    let pack = edited("size > 5", "twice > 5", "\n[let]\ntwice = 'szie * 2'");
    let found = check_pack(&Registry::new(), &pack).map(drop).unwrap_err();
    let messages = std::collections::BTreeSet::from_iter(found.iter().map(|diagnostic| &*diagnostic.message));
    let expected = ["unknown name `szie`; did you mean size?"];
    assert_eq!(messages, expected.into());
}

#[test]
fn initial_list_entries_are_merged_and_later_edits_warn() {
    let list = |first: &str| format!("\n[lists]\nkinds = {{ of = 'kind', first = [{first}] }}");
    let pack = |in_things: &str, in_second: &str| {
        let pack = edited("size > 5", "kind in lists.kinds", "");
        let second = pack.files[1].1.replace("policy = 'things'", "policy = 'second'") + &list(in_second);
        with_file(edited("size > 5", "kind in lists.kinds", &list(in_things)), "second.toml", &second)
    };
    let mut database = running(&pack("'a'", "'b'"));
    let actions = ["a", "b", "c"]
        .map(|kind| database.call("things", (1, Value::Null, 1, 1, kind)).unwrap().get::<String>("action"));
    assert_eq!(actions, ["STOP", "STOP", "PASS"]);

    let before = database.registry().policies();
    let warnings =
        |pack: PackDef| change_warnings::find(before, running(&pack).registry().policies()).concat();
    assert_eq!(warnings(pack("'b'", "'a', 'b'")), "");
    assert!(warnings(pack("'a', 'c'", "'b'")).contains("update 'c' at /api/v1/lists/kinds"));
    assert!(warnings(pack("'a', 'c'", "")).contains("update 'b' and 1 more at"));
}

#[test]
fn changing_a_ledger_entity_warns() {
    let policies = |of: &str| {
        let ledger = format!("[penalties]\nheat = {{ of = '{of}', lasts = '1d' }}");
        let pack = edited(
            "owner = 'owner_id'",
            "owner = 'owner_id', sort = { column = 'kind', read = 'strict' }",
            &ledger,
        );
        running(&pack).registry().policies().clone()
    };

    let warnings = change_warnings::find(&policies("owner"), &policies("sort")).concat();
    assert!(warnings.starts_with("ledger things.heat changed its kind or entity"), "{warnings}");
}

#[test]
fn default_now_column_keeps_its_value_on_retry() {
    let mut pack = edited("time = 'at'", "time = 'at', id = 'kind'", "");
    pack.files[0].1 =
        pack.files[0].1.replace("action VARCHAR", "seen TIMESTAMP DEFAULT NOW NOT NULL, action VARCHAR");

    let mut database = running(&pack);
    let first_us = database.now_us;
    for _ in 0..2 {
        database.call("things", (1, Value::Timestamp(first_us - 5), 1, 1, "first")).unwrap();
        database.now_us += 1_000;
    }

    assert_eq!(
        database.table("things").rows,
        [[
            Value::BigInt(1),
            Value::Timestamp(first_us - 5),
            Value::BigInt(1),
            Value::Decimal(Decimal::from_integer(1)),
            Value::from("first"),
            Value::Timestamp(first_us),
            Value::from("PASS")
        ]]
    );
}

#[test]
fn huge_values_cannot_bypass_a_limit() {
    // A second policy sums the values that the first one stores.
    let mut pack = pack_of(&[
        "price * 100 > 5000",
        "owner_id % 10 * 2 == 7",
        "owner.things.sum(t, owner_id - t.owner_id) > 0",
    ]);

    let limit = "owner.things.within('1d').map(t, t.size).sum() + 1 > 1000";
    let reader = pack_of(&[limit]).files.remove(1).1.replace("policy = 'things'", "policy = 'reader'");
    pack.files.push(("reader.toml".to_string(), reader));

    let mut database = Database::new(Registry::new().pack(&pack).unwrap());
    let mut call = |policy: &str, size: i64, price: i64| {
        let result = database.call(policy, (i64::MAX, Value::Null, size, price));
        result.map(|result| result.get::<String>("action")).map_err(|error| error.to_string())
    };

    for (size, price, expected) in [
        (i64::MAX, 1, "less than 9000000000000"),
        (-i64::MAX, 1, "greater than -9000000000000"),
        (1, i64::MAX, "less than 9000000000000"),
    ] {
        assert!(call("things", size, price).is_err_and(|error| error.contains(expected)), "{size} {price}");
    }

    assert_eq!(call("things", 8_999_999_999_999, 1).as_deref(), Ok("PASS"));
    assert_eq!(call("reader", 1, 1).as_deref(), Ok("STOP"));
}

#[test]
fn multiplied_history_column_is_bounded() {
    for (condition, is_bounded) in [
        ("owner.things.exists(t, t.size * 2 < size)", true),
        ("owner.things.last().size * 2 < size", true),
        ("owner.things.max(t, t.size) * 2 < size", true),
        ("owner.things.map(t, t.size).distinct().size() * 2 > 5", false),
    ] {
        let result = running(&pack_of(&[condition])).call("things", (1, Value::Null, i64::MAX, 1, "kind"));
        assert_eq!(result.is_err(), is_bounded, "{condition}");
    }
}

#[test]
fn policy_can_override_the_default_bounds() {
    let pack = payments_with("assess.toml", "above = 0", "above = 0, below = 1_000_000_000_000_000");
    for (pack, is_accepted) in [(self::pack("payments"), false), (pack, true)] {
        let mut database = Database::new(Registry::new().pack(&pack).unwrap());
        let result = database.call("AssessPayment", ("u1", "m1", "card", 100_000_000_000_000_i64));
        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
    }
}

#[test]
fn event_requires_a_valid_time_and_a_nonempty_id() {
    let mut database = database("payments");
    let now = Value::Timestamp(database.now_us);
    for (id, at, expected) in [
        ("", now, "must not be empty"),
        ("tx", Value::Timestamp(i64::MAX), "must be within the years"),
        ("tx", Value::Timestamp(-i64::MAX), "must be within the years"),
    ] {
        let error = database.call("DecideTransaction", (id, "a", 1, at)).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn implausible_operands_warn() {
    let declined = |action: &str| format!("owner.things.within('1d').exists(t, t.action == '{action}')");
    for (condition, expected) in [
        (&*declined("FORMER"), "no policy produces action FORMER; the current actions are PASS, STOP"),
        ("kind == '*'", "leave the cell empty"),
    ] {
        let warnings = warnings_of(&[condition]);
        assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{warnings:?}");
    }

    for valid in [
        &declined("STOP"),
        "owner.things.exists(t, t.action == 'FORMER' || t.action == 'STOP')",
        "owner.things.exists(t, t.action in ['STOPS', 'STOP'])",
        "now.getMonth() == 11",
        "owner.things.exists(t, t.kind == 'STPO')",
    ] {
        assert_eq!(warnings_of(&[valid]), Vec::<String>::new(), "{valid}");
    }
}

#[test]
fn ambiguous_action_must_be_declared() {
    let is_rejected = |action: &str, more: &str| {
        let mut pack = edited("'STOP'", &format!("'{action}'"), more);
        pack.files[0].1 = pack.files[0].1.replace("VARCHAR(8)", "VARCHAR(20)");
        let errors = check_pack(&Registry::new(), &pack).err();
        let Some(found) = errors else { return false };
        assert!(found[0].message.contains("or block in [actions]"), "{found:?}");
        true
    };

    for action in ["NO_PAY", "DISALLOW", "REVOKE", "PASS_LATER", "UNBLOCK", "NOT_FRAUD", "THRESHOLD"] {
        assert!(is_rejected(action, ""), "{action}");
        assert!(!is_rejected(action, &format!("\n[actions]\n{action} = 'reject'")), "{action}");
    }

    assert!(check_pack(&Registry::new(), &edited("'STOP'", "''", "")).is_err(), "empty action name");
    for action in ["STOP", "approved", "ALLOWED", "PAY_WITH_FEE", "BLOCK_CARD", "SOFT_DECLINE", "STEP_UP"] {
        assert!(!is_rejected(action, ""), "{action}");
    }
}

#[test]
fn travel_time_uses_the_pack_timetable() {
    let too_fast = "owner.things.exists(t, now - t.at < travel_time(t.size, size, 'hops.csv'))";
    let with_timetable = |file: &str, text: &str| with_file(pack_of(&[too_fast]), file, text);
    let mut database = running(&with_timetable("hops.csv", "from,to,time\n1,2,5m\n2,3,5m"));
    let mut tap = |(minutes, station): (i64, i64)| {
        database.now_us += minutes * 60_000_000;
        decide(&mut database, station).0
    };
    assert_eq!([(0, 1), (9, 3), (6, 2), (1, 9)].map(&mut tap), ["PASS", "STOP", "PASS", "PASS"]);

    let error = |pack: PackDef| check_pack(&Registry::new(), &pack).map(drop).unwrap_err().remove(0).message;
    let named_hops = "from,to,time\nHarvard,Porter,2m";
    assert!(
        error(with_timetable("hops.csv", named_hops))
            .contains("is an integer, but the timetable has no numeric")
    );

    let misspelled = pack_of(&["travel_time(kind, 'Harvrd', 'hops.csv') > duration('1m')"]);
    let misspelled = error(with_file(misspelled, "hops.csv", named_hops));
    assert_eq!(misspelled, "the timetable has no station Harvrd; did you mean Harvard?");
    assert_eq!(error(with_timetable("hop.csv", "")), "the pack has no file hops.csv; did you mean hop.csv?");
    assert_eq!(
        error(with_timetable("hops.csv", "from,to,time\n1,2,-5m")),
        "hops.csv: line 2: travel time must be between 0s and 30d"
    );
}

#[test]
fn retry_may_include_a_newly_added_field() {
    let pack = edited("time = 'at'", "time = 'at', id = 'kind'", "");
    let mut database = running(&pack);
    let first = database.call("things", (1, Value::Null, 9, 9, "x")).unwrap();
    let mut wider = pack.clone();
    wider.files[0].1 = pack.files[0].1.replacen(") USING", ", channel VARCHAR(8) DEFAULT 'web') USING", 1);

    let change =
        tollgate_registry::schema_change::SchemaChange::by_pack(database.registry(), &wider, database.now_us);
    database.change(change.unwrap().0);

    let again = database.call("things", (1, Value::Null, 9, 9, "x", "shop")).unwrap();
    assert_eq!(again.get::<String>("id"), first.get::<String>("id"));
    assert!(database.call("things", (1, Value::Null, 8, 9, "x", "shop")).is_err());
}

#[test]
fn conflict_is_reported_at_the_offending_line() {
    let line_of = |from: &str, to: &str| {
        let mut pack = pack_of(&["size > 5"]);
        pack.files[1].1 = pack.files[1].1.replace(from, to);
        let found = check_pack(&tollgate_metro::registry(), &pack).map(drop).expect_err(to);
        assert_eq!(found[0].file, "things.toml");
        pack.files[1].1.lines().nth(found[0].line as usize - 1).map(str::to_string)
    };
    assert_eq!(line_of("STOP", "STOP_AT_ONCE").as_deref(), Some("action = 'STOP_AT_ONCE'"));

    let procedure = "procedure = 'ValidateEntry'";
    assert_eq!(line_of("event =", &format!("{procedure}\nevent =")).as_deref(), Some(procedure));
}

#[test]
fn missing_event_value_is_unknown_even_if_history_also_lacks_it() {
    let conditions = [
        "t.size == size",
        "size == t.size",
        "t.size + size > 0",
        "t.price < price",
        "t.kind == kind",
        "t.kind.startsWith(kind)",
    ];

    for condition in conditions {
        let is_new = format!("owner.things.size() > 0 && !owner.things.exists(t, {condition})");
        let mut pack = pack_of(&[&is_new, &format!("!owner.things.all(t, {condition})")]);
        pack.files[1].1 = pack.files[1]
            .1
            .replace("time = 'at'", "time = 'at', optional_fields = ['size', 'price', 'kind']");
        let mut database = running(&pack);
        let mut action = |values: [Value; 3]| {
            let result = database.call("things", [&[1_i64.into(), Value::Null], &values[..]].concat());
            result.unwrap().get::<String>("action")
        };
        let none = [const { Value::Null }; 3];
        let all = [1_i64.into(), 1_i64.into(), "a".into()];
        assert_eq!([none.clone(), none, all].map(&mut action), ["PASS", "PASS", "STOP"], "{condition}");
    }
}

#[test]
fn coverage_ignores_rows_after_the_first_match_and_partial_score_is_explained() {
    let mut pack = tables(TABLE, "size,kind,points\n< 100,,60\n,XX,5\n> 100,,70\n");
    pack.files[1].1 = pack.files[1].1.replace("action = 'STOP'", "points = 1")
        + "[score]\ncoverage = 100\n[[level]]\nfrom = 50\nlevel = 'HIGH'\naction = 'STOP'\n\
           [[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'\n";

    let mut database = running(&pack);
    let mut explained = |size: i64| {
        let (_, explained) = explained_with(&mut database, size, Value::Null);
        json!([explained["score"], explained["coverage"], explained.get("remarks")])
    };
    assert_eq!(explained(1), json!([60, 100, null]));

    let remark = "The matched rules alone score 71, which is level HIGH with action STOP.";
    assert_eq!(explained(200), json!([-1, 75, [remark]]));
}

#[test]
fn explanation_names_a_missing_entity_key() {
    let remarks = |condition: &str| {
        let mut pack =
            edited("'owner_id' }", "'owner_id', sort = { column = 'kind', read = 'strict' } }", "");
        let policy = pack.files[1].1.replace("size > 5", condition);
        pack.files[1].1 = policy.replace("time = 'at'", "time = 'at', optional_fields = ['kind']");
        let mut database = running(&with_ddl(pack, "CREATE INDEX things_of_kind ON things (kind, at);"));
        [Value::Null, "a".into()].map(|kind| explained_with(&mut database, 1, kind).1["remarks"].clone())
    };

    let remark = "kind is missing, so no sort data is available.";
    assert_eq!(remarks("sort.things.size() > 5"), [json!([remark]), Json::Null]);
    assert_eq!(remarks("size > 5"), [Json::Null, Json::Null]);
}

#[test]
fn explanation_expands_let_definitions() {
    let mut database = running(&edited("size > 5", "large", "[let]\nlarge = 'size > 5'\n"));
    assert_eq!(decide(&mut database, 6).1, json!(["large is defined as size > 5."]));
}

#[test]
fn seconds_conversion_requires_a_timestamp_column() {
    let body = "[http]\npath = '/things'\nbody = { owner_id = 'owner', size = 'seconds(length)' }\n";
    let found = check_pack(&Registry::new(), &edited("size > 5", "size > 5", body)).map(drop).unwrap_err();
    let suffix = "size is not a TIMESTAMP column; write \"length\" to store the number";
    assert!(found[0].message.ends_with(suffix), "{found:?}");
}

#[test]
fn changing_a_list_type_warns() {
    let policies = |of: &str| {
        let pack = edited("size > 5", &format!("{of} in lists.known"), &format!("[lists]\nknown = '{of}'"));
        running(&pack).registry().policies().clone()
    };
    let warnings = change_warnings::find(&policies("kind"), &policies("size")).concat();
    assert!(warnings.starts_with("list known changed from strings to values of type BIGINT"), "{warnings}");
    assert!(change_warnings::find(&policies("owner_id"), &policies("size")).is_empty());
}

/// Returns a copy of the one-rule test pack named `others`, with its own table and `more` appended.
pub(super) fn other_pack(more: &str) -> PackDef {
    let files = edited("", "", more).files.into_iter();
    let files = files.map(|(name, text)| (name, text.replace("things", "others")));
    PackDef { name: "others".to_string(), files: files.collect() }
}

#[test]
fn pack_owns_only_the_topics_that_it_created() {
    let created = "CREATE TOPIC rows_in EXECUTE PROCEDURE things.insert;";
    let ddl = "CREATE TABLE notes (id BIGINT); CREATE PROCEDURE Note AS INSERT INTO notes VALUES (?);";
    let existing = "CREATE TOPIC notes_in EXECUTE PROCEDURE Note;";
    let server = Registry::new().schema("server", &format!("{ddl}{existing}"), []).unwrap();

    let (declaring, _) = check_pack(&server, &with_ddl(edited("", "", ""), existing)).unwrap();
    let found = check_pack(&declaring, &with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC notes_in;"));
    let found = found.map(drop).unwrap_err();
    assert!(found[0].message.contains("is not owned by this pack"), "{found:?}");

    let (first, _) = check_pack(&server, &with_ddl(edited("", "", ""), created)).unwrap();
    let (second, _) = check_pack(&first, &edited("", "", "")).unwrap();
    assert!(second.catalog().topics.iter().any(|topic| topic.name == "rows_in"));
    assert!(check_pack(&second, &other_pack("[kafka]\ntopic = 'rows_in'")).is_err());
    assert!(check_pack(&second, &edited("", "", "[kafka]\ntopic = 'rows_in'")).is_ok());
}

#[test]
fn policies_must_agree_on_network_matching() {
    let lists = |matching: &str| format!("[lists]\nbad = {{ of = 'kind', match = '{matching}' }}");
    let (registry, _) = check_pack(&Registry::new(), &edited("", "", &lists("exact"))).unwrap();
    let found = check_pack(&registry, &other_pack(&lists("network"))).map(drop).unwrap_err();
    let conflict = "things.things disagree on whether list bad holds networks";
    assert!(found[0].message.contains(conflict), "{found:?}");
    assert!(check_pack(&registry, &other_pack(&lists("prefix"))).is_ok());
    assert!(check_pack(&registry, &edited("", "", &lists("network"))).is_ok(), "only one policy uses it");
}

#[test]
fn unpopulated_columns_warn() {
    let stream =
        "CREATE STREAM outbox PARTITION ON COLUMN owner_id (owner_id BIGINT NOT NULL, kinds VARCHAR(8));";
    let mut pack = with_ddl(edited("", "", "[publish]\nstream = 'outbox'"), stream);
    pack.files[0].1 = pack.files[0].1.replace("price DECIMAL", "level VARCHAR(8)");

    let (_, found) = check_pack(&Registry::new(), &pack).unwrap();
    let [level, unset] = &found[..] else { panic!("{found:?}") };
    assert!(level.message.starts_with("level is always empty"), "{level}");

    let suffix = "OUTBOX.kinds is not set by the event or by [publish.columns]; did you mean kind?";
    assert!(unset.message.ends_with(suffix), "{unset}");
}
