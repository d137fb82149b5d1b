//! Generates random typed values, conditions, aggregates and window functions that cannot fail at run time.

use super::generator::{Generator, Kind, Term, either};

const COMPARISONS: [&str; 8] = ["=", "=", "=", "<>", "<", "<=", ">", ">="];

impl Generator {
    /// Returns a term of type `kind` from `scope`, or a literal if there is none.
    pub(super) fn term(&mut self, scope: &[Term], kind: Kind) -> String {
        let fitting: Vec<&Term> = scope.iter().filter(|term| term.kind == kind).collect();
        if fitting.is_empty() { self.literal(kind) } else { self.pick(&fitting).text.clone() }
    }

    fn leaf(&mut self, scope: &[Term], kind: Kind) -> String {
        match self.below(16) {
            0 => {
                let name = ["INTEGER", "FLOAT", "VARCHAR", "TIMESTAMP"][kind as usize];
                either(&format!("CAST(NULL AS {name})"), "NULL")
            }
            1..4 => self.literal(kind),
            _ => self.term(scope, kind),
        }
    }

    pub(super) fn value(&mut self, scope: &[Term], kind: Kind, depth: usize) -> String {
        if depth == 0 || self.one_in(2) {
            return self.leaf(scope, kind);
        }

        let part = |this: &mut Self, kind| this.value(scope, kind, depth - 1);
        let first = part(self, kind);
        match (self.below(12), kind) {
            (0, _) => format!("COALESCE({first}, {})", part(self, kind)),
            (1, _) => format!("NULLIF({first}, {})", part(self, kind)),
            (2, _) => {
                let otherwise =
                    if self.one_in(3) { String::new() } else { format!(" ELSE {}", part(self, kind)) };
                format!("CASE WHEN {} THEN {first}{otherwise} END", self.condition(scope, depth - 1))
            }
            (3, _) => {
                let subject = part(self, Kind::Integer);
                let case = part(self, Kind::Integer);
                format!(
                    "CASE {subject} WHEN {case} THEN {first} WHEN 1 THEN NULL ELSE {} END",
                    part(self, kind)
                )
            }
            (4 | 5, _) if self.reads_left > 0 => format!("({})", self.scalar_query(scope, kind)),
            (6, Kind::Integer) => {
                format!("({first} {} NULLIF({}, 0))", self.pick(&["/", "%"]), part(self, kind))
            }
            (7, Kind::Integer) => format!("{}({})", either("CHAR_LENGTH", "LENGTH"), part(self, Kind::Text)),
            (8, Kind::Integer | Kind::Fraction) => format!("{}({first})", self.pick(&["ABS", "-"])),
            (_, Kind::Integer) => format!("({first} {} {})", self.pick(&["+", "-", "*"]), part(self, kind)),
            (6 | 7, Kind::Fraction) => {
                format!("({first} {} {})", self.pick(&["+", "*"]), part(self, Kind::Integer))
            }
            (_, Kind::Fraction) => format!("({first} {} {})", self.pick(&["+", "-"]), part(self, kind)),
            (6, Kind::Text) => format!("CAST({} AS VARCHAR)", part(self, Kind::Integer)),
            (7, Kind::Text) => format!("SUBSTRING({first}, {}, {})", 1 + self.below(2), self.below(3)),
            (8, Kind::Text) => format!("REPLACE({first}, 'a', {})", part(self, kind)),
            (9, Kind::Text) => format!("TRIM({first})"),
            (_, Kind::Text) => format!("({first} || {})", part(self, kind)),
            (_, Kind::Time) => format!("({first} + {})", either("INTERVAL '1 second'", "1000000")),
        }
    }

