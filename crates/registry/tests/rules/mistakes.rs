//! Tests that a rule which is known not to hold is an error, however it would reach the catalog.

use super::{operations::Harness, *};
use tollgate_rules::{deploy::change_warnings, runtime::lists};
use tollgate_schema::ddl;
use tollgate_storage::Store;

const SCHEMA: &str = "CREATE TABLE pays (who VARCHAR(9) NOT NULL, id VARCHAR(9) NOT NULL, cents BIGINT,
        name VARCHAR(40), plain VARCHAR(40), at TIMESTAMP NOT NULL, seen TIMESTAMP DEFAULT NOW, ends TIMESTAMP,
        label VARCHAR(9), refund BIGINT, is_void BOOLEAN, settled TIMESTAMP, state VARCHAR(9) DEFAULT 'open')
        USING TTL 30 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX pays_in_order ON pays (who, at);";

const DAILY_LIMIT: &str = "payer.pays.within('1d').sum(p, p.cents) > 500";

/// Returns the pack `shop`, whose only rule has this condition. `more` follows that rule.
fn shop(when: &str, more: &str) -> PackDef {
    let policy = format!(
        "policy = 'pay'
        entities = {{ payer = 'who' }}
        otherwise = {{ action = 'PASS' }}
        [event]
        table = 'pays'
        time = 'at'
        id = 'id'
        label = 'label'
        later = ['refund', 'is_void', 'settled', 'state']
        [[rule]]
        name = 'limit'
        action = 'BLOCK'
        when = \"{when}\"
        {more}"
    );

    let files = vec![("pay.toml".into(), policy), ("schema.sql".into(), SCHEMA.into())];
    PackDef { name: "shop".into(), files }
}

fn replaced(mut pack: PackDef, from: &str, to: &str) -> PackDef {
    assert!(pack.files.iter().any(|(_, text)| text.contains(from)), "{from}");
    for (_, text) in &mut pack.files {
        *text = text.replace(from, to);
    }
    pack
}

/// Checks that a pack has an error with the `expected` text, or none if that is empty.
#[track_caller]
fn check(pack: &PackDef, expected: &str) {
    let errors =
        check_pack(&Registry::new(), pack).err().map(|found| error_lines(&found)).unwrap_or_default();
    assert!(
        errors.contains(expected) && errors.is_empty() == expected.is_empty(),
        "{errors}\n{}",
        pack.files[0].1
    );
}

fn alter(Harness(database): &mut Harness, statement: &str) -> Result<(), String> {
    let planned = SchemaChange::by_ddl(database.registry(), statement, database.now_us);
    database.change(planned.map_err(|error| error.to_string())?.0);
    Ok(())
}

fn rejection(Harness(database): &Harness, pack: &PackDef) -> String {
    SchemaChange::by_pack(database.registry(), pack, 0).map(drop).unwrap_err().to_string()
}

#[test]
fn window_longer_than_the_ttl_is_an_error() {
    const CUT: &str = "looks back further than the 30d TTL of PAYS";

    for (window, expected) in [
        ("within('31d')", CUT),
        ("around('31d')", CUT),
        ("this('month')", CUT),
        ("older_than('30d')", CUT),
        ("since(now - duration('31d'))", CUT),
        ("filter(p, p.cents > 0 && now - p.at < duration('31d'))", CUT),
        ("filter(p, p.at >= now - duration('31d'))", CUT),
        ("within('1d').filter(p, payer.pays.within('31d').exists(q, q.cents == p.cents))", CUT),
        ("within('30d')", ""),
        ("this('month').within('7d')", ""),
        ("older_than('29d')", ""),
        ("since(now - duration('30d'))", ""),
        ("recent(5)", ""),
    ] {
        check(&shop(&format!("payer.pays.{window}.size() > 5"), ""), expected);
    }

    let quarter = shop("payer.pays.within('90d').size() > 5", "");
    check(&replaced(quarter.clone(), "ON COLUMN at", "ON COLUMN seen"), CUT);
    check(&replaced(quarter.clone(), "ON COLUMN at", "ON COLUMN ends"), "");
    check(&replaced(quarter, "name = 'limit'", "name = 'limit'\nafter = '1h'"), CUT);
    check(&shop("cents > 5", "[features]\nquarter = \"payer.pays.within('90d').size()\""), CUT);
    check(&replaced(shop(DAILY_LIMIT, ""), "id = 'id'", "id = 'id'\nmax_age = '31d'"), "max_age admits");
}

