//! In-process tests of rule packs: the bundled packs, diagnostics, the pack test runner and deployment
//! checks.

mod budget;
mod cases;
mod control_group;
mod copies;
mod disk_reads;
mod drift;
mod edge_cases;
mod erasure;
mod evasion;
mod event_time;
mod faults;
mod features;
mod follow_ups;
mod formats;
mod imports;
mod inputs;
mod lifecycle;
mod lifetimes;
mod mistakes;
mod models;
mod operations;
mod pending;
mod records;
mod recovery;
mod registry;
mod scan_limit;
mod search;
mod shapes;
mod tiering;
mod unflagged;

mod shared_lists;
mod shared_tables;
mod verdicts;
mod warnings;
mod windows;

use std::sync::Arc;
use tollgate_casework::explanation;
use tollgate_registry::{
    Registry, pack_tests,
    registry::check_pack,
    schema_change::{SchemaChange, SchemaChangeError},
    testing::Database,
};
use tollgate_rules::{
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

/// Reads a pack from `procedures/packs`.
fn pack(name: &str) -> PackDef {
    let directory =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../procedures/packs").join(name);
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);

    // `rules deploy` leaves a hidden file in the directory.
    let files = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')).map(|entry| {
        let path = entry.path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        (name, std::fs::read_to_string(path).unwrap())
    });

    let mut files: Vec<_> = files.collect();
    files.sort();
    PackDef { name: name.to_string(), files }
}

fn database(name: &str) -> Database {
    Database::new(Registry::new().pack(&pack(name)).unwrap_or_else(|error| panic!("{error}")))
}