    /// Returns a condition that an index or hash join could serve. It compares one of `terms` with a literal
    /// or one of `others`.
    pub(super) fn plain_condition(&mut self, terms: &[Term], others: &[Term]) -> String {
        // The first terms of a table are its keys.
        let Term { text, kind, .. } = if self.one_in(3) { terms[0].clone() } else { self.pick(terms) };
        let other = |this: &mut Self| match (this.below(12), kind) {
            (0, Kind::Integer) => this.term(others, Kind::Fraction),
            (0, Kind::Fraction) => this.term(others, Kind::Integer),
            // These values are out of range for the narrow column types.
            (1, Kind::Integer) => this.pick(&["300", "(-128)", "(-40000)", "5000000000"]).to_string(),
            (1, Kind::Text) => "'abcdefgh'".to_string(),
            (2, _) => this.literal(kind),
            _ => this.term(others, kind),
        };

        match self.below(10) {
            0 => format!("{text} BETWEEN {} AND {}", other(self), other(self)),
            1 => format!("{text} IN ({})", self.list(3, other)),
            2 => format!("{} {} {text}", other(self), self.pick(&COMPARISONS)),
            3..6 => format!("{text} {} {}", self.pick(&COMPARISONS), other(self)),
            _ => format!("{text} = {}", other(self)),
        }
    }

    pub(super) fn condition(&mut self, scope: &[Term], depth: usize) -> String {
        let kind = self.kind();
        let inner = depth.saturating_sub(1);
        let part = |this: &mut Self| this.value(scope, kind, inner);
        let not = self.pick(&["", "NOT "]);

        match self.below(16) {
            0..3 if depth > 0 => {
                let left = self.condition(scope, inner);
                let right = self.condition(scope, inner);
                format!("{not}({left} {} {right})", self.pick(&["AND", "OR", "OR"]))
            }
            3 if depth > 0 => {
                format!(
                    "({}) IS {not}{}",
                    self.condition(scope, inner),
                    self.pick(&["TRUE", "FALSE", "NULL"])
                )
            }
            4..8 if self.reads_left > 0 => self.condition_with_query(scope, kind, not),
            8 => format!("{} IS {not}NULL", part(self)),
            9 => format!("{} {not}BETWEEN {} AND {}", part(self), part(self), part(self)),
            10 => {
                let value = part(self);
                let list = self.list(3, part);
                let end = self.pick(&["", "", ", NULL"]);
                format!(
                    "{value} {not}IN ({list}{})",
                    if list.starts_with("(SELECT") { ", NULL" } else { end }
                )
            }
            11 => {
                let pattern = self.pick(&["'a%'", "'%b'", "'_'", "'%'", "'b!%' ESCAPE '!'", "'_%_'", "'a'"]);
                format!("{} {not}LIKE {pattern}", self.value(scope, Kind::Text, inner))
            }
            12 => format!("({} IS {not}DISTINCT FROM {})", part(self), part(self)),
            _ => format!("{} {} {}", part(self), self.pick(&COMPARISONS), part(self)),
        }
    }

    fn condition_with_query(&mut self, scope: &[Term], kind: Kind, not: &str) -> String {
        let value = self.leaf(scope, kind);
        let query = self.query(scope, &[kind]);
        match self.below(5) {
            // SQLite 3.40 ignores DISTINCT with OFFSET directly inside EXISTS.
            0 | 1 if query.contains("SELECT DISTINCT") => {
                format!("{not}EXISTS ({})", either(&query, &format!("SELECT 1 FROM ({query})")))
            }
            0 | 1 => format!("{not}EXISTS ({query})"),
            // SQLite lacks ANY and ALL. They are emulated with subqueries, which cannot reference outer
            // aggregates.
            2 if scope.iter().all(|term| term.is_column) => {
                let (word, decisive) = self.pick(&[("ANY", "TRUE"), ("ALL", "FALSE")]);
                let comparison = self.pick(&COMPARISONS);
                let alias = self.alias();
                let any = |truth| {
                    format!(
                        "EXISTS (SELECT 1 FROM ({query}) {alias} WHERE ({value} {comparison} {alias}.c0) \
                         IS {truth})"
                    )
                };

                let theirs = format!(
                    "CASE WHEN {} THEN {decisive} WHEN {} THEN NULL ELSE NOT {decisive} END",
                    any(decisive),
                    any("NULL")
                );
                format!("({})", either(&format!("{value} {comparison} {word} ({query})"), &theirs))
            }
            _ => format!("{value} {not}IN ({query})"),
        }
    }

    /// Returns a value expression without subqueries.
    pub(super) fn local_value(&mut self, scope: &[Term], kind: Kind) -> String {
        let reads_left = std::mem::take(&mut self.reads_left);
        let value = self.value(scope, kind, 1);
        self.reads_left = reads_left;
        value
    }