#[test]
fn ttl_cuts_windows_only_if_the_statement_names_their_policies() {
    let mut harness =
        Harness::new(&shop(DAILY_LIMIT, "[[rule]]\nname = 'b'\nafter = '2h'\nwhen = 'cents > 9'"));
    let mut reader = replaced(shop(DAILY_LIMIT, ""), "policy = 'pay'", "policy = 'audit'");
    reader.name = "other".into();
    reader.files.pop();
    harness.deploy(&reader);

    let shorten = |hours: u32| format!("ALTER TABLE pays ALTER USING TTL {hours} HOURS ON COLUMN at");
    alter(&mut harness, &shorten(24)).unwrap();
    assert!(harness.0.registry().pack_faults().is_empty());

    for (name, hint) in [("shop.pya", "shop.pay"), ("everything", "'pack.policy'")] {
        let error = alter(&mut harness, &format!("{} CUT WINDOWS OF '{name}'", shorten(2))).unwrap_err();
        assert!(error.contains(&format!("unknown policy '{name}'")) && error.contains(hint), "{error}");
    }

    // Neither a deployment nor the consent of one policy cuts the windows of another.
    let shorter = replaced(shop("cents > 5", ""), "30 DAYS", "1 HOURS");
    assert!(rejection(&harness, &shorter).ends_with("CUT WINDOWS OF 'other.audit'"));
    let error = alter(&mut harness, &(shorten(2) + " CUT WINDOWS OF 'shop.pay'")).unwrap_err();
    assert!(
        error.contains("shop.pay: rule b would run after") && error.contains("other.audit: `payer"),
        "{error}"
    );

    alter(&mut harness, error.split_once("run: ").unwrap().1).unwrap();
    let faults = harness.0.registry().pack_faults().iter().map(|fault| fault.pack.as_str());
    assert_eq!(Vec::from_iter(faults), ["shop", "shop", "other"]);
    assert_eq!(harness.0.call("pay", ("ann", "1", 1)).unwrap().get::<String>("action"), "PASS");

    // Consent is not remembered, but only a further cut needs it.
    assert!(alter(&mut harness, &shorten(1)).is_err());
    alter(&mut harness, "ALTER TABLE pays ADD COLUMN other INTEGER").unwrap();
    alter(&mut harness, &shorten(3)).unwrap();
    alter(&mut harness, &shorten(24)).unwrap();
    assert!(harness.0.registry().pack_faults().is_empty());
}

#[test]
fn schema_file_cannot_cut_the_windows_of_a_stored_pack() {
    let mut pack = shop(DAILY_LIMIT, "");
    pack.files.pop();
    let with_schema = |schema: &str| Registry::new().schema("main", schema, []).unwrap();
    let store = Store::new(with_schema(SCHEMA).pack(&pack).unwrap().catalog().clone());

    let start = |ttl| SchemaChange::by_schemas(&with_schema(&SCHEMA.replace("30 DAYS", ttl)), &store, 0, 0);
    assert!(start("1 DAYS").is_ok());
    assert!(start("1 HOURS").map(drop).unwrap_err().to_string().contains("CUT WINDOWS OF 'shop.pay'"));
}

