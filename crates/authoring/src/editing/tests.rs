//! Compares random edits of the bundled packs with a model, and tests unusual TOML layouts.

use super::*;
use proptest::{prelude::*, sample::Index};
use std::fs;

const UNUSUAL: &str = "policy = 'p'\nlists = { a = 'x' } # inline\nentities.user = 'id'\n\
    # above one\n[[rule]] # header\n  name = 'one'\n  action = 'X' # trailing\n  when = '''\n# text'''\n\
    [[rule]]\nname = 'two'\nwhen = \"\\\"é\\\" == x\"\ngive.heat = 1\n[rule.set]\n'a.b' = 1 # no newline";

fn policy_texts() -> Vec<String> {
    let packs = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../procedures/packs")).unwrap();
    let paths =
        packs.flat_map(|pack| fs::read_dir(pack.unwrap().path()).unwrap()).map(|file| file.unwrap().path());
    let files: Files = paths
        .filter_map(|path| Some((path.display().to_string(), fs::read_to_string(&path).ok()?)))
        .collect();
    let texts = PolicyFile::all(&files).map(|source| source.text.to_string()).chain([UNUSUAL.to_string()]);

    texts.flat_map(|text| [text.replace('\n', "\r\n"), text]).collect()
}

fn edited(text: &str, edit: PolicyEdit) -> Result<String, String> {
    let mut files = Files::from([("p.toml".to_string(), text.to_string())]);
    apply(&mut files, PolicyFile::parse("", text)?.policy(), &edit)
        .map(|()| files["p.toml"].clone())
        .map_err(|error| error.to_string())
}

fn rules(text: &str) -> Vec<(RuleFields, Files)> {
    let outlines = outline::editable_rules(&PolicyFile::parse("", text).unwrap(), &[]);
    outlines.into_iter().map(|outline| (outline.rule, outline.other_keys)).collect()
}

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<_> = text.lines().filter(|line| !line.is_empty()).collect();
    lines.sort_unstable();
    lines
}

fn comments(text: &str) -> Vec<&str> {
    let all = text.lines().filter_map(|line| Some(line.split_once("# ")?.1));
    all.filter(|comment| !comment.ends_with("'''")).collect()
}

fn new_rule() -> impl Strategy<Value = RuleFields> {
    const TEXT: &str = "[a-c'\"\\\\\n\té\\[\\]= ]{0,12}";

    let fields = (TEXT, proptest::option::of(TEXT), any::<Option<i64>>(), any::<Option<bool>>());
    fields.prop_map(|(when, reason, points, enabled)| RuleFields {
        name: "added".into(),
        when,
        reason,
        points,
        enabled,
        ..RuleFields::default()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn edits_preserve_the_rest_of_the_file(rule in new_rule(), from: Index, to: Index) {
        for text in policy_texts() {
            check_edits(&text, &rule, from, to);
        }
    }
}

fn check_edits(text: &str, rule: &RuleFields, from: Index, to: Index) {
    let original = rules(text);
    let name_at =
        |rules: &[(RuleFields, Files)], index: usize| rules.get(index).map(|(rule, _)| rule.name.clone());

    let mut model = original.clone();
    let position = to.index(original.len() + 1);
    let added =
        edited(text, PolicyEdit::AddRule { rule: rule.clone(), before: name_at(&model, position) }).unwrap();
    model.insert(position, (rule.clone(), Files::new()));
    assert_eq!(rules(&added), model);
    assert_eq!(text.contains('\r'), !added.replace("\r\n", "").contains('\n'));

    let restored = edited(&added, PolicyEdit::DeleteRule { name: rule.name.clone() }).unwrap();
    assert!(restored == text || !text.ends_with('\n') && sorted_lines(&restored) == sorted_lines(text));

    let taken = model.remove(from.index(model.len()));
    let edit = PolicyEdit::MoveRule { name: taken.0.name.clone(), before: name_at(&model, position) };
    let moved = edited(&added, edit).unwrap();
    model.insert(position, taken.clone());
    assert_eq!((rules(&moved), sorted_lines(&moved)), (model.clone(), sorted_lines(&added)));

    let update = |rule| edited(&moved, PolicyEdit::UpdateRule { name: taken.0.name.clone(), rule }).unwrap();
    assert_eq!(update(taken.0.clone()), moved);
    model[position].0 = RuleFields { name: "renamed".into(), ..rule.clone() };
    let updated = update(model[position].0.clone());
    assert_eq!((rules(&updated), comments(&updated)), (model, comments(&moved)));
}

#[test]
fn declarations_are_appended_in_any_layout() {
    let others = ["policy = 'p'\nlists = {}\n[entities.user]\ncolumn = 'id'", "policy = 'p'\n[lists]"];
    for text in policy_texts().into_iter().chain(others.map(String::from)) {
        let new = edited(&text, PolicyEdit::AddList { name: "added".into(), field: "f".into() }).unwrap();
        let new = edited(&new, PolicyEdit::AddEntity { name: "added".into(), field: "f".into() }).unwrap();
        assert_eq!((rules(&new), comments(&new)), (rules(&text), comments(&text)));

        let document = PolicyFile::parse("", &new).unwrap().document;
        for section in ["lists", "entities"] {
            assert_eq!(document[section].as_table_like().unwrap().iter().last().unwrap().0, "added", "{new}");
        }
    }
}

#[test]
fn a_rule_is_deleted_with_only_its_own_comments() {
    let delete = |name: &str| edited(UNUSUAL, PolicyEdit::DeleteRule { name: name.into() }).unwrap();
    assert_eq!(comments(&delete("one")), ["inline", "no newline"]);
    assert_eq!(comments(&delete("two")), ["inline", "above one", "header", "trailing"]);
}

#[test]
fn inline_rules_become_sections() {
    let text = "policy = 'p'\nrule = [ # all\n{ name = 'a', set.'x.y' = '#' }, { name = 'b' }] # end\nz = 1";
    let text = edited(text, PolicyEdit::MoveRule { name: "b".into(), before: None }).unwrap();
    let expected =
        "policy = 'p'\nz = 1\n[[rule]]\n# all\nname = 'a'\nset.\"x.y\" = '#'\n\n[[rule]]\nname = 'b'";
    assert!(text.starts_with(expected) && text.ends_with("# end\n"), "{text}");
}

#[test]
fn unsafe_edits_are_rejected() {
    let add = |name: &str| PolicyEdit::AddRule {
        rule: RuleFields { name: name.into(), ..RuleFields::default() },
        before: None,
    };
    let interrupted = "policy = 'p'\n[[rule]]\nname = 'a'\n[otherwise]\n[rule.set]\nx = 1";

    for (text, edit, expected) in [
        (UNUSUAL, add("one"), "already exists"),
        (UNUSUAL, add("a b"), "invalid rule name"),
        ("policy = 'p'\nrule = 1", add("a"), "edit the file instead"),
        (interrupted, PolicyEdit::DeleteRule { name: "a".into() }, "interrupt"),
    ] {
        assert!(edited(text, edit).unwrap_err().contains(expected), "{expected}");
    }
}