    /// Returns an aggregate call. `over` is an OVER clause or an empty string.
    pub(super) fn aggregate(&mut self, scope: &[Term], kind: Kind, over: &str) -> String {
        let distinct = if over.is_empty() && self.one_in(4) { "DISTINCT " } else { "" };
        let condition = if self.one_in(6) { self.plain_condition(scope, &[]) } else { String::new() };
        let filter =
            if condition.is_empty() { String::new() } else { format!(" FILTER (WHERE {condition})") };
        let value = self.local_value(scope, kind);
        let any = self.pick(scope).text;
        let call = |name: &str, argument: &str| format!("{name}({distinct}{argument}){filter}{over}");

        match (self.below(7), kind) {
            (0 | 1, Kind::Integer) => format!("COUNT(*){filter}{over}"),
            (2, Kind::Integer) => call("COUNT", &any),
            (3, Kind::Integer) => either(
                &call("AVG", &value),
                &format!("({} / {})", call("SUM", &value), call("COUNT", &value)),
            ),
            (..5, Kind::Integer | Kind::Fraction) => call("SUM", &value),
            // SQLite 3.40 mishandles FILTER on MIN and MAX when rows leave the window frame.
            _ if !over.is_empty() && !condition.is_empty() => {
                let name = self.pick(&["MIN", "MAX"]);
                either(&call(name, &value), &format!("{name}(CASE WHEN {condition} THEN {value} END){over}"))
            }
            _ => call(self.pick(&["MIN", "MAX"]), &value),
        }
    }

    pub(super) fn direction(&mut self) -> String {
        format!("{}{}", self.pick(&["", " DESC"]), self.pick(&["", "", " NULLS FIRST", " NULLS LAST"]))
    }

    /// Returns a window function call.
    ///
    /// `may_count_rows` allows functions that distinguish identical rows, such as `ROW_NUMBER`. Their windows
    /// are ordered by all terms. A query may have only one such function, because two of them could break
    /// ties differently.
    pub(super) fn window(&mut self, scope: &[Term], kind: Kind, may_count_rows: bool) -> String {
        let partition = if self.one_in(3) {
            String::new()
        } else {
            format!("PARTITION BY {} ", self.list(2, |this| this.pick(scope).text))
        };

        let first = self.pick(scope);
        let order = format!("{partition}ORDER BY {}{}", first.text, self.direction());
        let start = self.pick(&["UNBOUNDED PRECEDING", "2 PRECEDING", "1 PRECEDING", "CURRENT ROW"]);
        let end = self.pick(&["CURRENT ROW", "1 FOLLOWING", "3 FOLLOWING", "UNBOUNDED FOLLOWING"]);
        let frame = match self.below(8) {
            0 => "BETWEEN 2 PRECEDING AND 1 PRECEDING".to_string(),
            1 => "BETWEEN 1 FOLLOWING AND 2 FOLLOWING".to_string(),
            _ => format!("BETWEEN {start} AND {end}"),
        };

        if may_count_rows && self.one_in(2) {
            let order = scope.iter().fold(order, |order, term| format!("{order}, {}", term.text));
            let value = self.term(scope, kind);
            return match (self.below(6), kind) {
                (0, Kind::Integer) => format!("{} OVER ({order})", self.pick(&["ROW_NUMBER()", "NTILE(3)"])),
                (0 | 1, _) => format!("{}({value}) OVER ({order})", self.pick(&["LAG", "LEAD"])),
                (2, _) => format!(
                    "{}({value}, 2, {}) OVER ({order})",
                    self.pick(&["LAG", "LEAD"]),
                    self.literal(kind)
                ),
                (3, _) => format!(
                    "{}({value}) OVER ({order} ROWS {frame})",
                    self.pick(&["FIRST_VALUE", "LAST_VALUE"])
                ),
                _ => self.aggregate(scope, kind, &format!(" OVER ({order} ROWS {frame})")),
            };
        }

        match self.below(4) {
            0 if kind == Kind::Integer => format!("{}() OVER ({order})", self.pick(&["RANK", "DENSE_RANK"])),
            1 if first.kind == Kind::Integer => {
                self.aggregate(scope, kind, &format!(" OVER ({order} RANGE {frame})"))
            }
            2 => self.aggregate(scope, kind, &format!(" OVER ({partition})")),
            _ => self.aggregate(scope, kind, &format!(" OVER ({order})")),
        }
    }
}
