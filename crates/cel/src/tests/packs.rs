//! Tests of realistic policies against independent implementations and hand-written expectations.

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use tollgate_schema::value::{Decimal, Value};

use super::support::{DAY, HOUR, NOW, Policy, Rules, SECOND, World};

const TRANSIT: &str = "CREATE TABLE card_events (
      card_id INTEGER NOT NULL, date_time TIMESTAMP NOT NULL, station_id SMALLINT NOT NULL,
      activity_code TINYINT NOT NULL, amount INTEGER NOT NULL);
    PARTITION TABLE card_events ON COLUMN card_id;";

pub(super) const DOUBLE_TAP: &str = "entries.around(\"1s\").size() >= 1";
pub(super) const MANY_STATIONS: &str =
    "entries.within(\"1h\").map(tap, tap.station_id).distinct().size() >= 5";
pub(super) const MANY_ENTRIES: &str = "entries.within(\"1h\").size() >= 10";
pub(super) const ENTRIES: &str = "card.taps.filter(tap, tap.activity_code == 1)";

pub(super) fn transit() -> (Policy, Rules) {
    let policy = Policy::new(TRANSIT, "card_events", &[]).entity(
        "card",
        None,
        &[("taps", "card_events", "date_time")],
    );

    let rules =
        [("double_tap", DOUBLE_TAP), ("many_stations", MANY_STATIONS), ("many_entries", MANY_ENTRIES)];
    let rules = Rules::new(&policy, &[("entries", ENTRIES)], &rules);
    (policy, rules)
}

#[test]
fn transit_rules_match_reference_model() {
    let (policy, rules) = transit();
    let mut random = SmallRng::seed_from_u64(1);
    let mut seen = [0; 4];
    for _ in 0..300 {
        let mut world = policy.world();
        let mut taps: Vec<(i64, i16, i8)> = Vec::new();
        let mut clock = NOW;
        let stations = *[3, 8].choose(&mut random).unwrap();

        for _ in 0..40 {
            clock += *[0, SECOND / 2, SECOND, 200 * SECOND, 300 * SECOND, 360 * SECOND]
                .choose(&mut random)
                .unwrap();
            // Some taps arrive out of order.
            let late = [0, 0, 0, SECOND - 1, SECOND, 600 * SECOND, HOUR - 1, HOUR].choose(&mut random);
            let at = clock - late.unwrap();
            let station = random.random_range(0..stations);
            let code = *[1, 1, 1, -1].choose(&mut random).unwrap();

            let entries = taps.iter().filter(|(_, _, code)| *code == 1);
            let hour: Vec<i16> = entries
                .clone()
                .filter(|(time, ..)| at - HOUR < *time && *time <= at)
                .map(|tap| tap.1)
                .collect();
            let mut distinct = hour.clone();
            distinct.sort_unstable();
            distinct.dedup();

            let expected = [
                ("double_tap", entries.clone().any(|(time, ..)| (time - at).abs() < SECOND)),
                ("many_stations", distinct.len() >= 5),
                ("many_entries", hour.len() >= 10),
            ];
            let expected: Vec<&str> =
                expected.iter().filter(|(_, hits)| *hits).map(|(name, _)| *name).collect();
            assert_eq!(rules.hits(&policy.event(&[]), at, &world), expected, "{at} after {taps:?}");
            seen[expected.len()] += 1;

            taps.push((at, station, code));
            let row = policy.row(
                "card_events",
                &[
                    ("date_time", Value::Timestamp(at)),
                    ("station_id", Value::SmallInt(station)),
                    ("activity_code", Value::TinyInt(code)),
                ],
            );
            world.add(0, 0, at, row);
        }
    }

    assert!(seen.iter().all(|count| *count > 50), "{seen:?}");
}

const ASSESSMENTS: &str = "CREATE TABLE risk_assessments (
      user_id VARCHAR(64 BYTES) NOT NULL, created_at TIMESTAMP NOT NULL, merchant_id VARCHAR(64 BYTES) NOT NULL,
      amount DECIMAL NOT NULL, device_id VARCHAR(128 BYTES), emulator TINYINT DEFAULT 0 NOT NULL,
      rooted TINYINT DEFAULT 0 NOT NULL, located TINYINT DEFAULT 0 NOT NULL, country VARCHAR(2 BYTES));
    PARTITION TABLE risk_assessments ON COLUMN user_id;";