#[test]
fn bundled_pack_test_cases_pass() {
    for name in ["wallet", "payments", "bonus", "cards", "cards_tuned", "catalogue", "shop"] {
        let outcomes = {
            let pack = pack(name);
            let registry = Registry::new();
            let (registry, found) = check_pack(&registry, &pack).unwrap();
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
fn response_fields_identify_the_policy_version() {
    let policy = |more: &str| {
        let pack = payments_with("assess.toml", "reasons = \"decision.reasons\"\n", more);
        let registry = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
        registry.get(registry.find("AssessPayment").unwrap()).policy.clone().unwrap()
    };

    let names = |policy: &Policy| {
        let outputs =
            policy.outputs.response.iter().filter(|(_, field)| *field != model::OutputField::ReplyMillis);
        outputs.map(|(name, _)| name.clone()).collect::<Vec<_>>()
    };

    let versions =
        [policy("reasons = \"decision.reasons\"\n"), policy(""), policy("why = \"decision.reasons\"\n")];
    for (first_index, first) in versions.iter().enumerate() {
        for (second_index, second) in versions.iter().enumerate() {
            assert_eq!(
                first.outputs.has_response_columns(names(second).iter().map(String::as_str)),
                first_index == second_index
            );
        }
    }
}

#[test]
fn retry_returns_the_original_response() {
    let mut database = database("payments");
    let tap = |amount: i64| {
        vec![Value::from("tx1001"), Value::from("account123"), Value::from(amount), Value::Null]
    };
    database.call("RISK_TAGS.insert", ("account123", 2i8)).unwrap();

    let first = database.call("DecideTransaction", tap(12_000)).unwrap();
    assert_eq!(first.get::<String>("action"), "BLOCK");
    assert_eq!(first.get::<String>("severity"), "high");

    database.now_us += 5_000_000;
    assert_eq!(database.call("DecideTransaction", tap(12_000)).unwrap(), first);
    assert_eq!(database.table("transactions").rows.len(), 1);
    assert_eq!(database.table("decisions").rows.len(), 1);

    let other = database.call("DecideTransaction", tap(1)).unwrap_err().to_string();
    assert!(other.contains("a different amount"), "{other}");
}

#[test]
fn reused_buffers_do_not_leak_between_decisions() {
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
        let results = calls.each_ref().map(|(procedure, values)| {
            if has_new_buffers {
                buffers::Buffers::with(std::mem::take);
            }
            database.call(procedure, values.clone()).map_err(|error| error.to_string())
        });

        (results, database.table("TOLLGATE_DECISIONS").rows)
    };

    let (results, stored) = decide(false);
    assert_eq!(results.each_ref().map(Result::is_ok), [true, true, true, false, true]);
    assert_eq!((results, stored), decide(true));
}

/// Returns the `payments` pack with `from` replaced by `to` in `file`.
fn payments_with(file: &str, from: &str, to: &str) -> PackDef {
    let mut pack = pack("payments");
    let (_, text) = pack.files.iter_mut().find(|(name, _)| name == file).unwrap();
    assert!(text.contains(from), "{from} is not in {file}");
    *text = text.replace(from, to);
    pack
}

#[test]
fn stored_decision_survives_column_reordering() {
    let registry = Registry::new().pack(&pack("payments")).unwrap();
    let event = |pack: &PackDef| {
        let policies = compile(registry.catalog(), pack).unwrap().policies;
        policies.into_iter().find(|policy| policy.id.name == "transactions").unwrap().event
    };
    let before = event(&pack("payments"));
    assert_eq!(before.names, ["transaction_id", "account_id", "amount", "at"]);

    let now = event(&payments_with("transactions.toml", "[http.body]", "[http.body]\nseverity = 'severity'"));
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
        observations: vec![1, 2, 3].into(),
        extras: stored_decision::DecisionExtras::default(),
        evaluation: model::Evaluation {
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

    // The fast paths must agree with `event_for`, even for values that no longer fit their column type.
    let mut retyped = decision.clone();
    retyped.event[0] = Value::from("x".repeat(5_000).as_str());
    retyped.event[2] = Value::from(5_i32);
    for (table, decision) in [(&before, &decision), (&now, &decision), (&before, &retyped)] {
        let mut fitted = decision.clone();
        fitted.adapt_to(table);
        assert_eq!(fitted.event, decision.event_for(table));
    }

    let mut bytes = Vec::new();
    decision.write(&mut bytes);
    let head = stored_decision::DecisionHeader::read(&bytes).unwrap();
    let values: Vec<_> =
        (0..now.names.len()).map(|position| head.value_at(&now, position).unwrap()).collect();
    assert_eq!(values, decision.event_for(&now));
    assert!(!decision.has_column(&now, 0) && decision.has_column(&now, 1));
}

#[test]
fn policy_topic_follows_deployment_and_drop() {
    let registry = Registry::new().pack(&pack("payments")).unwrap();
    let topics = |change: Result<(SchemaChange, Vec<_>), SchemaChangeError>| {
        let catalog = change.unwrap().0.after().clone();
        catalog.topics.iter().map(|topic| topic.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(topics(SchemaChange::by_ddl(&registry, "DROP PACK payments", 0)), ["DECISIONS"]);

    let other = payments_with("transactions.toml", "\"transaction_topic\"", "\"payments_topic\"");
    assert_eq!(topics(SchemaChange::by_pack(&registry, &other, 0)), ["DECISIONS", "payments_topic"]);

    let same = topics(SchemaChange::by_pack(&registry, &pack("payments"), 0));
    assert_eq!(same, ["DECISIONS", "transaction_topic"]);
}

#[test]
fn enabling_tokenization_retires_the_old_procedure() {
    let version = |tokens: &str| {
        let mut pack = edge_cases::edited("time = 'at'", &format!("time = 'at', tokens = [{tokens}]"), "");
        pack.files[0].1 = pack.files[0].1.replace("kind VARCHAR(8)", "kind VARCHAR(36)");
        pack
    };

    let before = Registry::new().pack(&version("")).unwrap();
    let is_replaced = |pack: PackDef| {
        let (after, _) = check_pack(&before, &pack).unwrap();
        after.get(before.find("things").unwrap()).is_retired()
    };
    assert_eq!([version(" "), version("'kind'")].map(is_replaced), [false, true]);
}

/// Returns the test pack `things`, which has one policy with a rule for each condition.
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
    found.into_iter().map(|diagnostic| diagnostic.message).collect()
}

#[test]
fn constant_conditions_duplicates_and_gaps_warn() {
    let cases: [(&[&str], &str); 9] = [
        (&["1 > 2"], "r0 never matches: its condition is always false"),
        (&["size > 5", "!(size <= 5)"], "r1 has the same condition as r0"),
        (&["size < 10", "size > 10"], "gap between r0 and r1: no rule matches when size = 10"),
        (
            &["price > 5000 && price <= 10000 && size >= 2", "price > 10000 && size >= 3"],
            "gap between r0 and r1: no rule matches when price = 10000.01, size = 2",
        ),
        // These rules must not produce a warning.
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
fn string_that_looks_like_a_list_or_pattern_warns() {
    let warns = |text| {
        let (Ok((_, found)) | Err(found)) =
            check_pack(&Registry::new(), &pack_of(&[&format!("kind == '{text}'")]));
        found.iter().any(|diagnostic| diagnostic.message.contains("compared as a literal string"))
    };
    assert_eq!(["DE,AT", "DE | AT", "DE or AT", "not DE", "except DE", "D%"].map(warns), [true; 6]);
    assert_eq!(["DE", "Doe, Jo", "not yet", "10%"].map(warns), [false; 4]);
}

#[test]
fn bare_get_milliseconds_and_braces_in_advice_warn() {
    let gap = "(now - owner.things.last().at)";
    assert!(
        warnings_of(&[&format!("{gap}.getMilliseconds() < 500")])[0].contains("only the sub-second part")
    );
    assert!(warnings_of(&[&format!("{gap}.getSeconds() * 1000 + {gap}.getMilliseconds() < 500")]).is_empty());

    let mut pack = pack_of(&["size > 5"]);
    pack.files[1].1 += "advise = 'Ask about {size}'";
    let (_, found) = check_pack(&Registry::new(), &pack).unwrap();
    assert!(found[0].message.contains("braces in the advice of r0 are output literally"), "{found:?}");
}

#[test]
fn set_value_that_looks_like_a_column_is_reported() {
    let is_error = |value: &str| {
        let mut pack = pack_of(&["size > 5"]);
        pack.files[0].1 += "CREATE TABLE owners (owner_id BIGINT NOT NULL PRIMARY KEY, note VARCHAR(8));
            PARTITION TABLE owners ON COLUMN owner_id;";
        pack.files[1].1 = pack.files[1].1.replace("'owner_id'", "{ column = 'owner_id', row = 'owners' }");
        pack.files[1].1 += &format!("set = {{ 'owner.note' = '{value}' }}");

        let (Ok((_, found)) | Err(found)) = check_pack(&Registry::new(), &pack);
        Some(found.iter().find(|diagnostic| diagnostic.message.contains("only constants"))?.is_error)
    };
    assert_eq!(["kind", "{size}", "large"].map(is_error), [Some(false), Some(true), None]);
}

#[test]
fn misspelled_action_warns() {
    let warnings = |action: &str, more: &str| {
        let mut pack = pack_of(&["size > 5"]);
        pack.files[1].1 = pack.files[1].1.replace("STOP", action) + more;
        let (_, found) = check_pack(&Registry::new(), &pack).unwrap_or_else(|found| panic!("{found:?}"));
        found.into_iter().map(|diagnostic| diagnostic.message).collect::<Vec<_>>()
    };

    let expected = "action REFUES looks misspelled; did you mean REFUSE? If not, declare it in [actions]";
    assert_eq!(warnings("REFUES", ""), [expected]);

    for (action, more) in [("REFUSED", ""), ("PARK", ""), ("LOCK", "[actions]\nLOCK = 'block'")] {
        assert_eq!(warnings(action, more), Vec::<String>::new(), "{action}");
    }
}

#[test]
fn out_of_bounds_value_is_rejected_and_not_stored() {
    let pack = payments_with("assess.toml", "above = 0", "above = 0, below = 1000");
    let mut database = Database::new(Registry::new().pack(&pack).unwrap());
    for (amount, expected) in
        [(0, Some("greater than 0")), (1, None), (999, None), (1000, Some("less than 1000"))]
    {
        let error = database.call("AssessPayment", ("u1", "m1", "card", amount)).err();
        let error = error.map(|error| error.to_string());
        assert_eq!(
            error.as_ref().and_then(|error| Some(error.split_once("must be ")?.1)),
            expected,
            "{error:?}"
        );
    }

    assert_eq!(database.table("risk_assessments").rows.len(), 2);

    let found =
        check_pack(&Registry::new(), &payments_with("assess.toml", "above = 0", "above = 5, below = 5"));
    assert!(found.map(drop).unwrap_err()[0].message.starts_with("invalid bounds for amount"));
}

#[test]
fn misspelled_field_fails_a_test_case() {
    let failure = |fields: &str, expected: &str| {
        let mut pack = pack("payments");
        pack.files.retain(|(name, _)| !name.ends_with(".test.toml"));
        let case = format!(
            "[[case]]\nname = 'it'\n[[case.event]]\nat = '2026-03-02 10:00:00'\nexpect = {{ {expected} }}
            body = {{ user_id = 'u', merchant_id = 'm', payment_method = 'c', transaction_amount = 1, {fields} }}"
        );

        pack.files.push(("assess.test.toml".to_string(), case));
        let registry = Registry::new().pack(&pack).unwrap();
        pack_tests::run(&registry, &pack).unwrap().remove(0).failure.unwrap_or_default()
    };
    assert_eq!(failure("currency = 'EUR', user_ip = 1", "decision = 'APPROVE'"), "");

    let expected = "event 1: device_info.is_rootet: unknown field; did you mean is_rooted?";
    assert_eq!(failure("device_info = { is_rootet = true }", ""), expected);

    let expected = "event 1: the response has no field decison; did you mean decision?";
    assert_eq!(failure("currency = 'EUR'", "decison = 'APPROVE'"), expected);
}

/// Runs `events` as a pack test case and returns the failure message, which is empty if the case passes. The
/// policy stops any owner that has an event in the previous hour.
fn failure_of(body: &str, events: &[(&str, &str, &str)]) -> String {
    let mut pack = pack_of(&["owner.things.within('1h').size() > 0"]);
    pack.files[0].1 = pack.files[0].1.replace("at TIMESTAMP", "at TIMESTAMP DEFAULT NOW");
    pack.files[1].1 += &format!(
        "[http]\npath = '/things'\nbody = {{ owner_id = 'owner', size = 'size', price = 'price'{body} }}
         answer = {{ action = 'decision.action', size = 'size', price = 'price' }}"
    );

    let events = events.iter().map(|(time, fields, expected)| {
        format!("[[case.event]]\nat = '2026-03-02 {time}:00'\nbody = {{ owner = 1{fields} }}\nexpect = {{ {expected} }}\n")
    });
    pack.files.push((
        "things.test.toml".to_string(),
        format!("[[case]]\nname = 'it'\n{}", String::from_iter(events)),
    ));

    let registry = Registry::new().pack(&pack).unwrap_or_else(|error| panic!("{error}"));
    pack_tests::run(&registry, &pack).unwrap().remove(0).failure.unwrap_or_default()
}

#[test]
fn test_case_supports_late_and_simultaneous_events() {
    let pass = "action = 'PASS'";
    let stop = "action = 'STOP'";
    let events = [("10:00", "", pass), ("10:00", "", stop), ("11:00", "", pass), ("08:00", "", pass)];
    assert_eq!(failure_of(", at = 'at'", &events), "");
    assert!(failure_of("", &[events[0], events[3]]).starts_with("event 2: events must be in time order"));
}

#[test]
fn test_case_compares_numbers_exactly() {
    let fields = ", size = 9007199254740993, price = '100000000.000000000001'";
    let passes = |expected| failure_of("", &[("10:00", fields, expected)]).is_empty();
    assert_eq!(["size = 9007199254740993", "price = '100000000.000000000001'"].map(passes), [true; 2]);

    let others = ["size = 9007199254740992", "price = 100000000", "price = '100000000'"];
    assert_eq!(others.map(passes), [false; 3]);
    assert_eq!(failure_of("", &[("10:00", ", size = 5, price = 2.5", "size = 5.0, price = 2.50")]), "");
}

#[test]
fn test_case_rejects_zero_repetitions() {
    let mut pack = pack_of(&["size > 5"]);
    let case = "[[case]]\nname = 'it'\n[[case.event]]\nat = '2026-03-02 10:00:00'\nbody = {}\ntimes = 0";
    pack.files.push(("things.test.toml".to_string(), case.to_string()));

    let registry = Registry::new().pack(&pack).unwrap();
    let error = pack_tests::run(&registry, &pack).unwrap_err().to_string();
    assert!(error.contains("times = 0") && error.contains("nonzero"), "{error}");
}

#[test]
fn test_case_accepts_integer_list_entries() {
    let mut pack = pack_of(&["size in lists.bad"]);
    pack.files[1].1 += "[lists]\nbad = 'size'\n[http]\npath = '/t'";
    let event = |size, action| {
        format!(
            "{{ at = '2026-03-02 10:00:00', body = {{ owner_id = 1, size = {size} }}, expect.action = \
             '{action}' }}"
        )
    };

    let events = [event(9, "STOP"), event(-3, "STOP"), event(8, "STOP"), event(7, "PASS")].join(", ");
    let case = format!("[[case]]\nname = 'it'\nlists = {{ bad = [9, -3, '8'] }}\nevent = [{events}]");
    pack.files.push(("things.test.toml".to_string(), case));

    let registry = Registry::new().pack(&pack).unwrap();
    let results = pack_tests::run(&registry, &pack).unwrap();
    assert_eq!(Vec::from_iter(results.into_iter().map(|result| result.failure)), [None]);
}

#[test]
fn unreachable_table_row_warns_with_its_location() {
    let pack = payments_with("amount.csv", "> 50000,", "> 1000,");
    let (_, found) = check_pack(&Registry::new(), &pack).unwrap();
    let expected = "amount.csv:3:1: warning: amount_2 is unreachable: amount_1 always matches first";
    assert!(found.iter().any(|diagnostic| diagnostic.to_string() == expected), "{found:?}");
}

#[test]
fn reserved_http_path_is_rejected() {
    let check = |path: &str| {
        let pack = payments_with("assess.toml", "/api/v1/risk/assess", path);
        check_pack(&Registry::new(), &pack).map(|_| ()).map_err(|found| found[0].message.clone())
    };
    let reserved = |path: &str| Err(format!("path {path} is reserved by the server; choose another path"));
    assert_eq!(check("/api/v1/packs/mine"), reserved("/api/v1/packs/mine"));
    assert_eq!(check("/metrics"), reserved("/metrics"));
    assert_eq!(check("/api/v1/packsaddle"), Ok(()));

    let path = "/api/v1/webhooks/payments";
    assert_eq!(check(path), reserved(path));
}

#[test]
fn cost_is_reported_for_each_rule() {
    let pack = pack_of(&[
        "size > 5",
        "owner.things.within('1h').size() > 5",
        "kind == 'a'",
        "owner.things.recent(3).exists(t, t.size % 2 == 1)",
        "owner.things.exists(t, owner.things.within('1d').exists(u, u.size > t.size))",
        "owner.things.within('1h').exists(t, t.kind == kind)",
    ]);

    let registry = Registry::new().pack(&pack).unwrap();
    let policy = &compile(registry.catalog(), &pack).unwrap().policies[0];
    let costs = costs::rule_costs(policy)
        .into_iter()
        .map(|cost| format!("{}: {}\n", cost.rules.join(" "), cost.text));

    expect_test::expect![[r#"
        r0 r2: the event only
        r1: running totals over 1h of owner.things
        r3: a scan of the newest 3 of owner.things, row by row
        r4: a scan of the full history of owner.things, row by row, limited to 10000 rows; a scan of 1d of owner.things, repeated for each row of an outer scan, limited to 10000 rows
        r5: a summary over 1h of owner.things
    "#]]
    .assert_eq(&costs.collect::<String>());
}

#[test]
fn unscored_decision_lists_missing_inputs() {
    let pack = payments_with("assess.toml", "[score]\n", "[score]\ncoverage = 100\n");
    let mut database = Database::new(Registry::new().pack(&pack).unwrap());
    let without_location = ("u1", "m1", "card", 5, "t1", "d1", 0i8, 0i8, 1i8);
    let response = database.call("AssessPayment", without_location).unwrap();
    assert_eq!(response.get::<i16>("risk_score"), -1);
    assert_eq!(response.get::<String>("reasons"), r#"["Missing: country"]"#);
    assert_eq!(response.get::<String>("decision"), "REVIEW");

    database.add_to_list("blocked_users", &["u2".to_string()]).unwrap();
    let response = database.call("AssessPayment", ("u2", "m1", "card", 5, "t2", "d1", 0i8, 0i8, 1i8));
    assert_eq!(response.unwrap().get::<String>("decision"), "REJECT", "the blocklist alone is decisive");
}

#[test]
fn deployment_applies_only_the_schema_difference() {
    let registry = Registry::new().pack(&pack("payments")).unwrap();
    let manual_ddl = "ALTER TABLE transactions ALTER USING TTL 900 DAYS ON COLUMN at;
        ALTER TABLE transactions ALTER COLUMN label VARCHAR(99 BYTES)";
    let registry = registry.bind(SchemaChange::by_ddl(&registry, manual_ddl, 0).unwrap().0.after().clone());
    let after = |from: &str, to: &str| {
        let (registry, _) = check_pack(&registry, &payments_with("schema.sql", from, to)).unwrap();
        let table = registry.catalog().table(registry.catalog().find("transactions").unwrap());
        let label = table.columns[table.column("label").unwrap()].column_type;
        let ttl = tollgate_cel::format_duration(table.ttl.as_ref().unwrap().period_us);
        format!("{} columns, {label}, {ttl}", table.columns.len())
    };
    assert_eq!(after("CREATE TABLE", "-- A comment.\nCREATE TABLE"), "7 columns, VARCHAR(99 BYTES), 900d");
    assert_eq!(after("  label  ", "  note INTEGER, label "), "8 columns, VARCHAR(99 BYTES), 900d");
    assert_eq!(after("400 DAYS", "500 DAYS"), "7 columns, VARCHAR(99 BYTES), 500d");
    assert_eq!(after("VARCHAR(16 BYTES)", "VARCHAR(120 BYTES)"), "7 columns, VARCHAR(120 BYTES), 900d");
}

#[test]
fn change_that_would_break_a_policy_is_rejected() {
    let registry = tollgate_metro::registry().pack(&pack("payments")).unwrap();
    for (ddl, expected) in [
        ("DROP TOPIC transaction_topic", "requires topic transaction_topic"),
        (
            "ALTER TABLE transactions ALTER COLUMN decision VARCHAR(4 BYTES)",
            "BLOCK does not fit in TRANSACTIONS.DECISION",
        ),
    ] {
        let error = SchemaChange::by_ddl(&registry, ddl, 0).map(drop).expect_err(ddl).to_string();
        assert!(error.contains(expected), "{error}");
    }

    let conflicting = PackDef { name: "metro".to_string(), ..pack("transit") };
    let found = check_pack(&registry, &conflicting).map(drop).unwrap_err();
    assert!(found[0].message.starts_with("duplicate procedure name entry_fraud"), "{found:?}");
    assert!(check_pack(&registry, &pack("transit")).is_ok());
}

#[test]
fn reasons_are_truncated_to_the_column_width() {
    let pack = payments_with("schema.sql", "VARCHAR(1024)", "VARCHAR(5)");
    let mut database = Database::new(Registry::new().pack(&pack).unwrap());
    database.call("RISK_TAGS.insert", ("a", 2i8)).unwrap();

    let response = database.call("DecideTransaction", ("tx1", "a", 12_000)).unwrap();
    let reasons: Vec<String> = serde_json::from_str(&response.get::<String>("reasons")).unwrap();
    assert_eq!(database.table("decisions").rows[0][4], Value::from(&reasons[0][..5]));
}

#[test]
fn bundled_packs_include_every_file() {
    for (name, files) in
        [("payments", tollgate_rules::bundled::PAYMENTS), ("transit", tollgate_rules::bundled::TRANSIT)]
    {
        let bundled: Vec<(String, String)> =
            files.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
        assert_eq!(bundled, pack(name).files);
    }
}