#[test]
fn only_a_rollback_activates_a_pack_with_a_mistake() {
    let faulty = shop("payer.pays.within('90d').size() > 5", "");
    let mut harness = Harness::new(&shop(DAILY_LIMIT, ""));
    let registry = harness.0.registry();

    assert!(SchemaChange::by_shadow(registry, &registry.catalog().packs[0], &faulty.files, 0).is_err());
    assert!(rejection(&harness, &faulty).contains("looks back further"));
    let statements = format!("DROP PACK shop; {}", ddl::pack_text(&faulty));
    assert!(alter(&mut harness, &statements).unwrap_err().contains("looks back further"));

    harness.0.change(SchemaChange::by_rules(harness.0.registry(), &faulty, 0).unwrap().0);
    let registry = harness.0.registry();
    assert!(
        registry.pack_faults()[0].to_string().starts_with("pack shop has an error at pay.toml:13: `payer")
    );

    // The fix can be tried as a shadow first.
    SchemaChange::by_shadow(registry, &registry.catalog().packs[0], &shop(DAILY_LIMIT, "").files, 0).unwrap();
}

#[test]
fn aggregate_that_loses_unlabeled_events_is_an_error() {
    for aggregate in [
        "filter(p, p.label != 'refunded').size() > 1",
        "filter(p, !(p.label == 'refunded')).size() > 1",
        "filter(p, !(p.label in ['refunded', 'void'])).size() > 1",
        "filter(p, !p.label.startsWith('re')).size() > 1",
        "filter(p, p.label.lower() != 'refunded').size() > 1",
        "filter(p, (p.label == 'refunded') == false).size() > 1",
        "filter(p, p.label == '').size() > 1",
        "filter(p, p.cents > 5 && p.label != 'refunded').size() > 1",
        "filter(p, p.cents > 5 || p.label != 'refunded').size() > 1",
        "filter(p, p.label == 'refunded' ? false : p.cents > 5).size() > 1",
        "filter(p, !p.is_void).size() > 1",
        "filter(p, p.is_void == false).size() > 1",
        "filter(p, p.refund == 0).size() > 1",
        "filter(p, p.refund < p.cents).size() > 1",
        "filter(p, !(p.settled < now)).size() > 1",
        "exists(p, p.label != 'refunded')",
        "exists_one(p, p.label != 'refunded')",
        "all(p, p.label != 'fraud')",
        "sum(p, p.label == 'refunded' ? 0 : p.cents) > 500",
        "sum(p, p.cents - p.refund) > 500",
    ] {
        check(&shop(&format!("payer.pays.within('1d').{aggregate}"), ""), "has not arrived");
    }

    let feature = "[features]\nkept = \"payer.pays.filter(p, p.label != 'refunded').size()\"";
    check(&shop("cents > 5", feature), "write coalesce(e.label, \"\") to include");
}

#[test]
fn positive_or_guarded_test_of_a_label_is_valid() {
    for aggregate in [
        "exists(p, p.label == 'fraud')",
        "exists(p, p.label in ['fraud', 'stolen'] || p.is_void)",
        "exists(p, !(p.label != 'fraud'))",
        "exists(p, p.label != '' && p.refund > 0 && p.settled < now)",
        "exists(p, coalesce(p.label, '') != 'refunded')",
        "exists(p, !coalesce(p.is_void, false))",
        "exists(p, !given(p.label) || p.label != 'refunded')",
        "exists(p, given(p.label) && p.label != 'refunded')",
        "filter(p, given(p.label)).all(p, p.label != 'fraud')",
        "all(p, p.label == 'genuine')",
        "exists(p, p.state != 'closed' && p.name != 'x')",
        "sum(p, p.label == 'fraud' ? p.cents : 0) > 500",
        "sum(p, p.cents - coalesce(p.refund, 0)) > 500",
        "sum(p, p.refund) > 500",
        "avg(p, p.label == 'fraud' ? 0 : 1) > 0.5",
    ] {
        check(&shop(&format!("payer.pays.within('1d').{aggregate}"), ""), "");
    }
}

#[test]
fn false_is_a_positive_test_if_it_means_fraud() {
    let pack =
        replaced(shop("payer.pays.exists(p, p.label == false)", ""), "label VARCHAR(9)", "label BOOLEAN");
    check(&pack, "has not arrived");
    check(&replaced(pack, "label = 'label'", "label = 'label'\nfraud = ['false']"), "");
}

