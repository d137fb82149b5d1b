//! A rule that the event keeps from being evaluated does not approve it, and a blank key is no key.

use super::{operations::Harness, *};
use serde_json::json;

const SCHEMA: &str = "
    CREATE TABLE pays (card VARCHAR(9) NOT NULL, cents BIGINT, currency VARCHAR(3), device VARCHAR(9),
        euros DECIMAL DEFAULT 0, at TIMESTAMP NOT NULL, id BIGINT NOT NULL,
        tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN, tollgate_result INTEGER HIDDEN);
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX pays_by_card ON pays (card, at);
    CREATE INDEX pays_by_device ON pays (device, at);
    CREATE INDEX pays_by_id ON pays (id);";

const CONVERTED: &str = "cents * lookup('rates.csv', currency, 'euros')";
const SHARED_DEVICE: &str = "handset.pays.within('1d').size() >= 2";

/// Returns a pack with more keys in `[event]`, and a rule that `rest` continues.
fn pack(event: &str, when: &str, rest: &str) -> PackDef {
    let policy = format!(
        "policy = 'pay'
        entities = {{ holder = 'card', handset = 'device' }}
        otherwise = {{ action = 'APPROVE' }}
        [event]\ntable = 'pays'\ntime = 'at'\nid = 'id'\n{event}
        [http]\npath = '/pay'
        body = {{ id = 'id', card = 'card', cents = 'cents', currency = 'currency', device = 'device' }}
        [[rule]]\nname = 'limit'\nwhen = \"{when}\"\n{rest}"
    );
    let files = [("pay.toml", &*policy), ("rates.csv", "currency,euros\nEUR,1\n"), ("schema.sql", SCHEMA)];
    PackDef { name: "wallet".into(), files: files.map(|(name, text)| (name.into(), text.into())).into() }
}

fn rejecting(event: &str, when: &str) -> Harness {
    Harness::new(&pack(event, when, "action = 'REJECT'"))
}

/// Returns the action and the reasons, or the error.
fn pay(
    harness: &mut Harness,
    card: &str,
    cents: Option<i64>,
    [currency, device]: [Option<&str>; 2],
) -> String {
    harness.0.now_us += 1;
    let text = |text: Option<&str>| text.map_or(Value::Null, Value::from);
    let parameters = (harness.0.now_us, card, Value::from(cents), text(currency), text(device));
    match harness.0.call("pay", parameters) {
        Ok(response) => format!("{} {}", response.get::<String>("action"), response.get::<String>("reasons")),
        Err(error) => error.to_string(),
    }
}

fn unevaluated(fault: &str) -> String {
    format!("REJECT {}", json!([format!("Rule limit could not be evaluated: {fault}")]))
}

#[test]
fn failed_lookup_or_missing_field_matches_with_a_reason_and_replays() {
    let mut harness = rejecting("", &format!("{CONVERTED} > 500"));
    let failed = unevaluated("lookup('rates.csv', currency, 'euros') has no value");

    assert_eq!(pay(&mut harness, "a", Some(5), [Some("EUR"), None]), "APPROVE []");
    assert_eq!(pay(&mut harness, "a", Some(5), [Some("CHF"), None]), failed);
    assert_eq!(pay(&mut harness, "a", None, [Some("EUR"), None]), unevaluated("cents is missing"));
    assert_eq!(pay(&mut harness, "a", Some(5), [None, None]), unevaluated("currency is missing"));
    assert_eq!(harness.backtest(None, 0)["differing"], 0);

    let policy = harness.0.registry().policies().get("wallet", "pay").unwrap().clone();
    assert_eq!(policy.logic.omittable_required_fields(&policy.event), ["cents", "currency"]);

    let decisions = harness.0.stored_decisions();
    let decision = decisions.iter().max_by_key(|decision| decision.decided_us).unwrap();
    let explained = json!(explanation::explain(&[0; 16], decision, &policy));
    assert_eq!(explained["remarks"][0], "limit is treated as a match because currency is missing.");
    assert_eq!(explained["sentence"], "REJECT: Rule limit could not be evaluated: currency is missing.");
}

