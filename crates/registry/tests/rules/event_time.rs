//! Tests of the bounds on event timestamps, and that backdating cannot evade the limits in bundled packs.

use super::{
    edge_cases::{edited, running},
    operations::{DAY_US, MINUTE_US, wallet_with},
    *,
};

fn with_settings(settings: &str) -> PackDef {
    edited("time = 'at'", &format!("time = 'at', id = 'size'{settings}"), "")
}

/// Sends one event to a new database. `at_us` maps the clock to the event's timestamp.
fn send(settings: &str, at_us: impl Fn(i64) -> i64) -> Result<(), String> {
    let mut database = running(&with_settings(settings));
    database.now_us += MINUTE_US;
    let result = database.call("things", (1, Value::Timestamp(at_us(database.now_us)), 1, 1, "k"));
    assert_eq!(database.table("things").rows.len(), usize::from(result.is_ok()));
    result.map(drop).map_err(|error| error.to_string())
}

#[test]
fn timestamps_are_bounded_relative_to_the_clock() {
    for (settings, limit_us, key) in [
        ("", -DAY_US, "max_age"),
        ("", 5 * MINUTE_US, "max_ahead"),
        (", max_age = '7d'", -7 * DAY_US, "max_age"),
        (", max_ahead = '1d'", DAY_US, "max_ahead"),
        (", time_mode = 'arrival'", -DAY_US, "max_age"),
        (", time_mode = 'replay'", 5 * MINUTE_US, "max_ahead"),
    ] {
        assert_eq!(send(settings, |now| now + limit_us), Ok(()));
        let error = send(settings, |now| now + limit_us + limit_us.signum()).unwrap_err();
        assert!(error.contains(key), "{settings}: {error}");
    }

    assert_eq!(send(", time_mode = 'replay'", |now| now - 9_000 * DAY_US), Ok(()));
}

#[test]
fn default_max_age_leaves_room_for_the_longest_window_in_the_ttl() {
    for (ttl, window, allowed_us) in [
        ("3 DAYS", "1d", DAY_US),
        ("2 HOURS", "1h", 60 * MINUTE_US),
        ("1 DAYS", "1d", 48 * MINUTE_US),
        ("5 MINUTES", "5m", MINUTE_US),
    ] {
        let mut pack = pack_of(&[&format!("owner.things.within('{window}').size() > 0")]);
        pack.files[0].1 = pack.files[0].1.replace("30 DAYS", ttl);
        let mut database = running(&pack);
        let mut send = |age_us: i64| {
            database.now_us += MINUTE_US;
            database.call("things", (1, Value::Timestamp(database.now_us - age_us), 1, 1, "k")).map(drop)
        };

        assert!(send(allowed_us).is_ok(), "{ttl}");
        assert!(send(allowed_us + 1).unwrap_err().to_string().contains("max_age"), "{ttl}");
    }
}

#[test]
fn epoch_values_in_the_wrong_unit_are_rejected_in_every_mode() {
    for mode in ["event", "arrival", "replay"] {
        for per_second in [1, 1_000, 1_000_000_000] {
            let error =
                send(&format!(", time_mode = '{mode}'"), |now| now / 1_000_000 * per_second).unwrap_err();
            assert!(error.contains("check its unit"), "{mode}, {per_second}: {error}");
        }
    }
}

#[test]
fn a_retry_gets_its_stored_decision_at_any_age() {
    for mode in ["event", "arrival"] {
        let mut database = running(&with_settings(&format!(", time_mode = '{mode}'")));
        let event = (1, Value::Timestamp(database.now_us - MINUTE_US), 9, 1, "k");
        let first = database.call("things", event.clone()).unwrap();
        database.now_us += 3 * DAY_US;
        assert_eq!(database.call("things", event).unwrap(), first);
    }
}

#[test]
fn contradictory_settings_are_rejected() {
    for (settings, expected) in [
        (", time_mode = 'replay', max_age = '1d'", "remove it or max_age"),
        (", time_mode = 'arrival', alert_if_late = true", "remove it or alert_if_late"),
        (", time_mode = 'wall'", "unknown variant"),
    ] {
        let error = Registry::new().pack(&with_settings(settings)).map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn callers_cannot_move_the_windows_of_shipped_limits() {
    for name in ["bank", "bonus", "catalogue", "payments", "wallet"] {
        let policies = database(name).registry().decision_policies();
        assert!(policies.iter().any(|policy| policy.stores_decisions()), "{name}");

        for policy in policies.iter().filter(|policy| policy.stores_decisions()) {
            let has_windows = policy.logic.program.windows().next().is_some();
            assert!(!has_windows || !policy.event.uses_caller_time(), "{}", policy.id.full_name);
        }
    }
}

#[test]
fn a_late_event_alerts_for_the_decision_it_would_have_changed() {
    let case = r#"
[[case]]
name = "a late event raises an alert for the decision that it would have changed"
[[case.event]]
at = "2026-03-02 10:01:00"
body = { wallet_id = "w", spend_id = "s1", cents = 1, at = "2026-03-02 10:00:10" }
expect = { action = "PASS" }
[[case.event]]
at = "2026-03-02 10:02:00"
body = { wallet_id = "w", spend_id = "s2", cents = 1, at = "2026-03-02 10:00:20" }
expect = { action = "PASS" }
[[case.event]]
at = "2026-03-02 10:03:00"
body = { wallet_id = "w", spend_id = "s3", cents = 1, at = "2026-03-02 10:00:30" }
expect = { action = "PASS" }
[[case.event]]
at = "2026-03-02 10:04:00"
body = { wallet_id = "w", spend_id = "s4", cents = 1, at = "2026-03-02 10:00:15" }
expect = { action = "PASS" }
[[case.event]]
at = "2026-03-02 10:06:00"
alerts = 1
body = { wallet_id = "w", spend_id = "s5", cents = 1 }
expect = { action = "PASS" }
"#;

    let mut pack = wallet_with(&[]);
    pack.files.push(("spends.test.toml".to_string(), case.to_string()));
    let (registry, _) = check_pack(&Registry::new(), &pack).unwrap();
    assert_eq!(pack_tests::run(&registry, &pack).unwrap()[0].failure, None);
}