const ASSESS: [(&str, &str); 12] = [
    ("30", "amount > 50000"),
    ("15", "amount > 10000"),
    ("5", "amount > 1000"),
    ("day_count", "user.payments.this(\"day\").size() >= 10"),
    ("day_amount", "user.payments.this(\"day\").map(p, p.amount).sum() >= 100000"),
    ("hour_count", "user.payments.this(\"hour\").size() >= 5"),
    ("blacklist", "user_id in lists.blocked_users || merchant_id in lists.blocked_merchants"),
    ("no_device", "!given(device_id)"),
    ("emulator", "emulator == 1"),
    ("rooted", "rooted == 1"),
    ("no_location", "located == 0"),
    ("risky_country", "located == 1 && country in lists.risky_countries"),
];

#[test]
fn reason_templates_render_aggregates() {
    let (policy, _) = transit();
    let mut compiler = policy.compiler();
    compiler.define("entries", ENTRIES).unwrap();

    let reasons = [
        "Entries at {entries.within('1h').map(tap, tap.station_id).distinct().size()} stations in an hour",
        "{entries.within('1h').size()} entries in an hour",
    ];
    let reasons = reasons.map(|reason| compiler.template(reason).unwrap());
    let program = compiler.finish();
    let mut world = policy.world();

    for (ago, station) in [(HOUR, 1), (HOUR - 1, 2), (5, 3), (0, 3)] {
        let at = Value::Timestamp(NOW - ago);
        let columns = [
            ("date_time", at),
            ("station_id", Value::SmallInt(station)),
            ("activity_code", Value::TinyInt(1)),
        ];
        world.add(0, 0, NOW - ago, policy.row("card_events", &columns));
    }

    let seen = program.observe(&policy.event(&[]), NOW, &world);
    let texts = reasons.map(|reason| program.text(reason, &[], NOW, &seen));
    assert_eq!(texts, ["Entries at 2 stations in an hour", "3 entries in an hour"]);
}

#[test]
fn payment_rules_match_counter_model() {
    let lists = ["blocked_users", "blocked_merchants", "risky_countries"];
    let policy = Policy::new(ASSESSMENTS, "risk_assessments", &lists).entity(
        "user",
        None,
        &[("payments", "risk_assessments", "created_at")],
    );

    let rules = Rules::new(&policy, &[], &ASSESS);
    let mut random = SmallRng::seed_from_u64(2);
    let mut worlds: Vec<World> = (0..4).map(|_| policy.world()).collect();
    for world in &mut worlds {
        let listed = [vec!["u3"], vec!["m7"], vec!["XX", "YY"]];
        world.lists = listed.map(|list| list.into_iter().map(Value::from).collect()).to_vec();
    }

    // The payment count and total for each user and calendar period.
    let mut counters: std::collections::BTreeMap<(usize, i64, i64), (u32, i64)> = Default::default();
    let mut at = NOW;
    let mut hit = std::collections::BTreeSet::new();
    for _ in 0..4000 {
        at += [1, 30, 200, 600, 4000].choose(&mut random).unwrap() * SECOND;
        let user = if random.random_ratio(1, 30) { 3 } else { random.random_range(0..3) };
        let merchant = format!("m{}", random.random_range(0..30));
        let amount = *[1, 999, 1000, 1001, 10_000, 10_001, 50_000, 50_001].choose(&mut random).unwrap();
        let device = *[None, Some(""), Some("d"), Some("d")].choose(&mut random).unwrap();
        let country = *[None, Some("DE"), Some("XX"), Some("YY")].choose(&mut random).unwrap();
        let [emulator, rooted, located] = [0; 3].map(|_| random.random_range(0..2_i8));

        let hour = counters.get(&(user, HOUR, at.div_euclid(HOUR))).copied().unwrap_or_default();
        let day = counters.get(&(user, DAY, at.div_euclid(DAY))).copied().unwrap_or_default();
        let expected = [
            amount > 50_000,
            amount > 10_000,
            amount > 1000,
            day.0 >= 10,
            day.1 >= 100_000,
            hour.0 >= 5,
            user == 3 || merchant == "m7",
            device.is_none_or(str::is_empty),
            emulator == 1,
            rooted == 1,
            located == 0,
            located == 1 && matches!(country, Some("XX" | "YY")),
        ];
        let expected: Vec<&str> =
            ASSESS.iter().zip(expected).filter(|(_, hits)| *hits).map(|((name, _), _)| *name).collect();

        let decimal = Value::Decimal(Decimal::from_integer(amount));
        let event = policy.event(&[
            ("user_id", Value::from(format!("u{user}"))),
            ("merchant_id", Value::from(merchant)),
            ("amount", decimal.clone()),
            ("device_id", Value::from(device)),
            ("emulator", Value::from(emulator)),
            ("rooted", Value::from(rooted)),
            ("located", Value::from(located)),
            ("country", Value::from(country)),
        ]);
        assert_eq!(rules.hits(&event, at, &worlds[user]), expected, "{event:?}");
        hit.extend(expected);

        for unit in [HOUR, DAY] {
            let counter = counters.entry((user, unit, at.div_euclid(unit))).or_default();
            *counter = (counter.0 + 1, counter.1 + amount);
        }

        let row =
            policy.row("risk_assessments", &[("created_at", Value::Timestamp(at)), ("amount", decimal)]);
        worlds[user].add(0, 0, at, row);
    }

    assert_eq!(hit.len(), ASSESS.len(), "every rule must match at least once");
}

