//! The packs that come with the server, as their users have them.

mod budget;
mod edge_cases;
mod erasure;
mod event_time;
mod follow_ups;
mod formats;
mod lifecycle;
mod lifetimes;
mod models;
mod operations;
mod registry;
mod shapes;
mod verdicts;
mod warnings;
mod windows;

use std::sync::Arc;
use tollgate_registry::{
    Registry, pack_tests,
    registry::check_pack,
    schema_change::{SchemaChange, SchemaChangeError},
    testing::Database,
};
use tollgate_rules::{
    casework::explanation,
    compile::{costs, shadow},
    deploy::deployments,
    model,
    runtime::{buffers, guards, stored_decision},
    *,
};
use tollgate_schema::{
    catalog::PackDef,
    value::{Decimal, Value},
};

/// The files of a pack below `procedures/packs`.
fn pack(name: &str) -> PackDef {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../procedures/packs").join(name);
    let entries = std::fs::read_dir(folder).expect("the pack is there").map(Result::unwrap);
    // `rules deploy` leaves a hidden file in the folder.
    let files = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')).map(|entry| {
        let path = entry.path();
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        (name, std::fs::read_to_string(path).expect("a text"))
    });
    let mut files: Vec<_> = files.collect();
    files.sort();
    PackDef { name: name.to_string(), files }
}

fn database(name: &str) -> Database {
    Database::new(Registry::new().pack(&pack(name)).unwrap_or_else(|error| panic!("{error}")))
}

#[test]
fn the_test_cases_of_the_packs_pass() {
    for name in ["wallet", "payments", "bonus", "cards", "cards_tuned", "catalogue"] {
        let outcomes = {
            let (pack, registry) = (pack(name), Registry::new());
            let (registry, found) = check_pack(&registry, &pack).expect("the pack is sound");
            assert_eq!(found, []);
            pack_tests::run(&registry, &pack).unwrap_or_else(|error| panic!("{error}"))
        };
        for outcome in &outcomes {
            assert_eq!(outcome.failure, None, "{name}, {}: {}", outcome.file, outcome.name);
        }
        assert!(!outcomes.is_empty() || name != "payments");
    }
}

#[test]
fn an_answer_belongs_to_the_version_that_gave_it() {
    let policy = |more: &str| {
        let pack = changed("assess.toml", "reasons = \"decision.reasons\"\n", more);
        let registry = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
        registry.get(registry.find("AssessPayment").expect("a policy")).policy.clone().expect("its own")
    };
    let names = |policy: &Policy| {
        let told = policy.outputs.answer.iter().filter(|(_, told)| *told != model::OutputField::ReplyMillis);
        told.map(|(name, _)| name.clone()).collect::<Vec<_>>()
    };
    let versions =
        [policy("reasons = \"decision.reasons\"\n"), policy(""), policy("why = \"decision.reasons\"\n")];
    for (a, first) in versions.iter().enumerate() {
        for (b, second) in versions.iter().enumerate() {
            assert_eq!(first.outputs.answers_with(names(second).iter().map(String::as_str)), a == b);
        }
    }
}

#[test]
fn a_repetition_gets_the_answer_of_the_first_time() {
    let mut database = database("payments");
    let tap = |amount: i64| {
        vec![Value::from("tx1001"), Value::from("account123"), Value::from(amount), Value::Null]
    };
    database.call("RISK_TAGS.insert", ("account123", 2i8)).expect("a tag");
    let first = database.call("DecideTransaction", tap(12_000)).expect("a decision");
    assert_eq!(first.get::<String>("action"), "BLOCK");
    assert_eq!(first.get::<String>("severity"), "high");
    database.now_us += 5_000_000;
    assert_eq!(database.call("DecideTransaction", tap(12_000)).expect("the same"), first);
    assert_eq!(database.table("transactions").rows.len(), 1);
    assert_eq!(database.table("decisions").rows.len(), 1);
    let other = database.call("DecideTransaction", tap(1)).expect_err("it is another payment").to_string();
    assert!(other.contains("another amount"), "{other}");
}

