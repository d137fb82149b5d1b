//! Property tests for DDL: the parser never panics, and every accepted schema survives a round trip through
//! its canonical text and can back a store.

use proptest::{prelude::*, sample::Index};
use std::sync::Arc;
use tollgate_schema::{
    catalog::Catalog,
    ddl::{difference, parse, render},
    value::Value,
};
use tollgate_storage::Store;

const METRO: &str = include_str!("../../../../schema/metro.sql");

/// Sorts the topics, whose order rendering may change.
fn sorted(mut catalog: Catalog) -> Catalog {
    catalog.topics.sort_by(|left, right| left.name.cmp(&right.name));
    catalog
}

/// Checks that `text`, if it parses, yields a well-formed catalog that survives a round trip.
fn check_any(text: &str) {
    let Ok(catalog) = parse(text) else { return };
    for table in &catalog.tables {
        assert!(table.columns.iter().all(|column| column.default == Value::Null || !column.default_now));
        assert!(table.partition_column.is_none_or(|column| column < table.columns.len()));
    }

    let rendered = render(&catalog);
    let again = parse(&rendered).unwrap_or_else(|error| panic!("{error} in {rendered} of {text}"));
    assert_eq!(sorted(again), sorted(catalog), "{rendered}");
    assert_eq!(difference(&parse(&rendered).unwrap(), &rendered), Ok(None), "{rendered}");
    Store::new(Arc::new(parse(&rendered).unwrap()));
}

/// Splits `text` into words with their trailing separators, so that they concatenate to the original.
fn pieces(text: &str) -> Vec<&str> {
    text.split_inclusive(|character: char| character.is_whitespace() || "(),;.".contains(character)).collect()
}

#[derive(Clone, Copy, Debug)]
enum Mutation {
    Remove,
    Double,
    Replace,
    Swap,
}

fn any_mutation() -> impl Strategy<Value = (Mutation, Index, Index)> {
    let mutations = [Mutation::Remove, Mutation::Double, Mutation::Replace, Mutation::Swap];
    (prop::sample::select(mutations.to_vec()), any::<Index>(), any::<Index>())
}

proptest! {
    /// Tests the metro schema with some statements omitted and words removed, doubled, replaced or swapped.
    #[test]
    fn mutated_ddl(
        included in prop::collection::vec(prop::bool::weighted(0.9), 64),
        mutations in prop::collection::vec(any_mutation(), 0..4),
    ) {
        let statements = METRO.split_inclusive(';').filter(|statement| !statement.contains("DROP"));
        let text: String = statements.zip(included).filter(|(_, keep)| *keep).map(|(statement, _)| statement).collect();
        let mut words = pieces(&text);
        let vocabulary = pieces(METRO);

        for (mutation, target, other) in mutations {
            if words.is_empty() {
                break;
            }

            let target = target.index(words.len());
            match mutation {
                Mutation::Remove => {
                    words.remove(target);
                }
                Mutation::Double => words.insert(target, words[target]),
                Mutation::Replace => words[target] = vocabulary[other.index(vocabulary.len())],
                Mutation::Swap => {
                    let other = other.index(words.len());
                    words.swap(target, other);
                }
            }
        }
        check_any(&words.concat());
    }

    #[test]
    fn any_text(text in ".{0,200}") {
        check_any(&text);
    }

    #[test]
    fn any_tokens(words in proptest::collection::vec(prop::sample::select(WORDS), 0..40)) {
        check_any(&words.join(" "));
        check_any(&format!("CREATE TABLE t ({}", words.join(" ")));
        check_any(&format!("CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP); CREATE VIEW v AS SELECT {}", words.join(" ")));
    }

    #[test]
    fn any_expression(value in expression(), condition in expression()) {
        check_any(&format!(
            "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP, c VARCHAR(9), d FLOAT);
             CREATE VIEW v AS SELECT a, MAX({value}) FROM t WHERE {condition} GROUP BY a;"
        ));
    }
}

/// Generates random expressions. About one in five is well typed.
fn expression() -> impl Strategy<Value = String> {
    let leaves =
        prop::sample::select(vec!["a", "b", "c", "d", "7", "-2.5", "1e3", "'x'", "'2024-01-01'", "NULL"]);
    leaves.prop_map(str::to_owned).prop_recursive(5, 40, 3, |inner| {
        const FORMS: [&str; 22] = [
            "{0} + {1}",
            "({0} - {1})",
            "{0} * {1}",
            "{0} / {1}",
            "{0} % {1}",
            "- {0}",
            "{0} = {1}",
            "{0} < {1} AND {2} > 1",
            "{0} IS NULL OR NOT {1}",
            "{0} IN ({1}, {2})",
            "{0} NOT BETWEEN {1} AND {2}",
            "CASE WHEN {0} THEN {1} ELSE {2} END",
            "CASE {0} WHEN {1} THEN {2} END",
            "DECODE({0}, {1}, {2})",
            "COALESCE({0}, {1})",
            "ABS({0})",
            "TRUNCATE(DAY, {0})",
            "CAST({0} AS BIGINT)",
            "CAST({0} AS VARCHAR)",
            "EXTRACT(HOUR FROM {0})",
            "SINCE_EPOCH(SECOND, {0})",
            "TO_TIMESTAMP(SECOND, {0})",
        ];

        (prop::sample::select(FORMS.to_vec()), prop::collection::vec(inner, 3)).prop_map(|(form, parts)| {
            parts
                .iter()
                .enumerate()
                .fold(form.to_owned(), |text, (index, part)| text.replace(&format!("{{{index}}}"), part))
        })
    })
}

const WORDS: &[&str] = &[
    "CREATE",
    "TABLE",
    "STREAM",
    "VIEW",
    "TOPIC",
    "PROCEDURE",
    "INDEX",
    "UNIQUE",
    "PRIMARY",
    "KEY",
    "t",
    "a",
    "b",
    "(",
    ")",
    ",",
    ";",
    ".",
    "INTEGER",
    "VARCHAR",
    "TIMESTAMP",
    "NOT",
    "NULL",
    "DEFAULT",
    "-",
    "1",
    "2.5",
    "1e9",
    "'x'",
    "PARTITION",
    "ON",
    "COLUMN",
    "AS",
    "SELECT",
    "FROM",
    "GROUP",
    "BY",
    "COUNT",
    "*",
    "SUM",
    "TRUNCATE",
    "SECOND",
    "USING",
    "TTL",
    "DROP",
    "IF",
    "EXISTS",
    "CASCADE",
    "WHERE",
    "=",
    "AND",
    "BEGIN",
    "END",
    "\"",
    "x'0'",
    "WITH",
    "PROPERTIES",
    "é",
    "\n",
    "INSERT",
    "LOAD",
    "FILE",
    "-INLINEBATCH",
    "/*",
    "*/",
    "--",
    "'",
];
