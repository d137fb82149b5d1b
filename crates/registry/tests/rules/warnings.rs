//! Tests of `rules check` diagnostics for streams, ledgers, labels, personal columns and action names.

use super::{
    edge_cases::{edited, with_ddl},
    *,
};

const STREAM: &str = "CREATE STREAM outbox PARTITION ON COLUMN owner_id
    (owner_id BIGINT NOT NULL, action VARCHAR(8), reasons VARCHAR(80));";

/// Returns the pack's errors, or its warnings if it has no errors, one per line.
fn diagnostics(pack: &PackDef) -> String {
    let found = check_pack(&Registry::new(), pack).map_or_else(|errors| errors, |(_, warnings)| warnings);
    found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn with_personal(mut pack: PackDef, column: &str) -> PackDef {
    pack.files[0].1 = pack.files[0].1.replacen(column, &format!("{column} PERSONAL"), 1);
    pack
}

#[test]
fn unknown_action_check_handles_many_actions() {
    let rule = |number| {
        format!("[[rule]]\nname = 'n{number}'\nwhen = 'size == -{number}'\naction = 'STOP_{number}'\n")
    };
    let rules: String = (100..250).map(rule).collect();
    let seeking = |action| {
        diagnostics(&edited("size > 5", &format!("owner.things.exists(t, t.action == '{action}')"), &rules))
    };
    assert!(seeking("STPO").contains("did you mean STOP?"), "{}", seeking("STPO"));
    assert!(seeking("FORMER").contains(" and more"), "{}", seeking("FORMER"));
    assert!(!seeking("STOP_249").contains("no policy produces"), "{}", seeking("STOP_249"));
}

#[test]
fn unused_alerts_section_warns() {
    let check = |rules: &str| {
        diagnostics(&with_ddl(edited("", "", &format!("{rules}[alerts]\nstream = 'outbox'")), STREAM))
    };
    assert!(check("").contains("warning: [alerts] is unused"), "{}", check(""));
    assert_eq!(check("[[rule]]\nname = 'later'\nafter = '1m'\nwhen = 'size > 9'\n"), "");
}

#[test]
fn publishing_the_caller_action_instead_of_the_decision_warns() {
    let check = |columns: &str| {
        let http = "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'size', action = 'action' }";
        diagnostics(&with_ddl(
            edited("", "", &format!("{http}\n[publish]\nstream = 'outbox'\n{columns}")),
            STREAM,
        ))
    };
    assert!(check("").contains("OUTBOX.action holds the caller's value"), "{}", check(""));
    assert_eq!(check("columns = { action = 'decision.action' }"), "");
}

#[test]
fn zero_duration_and_capped_entries_are_reported() {
    let giving = |points: i64, ledger: &str| {
        diagnostics(&edited(
            "",
            "",
            &format!("give = {{ heat = {points} }}\n[penalties]\nheat = {{ of = 'owner', {ledger} }}"),
        ))
    };
    assert!(giving(1, "lasts = '0s'").contains("error: entries of heat with duration 0s expire immediately"));
    assert!(giving(101, "lasts = '1d'").contains("warning: heat is capped at 100 points"));
    assert!(giving(6, "lasts = '1d', most_a_day = 5").contains("capped at 5 points"));
    assert_eq!(giving(100, "lasts = '1s'"), "");

    let listing = diagnostics(&edited("", "", "list = { kinds = '0s' }\n[lists]\nkinds = 'kind'"));
    assert!(listing.contains("error: entries of kinds with duration 0s"), "{listing}");
}

#[test]
fn duplicate_body_column_is_rejected() {
    let body = "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'length', SIZE = 'width' }";
    let diagnostics = diagnostics(&edited("", "", body));
    assert!(diagnostics.contains("error: duplicate column SIZE"), "{diagnostics}");
}

#[test]
fn column_that_stores_a_personal_reason_becomes_personal() {
    let later = "[[rule]]\nname = 'later'\nafter = '1m'\nwhen = 'size > 9'\nreason = 'Of {kind}'\n[alerts]\nstream = 'outbox'";
    let pack = with_personal(with_ddl(edited("", "", later), STREAM), "kind VARCHAR(8)");
    assert_eq!(diagnostics(&pack), "");

    let registry = Registry::new().pack(&pack).unwrap();
    let outbox = registry.catalog().table(registry.catalog().find("OUTBOX").unwrap());
    assert_eq!(Vec::from_iter(outbox.columns.iter().map(|column| column.personal)), [false, false, true]);
}

#[test]
fn unmaskable_personal_values_are_reported() {
    for (pack, column, expected) in [
        (
            edited("time = 'at'", "time = 'at', id = 'kind'", ""),
            "kind VARCHAR(8)",
            "warning: event ID kind is personal",
        ),
        (
            edited("", "", ""),
            "at TIMESTAMP NOT NULL",
            "error: at is personal, but event timestamps are never masked",
        ),
    ] {
        assert_eq!(diagnostics(&pack), "");
        let diagnostics = diagnostics(&with_personal(pack, column));
        assert!(diagnostics.contains(expected), "{diagnostics}");
    }
}

#[test]
fn actions_that_differ_only_in_case_warn() {
    let second = |action: &str| {
        diagnostics(&edited("", "", &format!("[[rule]]\nname = 'b'\nwhen = 'size < 0'\naction = '{action}'")))
    };
    assert!(
        second("stop").ends_with("STOP and stop differ only in case; use one spelling"),
        "{}",
        second("stop")
    );
    assert_eq!(second("STOP"), "");
}

#[test]
fn label_without_an_event_id_warns() {
    let check =
        |id: &str| diagnostics(&edited("time = 'at'", &format!("time = 'at', label = 'kind'{id}"), ""));
    assert!(check("").contains("warning: procedure things.label is not created"), "{}", check(""));
    assert_eq!(check(", id = 'size'"), "");
}

#[test]
fn unpopulated_column_error_suggests_a_matching_field() {
    for (column, example) in [("risk_score", "decision.score"), ("verdict", "decision.action")] {
        let mut pack = edited("", "", "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'size' }");
        pack.files[0].1 = pack.files[0].1.replace("price DECIMAL", &format!("{column} VARCHAR(8) NOT NULL"));
        let diagnostics = diagnostics(&pack);
        assert!(diagnostics.contains(&format!("for example {column} = \"{example}\"")), "{diagnostics}");
        assert_eq!(diagnostics.lines().count(), 1, "{diagnostics}");
    }
}

#[test]
fn label_cannot_overwrite_the_event_time_id_or_key() {
    let body = "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'size', at = 'at' }";
    for (column, role) in [("at", "time"), ("size", "id"), ("owner_id", "owner")] {
        let labels = [format!("label = '{column}'"), format!("later = ['{column}']")];
        for pack in
            labels.map(|label| edited("time = 'at'", &format!("time = 'at', id = 'size', {label}"), body))
        {
            let expected = format!("error: a label would overwrite {column}, which is the event's {role}");
            assert!(diagnostics(&pack).contains(&expected), "{}", diagnostics(&pack));
        }
    }
}
