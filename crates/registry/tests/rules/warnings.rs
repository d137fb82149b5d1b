//! What `check` says of streams, ledgers and personal columns that would not get what their author thinks,
//! and of actions that a rule or a caller would look for in vain.

use super::{
    edge_cases::{edited, with_ddl},
    *,
};

const STREAM: &str = "CREATE STREAM told PARTITION ON COLUMN owner_id
    (owner_id BIGINT NOT NULL, action VARCHAR(8), reasons VARCHAR(80));";

/// All warnings, or all errors.
fn told(pack: &PackDef) -> String {
    let found = check_pack(&Registry::new(), pack).map_or_else(|errors| errors, |(_, warnings)| warnings);
    Vec::from_iter(found.iter().map(ToString::to_string)).join("\n")
}

fn with_personal(mut pack: PackDef, column: &str) -> PackDef {
    pack.files[0].1 = pack.files[0].1.replacen(column, &format!("{column} PERSONAL"), 1);
    pack
}

#[test]
fn an_action_is_looked_for_among_all_of_very_many() {
    let rule = |number| {
        format!("[[rule]]\nname = 'n{number}'\nwhen = 'size == -{number}'\naction = 'STOP_{number}'\n")
    };
    let rules: String = (100..250).map(rule).collect();
    let seeking = |action| {
        told(&edited("size > 5", &format!("owner.things.exists(t, t.action == '{action}')"), &rules))
    };
    assert!(seeking("STPO").contains("did you mean STOP?"), "{}", seeking("STPO"));
    assert!(seeking("FORMER").contains(" and more"), "{}", seeking("FORMER"));
    assert!(!seeking("STOP_249").contains("no decision has"), "{}", seeking("STOP_249"));
}

#[test]
fn alerts_that_no_rule_writes_are_warned_of() {
    let with =
        |rules: &str| told(&with_ddl(edited("", "", &format!("{rules}[alerts]\nstream = 'told'")), STREAM));
    assert!(with("").contains("warning: nothing writes into [alerts]"), "{}", with(""));
    assert_eq!(with("[[rule]]\nname = 'later'\nafter = '1m'\nwhen = 'size > 9'\n"), "");
}

#[test]
fn an_action_of_the_caller_that_takes_the_place_of_the_decision_is_warned_of() {
    let with = |columns: &str| {
        let doors = "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'size', action = 'action' }";
        told(&with_ddl(edited("", "", &format!("{doors}\n[publish]\nstream = 'told'\n{columns}")), STREAM))
    };
    assert!(with("").contains("TOLD.action gets what the caller has sent"), "{}", with(""));
    assert_eq!(with("columns = { action = 'decision.action' }"), "");
}

#[test]
fn entries_that_would_not_count_as_they_are_written_are_told() {
    let giving = |points: i64, ledger: &str| {
        told(&edited(
            "",
            "",
            &format!("give = {{ heat = {points} }}\n[penalties]\nheat = {{ of = 'owner', {ledger} }}"),
        ))
    };
    assert!(giving(1, "lasts = '0s'").contains("error: an entry of heat that lasts 0s never counts"));
    assert!(giving(101, "lasts = '1d'").contains("warning: heat takes at most 100 points"));
    assert!(giving(6, "lasts = '1d', most_a_day = 5").contains("at most 5 points"));
    assert_eq!(giving(100, "lasts = '1s'"), "");
    let listing = told(&edited("", "", "list = { kinds = '0s' }\n[lists]\nkinds = 'kind'"));
    assert!(listing.contains("error: an entry of kinds that lasts 0s"), "{listing}");
}

#[test]
fn a_column_that_a_body_names_twice_is_refused() {
    let body = "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'length', SIZE = 'width' }";
    let told = told(&edited("", "", body));
    assert!(told.contains("error: the column SIZE is there twice"), "{told}");
}

#[test]
fn personal_values_that_no_mask_would_hide_are_warned_of() {
    let later = "[[rule]]\nname = 'later'\nafter = '1m'\nwhen = 'size > 9'\nreason = 'Of {kind}'\n[alerts]\nstream = 'told'";
    let alerting = with_ddl(edited("", "", later), STREAM);
    for (pack, column, warning) in [
        (alerting, "kind VARCHAR(8)", "TOLD.REASONS keeps it unmasked"),
        (
            edited("time = 'at'", "time = 'at', id = 'kind'", ""),
            "kind VARCHAR(8)",
            "can try guesses of an id",
        ),
        (edited("", "", ""), "at TIMESTAMP NOT NULL", "show the time of an event to all"),
    ] {
        assert_eq!(told(&pack), "");
        let told = told(&with_personal(pack, column));
        assert!(told.contains(warning), "{told}");
    }
}

#[test]
fn an_action_in_two_spellings_is_warned_of() {
    let second = |action: &str| {
        told(&edited("", "", &format!("[[rule]]\nname = 'b'\nwhen = 'size < 0'\naction = '{action}'")))
    };
    assert!(second("stop").ends_with("told both STOP and stop: spell it in one way"), "{}", second("stop"));
    assert_eq!(second("STOP"), "");
}

#[test]
fn a_label_without_an_id_is_warned_of() {
    let with = |id: &str| told(&edited("time = 'at'", &format!("time = 'at', label = 'kind'{id}"), ""));
    assert!(with("").contains("warning: there is no things.label"), "{}", with(""));
    assert_eq!(with(", id = 'size'"), "");
}

#[test]
fn a_column_that_nothing_fills_gets_an_example_that_fits_its_name() {
    for (column, example) in [("risk_score", "decision.score"), ("verdict", "decision.action")] {
        let mut pack = edited("", "", "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'size' }");
        pack.files[0].1 = pack.files[0].1.replace("price DECIMAL", &format!("{column} VARCHAR(8) NOT NULL"));
        let told = told(&pack);
        assert!(told.contains(&format!("for example {column} = \"{example}\"")), "{told}");
        assert_eq!(told.lines().count(), 1, "{told}");
    }
}

#[test]
fn a_label_can_not_overwrite_what_finds_its_event() {
    let body = "[http]\npath = '/t'\nbody = { owner_id = 'owner', size = 'size', at = 'at' }";
    for (column, what) in [("at", "time"), ("size", "id"), ("owner_id", "owner")] {
        let labels = [format!("label = '{column}'"), format!("later = ['{column}']")];
        for pack in
            labels.map(|label| edited("time = 'at'", &format!("time = 'at', id = 'size', {label}"), body))
        {
            let expected = format!("error: {column} is the event's {what}, and a label would overwrite");
            assert!(told(&pack).contains(&expected), "{}", told(&pack));
        }
    }
}