#[test]
fn only_listed_fields_are_optional() {
    let tests_presence = "[features]\nhas_cents = 'given(cents)'\nhas_device = 'given(handset)'";
    for (event, when, rest, expected) in [
        ("", SHARED_DEVICE, "", unevaluated("device is missing")),
        ("store = 'flagged'", SHARED_DEVICE, "", unevaluated("device is missing")),
        ("optional_fields = ['device']", SHARED_DEVICE, "", "APPROVE []".into()),
        ("", SHARED_DEVICE, tests_presence, unevaluated("device is missing")),
        ("", "cents > 5", tests_presence, unevaluated("cents is missing")),
        ("optional_fields = ['cents']", "cents > 5", "", "APPROVE []".into()),
        ("", "holder.pays.avg(p, p.cents) > 5", "", "APPROVE []".into()),
    ] {
        let mut harness = Harness::new(&pack(event, when, &format!("action = 'REJECT'\n{rest}")));
        assert_eq!(pay(&mut harness, "a", None, [None, None]), expected, "{event} {when} {rest}");
    }
}

#[test]
fn given_and_coalesce_protect_only_what_they_enclose() {
    for (when, needed) in [
        ("given(cents) && cents > 5", vec![]),
        ("cents > 5 && given(cents) && currency == 'XAU'", vec!["currency"]),
        ("!(!given(cents) || cents <= 5)", vec![]),
        ("coalesce(cents, 0) > 5", vec![]),
        ("(!given(cents) ? 0 : cents) > 5", vec![]),
        ("given(handset) && handset.pays.size() > 5", vec![]),
        ("given(cents) && currency == 'XAU' || cents > 5", vec!["cents", "currency"]),
        ("given(cents) || cents > 5", vec!["cents"]),
    ] {
        let mut harness = rejecting("", when);
        let policy = harness.0.registry().policies().get("wallet", "pay").unwrap().clone();
        assert_eq!(policy.logic.omittable_required_fields(&policy.event), needed, "{when}");

        let expected = if needed.contains(&"cents") { "REJECT" } else { "APPROVE" };
        assert!(pay(&mut harness, "a", None, [None, None]).starts_with(expected), "{when}");
    }
}

#[test]
fn lookup_that_would_skip_earlier_events_is_an_error() {
    const RATE: &str = "lookup('rates.csv', p.currency, 'euros')";

    for (value, is_error) in [
        ("sum(p, p.cents * #)", true),
        ("map(p, p.cents * #).filter(v, v > 0).sum()", true),
        ("filter(p, # > 1).size()", true),
        ("filter(p, p.card == card && # > 0).sum(p, p.cents)", true),
        ("max(p, #)", true),
        ("map(p, #).distinct().size()", true),
        ("exists(p, # > 100) ? 5000 : 0", true),
        ("filter(p, holder.pays.exists(q, q.cents > #)).size()", true),
        ("filter(p, coalesce(#, 0) > 1).size()", false),
        ("filter(p, given(#) && # > 1).size()", false),
        ("filter(p, given(#)).sum(p, #)", false),
        ("sum(p, p.cents * lookup('rates.csv', currency, 'euros'))", false),
    ] {
        let when = format!("{CONVERTED} + coalesce(holder.pays.{}, 0) > 500", value.replace('#', RATE));
        let pack = pack("", &when, "action = 'REJECT'");

        let errors = check_pack(&Registry::new(), &pack).err().map(|found| error_lines(&found));
        assert_eq!(errors.is_some(), is_error, "{when}: {errors:?}");
        assert!(errors.is_none_or(|errors| errors.contains("skips every earlier event whose key")));
    }
}