#[test]
fn score_formula_scales_and_caps_points() {
    let policy = Policy::new("CREATE TABLE scores (points INTEGER NOT NULL);", "scores", &[]);
    let mut compiler = policy.compiler();
    let score = compiler.value("math.least(points * 4 / 5, 100)").unwrap();
    let program = compiler.finish();

    for (points, expected) in [(0, 0), (15, 12), (99, 79), (126, 100), (500, 100)] {
        let value = program.value(score, &[Value::Integer(points)], NOW, &Default::default());
        assert_eq!(value, Ok(Value::BigInt(expected)));
    }
}

const CARDS: &str = "CREATE TABLE payments (
      customer_id INTEGER NOT NULL, at TIMESTAMP NOT NULL, payment_id BIGINT NOT NULL, terminal_id INTEGER NOT NULL,
      cents INTEGER NOT NULL, label VARCHAR(16 BYTES));
    PARTITION TABLE payments ON COLUMN customer_id;";

struct Payment {
    at: i64,
    customer: i32,
    terminal: i32,
    cents: i32,
    is_fraud: bool,
}

#[test]
fn card_rules_match_reference_model() {
    let histories = [("payments", "payments", "at")];
    let policy = Policy::new(CARDS, "payments", &[])
        .entity("customer", None, &histories)
        .entity("terminal", None, &histories);
    let lets = [
        ("past", "customer.payments.within(\"30d\")"),
        ("known", "terminal.payments.within(\"14d\").filter(p, given(p.label))"),
    ];
    let unlike = "past.size() >= 5 && cents * past.size() > 3 * past.map(p, p.cents).sum()";
    let terminal = "known.size() >= 2 && 2 * known.filter(p, p.label == \"fraud\").size() >= known.size()";
    let rules = [("large", "cents > 22000"), ("unlike_before", unlike), ("bad_terminal", terminal)];
    let rules = Rules::new(&policy, &lets, &rules);

    let mut random = SmallRng::seed_from_u64(3);
    let mut payments: Vec<Payment> = Vec::new();
    let mut at = NOW;
    let mut seen = [0; 3];
    for _ in 0..1500 {
        // Use whole hours so that some payments fall exactly on window boundaries.
        at += random.random_range(0..12) * HOUR;
        let customer = random.random_range(0..6);
        let terminal = random.random_range(0..6);
        let cents = *[100, 900, 1000, 4000, 22_000, 22_001].choose(&mut random).unwrap();
        let label = |payment: &Payment| {
            // Labels arrive one week after the payment.
            (payment.at <= at - 7 * DAY).then_some(if payment.is_fraud { "fraud" } else { "genuine" })
        };

        let mut world = policy.world();
        for payment in payments.iter().rev().take(400).rev() {
            let row = || {
                policy.row(
                    "payments",
                    &[
                        ("at", Value::Timestamp(payment.at)),
                        ("cents", Value::Integer(payment.cents)),
                        ("label", Value::from(label(payment))),
                    ],
                )
            };

            if payment.customer == customer {
                world.add(0, 0, payment.at, row());
            }
            if payment.terminal == terminal {
                world.add(1, 0, payment.at, row());
            }
        }

        let past =
            payments.iter().filter(|payment| payment.customer == customer && at - 30 * DAY < payment.at);
        let (count, sum) = past.fold((0, 0), |(count, sum), payment| (count + 1, sum + payment.cents));
        let labels = payments
            .iter()
            .filter(|payment| payment.terminal == terminal && at - 14 * DAY < payment.at)
            .filter_map(label);
        let (known, frauds) =
            labels.fold((0, 0), |(known, frauds), label| (known + 1, frauds + i32::from(label == "fraud")));

        let expected =
            [cents > 22_000, count >= 5 && cents * count > 3 * sum, known >= 2 && 2 * frauds >= known];
        let names = ["large", "unlike_before", "bad_terminal"];
        let expected: Vec<&str> =
            names.into_iter().zip(expected).filter(|(_, hits)| *hits).map(|(name, _)| name).collect();
        let hits = rules.hits(&policy.event(&[("cents", Value::Integer(cents))]), at, &world);
        assert_eq!(hits, expected);

        for (name, seen) in names.iter().zip(&mut seen) {
            *seen += i32::from(hits.contains(name));
        }

        payments.push(Payment { at, customer, terminal, cents, is_fraud: random.random_ratio(2, 5) });
    }

    assert!(seen.iter().all(|count| *count > 50), "{seen:?}");
}

