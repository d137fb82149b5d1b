//! Tests that other spellings and negative amounts do not evade the bundled packs.

use super::*;

/// Rewrites every value of `fields` in a test file, each occurrence with different invisible padding.
fn respelled(text: &str, fields: &str) -> String {
    fields.split(' ').fold(text.to_owned(), |text, field| {
        let opening = format!(" {field} = \"");
        let parts = text.split(&opening).enumerate().map(|(index, part)| match part.split_once('"') {
            Some((value, rest)) if index > 0 => {
                let value = if index % 2 == 0 { value.to_uppercase() } else { value.to_lowercase() };
                format!(" {value}{}\"{rest}", "\u{200B}".repeat(index % 5))
            }
            _ => part.to_owned(),
        });

        Vec::from_iter(parts).join(&opening)
    })
}

fn assert_cases_pass(pack: &PackDef) {
    for outcome in pack_tests::run(&Registry::new().pack(pack).unwrap(), pack).unwrap() {
        assert_eq!(outcome.failure, None, "{}: {}", outcome.file, outcome.name);
    }
}

#[test]
fn test_cases_pass_with_other_spellings() {
    let fields = "payee_id referrer_id device_id card_token card_bin ip email offer bonus country \
        payee_country card_country ship_country ip_country";
    for name in ["bonus", "catalogue", "wallet"] {
        let mut changed = pack(name);
        for (_, text) in changed.files.iter_mut().filter(|(file, _)| file.ends_with(".test.toml")) {
            // Rows that a case inserts directly are not normalized.
            let other = respelled(text, fields);
            let lines = text
                .lines()
                .zip(other.lines())
                .map(|(old, new)| if old.contains("body = ") { new } else { old });
            *text = Vec::from_iter(lines).join("\n");
        }

        assert_ne!(changed.files, pack(name).files);
        assert_cases_pass(&changed);
    }
}

#[test]
fn negative_amounts_are_rejected_and_card_checks_are_not() {
    let mut allow_zero = Vec::new();
    for name in ["bonus", "cards", "cards_tuned", "catalogue", "payments", "wallet"] {
        let (registry, _) = check_pack(&Registry::new(), &pack(name)).unwrap();
        for policy in registry.policies().of_pack(name) {
            let Some(bounds) = policy.event.money.map(|money| policy.event.bounds[money]) else { continue };
            assert!(bounds.check(&Value::Decimal(Decimal::new(-1, 2))).is_err(), "{}", policy.id.name);
            if bounds.check(&Value::BigInt(0)).is_ok() {
                allow_zero.push(policy.id.name.clone());
            }
        }
    }

    allow_zero.sort();
    assert_eq!(allow_zero, ["card_payments", "card_payments", "checkouts", "spends", "transactions"]);
}