#[test]
fn converted_limit_holds_when_a_rate_is_removed() {
    let converting = |rates: &str| {
        let event = format!("inputs = {{ euros = \"{CONVERTED}\" }}");
        let mut pack = pack(&event, "euros + holder.pays.sum(p, p.euros) > 5000", "action = 'REJECT'");
        pack.files[1].1 = format!("currency,euros\n{rates}");
        pack
    };

    let mut harness = Harness::new(&converting("EUR,1\nCHF,2\n"));
    assert_eq!(pay(&mut harness, "a", Some(2_000), [Some("CHF"), None]), "APPROVE []");

    harness.deploy(&converting("EUR,1\n"));
    assert_eq!(pay(&mut harness, "a", Some(1_000), [Some("EUR"), None]), "APPROVE []");
    assert_eq!(pay(&mut harness, "a", Some(1), [Some("EUR"), None]), "REJECT []");
}

#[test]
fn sum_that_drops_events_without_an_optional_field_is_an_error() {
    let optional = "optional_fields = ['currency']";
    for (event, amount, sum, is_error) in [
        (optional, "cents", "sum(p, #)", true),
        ("", "cents * size(coalesce(currency, 'EUR'))", "sum(p, #)", true),
        (optional, "cents", "sum(p, p.cents + size(p.currency))", true),
        ("", CONVERTED, "sum(p, #)", false),
        (optional, "cents", "sum(p, coalesce(#, p.cents))", false),
        (optional, CONVERTED, "filter(p, given(p.currency)).sum(p, #)", false),
        (optional, CONVERTED, "filter(p, p.currency != 'EUR').sum(p, #)", false),
        (optional, "cents", "sum(p, size(p.currency))", false),
    ] {
        let sum = sum.replace('#', "p.cents * (p.currency == 'EUR' ? 1 : 2)");
        let pack = pack(event, &format!("{amount} + holder.pays.{sum} > 500"), "action = 'REJECT'");

        let errors = check_pack(&Registry::new(), &pack).err().map(|found| error_lines(&found));
        assert_eq!(errors.is_some(), is_error, "{event} {amount} {sum}: {errors:?}");
        assert!(errors.is_none_or(|errors| errors.contains("skips every event without currency")));
    }

    let harness = rejecting(optional, &format!("{CONVERTED} > 500"));
    let policy = harness.0.registry().policies().get("wallet", "pay").unwrap().clone();
    assert_eq!(policy.logic.needed_optional_fields(&policy.event), ["currency"]);
}

#[test]
fn test_in_another_rule_does_not_make_a_field_optional() {
    let rest = "action = 'REJECT'\n\
                [[rule]]\nname = 'gold'\nwhen = 'given(currency) && currency == \"XAU\"'\naction = 'REVIEW'";
    let mut harness = Harness::new(&pack("", &format!("{CONVERTED} > 500"), rest));
    assert_eq!(pay(&mut harness, "a", Some(9_000_000), [None, None]), unevaluated("currency is missing"));

    let mut harness = Harness::new(&pack("", "cents > 500 && currency != 'EUR'", rest));
    assert_eq!(pay(&mut harness, "a", Some(600), [None, None]), unevaluated("currency is missing"));
}

#[test]
fn fault_adds_points_and_gives_a_formula_the_highest_score() {
    let levels = "[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'APPROVE'\n\
                  [[level]]\nfrom = 50\nlevel = 'HIGH'\naction = 'REJECT'";
    let mut harness = Harness::new(&pack("", "cents > 500", &format!("points = 60\n[score]\n{levels}")));
    assert_eq!(pay(&mut harness, "a", None, [None, None]), unevaluated("cents is missing"));

    let formula = format!("points = 1\n[score]\nvalue = 'cents / 100 + points'\n{levels}");
    let mut harness = Harness::new(&pack("", "card == 'b'", &formula));
    let expected = r#"REJECT ["The score could not be evaluated: cents is missing"]"#;
    assert_eq!(pay(&mut harness, "a", None, [None, None]), expected);
}