const BONUS: &str = "CREATE TABLE claims (
      player_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, bonus VARCHAR(32 BYTES) NOT NULL, device_id VARCHAR(128 BYTES),
      card_token VARCHAR(64 BYTES), action VARCHAR(8 BYTES) NOT NULL);
    CREATE TABLE bets (player_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, cents BIGINT NOT NULL);";

#[test]
fn bonuses_are_granted_once() {
    let claims = [("claims", "claims", "at")];
    let policy = Policy::new(BONUS, "claims", &[])
        .entity("player", None, &claims)
        .entity("device", None, &claims)
        .entity("card", None, &claims);
    let had = "player.claims.within(\"90d\").exists(c, c.bonus == bonus && c.action == \"GRANT\")";
    let device = "given(device_id) && device.claims.within(\"30d\").exists(c, c.bonus == bonus && c.action == \
         \"GRANT\")";
    let card = "given(card_token) && card.claims.within(\"30d\").map(c, c.player_id).distinct().size() >= 3";
    let rules = Rules::new(&policy, &[], &[("had_it", had), ("same_device", device), ("card_of_many", card)]);

    let granted = |world: &mut World, entity: usize, player: i64, age: i64, bonus: &str| {
        let row = policy.row(
            "claims",
            &[
                ("player_id", Value::BigInt(player)),
                ("at", Value::Timestamp(NOW - age)),
                ("bonus", Value::from(bonus)),
                ("action", Value::from("GRANT")),
            ],
        );
        world.add(entity, 0, NOW - age, row);
    };

    let event =
        policy.event(&[("bonus", "welcome".into()), ("device_id", "d".into()), ("card_token", "c".into())]);
    let check = |fill: &dyn Fn(&mut World), expected: &[&str]| {
        let mut world = policy.world();
        fill(&mut world);
        assert_eq!(rules.hits(&event, NOW, &world), expected);
    };

    check(&|_| {}, &[]);
    check(&|world| granted(world, 0, 1, 80 * DAY, "welcome"), &["had_it"]);
    check(&|world| granted(world, 0, 1, 90 * DAY, "welcome"), &[]);
    check(&|world| granted(world, 0, 1, DAY, "other"), &[]);
    check(&|world| granted(world, 1, 2, DAY, "welcome"), &["same_device"]);
    check(&|world| (1..4).for_each(|player| granted(world, 2, player, SECOND, "x")), &["card_of_many"]);
    check(&|world| (1..4).for_each(|player| granted(world, 2, player % 2, SECOND, "x")), &[]);
}

