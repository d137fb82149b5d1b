//! Regression tests for packs and events that passed `check` but produced a wrong decision or none.

use super::*;
use serde_json::{Value as Json, json};
use tollgate_rules::{
    deploy::change_warnings,
    runtime::{lists, stored_decision::StoredDecision, system_tables},
};
use tollgate_storage::{Store, typed::Access};

/// [`pack_of`] one rule, with a piece of its policy replaced, and more behind it.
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

/// [`pack_of`] one rule with these tables above it, whose file has these rows.
pub(super) fn tables(declarations: &str, rows: &str) -> PackDef {
    with_file(edited("[[rule]]", &format!("{declarations}[[rule]]"), ""), "t.csv", rows)
}

pub(super) fn with_ddl(mut pack: PackDef, ddl: &str) -> PackDef {
    pack.files[0].1 += ddl;
    pack
}

/// [`pack_of`] one rule whose events have ids, and a copy of its policy for that table.
fn with_second_policy(table: &str, more_of_event: &str) -> PackDef {
    let pack = edited("time = 'at'", "time = 'at', id = 'kind'", "");
    let copy = pack.files[1].1.replace("policy = 'things'", "policy = 'second'");
    let copy = copy.replace("table = 'things'", &format!("table = '{table}', {more_of_event}"));
    let others = pack.files[0].1.replace("things", "others");
    with_file(with_ddl(pack, &others), "second.toml", &copy)
}

pub(super) fn running(pack: &PackDef) -> Database {
    let registry = Registry::new().pack(pack).unwrap_or_else(|error| panic!("{error}"));
    Database::new(registry.over(registry.catalog().clone()))
}

/// The decision about a thing of that size, as it is kept and as it is explained.
pub(super) fn explained(database: &mut Database, size: i64) -> (StoredDecision<'static>, Json) {
    explained_with(database, size, "kind".into())
}

fn explained_with(database: &mut Database, size: i64, kind: Value) -> (StoredDecision<'static>, Json) {
    let answer = database.call("things", (1, Value::Null, size, size, kind)).expect("a decision");
    let id = parse_id(&answer.get::<String>("id")).expect("an id");
    let policy = database.registry().policies().get("things", "things").expect("it runs").clone();
    let kept =
        system_tables::decision_in(&policy.event, &policy.sources, database.partition_of(1).store(), &id)
            .expect("whole")
            .expect("it is kept");
    let explained = explanation::explain(&id, &kept.decision, &policy);
    (kept.decision, explained.into())
}

/// The action for a thing of that size, and what its explanation remarks.
pub(super) fn decide(database: &mut Database, size: i64) -> (String, Json) {
    let (decision, explained) = explained(database, size);
    (decision.judgement.action.into_owned(), explained["remarks"].clone())
}

#[test]
fn a_limit_hits_when_its_numbers_are_too_large_to_be_computed() {
    const LARGE: i64 = 4_000_000_000;
    let past = "owner.things.within('1d')";
    let too_large = json!(["r0 counts as hit, for a number in it is too large to be computed."]);
    for (limit, sizes) in [
        ("size * size > 1000".to_string(), &[LARGE][..]),
        ("int(price * price) > 1000".to_string(), &[LARGE]),
        ("given(size * size) && size * size > 1000".to_string(), &[LARGE]),
        ("price * price * price > 1000".to_string(), &[LARGE]),
        ("int(string(size) + string(size)) > 1000".to_string(), &[LARGE]),
        // Of one row, and of two that fit each.
        (format!("{past}.sum(t, t.size * t.size) > 1000"), &[LARGE, 1]),
        (format!("{past}.exists(t, t.size * t.size > 1000)"), &[LARGE, 1]),
        (format!("{past}.sum(t, t.size * t.size) + size > 1000"), &[3_000_000_000, 3_000_000_000, 1]),
        (format!("{past}.map(t, t.size * t.size).avg() > 1000"), &[3_000_000_000, 3_000_000_000, 1]),
    ] {
        // Many rules are judged by an index, and few one by one.
        for others in [0, 30] {
            let others = Vec::from_iter((0..others).map(|number| format!("size == -{number}")));
            let conditions = Vec::from_iter([&limit].into_iter().chain(&others).map(String::as_str));
            let mut database = running(&pack_of(&conditions));
            let last = sizes.iter().map(|size| decide(&mut database, *size)).last();
            assert_eq!(last, Some(("STOP".to_string(), too_large.clone())), "{limit}");
        }
    }
}