#[test]
fn a_decision_has_nothing_of_the_one_before() {
    let assessment = |user: &str, amount: i64, device: Option<&str>, is_rooted: i8| {
        let texts = [user, "m1", "card"].map(Value::from);
        let device = device.map_or(Value::Null, Value::from);
        (
            "AssessPayment",
            [&texts[..], &[amount.into(), user.into(), device, 0_i8.into(), is_rooted.into(), 0_i8.into()]]
                .concat(),
        )
    };
    let calls = [
        assessment("somebody with a long name", 90_000, Some("d1"), 1),
        assessment("u2", 5, Some("\\N"), 0),
        ("DecideTransaction", vec!["tx1".into(), "a".into(), 12_000_i64.into(), Value::Null]),
        assessment("u3", 90_000, Some(&"d".repeat(5_000)), 1),
        assessment("é", 7, None, 0),
    ];
    let decide = |has_new_buffers: bool| {
        let mut database = database("payments");
        let answers = calls.each_ref().map(|(procedure, values)| {
            if has_new_buffers {
                buffers::Buffers::with(std::mem::take);
            }
            database.call(procedure, values.clone()).map_err(|error| error.to_string())
        });
        (answers, database.table("TOLLGATE_DECISIONS").rows)
    };
    let (answers, kept) = decide(false);
    assert_eq!(answers.each_ref().map(Result::is_ok), [true, true, true, false, true]);
    assert_eq!((answers, kept), decide(true));
}

/// The payments pack with one text of a file in the place of another.
fn changed(file: &str, from: &str, to: &str) -> PackDef {
    let mut pack = pack("payments");
    let (_, text) = pack.files.iter_mut().find(|(name, _)| name == file).expect("the file is there");
    assert!(text.contains(from), "{from} is not in {file}");
    *text = text.replace(from, to);
    pack
}

#[test]
fn a_kept_decision_outlives_the_order_of_its_columns() {
    let registry = Registry::new().pack(&pack("payments")).expect("a sound pack");
    let event = |pack: &PackDef| {
        let policies = compile(registry.catalog(), pack).expect("a sound pack").policies;
        policies.into_iter().find(|policy| policy.id.name == "transactions").expect("the policy").event
    };
    let before = event(&pack("payments"));
    assert_eq!(before.names, ["transaction_id", "account_id", "amount", "at"]);
    let inputs = "{ transaction_id = \"transaction_id\", account_id";
    let now = event(&changed(
        "transactions.toml",
        inputs,
        "{ severity = \"severity\", transaction_id = \"transaction_id\", account_id",
    ));
    assert_eq!(now.names, ["severity", "transaction_id", "account_id", "amount", "at"]);
    let amount = Value::Decimal(Decimal::new(5, 0));
    let event = vec![Value::from("tx1"), Value::from("a"), amount, Value::Timestamp(7)];
    let decision = stored_decision::StoredDecision {
        event: event.clone(),
        columns: before.columns.clone().into(),
        policy: "assess".into(),
        pack: "payments".into(),
        ruleset: model::Ruleset(-7),
        decided_us: 2,
        at_us: 1,
        seen: vec![1, 2, 3].into(),
        circumstances: stored_decision::DecisionExtras::default(),
        judgement: model::Evaluation {
            outcome: tollgate_procedures::transaction::Outcome::Block,
            action: "REJECT".into(),
            score: None,
            level: None,
            severity: None,
            coverage: 100,
            rules: Vec::new(),
            reasons: model::Texts::default(),
            advice: model::Texts::default(),
            customer: None,
        },
    };
    assert_eq!(decision.event_for(&before), event);
    assert_eq!(decision.event_for(&now), [vec![Value::Null], event].concat());
    // The quick ways say the same, also of values that are not of their columns' types any more.
    let mut retyped = decision.clone();
    (retyped.event[0], retyped.event[2]) = (Value::from("x".repeat(5_000).as_str()), Value::from(5_i32));
    for (table, decision) in [(&before, &decision), (&now, &decision), (&before, &retyped)] {
        let mut fitted = decision.clone();
        fitted.fit(table);
        assert_eq!(fitted.event, decision.event_for(table));
    }
    let mut bytes = Vec::new();
    decision.write(&mut bytes);
    let head = stored_decision::DecisionHeader::read(&bytes).unwrap();
    let values: Vec<_> =
        (0..now.names.len()).map(|position| head.value_at(&now, position).unwrap()).collect();
    assert_eq!(values, decision.event_for(&now));
    assert!(!decision.had(&now, 0) && decision.had(&now, 1));
}