#[test]
fn rule_that_matches_through_a_fault_has_no_side_effects() {
    let rest = "action = 'REJECT'\ntag = ['watched']\n\
                [[rule]]\nname = 'watched'\nwhen = 'holder.watched'\naction = 'REVIEW'\n\
                [tags]\nwatched = { of = 'holder', lasts = '1d' }";
    let mut harness = Harness::new(&pack("", "cents > 500", rest));

    let actions =
        [None, Some(5), Some(600), Some(5)].map(|cents| pay(&mut harness, "a", cents, [None, None]));
    assert_eq!(actions, [&unevaluated("cents is missing"), "APPROVE []", "REJECT []", "REVIEW []"]);
    assert_eq!(harness.backtest(None, 0)["differing"], 0);
}

#[test]
fn event_is_rejected_if_a_computed_input_that_a_rule_needs_fails() {
    let converted = CONVERTED.replace("currency,", "coalesce(currency, 'EUR'),");
    let event = format!("optional_fields = ['currency']\ninputs = {{ euros = \"{converted}\" }}");

    let mut harness = rejecting(&event, "euros > 500");
    assert_eq!(pay(&mut harness, "a", Some(5), [None, None]), "APPROVE []");
    assert!(pay(&mut harness, "a", Some(5), [Some("CHF"), None]).contains("cannot be computed: lookup("));
    assert!(pay(&mut harness, "a", None, [None, None]).contains("cannot be computed: cents is missing"));

    for (event, when) in [(event.replace("['currency']", "['euros']"), "euros > 500"), (event, "cents > 500")]
    {
        assert_eq!(pay(&mut rejecting(&event, when), "a", Some(5), [Some("CHF"), None]), "APPROVE []");
    }
}

#[test]
fn blank_key_is_missing() {
    let mut harness = rejecting("optional_fields = ['device']", SHARED_DEVICE);
    for device in ["", " ", "\t"].repeat(3) {
        assert_eq!(pay(&mut harness, "a", Some(5), [None, Some(device)]), "APPROVE []");
    }
    assert_eq!(harness.0.table("pays").column::<Option<String>>("device"), vec![None; 9]);
    assert!(pay(&mut harness, " ", Some(5), [None, None]).contains("must not be blank"));

    let required = pay(&mut rejecting("", SHARED_DEVICE), "a", Some(5), [None, Some("")]);
    assert_eq!(required, unevaluated("device is missing"));

    // These columns cannot store NULL.
    for constraint in ["NOT NULL", "DEFAULT '' NOT NULL"] {
        let mut pack = pack("optional_fields = ['device']", SHARED_DEVICE, "action = 'REJECT'");
        pack.files[2].1 = SCHEMA.replace("device VARCHAR(9)", &format!("device VARCHAR(9) {constraint}"));
        let mut harness = Harness::new(&pack);
        for _ in 0..3 {
            assert_eq!(pay(&mut harness, "a", Some(5), [None, Some("")]), "APPROVE []", "{constraint}");
        }
    }
}

#[test]
fn backtest_does_not_see_inserted_rows_before_their_time() {
    let mut harness = rejecting("", "holder.pays.within('1h').size() >= 1");
    assert_eq!(pay(&mut harness, "a", Some(5), [None, None]), "APPROVE []");

    harness.0.now_us += 60_000_000;
    let at = Value::Timestamp(harness.0.now_us);
    for card in ["a", "b"] {
        let row = vec![card.into(), 5.into(), Value::Null, Value::Null, Value::Null, at.clone(), 1.into()];
        harness.0.call("PAYS.insert", row).unwrap();
    }

    harness.0.now_us += 60_000_000;
    assert_eq!(pay(&mut harness, "b", Some(5), [None, None]), "REJECT []");
    assert_eq!(harness.backtest(None, 0)["differing"], 0);
}
