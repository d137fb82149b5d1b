//! Recognizes the INSERT statements whose result is known without running them.

use tollgate_schema::lexer::Lexer;

/// An `INSERT … VALUES` without subqueries, ON CONFLICT or RETURNING. It inserts all of its rows or fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlainInsert {
    pub(crate) rows: u64,
}

impl PlainInsert {
    pub(crate) fn read(text: &str) -> Option<PlainInsert> {
        let mut tokens = Lexer::new(text);
        tokens.next().filter(|token| token.is("insert"))?;

        let mut depth = 0;
        let mut is_in_values = false;
        let mut rows = 0;
        for token in tokens {
            if token.is_any(&["select", "table"]) {
                return None;
            } else if token.is("(") {
                rows += u64::from(is_in_values && depth == 0);
                depth += 1;
            } else if token.is(")") {
                depth -= 1;
            } else if depth == 0 && !is_in_values {
                is_in_values = token.is("values");
            } else if depth == 0 && !token.is_any(&[",", ";"]) {
                return None;
            }
        }

        (rows > 0).then_some(PlainInsert { rows })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inserts_with_a_fixed_row_count_are_plain() {
        for (text, rows) in [
            ("INSERT INTO t (\"a\",\"values\") VALUES ($1,$2)", Some(1)),
            ("insert into s.t values (1, lower(')')), (2, 'select') -- (3)", Some(2)),
            ("INSERT INTO t VALUES (1) RETURNING a", None),
            ("INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING", None),
            ("INSERT INTO t VALUES (1), (2) LIMIT 1", None),
            ("INSERT INTO t VALUES ((SELECT 1))", None),
            ("INSERT INTO t (TABLE u)", None),
            ("UPSERT INTO t VALUES (1)", None),
        ] {
            assert_eq!(PlainInsert::read(text).map(|insert| insert.rows), rows, "{text}");
        }
    }
}