#[test]
fn a_topic_goes_with_the_rules_that_it_is_for() {
    let registry = Registry::new().pack(&pack("payments")).expect("a sound pack");
    let topics = |change: Result<(SchemaChange, Vec<_>), SchemaChangeError>| {
        let catalog = change.expect("a sound change").0.after().clone();
        catalog.topics.iter().map(|topic| topic.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(topics(SchemaChange::by_ddl(&registry, "DROP PACK payments", 0)), ["DECISIONS"]);
    let other = changed("transactions.toml", "\"transaction_topic\"", "\"payments_topic\"");
    assert_eq!(topics(SchemaChange::by_pack(&registry, &other, 0)), ["DECISIONS", "payments_topic"]);
    let same = topics(SchemaChange::by_pack(&registry, &pack("payments"), 0));
    assert_eq!(same, ["DECISIONS", "transaction_topic"]);
}

#[test]
fn events_that_were_read_without_tokens_do_not_reach_rules_that_have_them() {
    let version = |tokens: &str| {
        let mut pack = edge_cases::edited("time = 'at'", &format!("time = 'at', tokens = [{tokens}]"), "");
        pack.files[0].1 = pack.files[0].1.replace("kind VARCHAR(8)", "kind VARCHAR(36)");
        pack
    };
    let before = Registry::new().pack(&version("")).expect("a sound pack");
    let is_replaced = |pack: PackDef| {
        let (after, _) = check_pack(&before, &pack).expect("a sound pack");
        after.get(before.find("things").expect("its procedure")).is_former()
    };
    assert_eq!([version(" "), version("'kind'")].map(is_replaced), [false, true]);
}

/// A pack of one policy with a rule for each condition.
fn pack_of(conditions: &[&str]) -> PackDef {
    let schema = "CREATE TABLE things (owner_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, size BIGINT,
            price DECIMAL, kind VARCHAR(8), action VARCHAR(8) NOT NULL) USING TTL 30 DAYS ON COLUMN at;
        PARTITION TABLE things ON COLUMN owner_id;
        CREATE INDEX things_of_owner ON things (owner_id, at);
        CREATE INDEX things_by_time ON things (at);";
    let rules = conditions.iter().enumerate().map(|(number, condition)| {
        format!("[[rule]]\nname = 'r{number}'\nwhen = '''{condition}'''\naction = 'STOP'\n")
    });
    let policy = format!(
        "policy = 'things'\nevent = {{ table = 'things', time = 'at' }}\nentities = {{ owner = 'owner_id' }}
         otherwise = {{ action = 'PASS' }}\n{}",
        rules.collect::<String>()
    );
    let files = [("schema.sql", schema), ("things.toml", &policy)];
    let files = files.map(|(name, text)| (name.to_string(), text.to_string()));
    PackDef { name: "things".to_string(), files: files.to_vec() }
}

fn warnings_of(conditions: &[&str]) -> Vec<String> {
    let pack = pack_of(conditions);
    let (_, found) = check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
    found.into_iter().map(|finding| finding.message).collect()
}

#[test]
fn rules_that_are_probably_not_meant_are_told() {
    let cases: [(&[&str], &str); 11] = [
        (&["size > 5 && size < 3"], "r0 never hits: `size` can't be all that it asks"),
        (&["kind == 'a' && kind == 'b'"], "r0 never hits: `kind` can't be all that it asks"),
        (&["1 > 2"], "r0 never hits: its condition is false"),
        (&["size > 5", "!(size <= 5)"], "r1 hits whenever r0 does: they ask the same"),
        (&["size < 10", "size > 10"], "between r0 and r1 is a gap: no rule hits when size = 10"),
        (
            &["price > 5000 && price <= 10000 && size >= 2", "price > 10000 && size >= 3"],
            "between r0 and r1 is a gap: no rule hits when price = 10000.01, size = 2",
        ),
        // What is no fault.
        (&["price > 5000 && price <= 10000 && size >= 2", "price > 10000 && size >= 2"], ""),
        (&["price > 5000 && price <= 10000", "price > 10000 && size > 2", "price > 10000 && size <= 2"], ""),
        (&["size < 10", "size > 90"], ""),
        (&["size == 1 && kind == 'a'", "size == 2 && price > 1"], ""),
        (&["size > 5 || kind != 'a'", "size > 6", "kind in ['a', 'b']"], ""),
    ];
    for (conditions, expected) in cases {
        let expected: Vec<_> = [expected].into_iter().filter(|text| !text.is_empty()).collect();
        assert_eq!(warnings_of(conditions), expected, "{conditions:?}");
    }
}

#[test]
fn a_text_that_reads_like_several_codes_is_told() {
    let is_told = |text| warnings_of(&[&format!("kind == '{text}'")]).concat().contains("that very text");
    assert_eq!(["DE,AT", "DE | AT", "DE or AT", "not DE", "except DE", "D%"].map(is_told), [true; 6]);
    assert_eq!(["DE", "Doe, Jo", "not yet", "10%"].map(is_told), [false; 4]);
}

#[test]
fn milliseconds_without_their_seconds_and_braces_in_an_advice_are_told() {
    let gap = "(now - owner.things.last().at)";
    assert!(warnings_of(&[&format!("{gap}.getMilliseconds() < 500")])[0].contains("part below a second"));
    assert!(warnings_of(&[&format!("{gap}.getSeconds() * 1000 + {gap}.getMilliseconds() < 500")]).is_empty());
    let mut pack = pack_of(&["size > 5"]);
    pack.files[1].1 += "advise = 'Ask about {size}'";
    let (_, found) = check_pack(&Registry::new(), &pack).expect("it may run");
    assert!(found[0].message.contains("told with its braces"), "{found:?}");
}

#[test]
fn a_set_that_seems_to_copy_a_value_is_told() {
    let is_told = |value: &str| {
        let mut pack = pack_of(&["size > 5"]);
        pack.files[0].1 += "CREATE TABLE owners (owner_id BIGINT NOT NULL PRIMARY KEY, note VARCHAR(8));
            PARTITION TABLE owners ON COLUMN owner_id;";
        pack.files[1].1 = pack.files[1].1.replace("'owner_id'", "{ column = 'owner_id', row = 'owners' }");
        pack.files[1].1 += &format!("set = {{ 'owner.note' = '{value}' }}");
        let (_, found) = check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
        found.iter().any(|finding| finding.message.contains("constants only"))
    };
    assert_eq!(["kind", "{size}", "large"].map(is_told), [true, true, false]);
}

#[test]
fn an_action_that_is_nearly_a_usual_word_is_told() {
    let warnings = |action: &str, more: &str| {
        let mut pack = pack_of(&["size > 5"]);
        pack.files[1].1 = pack.files[1].1.replace("STOP", action) + more;
        let (_, found) = check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
        Vec::from_iter(found.into_iter().map(|finding| finding.message))
    };
    let told = "callers will be told REFUES; did you mean REFUSE? If not, say in [actions] what it means";
    assert_eq!(warnings("REFUES", ""), [told]);
    for (action, more) in [("REFUSED", ""), ("PARK", ""), ("LOCK", "[actions]\nLOCK = 'block'")] {
        assert_eq!(warnings(action, more), Vec::<String>::new(), "{action}");
    }
}

#[test]
fn a_number_beyond_its_bounds_is_refused_and_not_kept() {
    let pack = changed("assess.toml", "above = 0", "above = 0, below = 1000");
    let mut database = Database::new(Registry::new().pack(&pack).expect("a sound pack"));
    for (amount, told) in
        [(0, Some("greater than 0")), (1, None), (999, None), (1000, Some("less than 1000"))]
    {
        let error = database.call("AssessPayment", ("u1", "m1", "card", amount)).err();
        let error = error.map(|error| error.to_string());
        assert_eq!(error.as_ref().and_then(|error| Some(error.split_once("must be ")?.1)), told, "{error:?}");
    }
    assert_eq!(database.table("risk_assessments").rows.len(), 2);
    let found = check_pack(&Registry::new(), &changed("assess.toml", "above = 0", "above = 5, below = 5"));
    assert!(found.map(drop).expect_err("nothing passes")[0].message.starts_with("no amount can pass"));
}

#[test]
fn a_typing_error_in_a_test_case_fails_it() {
    let failure = |members: &str, expected: &str| {
        let mut pack = pack("payments");
        pack.files.retain(|(name, _)| !name.ends_with(".test.toml"));
        let case = format!(
            "[[case]]\nname = 'it'\n[[case.event]]\nat = '2026-03-02 10:00:00'\nexpect = {{ {expected} }}
            body = {{ user_id = 'u', merchant_id = 'm', payment_method = 'c', transaction_amount = 1, {members} }}"
        );
        pack.files.push(("assess.test.toml".to_string(), case));
        let registry = Registry::new().pack(&pack).expect("a sound pack");
        pack_tests::run(&registry, &pack).expect("a sound file").remove(0).failure.unwrap_or_default()
    };
    assert_eq!(failure("currency = 'EUR', user_ip = 1", "decision = 'APPROVE'"), "");
    let told = "event 1: the policy reads no member is_rootet of a body; did you mean is_rooted?";
    assert_eq!(failure("device_info = { is_rootet = true }", ""), told);
    let told = "event 1: the answer has no member decison; did you mean decision?";
    assert_eq!(failure("currency = 'EUR'", "decison = 'APPROVE'"), told);
}

/// Why a case of these events fails, by a policy that stops whoever came within the hour before.
fn failure_of(body: &str, events: &[(&str, &str, &str)]) -> String {
    let mut pack = pack_of(&["owner.things.within('1h').size() > 0"]);
    pack.files[0].1 = pack.files[0].1.replace("at TIMESTAMP", "at TIMESTAMP DEFAULT NOW");
    pack.files[1].1 += &format!(
        "[http]\npath = '/things'\nbody = {{ owner_id = 'owner', size = 'size', price = 'price'{body} }}
         answer = {{ action = 'decision.action', size = 'size', price = 'price' }}"
    );
    let events = events.iter().map(|(time, members, expected)| {
        format!("[[case.event]]\nat = '2026-03-02 {time}:00'\nbody = {{ owner = 1{members} }}\nexpect = {{ {expected} }}\n")
    });
    pack.files.push((
        "things.test.toml".to_string(),
        format!("[[case]]\nname = 'it'\n{}", String::from_iter(events)),
    ));
    let registry = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
    pack_tests::run(&registry, &pack).expect("a sound file").remove(0).failure.unwrap_or_default()
}

#[test]
fn an_event_of_a_test_case_has_its_time_though_it_comes_late_or_with_another() {
    let (pass, stop) = ("action = 'PASS'", "action = 'STOP'");
    let events = [("10:00", "", pass), ("10:00", "", stop), ("11:00", "", pass), ("08:00", "", pass)];
    assert_eq!(failure_of(", at = 'at'", &events), "");
    assert!(failure_of("", &[events[0], events[3]]).starts_with("event 2: it cannot come late"));
}

#[test]
fn a_test_case_compares_numbers_to_their_last_digit() {
    let members = ", size = 9007199254740993, price = '100000000.000000000001'";
    let passes = |expected| failure_of("", &[("10:00", members, expected)]).is_empty();
    assert_eq!(["size = 9007199254740993", "price = '100000000.000000000001'"].map(passes), [true; 2]);
    let others = ["size = 9007199254740992", "price = 100000000", "price = '100000000'"];
    assert_eq!(others.map(passes), [false; 3]);
    assert_eq!(failure_of("", &[("10:00", ", size = 5, price = 2.5", "size = 5.0, price = 2.50")]), "");
}

#[test]
fn a_test_case_cannot_pass_by_sending_its_event_no_time() {
    let mut pack = pack_of(&["size > 5"]);
    let case = "[[case]]\nname = 'it'\n[[case.event]]\nat = '2026-03-02 10:00:00'\nbody = {}\ntimes = 0";
    pack.files.push(("things.test.toml".to_string(), case.to_string()));
    let registry = Registry::new().pack(&pack).expect("a sound pack");
    let refusal = pack_tests::run(&registry, &pack).expect_err("it would try nothing").to_string();
    assert!(refusal.contains("times = 0") && refusal.contains("nonzero"), "{refusal}");
}

#[test]
fn a_test_case_puts_integers_on_a_list() {
    let mut pack = pack_of(&["size in lists.bad"]);
    pack.files[1].1 += "[lists]\nbad = 'size'\n[http]\npath = '/t'";
    let event = |size, action| {
        format!(
            "{{ at = '2026-03-02 10:00:00', body = {{ owner_id = 1, size = {size} }}, expect.action = '{action}' }}"
        )
    };
    let events = [event(9, "STOP"), event(-3, "STOP"), event(8, "STOP"), event(7, "PASS")].join(", ");
    let case = format!("[[case]]\nname = 'it'\nlists = {{ bad = [9, -3, '8'] }}\nevent = [{events}]");
    pack.files.push(("things.test.toml".to_string(), case));
    let registry = Registry::new().pack(&pack).expect("a sound pack");
    let results = pack_tests::run(&registry, &pack).expect("a sound case");
    assert_eq!(Vec::from_iter(results.into_iter().map(|result| result.failure)), [None]);
}

#[test]
fn windows_that_are_longer_than_events_are_kept_are_told() {
    let window = |window: &str| warnings_of(&[&format!("owner.things.{window}.size() > 5")]);
    let told = "looks further back than rows of THINGS are kept, which is 30d (USING TTL)";
    assert_eq!(window("within('90d')"), [format!("`owner.things.within('90d').size()` {told}")]);
    assert_eq!(window("this('month')"), [format!("`owner.things.this('month').size()` {told}")]);
    assert_eq!(window("within('30d')"), Vec::<String>::new());
    assert_eq!(window("recent(5)"), Vec::<String>::new());
    let mut wallet = pack("wallet");
    for (_, text) in &mut wallet.files {
        *text = text.replace(
            ");\nPARTITION TABLE spends",
            ") USING TTL 400 DAYS ON COLUMN at;\nPARTITION TABLE spends",
        );
        *text = text.replace(r#"device.spends.within("1h")"#, r#"device.spends.within("900d")"#);
    }
    let (_, found) = check_pack(&Registry::new(), &wallet).expect("the pack is sound");
    let is_of_later_rule = |message: &str| message.contains("900d") && message.contains("looks further back");
    assert!(found.iter().any(|finding| is_of_later_rule(&finding.message)), "{found:?}");
}

#[test]
fn rows_that_never_count_are_told_at_their_place() {
    let pack = changed("amount.csv", "> 50000,", "> 1000,");
    let (_, found) = check_pack(&Registry::new(), &pack).expect("the pack is sound");
    let told = "amount.csv:3:1: warning: amount_2 never counts: amount_1 hits before it";
    assert!(found.iter().any(|finding| finding.to_string() == told), "{found:?}");
}

#[test]
fn a_policy_has_no_path_of_the_server() {
    let answer = |path: &str| {
        let pack = changed("assess.toml", "/api/v1/risk/assess", path);
        check_pack(&Registry::new(), &pack).map(|_| ()).map_err(|found| found[0].message.clone())
    };
    let refused = |path: &str| Err(format!("the server itself answers at {path}; choose another path"));
    assert_eq!(answer("/api/v1/packs/mine"), refused("/api/v1/packs/mine"));
    assert_eq!(answer("/metrics"), refused("/metrics"));
    assert_eq!(answer("/api/v1/packsaddle"), Ok(()));
}

#[test]
fn each_rule_is_told_what_it_costs() {
    let pack = pack_of(&[
        "size > 5",
        "owner.things.within('1h').size() > 5",
        "kind == 'a'",
        "owner.things.recent(3).exists(t, t.size % 2 == 1)",
        "owner.things.exists(t, owner.things.within('1d').exists(u, u.size > t.size))",
        "owner.things.within('1h').exists(t, t.kind == kind)",
    ]);
    let registry = Registry::new().pack(&pack).expect("a sound pack");
    let policy = &compile(registry.catalog(), &pack).expect("a sound pack").policies[0];
    let costs = costs::rule_costs(policy)
        .into_iter()
        .map(|cost| format!("{}: {}\n", cost.rules.join(" "), cost.text));
    expect_test::expect![[r#"
        r0 r2: the event alone
        r1: running totals over 1h of owner.things
        r3: a walk over the newest 3 of owner.things, row by row
        r4: a walk over up to all of owner.things, row by row; a walk over 1d of owner.things, anew for each row of another walk
        r5: a walk over 1h of owner.things
    "#]]
    .assert_eq(&costs.collect::<String>());
}

#[test]
fn a_decision_without_a_score_says_what_was_missing() {
    let pack = changed("assess.toml", "[score]\n", "[score]\ncoverage = 100\n");
    let mut database = Database::new(Registry::new().pack(&pack).expect("a sound pack"));
    let located_nowhere = ("u1", "m1", "card", 5, "t1", "d1", 0i8, 0i8, 1i8);
    let answer = database.call("AssessPayment", located_nowhere).expect("a decision");
    assert_eq!(answer.get::<i16>("risk_score"), -1);
    assert_eq!(answer.get::<String>("reasons"), r#"["Missing: country"]"#);
    assert_eq!(answer.get::<String>("decision"), "REVIEW");

    database.put_on_list("blocked_users", &["u2".to_string()]).expect("a list");
    let answer = database.call("AssessPayment", ("u2", "m1", "card", 5, "t2", "d1", 0i8, 0i8, 1i8));
    assert_eq!(answer.expect("a decision").get::<String>("decision"), "REJECT", "what is known is enough");
}

#[test]
fn a_deployment_changes_only_what_its_schema_says_anew() {
    let registry = Registry::new().pack(&pack("payments")).expect("a sound pack");
    let by_hand = "ALTER TABLE transactions ALTER USING TTL 900 DAYS ON COLUMN at;
        ALTER TABLE transactions ALTER COLUMN label VARCHAR(99 BYTES)";
    let registry =
        registry.over(SchemaChange::by_ddl(&registry, by_hand, 0).expect("sound").0.after().clone());
    let after = |from: &str, to: &str| {
        let (registry, _) = check_pack(&registry, &changed("schema.sql", from, to)).expect("a sound pack");
        let table = registry.catalog().table(registry.catalog().find("transactions").expect("its table"));
        let label = table.columns[table.column("label").expect("its column")].column_type;
        let kept = tollgate_cel::span_text(table.ttl.as_ref().expect("its TTL").period_us);
        format!("{} columns, {label}, {kept}", table.columns.len())
    };
    assert_eq!(after("-- Payments", "-- All payments"), "7 columns, VARCHAR(99 BYTES), 900d");
    assert_eq!(after("  label  ", "  note INTEGER, label "), "8 columns, VARCHAR(99 BYTES), 900d");
    assert_eq!(after("400 DAYS", "500 DAYS"), "7 columns, VARCHAR(99 BYTES), 500d");
    assert_eq!(after("VARCHAR(16 BYTES)", "VARCHAR(120 BYTES)"), "7 columns, VARCHAR(120 BYTES), 900d");
}

#[test]
fn what_would_keep_a_policy_from_its_work_is_refused() {
    let registry = tollgate_metro::registry().pack(&pack("payments")).expect("a sound pack");
    for (ddl, told) in [
        ("DROP TOPIC transaction_topic", "needs the topic transaction_topic"),
        (
            "ALTER TABLE transactions ALTER COLUMN decision VARCHAR(4 BYTES)",
            "BLOCK does not fit TRANSACTIONS.DECISION",
        ),
    ] {
        let error = SchemaChange::by_ddl(&registry, ddl, 0).map(drop).expect_err(ddl).to_string();
        assert!(error.contains(told), "{error}");
    }
    let rival = PackDef { name: "metro".to_string(), ..pack("transit") };
    let found = check_pack(&registry, &rival).map(drop).expect_err("only one is asked");
    assert!(found[0].message.starts_with("ValidateEntry asks the rules of pack transit"), "{found:?}");
    assert!(check_pack(&registry, &pack("transit")).is_ok());
}

#[test]
fn reasons_are_cut_to_their_column() {
    let pack = changed("schema.sql", "VARCHAR(1024)", "VARCHAR(5)");
    let mut database = Database::new(Registry::new().pack(&pack).expect("a sound pack"));
    database.call("RISK_TAGS.insert", ("a", 2i8)).expect("a tag");
    let answer = database.call("DecideTransaction", ("tx1", "a", 12_000)).expect("a decision");
    let reasons: Vec<String> = serde_json::from_str(&answer.get::<String>("reasons")).expect("a list");
    assert_eq!(database.table("decisions").rows[0][4], Value::from(&reasons[0][..5]));
}

#[test]
fn no_file_of_a_pack_is_forgotten() {
    for (name, files) in
        [("payments", tollgate_rules::bundled::PAYMENTS), ("transit", tollgate_rules::bundled::TRANSIT)]
    {
        let brought: Vec<(String, String)> =
            files.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
        assert_eq!(brought, pack(name).files);
    }
}