#[test]
fn normalized_value_needs_a_normalized_list() {
    const LIST: &str = "[lists]\nbanned = 'name'";

    for value in [
        "text_normal(name)",
        "name.lowerAscii()",
        "name.upper()",
        "name.trim()",
        "name.replace('-', '')",
        "email_normal(name)",
        "iban_normal(name)",
        "coalesce(name.lower(), who)",
        "name.lower().substring(0, 3)",
        "clean",
    ] {
        let pack =
            shop(&format!("{value} in lists.banned"), &format!("{LIST}\n[let]\nclean = 'name.trim()'"));
        check(&pack, "to the value but not to the entries of banned");
    }

    let normalized = format!("{LIST}\n[event.inputs]\nname = 'text_normal(name)'");
    check(&shop("text_normal(who) in lists.banned", &normalized), "");
    check(&shop("name.upper() in lists.banned", &normalized), "applies upper");
    check(&shop("ip_normal(name) in lists.nets", "[lists]\nnets = { of = 'name', match = 'network' }"), "");
    check(
        &shop("email_domain(name) in lists.l", "[lists]\nl = { of = 'name', first = ['A.com'] }"),
        "'a.com'",
    );
}

#[test]
fn entries_are_stored_as_rules_look_them_up() {
    for (value, more, entry, sent) in [
        ("plain", "banned = 'plain'\n[event.inputs]\nplain = 'text_normal(name)'", "Acme  LLC", "ACME LLC"),
        ("email_domain(name)", "banned = 'name'", "Trash.Example", "ann@trash.example"),
    ] {
        let Harness(mut database) =
            Harness::new(&shop(&format!("{value} in lists.banned"), &format!("[lists]\n{more}")));
        let entry = lists::entry_normalizer(database.registry().policies(), "banned", None)(entry).unwrap();
        database.add_to_list("banned", &[entry]).unwrap();
        assert_eq!(
            database.call("pay", ("ann", "1", 1, sent)).unwrap().get::<String>("action"),
            "BLOCK",
            "{value}"
        );
    }
}

fn with_fields(fields: &str) -> PackDef {
    let body = String::from_iter(fields.split(' ').map(|field| format!("{field} = '{field}'\n")));
    shop(DAILY_LIMIT, &format!("[http]\npath = '/pay'\n[http.body]\n{body}"))
}

#[test]
fn field_order_that_misdirects_positional_values_is_a_breaking_change() {
    let policies = |fields| Harness::new(&with_fields(fields)).0.registry().policies().clone();
    for (before, after, is_breaking) in [
        ("who id cents", "id who cents", true),
        ("who id cents", "who id name cents", true),
        ("who id name cents", "who id cents", true),
        ("who id cents", "who id cents name", false),
        ("who id cents name", "who id cents plain", false),
        // The calls have too few values, and fail.
        ("who cents id", "who name cents id", false),
    ] {
        let found = String::from_iter(change_warnings::breaking_changes(&policies(before), &policies(after)));
        assert_eq!(found.contains("changed their order"), is_breaking, "{before} to {after}: {found}");
    }
}

#[test]
fn fields_that_a_procedure_passes_by_position_cannot_move() {
    let create = |arguments: &str| {
        format!(
            "CREATE OR REPLACE PROCEDURE buy(a text) LANGUAGE plpgsql AS $$ BEGIN PERFORM shop.pay({arguments}); END $$"
        )
    };
    let mut harness = Harness::new(&with_fields("who id name cents"));
    let swapped = with_fields("who name id cents");

    alter(&mut harness, &create("a, a, a, 5")).unwrap();
    assert!(rejection(&harness, &swapped).contains("positional argument for id as name"));
    assert!(SchemaChange::by_rules(harness.0.registry(), &swapped, 0).is_err());

    let files = Registry::new().pack(&swapped).unwrap();
    let error =
        SchemaChange::by_schemas(&files, &harness.0.stores_mut()[0], i64::MAX, 0).map(drop).unwrap_err();
    assert!(error.to_string().contains("positional argument"), "{error}");

    alter(&mut harness, &create("a, id => a, name => a")).unwrap();
    harness.deploy(&swapped);
}
