//! Tests that one check reports every error of a pack, and reports it once.

use super::features::pack;
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_schema::catalog::PackDef;

const RULES: &str = "[lists]\nbad = 'id'\n[penalties]\nheat = { of = 'user', lasts = '1d' }
[[rule]]\nname = 'a'\nwhen = 'cents > 1'\naction = 'BLOCK'
[[rule]]\nname = 'b'\nwhen = 'regular && id in lists.bad && user.heat < shop.pays.size()'\naction = 'DENY'
[[rule]]\nname = 'c'\nwhen = 'cents > 3'\ngive = { heat = 1 }\nafter = '1h'\n";

/// A text, its faulty replacement, and a part of the resulting message.
type Fault = (&'static str, &'static str, &'static str);

const INDEPENDENT: [Fault; 11] = [
    ("time = \"at\"", "time = 'att'", "no column att"),
    ("id = \"id\"", "id = 'nope'", "no column nope"),
    ("time_mode", "timemode", "did you mean `time_mode`"),
    ("shop = \"shop_id\"", "shop = 'store'", "store is not a column"),
    ("'seen > 1'", "'sen > 1'", "unknown name `sen`"),
    ("path =", "color = 1\npath =", "unknown field `color`"),
    ("bad = 'id'", "bad = 5", "integer `5`"),
    ("name = 'a'\n", "", "missing field `name`"),
    ("cents > 1", "cent > 1", "unknown name `cent`"),
    ("'DENY'", "true", "boolean `true`"),
    ("cents > 3", "cnts > 3", "unknown name `cnts`"),
];

fn assert_errors(pack: &PackDef, expected: &[&str]) {
    let mut found = check_pack(&Registry::new(), pack).err().unwrap_or_default();
    found.retain(|diagnostic| diagnostic.is_error);
    let is_reported = |part: &&str| found.iter().any(|diagnostic| diagnostic.message.contains(part));
    assert!(found.len() == expected.len() && expected.iter().all(is_reported), "{expected:?}: {found:#?}");
}

fn assert_faults(faults: &[Fault]) {
    let (changes, expected): (Vec<_>, Vec<_>) =
        faults.iter().map(|&(from, to, error)| ((from, to), error)).unzip();
    assert_errors(&pack(RULES, &changes), &expected);
}

#[test]
fn independent_faults_give_one_error_each() {
    assert_faults(&[]);
    assert_faults(&INDEPENDENT);
    for faults in INDEPENDENT.windows(1).chain(INDEPENDENT.windows(3)) {
        assert_faults(faults);
    }
}

#[test]
fn faulty_section_neither_hides_nor_causes_errors_in_rules() {
    for fault in [
        ("table = \"pays\"", "table = 'pay'", "unknown table pay"),
        ("time = \"at\"\n", "", "missing field `time`"),
        ("time = \"at\"", "time = 5", "integer `5`"),
        ("[features]", "[signals]", "unknown field `signals`"),
        ("[features]", "[feature]", "did you mean `features`"),
        ("'1d'", "'a day'", "invalid duration"),
        ("[lists]", "[review]\n[lists]", "missing field `a_day`"),
        ("[lists]", "[models.m]\nfile = 'no.json'\ninputs = ['seen']\n[lists]", "no.json"),
        ("'seen > 1'", "'past'", "is a list of events"),
        ("mean FLOAT", "mean BIGINT", "column PAID.MEAN is BIGINT"),
        ("decision.score", "decision.scor", "did you mean decision.score"),
    ] {
        assert_faults(&[fault, INDEPENDENT[8]]);
    }
}

#[test]
fn errors_of_schema_policies_and_tests_are_reported_together() {
    let mut pack =
        pack(RULES, &[("CREATE STREAM", "CREATE STRAEM"), ("time_mode", "timemode"), ("> 3", ">")]);
    let case = "[[case]]\nnmae = 'it'\n[[case.event]]\nat = 5\nbody = {}";
    pack.files.extend([("pay.test.toml".into(), case.into()), ("x.toml".into(), "a = b\nc = 'd\n".into())]);

    let found = check_pack(&Registry::new(), &pack).map(drop).unwrap_err();
    let count = |file| found.iter().filter(|diagnostic| diagnostic.file == file).count();
    assert_eq!(["schema.sql", "pay.toml", "pay.test.toml", "x.toml"].map(count), [1, 2, 2, 2], "{found:#?}");
}

#[test]
fn invalid_score_formulas_and_columns_are_rejected() {
    for (value, error) in
        [("regular", "not a number"), ("past.filter(p, p.cents > points).size()", "`points` is not known")]
    {
        let score = format!("[score]\nvalue = '{value}'\n[[level]]\nfrom = 0\nlevel = 'L'\naction = 'PASS'");
        assert_errors(&pack(&score, &[]), &[error]);
    }
    assert_faults(&[("DEFAULT -1", "NOT NULL", "add a DEFAULT or allow NULL")]);
}