#[test]
fn nested_scan_detects_claim_without_bet() {
    let histories = [("claims", "claims", "at"), ("bets", "bets", "at")];
    let policy = Policy::new(BONUS, "bets", &[]).entity("player", None, &histories);
    let rule = "player.claims.within(\"1d\").exists(c, c.action == \"GRANT\" && player.bets.since(c.at).size() == \
         0)";
    let rules = Rules::new(&policy, &[], &[("claim_and_run", rule)]);
    let check = |claims: &[i64], bets: &[i64], hits: bool| {
        let mut world = policy.world();
        for age in claims {
            let at = Value::Timestamp(NOW - age);
            let row = policy.row("claims", &[("at", at), ("action", "GRANT".into())]);
            world.add(0, 0, NOW - age, row);
        }

        for age in bets {
            world.add(0, 1, NOW - age, policy.row("bets", &[("at", Value::Timestamp(NOW - age))]));
        }

        let expected: &[&str] = if hits { &["claim_and_run"] } else { &[] };
        assert_eq!(rules.hits(&policy.event(&[]), NOW, &world), expected, "{claims:?} {bets:?}");
    };

    check(&[60 * SECOND], &[], true);
    check(&[60 * SECOND], &[50 * SECOND], false);

    // `since` excludes a bet at exactly the time of the claim.
    check(&[60 * SECOND], &[60 * SECOND, 70 * SECOND], true);
    check(&[60 * SECOND, 10 * SECOND], &[50 * SECOND], true);
    check(&[DAY], &[], false);
}

const TRANSACTIONS: &str = "CREATE TABLE risk_tags (account_id VARCHAR(64 BYTES) NOT NULL, risk_level TINYINT DEFAULT 1 NOT NULL,
      PRIMARY KEY (account_id));
    CREATE TABLE transactions (account_id VARCHAR(64 BYTES) NOT NULL, at TIMESTAMP NOT NULL, amount DECIMAL NOT NULL,
      decision VARCHAR(8 BYTES) NOT NULL, label VARCHAR(16 BYTES));";

#[test]
fn transactions_of_tagged_accounts_are_blocked() {
    let policy = Policy::new(TRANSACTIONS, "transactions", &[]).entity("account", Some("risk_tags"), &[]);
    let mut compiler = policy.compiler();
    let rule = compiler.condition("account.risk_level >= 2 && amount > 5000").unwrap();
    let severity = compiler.value("amount > 10000 ? \"high\" : \"medium\"").unwrap();
    let reason = compiler.template("The account has risk level {account.risk_level}, the amount is {amount}");
    let reason = reason.unwrap();
    let program = compiler.finish();

    for level in [None, Some(1), Some(2), Some(3)] {
        for amount in [1, 4999, 5000, 5001, 10_000, 10_001, 12_000] {
            let mut world = policy.world();
            world.entities[0].row =
                level.map(|level| policy.row("risk_tags", &[("risk_level", Value::TinyInt(level))]));

            let event = policy.event(&[("amount", Value::Decimal(Decimal::from_integer(amount)))]);
            let seen = program.observe(&event, NOW, &world);
            let blocks = level >= Some(2) && amount > 5000;
            assert_eq!(program.holds(rule, &event, NOW, &seen) == crate::Truth::Yes, blocks);

            let expected = if amount > 10_000 { "high" } else { "medium" };
            assert_eq!(program.value(severity, &event, NOW, &seen), Ok(expected.into()));

            let level = level.unwrap_or(1);
            let expected = format!("The account has risk level {level}, the amount is {amount}");
            assert_eq!(program.text(reason, &event, NOW, &seen), expected);
        }
    }
}

#[test]
fn risk_level_rules_use_90_day_window() {
    let histories = [("transactions", "transactions", "at")];
    let policy =
        Policy::new(TRANSACTIONS, "transactions", &[]).entity("account", Some("risk_tags"), &histories);
    let lets = [("past", "account.transactions.within(\"90d\")")];
    let fraud = "past.exists(t, t.label == \"fraud\")";
    let blocked = "past.filter(t, t.decision == \"BLOCK\").size() >= 3";
    let rules = Rules::new(&policy, &lets, &[("confirmed_fraud", fraud), ("often_blocked", blocked)]);
    let check = |past: &[(i64, &str, Option<&str>)], expected: &[&str]| {
        let mut world = policy.world();
        for (days, decision, label) in past {
            let at = NOW - days * DAY;
            let row = policy.row(
                "transactions",
                &[
                    ("at", Value::Timestamp(at)),
                    ("decision", Value::from(*decision)),
                    ("label", Value::from(*label)),
                ],
            );
            world.add(0, 0, at, row);
        }

        assert_eq!(rules.hits(&policy.event(&[]), NOW, &world), expected);
    };

    check(&[], &[]);
    check(&[1, 2, 89].map(|day| (day, "BLOCK", None)), &["often_blocked"]);
    check(&[1, 2, 90].map(|day| (day, "BLOCK", None)), &[]);
    check(&[(5, "PASS", Some("fraud")), (1, "PASS", None)], &["confirmed_fraud"]);
}