#[test]
fn a_sum_of_decimals_that_has_overflowed_does_not_come_back_into_range() {
    let enormous: Decimal = "99000000000000000000000000".parse().expect("26 digits fit");
    // Rows are summed in batches, so the later counts overflow between two of those.
    for rows in [2, 3, 4, 7, 65, 69, 200] {
        let mut database = running(&pack_of(&["owner.things.within('1d').sum(t, t.price) > 1000"]));
        for _ in 0..rows {
            let row = (1, Value::Timestamp(database.now_us - 1), 1, enormous, "kind", "PASS");
            database.call("THINGS.insert", row).expect("no bound holds for a table's own procedure");
        }
        let too_large = json!(["r0 counts as hit, for a number in it is too large to be computed."]);
        assert_eq!(decide(&mut database, 1), ("STOP".to_string(), too_large), "{rows} rows");
    }
}

#[test]
fn an_overflow_allows_nothing_and_a_division_by_zero_refuses_nothing() {
    let allow = "[[rule]]\nname = 'vip'\nwhen = 'size * size > 0'\naction = 'PASS'\nprecedence = 'allow'";
    let mut database = running(&edited("", "", allow));
    assert_eq!(decide(&mut database, 4_000_000_000), ("STOP".to_string(), Json::Null));
    let overruled = json!(["r0 says STOP, but vip has precedence."]);
    assert_eq!(decide(&mut database, 6), ("PASS".to_string(), overruled));
    assert_eq!(decide(&mut running(&pack_of(&["100 / size > 5"])), 0).0, "PASS");
    let mild = "[[rule]]\nname = 'small'\nwhen = 'size * size < 100'\naction = 'REVIEW'\n[[rule]]";
    assert_eq!(decide(&mut running(&edited("[[rule]]", mild, "")), 4_000_000_000).0, "STOP");
}

#[test]
fn an_overflow_takes_the_strictest_row_of_a_table() {
    let pack = edited("[[rule]]\nname = 'r0'\nwhen = '''size > 5'''\naction = 'STOP'", SCORED_TABLE, "");
    let rows = "size * size,points\n<= 1000,5\n> 10000,90\n> 1000,30";
    let mut database = running(&with_file(pack, "t.csv", rows));
    assert_eq!([1, 50, 4_000_000_000].map(|size| decide(&mut database, size).0), ["PASS", "PASS", "STOP"]);
    let overruled = json!([
        "t_3 holds, too, but only the first row counts: t_2.",
        "The rules of the group large have 90 points, of which 80 count.",
        "The score says STOP, but vip has precedence."
    ]);
    assert_eq!(decide(&mut database, 777), ("PASS".to_string(), overruled));
}

#[test]
fn a_rule_that_would_not_decide_hides_no_overflow() {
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
    // The last rule really hits, or overflows, too.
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
fn a_rule_puts_no_network_on_a_list() {
    let more =
        "list = { nets = '1d' }\n[[rule]]\nname = 'listed'\nwhen = 'kind in lists.nets'\naction = 'STOP'
        [lists]\nnets = { of = 'kind', match = 'network' }";
    let mut database = running(&edited("", "", more));
    let events = [(9, "::/0"), (1, "::1"), (9, "::1"), (1, "::1")];
    let actions = events.map(|(size, address)| {
        database
            .call("things", (1, Value::Null, size, 1, address))
            .expect("a decision")
            .get::<String>("action")
    });
    assert_eq!(actions, ["STOP", "PASS", "STOP", "STOP"]);
}

#[test]
fn a_row_that_another_one_hides_is_remarked_on() {
    let pack = edited("[[rule]]", "[[table]]\nname = 't'\nfile = 't.csv'\n[[rule]]", "");
    let mut database = running(&with_file(pack, "t.csv", "size,action\n> 1,PASS\n> 0,STOP"));
    let remarks =
        ["t_2 holds, too, but only the first row counts: t_1.", "r0 says STOP, but t_1 stands before it."];
    assert_eq!(decide(&mut database, 6), ("PASS".to_string(), json!(remarks)));
}

#[test]
fn a_new_pack_that_would_not_do_what_it_says_is_refused() {
    const LEVEL: &str = "[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'\n";
    let publishing = |columns: &str| {
        let stream =
            format!("CREATE STREAM told PARTITION ON COLUMN owner_id (owner_id BIGINT NOT NULL, {columns});");
        with_ddl(edited("", "", "[publish]\nstream = 'told'"), &stream)
    };
    for (pack, told) in [
        (edited("action = 'STOP'", "points = 60", LEVEL), "levels count only with a [score]"),
        (
            edited(
                "action = 'STOP'",
                "points = 150",
                &format!("[score]\n{LEVEL}{}", LEVEL.replace('0', "120")),
            ),
            "a score is at most 100",
        ),
        (edited("time = 'at'", "time = 'at', label = 'action'", ""), "a label would overwrite that"),
        (
            edited(
                "time = 'at'",
                "time = 'at', columns = { kind = 'decision.action' }",
                "[http]\npath = '/things'\nbody = { owner_id = 'owner', size = 'size', kind = 'kind' }",
            ),
            "what callers give would be lost",
        ),
        (edited("action = 'STOP'", "points = 60", ""), "the points of the rule r0 count only"),
        (edited("", "", &format!("[score]\n{LEVEL}")), "not the action of the rule r0"),
        (
            with_file(edited("", "", TABLE), "t.csv", "size,action\n> 3,PASS"),
            "the table t would decide before r0",
        ),
        (pack_of(&["at > now - duration('1y')"]), "`duration('1y')` never has a value"),
        (pack_of(&["at > timestamp('01.03.2026')"]), "an example is timestamp(\"2026-03-02T10:00:00Z\")"),
        (pack_of(&["price % 0 > 1"]), "it divides by zero"),
        (
            pack_of(&["owner.things.map(t, t.size).distinct().sum(x, x / 100) > 2"]),
            "write .map(…).distinct() last",
        ),
        (edited("size > 5", IN_DEEP, DEEP), "at most 3 histories"),
        (
            edited(
                "action = 'STOP'",
                "points = 5\ngroup = 'v'",
                &format!("[score]\ngroups = {{ v = -5 }}\n{LEVEL}"),
            ),
            "write 0 or more",
        ),
        (
            edited("", "", &format!("{NESTED_BODY}[kafka]\ntopic = 'things_in'")),
            "as [http.body] reads thing.size",
        ),
        (tables(TABLE, "size;action\n>= 10.000 && size < 20.000;STOP"), "write thousands without"),
        (tables(&TABLE.repeat(2), "size,action\n> 3,STOP"), "the table t is there twice"),
        (edited("", "", "[http]\npath = '/prüfen'"), "write it in ASCII"),
        (edited("", "", "[lists]\nsizes = { of = 'size', first = ['007'] }"), "write '7'"),
        (publishing("kind VARCHAR(8) NOT NULL"), "TOLD.KIND is NOT NULL"),
        (publishing("kind VARCHAR(4)"), "TOLD.KIND does not take every event"),
        (publishing("kind VARCHAR(20 BYTES)"), "TOLD.KIND does not take every event"),
        (publishing("price BIGINT"), "make it DECIMAL"),
        (publishing("ruleset VARCHAR(8)"), "make it VARCHAR(16 BYTES)"),
        (with_second_policy("others", "history = 'things'"), "rules would find the rows of OTHERS as things"),
        (publishing("size INTEGER"), "make it BIGINT"),
    ] {
        let found = check_pack(&Registry::new(), &pack).map(drop).expect_err(told);
        assert!(matches!(&found[..], [only] if only.is_error && only.message.contains(told)), "{found:?}");
        // As the data of an earlier version has it.
        let registry = Registry::new().pack(&pack).expect("it compiles");
        assert!(registry.over(registry.catalog().clone()).pack_warnings().concat().contains(told));
        SchemaChange::by_ddl(&registry, "CREATE TABLE other (id INTEGER)", 0).map(drop).expect("it goes on");
        let start = |catalog| SchemaChange::by_schemas(&registry, &Store::new(catalog), 0, 0).map(drop);
        assert!(start(registry.catalog().clone()).is_ok() && start(Arc::default()).is_err(), "{told}");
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

/// Three histories in each other, and a condition that puts them into a fourth.
const DEEP: &str = "[let]
    deep = 'owner.things.filter(x, owner.things.exists(y, owner.things.exists(z, z.size == x.size + y.size)))'";
const IN_DEEP: &str = "owner.things.exists(w, deep.exists(q, q.size == w.size))";

#[test]
fn what_may_keep_rules_from_counting_is_warned_of() {
    let score = "[score]\ngroups = { velocity = 10 }\n[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'";
    for (pack, told) in [
        (with_ddl(edited("", "", ""), "ALTER TABLE things ADD PRIMARY KEY (owner_id);"), "the same owner_id"),
        (edited("action = 'STOP'", "points = 5\ngroup = 'velocty'", score), "did you mean velocity?"),
        (with_second_policy("things", "history = 'things'"), "has the same table"),
        (tables(TABLE, "kind;action\n1.168.100.200;STOP"), "is as long as"),
        (tables(TABLE, "size,action\n> 9,\n> 7,STOP"), "row 1 of the table t has no action"),
        (
            edited("", "", "list = { l = '1d' }\n[lists]\nl = { of = 'kind', match = 'prefix' }"),
            "a short one",
        ),
    ] {
        let (_, found) = check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
        assert!(matches!(&found[..], [only] if only.message.contains(told)), "{found:?}");
    }
}

#[test]
fn a_long_severity_fails_no_event() {
    let pack = edited("", "", "severity = \"'medium'\"");
    let mut database = running(&with_ddl(pack, "ALTER TABLE things ADD COLUMN severity VARCHAR(4);"));
    assert_eq!(decide(&mut database, 6).0, "STOP");
}

#[test]
fn entries_of_a_list_of_numbers_are_numbers() {
    for (column, entry) in [("size", " 0042"), ("price", "42.0")] {
        let lists = format!("[lists]\nbad = '{column}'");
        let mut database = running(&edited("size > 5", &format!("{column} in lists.bad"), &lists));
        let form = lists::entry_form(database.registry().policies(), "bad", None);
        assert!(form("abc").is_err_and(|error| error.contains("would match nothing")));
        database.put_on_list("bad", &[form(entry).expect("a number")]).expect("it is put there");
        assert_eq!([42, 43].map(|size| decide(&mut database, size).0), ["STOP", "PASS"], "{column}");
    }
}

#[test]
fn a_list_has_a_number_of_whatever_type() {
    for (asked, of) in [("price", "size"), ("size", "price"), ("double(size)", "size")] {
        let pack = edited("size > 5", &format!("{asked} in lists.l"), &format!("[lists]\nl = '{of}'"));
        let mut database = running(&pack);
        let entry = lists::entry_form(database.registry().policies(), "l", None)("42").expect("a number");
        database.put_on_list("l", &[entry]).expect("it is put there");
        assert_eq!([42, 43].map(|size| decide(&mut database, size).0), ["STOP", "PASS"], "{asked}");
    }
}

#[test]
fn a_long_value_that_a_rule_has_listed_is_found() {
    let more = "list = { l = '1d' }\n[[rule]]\nname = 'listed'\nwhen = 'kind in lists.l'\naction = 'STOP'
        [lists]\nl = 'kind'";
    let mut pack = edited("", "", more);
    pack.files[0].1 = pack.files[0].1.replace("kind VARCHAR(8)", "kind VARCHAR(2000)");
    let mut database = running(&pack);
    for size in [9, 1] {
        let answer =
            database.call("things", (1, Value::Null, size, 1, "k".repeat(1500))).expect("a decision");
        assert_eq!(answer.get::<String>("action"), "STOP");
    }
}

#[test]
fn a_level_may_begin_at_the_least_number() {
    let level = format!("[score]\n[[level]]\nfrom = {}\nlevel = 'LOW'\naction = 'PASS'", i64::MIN);
    let level = format!("{level}\n[[level]]\nfrom = 50\nlevel = 'HIGH'\naction = 'STOP'");
    assert_eq!(decide(&mut running(&edited("action = 'STOP'", "points = 5", &level)), 9).0, "PASS");
}

#[test]
fn a_deployment_that_forgets_earlier_decisions_is_warned_of() {
    let policies = |pack: &PackDef| running(pack).registry().policies().clone();
    let before = policies(&edited("", "", ""));
    for (from, to, told) in [
        ("size > 5", "size > 6", None),
        ("policy = 'things'", "policy = 'items'", Some("the policy things.things is gone")),
        ("time = 'at'", "time = 'at', id = 'kind'", Some("things.things has another `id`")),
    ] {
        let losses = change_warnings::find(&before, &policies(&edited(from, to, "")));
        assert_eq!(
            Vec::from_iter(losses.iter().filter_map(|loss| loss.split(':').next())),
            Vec::from_iter(told)
        );
    }
}

#[test]
fn an_action_that_is_renamed_in_decisions_and_rules_alike_is_warned_of() {
    let policies = |action: &str, asked: &str| {
        let mut pack = edited("'STOP'", action, "");
        pack.files[1].1 = pack.files[1].1.replace("size > 5", &format!("owner.things.exists(t, {asked})"));
        running(&pack).registry().policies().clone()
    };
    let before = policies("'STOP'", "t.action == 'STOP'");
    let warnings = |asked| change_warnings::find(&before, &policies("'REFUSE'", asked)).concat();
    assert!(
        warnings("t.action in ['REFUSE', 'PASS']")
            .starts_with("earlier events of things.things keep the action STOP")
    );
    assert_eq!(["t.action in ['STOP', 'REFUSE']", "t.size > 5"].map(warnings), ["", ""]);
}

#[test]
fn a_name_whose_expression_is_wrong_is_not_called_unknown() {
    let pack = edited("size > 5", "twice > 5", "\n[let]\ntwice = 'szie * 2'");
    let found = check_pack(&Registry::new(), &pack).map(drop).expect_err("it has a typing error");
    let messages = std::collections::BTreeSet::from_iter(found.iter().map(|finding| &*finding.message));
    let told = ["`szie` is not known; did you mean size?", "`twice` has an error where it is defined"];
    assert_eq!(messages, told.into());
}

#[test]
fn a_list_is_made_with_the_first_entries_of_all_policies_and_later_ones_are_warned_of() {
    let list = |first: &str| format!("\n[lists]\nkinds = {{ of = 'kind', first = [{first}] }}");
    let pack = |of_things: &str, of_second: &str| {
        let pack = edited("size > 5", "kind in lists.kinds", "");
        let second = pack.files[1].1.replace("policy = 'things'", "policy = 'second'") + &list(of_second);
        with_file(edited("size > 5", "kind in lists.kinds", &list(of_things)), "second.toml", &second)
    };
    let mut database = running(&pack("'a'", "'b'"));
    let actions = ["a", "b", "c"].map(|kind| {
        database.call("things", (1, Value::Null, 1, 1, kind)).expect("a decision").get::<String>("action")
    });
    assert_eq!(actions, ["STOP", "STOP", "PASS"]);

    let before = database.registry().policies();
    let warnings =
        |pack: PackDef| change_warnings::find(before, running(&pack).registry().policies()).concat();
    assert_eq!(warnings(pack("'b'", "'a', 'b'")), "");
    assert!(warnings(pack("'a', 'c'", "'b'")).contains("change 'c' at /api/v1/lists/kinds"));
    assert!(warnings(pack("'a', 'c'", "")).contains("change 'b' and 1 more at"));
}

#[test]
fn a_ledger_that_is_of_somebody_else_now_is_warned_of() {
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
    assert!(warnings.starts_with("the ledger things.heat is of another kind or entity"), "{warnings}");
}

#[test]
fn a_column_with_default_now_gets_the_time_of_the_first_call() {
    let mut pack = edited("time = 'at'", "time = 'at', id = 'kind'", "");
    pack.files[0].1 =
        pack.files[0].1.replace("action VARCHAR", "seen TIMESTAMP DEFAULT NOW NOT NULL, action VARCHAR");
    let mut database = running(&pack);
    let first_us = database.now_us;
    for _ in 0..2 {
        database
            .call("things", (1, Value::Timestamp(first_us - 5), 1, 1, "first"))
            .expect("a decision, and the same again");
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
fn no_enormous_number_switches_off_a_limit() {
    // A second policy sums what the first one stores.
    let mut pack = pack_of(&[
        "price * 100 > 5000",
        "owner_id % 10 * 2 == 7",
        "owner.things.sum(t, owner_id - t.owner_id) > 0",
    ]);
    let limit = "owner.things.within('1d').map(t, t.size).sum() + 1 > 1000";
    let reader = pack_of(&[limit]).files.remove(1).1.replace("policy = 'things'", "policy = 'reader'");
    pack.files.push(("reader.toml".to_string(), reader));
    let mut database = Database::new(Registry::new().pack(&pack).expect("a sound pack"));
    let mut call = |policy: &str, size: i64, price: i64| {
        let answer = database.call(policy, (i64::MAX, Value::Null, size, price));
        answer.map(|answer| answer.get::<String>("action")).map_err(|error| error.to_string())
    };
    for (size, price, told) in [
        (i64::MAX, 1, "less than 9000000000000"),
        (-i64::MAX, 1, "greater than -9000000000000"),
        (1, i64::MAX, "less than 9000000000000"),
    ] {
        assert!(call("things", size, price).is_err_and(|error| error.contains(told)), "{size} {price}");
    }
    assert_eq!(call("things", 8_999_999_999_999, 1).as_deref(), Ok("PASS"));
    assert_eq!(call("reader", 1, 1).as_deref(), Ok("STOP"));
}

#[test]
fn a_column_of_a_history_that_is_multiplied_is_bounded() {
    for (condition, is_bounded) in [
        ("owner.things.exists(t, t.size * 2 < size)", true),
        ("owner.things.last().size * 2 < size", true),
        ("owner.things.max(t, t.size) * 2 < size", true),
        ("owner.things.map(t, t.size).distinct().size() * 2 > 5", false),
    ] {
        let answer = running(&pack_of(&[condition])).call("things", (1, Value::Null, i64::MAX, 1, "kind"));
        assert_eq!(answer.is_err(), is_bounded, "{condition}");
    }
}

#[test]
fn a_policy_says_itself_how_large_its_amounts_may_be() {
    let pack = changed("assess.toml", "above = 0", "above = 0, below = 1_000_000_000_000_000");
    for (pack, is_taken) in [(self::pack("payments"), false), (pack, true)] {
        let mut database = Database::new(Registry::new().pack(&pack).expect("a sound pack"));
        let answer = database.call("AssessPayment", ("u1", "m1", "card", 100_000_000_000_000_i64));
        assert_eq!(answer.is_ok(), is_taken, "{answer:?}");
    }
}

#[test]
fn an_event_needs_a_time_of_the_calendar_and_an_id_that_is_not_empty() {
    let mut database = database("payments");
    let usual = Value::Timestamp(database.now_us);
    for (id, at, told) in [
        ("", usual, "must not be empty"),
        ("tx", Value::Timestamp(i64::MAX), "must lie in the years"),
        ("tx", Value::Timestamp(-i64::MAX), "must lie in the years"),
    ] {
        let error = database.call("DecideTransaction", (id, "a", 1, at)).expect_err(told).to_string();
        assert!(error.contains(told), "{error}");
    }
}

#[test]
fn operands_that_cannot_be_meant_are_told() {
    let declined = |action: &str| format!("owner.things.within('1d').exists(t, t.action == '{action}')");
    let told = "`t.action == 'STPO'`: no decision has the action STPO; did you mean STOP?";
    assert_eq!(warnings_of(&[&declined("STPO")]), [told]);
    for (condition, told) in [
        (&*declined("FORMER"), "no decision has the action FORMER from now on: there are PASS, STOP"),
        ("now.getMonth() == 12", "December 11"),
        ("7 == now.getDayOfWeek('Europe/Berlin')", "Sunday is 0"),
        ("kind.lowerAscii() == 'Bonn'", "a capital letter"),
        ("kind == 'Frankfurt am Main'", "no VARCHAR(8"),
        ("kind == '*'", "an empty cell"),
    ] {
        let warnings = warnings_of(&[condition]);
        assert!(matches!(&warnings[..], [only] if only.contains(told)), "{warnings:?}");
    }
    for sound in [
        &declined("STOP"),
        "owner.things.exists(t, t.action == 'FORMER' || t.action == 'STOP')",
        "owner.things.exists(t, t.action in ['STOPS', 'STOP'])",
        "now.getMonth() == 11",
        "owner.things.exists(t, t.kind == 'STPO')",
    ] {
        assert_eq!(warnings_of(&[sound]), Vec::<String>::new(), "{sound}");
    }
}

#[test]
fn an_action_that_only_sounds_like_a_usual_one_has_to_be_explained() {
    let is_refused = |action: &str, more: &str| {
        let mut pack = edited("'STOP'", &format!("'{action}'"), more);
        pack.files[0].1 = pack.files[0].1.replace("VARCHAR(8)", "VARCHAR(20)");
        let refusal = check_pack(&Registry::new(), &pack).err();
        refusal.inspect(|found| assert!(found[0].message.contains("say in [actions]"), "{found:?}")).is_some()
    };
    for action in ["NO_PAY", "DISALLOW", "REVOKE", "PASS_LATER", "UNBLOCK", "NOT_FRAUD", "THRESHOLD"] {
        assert!(is_refused(action, ""), "{action}");
        assert!(!is_refused(action, &format!("\n[actions]\n{action} = 'reject'")), "{action}");
    }
    assert!(check_pack(&Registry::new(), &edited("'STOP'", "''", "")).is_err(), "an action has a name");
    for action in ["STOP", "approved", "ALLOWED", "PAY_WITH_FEE", "BLOCK_CARD", "SOFT_DECLINE", "STEP_UP"] {
        assert!(!is_refused(action, ""), "{action}");
    }
}

#[test]
fn nobody_travels_faster_than_the_timetable_of_his_pack() {
    let too_fast = "owner.things.exists(t, now - t.at < travel_time(t.size, size, 'hops.csv'))";
    let with = |file: &str, text: &str| with_file(pack_of(&[too_fast]), file, text);
    let mut database = running(&with("hops.csv", "from,to,time\n1,2,5m\n2,3,5m"));
    let mut tap = |(minutes, station): (i64, i64)| {
        database.now_us += minutes * 60_000_000;
        decide(&mut database, station).0
    };
    assert_eq!([(0, 1), (9, 3), (6, 2), (1, 9)].map(&mut tap), ["PASS", "STOP", "PASS", "PASS"]);
    let told = |pack: PackDef| check_pack(&Registry::new(), &pack).map(drop).unwrap_err().remove(0).message;
    let of_names = "from,to,time\nHarvard,Porter,2m";
    assert!(
        told(with("hops.csv", of_names)).contains("is an integer, and the timetable's stations have names")
    );
    let misspelt = pack_of(&["travel_time(kind, 'Harvrd', 'hops.csv') > duration('1m')"]);
    let misspelt = told(with_file(misspelt, "hops.csv", of_names));
    assert_eq!(misspelt, "the timetable has no station Harvrd; did you mean Harvard?");
    assert_eq!(told(with("hop.csv", "")), "the pack has no file hops.csv; did you mean hop.csv?");
    assert_eq!(
        told(with("hops.csv", "from,to,time\n1,2,-5m")),
        "hops.csv: line 2: a hop takes from 0s to 30d"
    );
}

#[test]
fn a_repetition_may_bring_a_value_that_its_policy_has_come_to_read() {
    let pack = edited("time = 'at'", "time = 'at', id = 'kind'", "");
    let mut database = running(&pack);
    let first = database.call("things", (1, Value::Null, 9, 9, "x")).expect("a decision");
    let mut wider = pack.clone();
    wider.files[0].1 = pack.files[0].1.replacen(") USING", ", channel VARCHAR(8) DEFAULT 'web') USING", 1);
    let change =
        tollgate_registry::schema_change::SchemaChange::by_pack(database.registry(), &wider, database.now_us);
    database.change(change.expect("a column may be added").0);
    let again = database.call("things", (1, Value::Null, 9, 9, "x", "shop")).expect("it is the same event");
    assert_eq!(again.get::<String>("id"), first.get::<String>("id"));
    assert!(database.call("things", (1, Value::Null, 8, 9, "x", "shop")).is_err());
}

#[test]
fn a_conflict_is_told_where_its_value_stands() {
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
fn what_an_event_lacks_is_unknown_though_earlier_ones_lack_it_too() {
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
        let mut database = running(&pack_of(&[&is_new, &format!("!owner.things.all(t, {condition})")]));
        let mut action = |values: [Value; 3]| {
            let answer = database.call("things", [&[1_i64.into(), Value::Null], &values[..]].concat());
            answer.expect("a decision").get::<String>("action")
        };
        let (none, all) = ([const { Value::Null }; 3], [1_i64.into(), 1_i64.into(), "a".into()]);
        assert_eq!([none.clone(), none, all].map(&mut action), ["PASS", "PASS", "STOP"], "{condition}");
    }
}

#[test]
fn a_score_needs_nothing_of_the_rows_behind_a_first_hit_and_says_what_it_knows_without() {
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
    let remark = "The rules that hit have a score of 71 by themselves, which is HIGH: STOP.";
    assert_eq!(explained(200), json!([-1, 75, [remark]]));
}

#[test]
fn an_explanation_names_the_missing_key_of_an_entity_if_a_rule_could_not_be_judged() {
    let remarks = |condition: &str| {
        let mut pack =
            edited("'owner_id' }", "'owner_id', sort = { column = 'kind', read = 'strict' } }", "");
        pack.files[1].1 = pack.files[1].1.replace("size > 5", condition);
        let mut database = running(&with_ddl(pack, "CREATE INDEX things_of_kind ON things (kind, at);"));
        [Value::Null, "a".into()].map(|kind| explained_with(&mut database, 1, kind).1["remarks"].clone())
    };
    let remark = "kind is missing, so nothing is known of the sort.";
    assert_eq!(remarks("sort.things.size() > 5"), [json!([remark]), Json::Null]);
    assert_eq!(remarks("size > 5"), [Json::Null, Json::Null]);
}

#[test]
fn an_explanation_shows_the_limit_behind_a_name() {
    let mut database = running(&edited("size > 5", "large", "[let]\nlarge = 'size > 5'\n"));
    assert_eq!(decide(&mut database, 6).1, json!(["large stands for size > 5."]));
}

#[test]
fn seconds_since_1970_are_for_a_timestamp() {
    let body = "[http]\npath = '/things'\nbody = { owner_id = 'owner', size = 'seconds(length)' }\n";
    let found =
        check_pack(&Registry::new(), &edited("size > 5", "size > 5", body)).map(drop).expect_err("no");
    assert!(found[0].message.ends_with("size is no TIMESTAMP: for a number write \"length\""), "{found:?}");
}

#[test]
fn a_list_whose_entries_are_read_in_another_way_is_warned_of() {
    let policies = |of: &str| {
        let pack = edited("size > 5", &format!("{of} in lists.known"), &format!("[lists]\nknown = '{of}'"));
        running(&pack).registry().policies().clone()
    };
    let warnings = change_warnings::find(&policies("kind"), &policies("size")).concat();
    assert!(
        warnings.starts_with("the list known had texts and has numbers of the type BIGINT"),
        "{warnings}"
    );
    assert!(change_warnings::find(&policies("owner_id"), &policies("size")).is_empty());
}

#[test]
fn a_topic_that_executes_another_procedure_is_no_policy_s() {
    let pack = edited("", "", "[kafka]\ntopic = 'taken'");
    let pack = with_ddl(pack, "CREATE TOPIC taken EXECUTE PROCEDURE things.insert;");
    let found = check_pack(&Registry::new(), &pack).map(drop).expect_err("it would judge no record");
    assert!(found[0].message.starts_with("the topic taken does not execute things"), "{found:?}");
}

/// [`pack_of`] one rule with more behind its policy, as the pack `others` with tables of its own.
pub(super) fn other_pack(more: &str) -> PackDef {
    let files = edited("", "", more).files.into_iter();
    let files = files.map(|(name, text)| (name, text.replace("things", "others")));
    PackDef { name: "others".to_string(), files: files.collect() }
}

#[test]
fn a_pack_takes_no_topic_of_somebody_else_s() {
    let note = "CREATE PROCEDURE FROM CLASS notes.Note;";
    let first =
        with_ddl(edited("", "", "[kafka]\ntopic = 'own'"), &format!("CREATE OPAQUE TOPIC side; {note}"));
    let (registry, _) = check_pack(&Registry::new(), &first).expect("it may run");
    let by_schema = with_ddl(other_pack(""), "CREATE OPAQUE TOPIC own;");
    let by_policy = |topic: &str| other_pack(&format!("[kafka]\ntopic = '{topic}'"));
    for (pack, file) in [(by_policy("own"), ".toml"), (by_policy("side"), ".toml"), (by_schema, ".sql")] {
        let found = check_pack(&registry, &pack).map(drop).expect_err("the topic is taken");
        assert!(
            found[0].file.ends_with(file) && found[0].message.contains("is not this pack's"),
            "{found:?}"
        );
    }
    assert!(check_pack(&registry, &by_policy("free")).is_ok());
    for ddl in ["CREATE OPAQUE TOPIC side;", note] {
        let found = check_pack(&registry, &with_ddl(other_pack(""), ddl)).map(drop).expect_err(ddl);
        assert!(found[0].message.starts_with("pack things declares the"), "{found:?}");
    }
    let of_server = Registry::new().schema("server", "CREATE OPAQUE TOPIC side;", []).expect("a schema");
    assert!(check_pack(&of_server, &by_policy("side")).is_err(), "no pack has it");
    let renamed = edited("event =", "procedure = 'Judge'\nevent =", "[kafka]\ntopic = 'own'");
    assert!(check_pack(&registry, &renamed).is_ok(), "its own topic may execute another procedure");
}

#[test]
fn a_pack_owns_the_topics_that_it_has_made_and_none_that_it_only_declares() {
    let own = "CREATE TOPIC rows_in EXECUTE PROCEDURE things.insert;";
    let ddl = "CREATE TABLE notes (id BIGINT); CREATE PROCEDURE Note AS INSERT INTO notes VALUES (?);";
    let of_server = "CREATE TOPIC notes_in EXECUTE PROCEDURE Note;";
    let server = Registry::new().schema("server", &format!("{ddl}{of_server}"), []).expect("a schema");
    let (declaring, _) =
        check_pack(&server, &with_ddl(edited("", "", ""), of_server)).expect("it changes nothing");
    let found = check_pack(&declaring, &with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC notes_in;"));
    let found = found.map(drop).expect_err("it is still the server's");
    assert!(found[0].message.contains("is not this pack's"), "{found:?}");
    let (first, _) = check_pack(&server, &with_ddl(edited("", "", ""), own)).expect("it may run");
    let (second, _) = check_pack(&first, &edited("", "", "")).expect("it leaves the topic behind");
    assert!(second.catalog().topics.iter().any(|topic| topic.name == "rows_in"));
    assert!(check_pack(&second, &other_pack("[kafka]\ntopic = 'rows_in'")).is_err());
    assert!(check_pack(&second, &edited("", "", "[kafka]\ntopic = 'rows_in'")).is_ok());
}

#[test]
fn a_list_has_networks_for_all_policies_or_for_none() {
    let lists = |matching: &str| format!("[lists]\nbad = {{ of = 'kind', match = '{matching}' }}");
    let (registry, _) = check_pack(&Registry::new(), &edited("", "", &lists("exact"))).expect("it may run");
    let found =
        check_pack(&registry, &other_pack(&lists("network"))).map(drop).expect_err("entries are lost");
    assert!(found[0].message.contains("things.things takes the list bad for networks"), "{found:?}");
    assert!(check_pack(&registry, &other_pack(&lists("prefix"))).is_ok());
    assert!(check_pack(&registry, &edited("", "", &lists("network"))).is_ok(), "it is the only one");
}

#[test]
fn columns_that_nothing_fills_are_warned_of() {
    let stream =
        "CREATE STREAM told PARTITION ON COLUMN owner_id (owner_id BIGINT NOT NULL, kinds VARCHAR(8));";
    let mut pack = with_ddl(edited("", "", "[publish]\nstream = 'told'"), stream);
    pack.files[0].1 = pack.files[0].1.replace("price DECIMAL", "level VARCHAR(8)");
    let (_, found) = check_pack(&Registry::new(), &pack).expect("it may run");
    let [of_level, of_stream] = &found[..] else { panic!("{found:?}") };
    assert!(of_level.message.starts_with("level stays empty"), "{of_level}");
    assert!(of_stream.message.ends_with("fills TOLD.kinds; did you mean kind?"), "{of_stream}");
}
