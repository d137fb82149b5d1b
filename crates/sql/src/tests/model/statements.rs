//! Generates random queries and writes with deterministic results. Every LIMIT follows an ORDER BY on all
//! columns.

use super::{
    generator::{Generator, Kind, Term, either},
    tables::{Column, Table},
};

impl Generator {
    /// Returns a top-level query and whether it has an ORDER BY.
    pub(super) fn top_level_query(&mut self) -> (String, bool) {
        self.begin_statement();
        let with = if self.reads_left > 1 && self.one_in(6) { self.with() } else { String::new() };
        let kinds = self.kinds();
        let query = self.set_operation(&[], &kinds);
        let is_ordered = self.one_in(3);
        let end = if is_ordered { self.order(kinds.len()) } else { String::new() };
        let limit = if is_ordered && self.one_in(2) { self.limit() } else { String::new() };

        (format!("{with}{query}{end}{limit}"), is_ordered)
    }

    fn kinds(&mut self) -> Vec<Kind> {
        (0..=self.below(3)).map(|_| self.kind()).collect()
    }

    fn with(&mut self) -> String {
        let (word, kinds, query) = if self.one_in(4) {
            let first = self.select(&[], &[Kind::Integer]);
            let all = self.pick(&["", " ALL"]);
            let query = format!("{first} UNION{all} SELECT c0 + 2 FROM w WHERE c0 BETWEEN 0 AND 3");
            ("WITH RECURSIVE", vec![Kind::Integer], query)
        } else {
            let kinds = self.kinds();
            let query = self.query(&[], &kinds);
            ("WITH", kinds, query)
        };

        self.named_queries.push(Table::of_query("w".to_string(), &kinds));
        self.reads_left = self.reads_left.clamp(1, 2);
        format!("{word} w AS ({query}) ")
    }

    fn order(&mut self, columns: usize) -> String {
        let first = self.below(columns);
        let keys = (0..columns).map(|index| format!("{}{}", (first + index) % columns + 1, self.direction()));
        format!(" ORDER BY {}", keys.collect::<Vec<_>>().join(", "))
    }

    fn limit(&mut self) -> String {
        format!(" LIMIT {}{}", self.below(5), self.pick(&["", "", " OFFSET 1", " OFFSET 3"]))
    }

    /// Returns a subquery with the columns `c0`, `c1` and so on.
    ///
    /// The SQLite form gets an OFFSET to prevent subquery flattening, which version 3.40 gets wrong for a
    /// FULL JOIN inside UNION ALL.
    pub(super) fn query(&mut self, outer: &[Term], kinds: &[Kind]) -> String {
        let query = self.set_operation(outer, kinds);
        if self.one_in(8) {
            format!("{query}{}{}", self.order(kinds.len()), self.limit())
        } else {
            query + &either("", " LIMIT -1 OFFSET 0")
        }
    }

    /// Returns a query with one column and at most one row.
    pub(super) fn scalar_query(&mut self, outer: &[Term], kind: Kind) -> String {
        if self.one_in(3) {
            return format!("{}{} LIMIT 1", self.select(outer, &[kind]), self.order(1));
        }

        let (source, local, _) = self.source(outer);
        format!("SELECT {} FROM {source}", self.aggregate(&local, kind, ""))
    }

    fn set_operation(&mut self, outer: &[Term], kinds: &[Kind]) -> String {
        if self.reads_left < 2 || !self.one_in(6) {
            return self.select(outer, kinds);
        }

        self.reads_left -= 1;
        let left = self.select(outer, kinds);
        self.reads_left += 1;
        let right = self.select(outer, kinds);
        let operator =
            self.pick(&["UNION", "UNION ALL", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"]);
        let ours = format!("{left} {operator} {right}");
        let Some(plain) = operator.strip_suffix(" ALL").filter(|plain| *plain != "UNION") else {
            return ours;
        };

        // SQLite lacks INTERSECT ALL and EXCEPT ALL. Emulate them by numbering duplicates to make them
        // distinct.
        let names = Table::of_query(String::new(), kinds).column_names();
        let numbered = |query| format!("SELECT *, ROW_NUMBER() OVER (PARTITION BY {names}) FROM ({query})");
        either(&ours, &format!("SELECT {names} FROM ({} {plain} {})", numbered(left), numbered(right)))
    }

    fn select(&mut self, outer: &[Term], kinds: &[Kind]) -> String {
        let (source, mut local, mut scope) = self.source(outer);
        let mut groups = String::new();
        if self.one_in(4) {
            (groups, local) = self.groups(&local, kinds);
            scope = local.clone();
        }

        let has_windows = self.one_in(6);
        let mut columns = Vec::new();
        for (index, &kind) in kinds.iter().enumerate() {
            let value = match self.below(10) {
                _ if has_windows && (index == 0 || self.one_in(3)) => self.window(&local, kind, index == 0),
                0 if kind == Kind::Integer => {
                    let condition = self.condition(&scope, 1);
                    format!("CASE WHEN {condition} THEN 1 WHEN NOT ({condition}) THEN 0 END")
                }
                _ => self.value(&scope, kind, 2),
            };
            columns.push(format!("{value} AS c{index}"));
        }

        // HAVING without GROUP BY needs an aggregate in the select list.
        if groups.starts_with(" HAVING") {
            columns[0] = format!("{} AS c0", local[0].text);
        }

        let distinct = if self.one_in(8) { "DISTINCT " } else { "" };
        format!("SELECT {distinct}{} FROM {source}{groups}", columns.join(", "))
    }

    /// Returns the GROUP BY and HAVING clauses and the terms available after grouping. The terms start with
    /// one aggregate per element of `kinds`.
    fn groups(&mut self, local: &[Term], kinds: &[Kind]) -> (String, Vec<Term>) {
        let aggregate = |&kind: &Kind| Term { text: self.aggregate(local, kind, ""), kind, is_column: false };
        let mut terms: Vec<Term> = kinds.iter().map(aggregate).collect();
        let mut keys = Vec::new();
        for _ in 0..self.below(3) {
            let mut key = self.pick(local);
            if key.kind == Kind::Integer && self.one_in(4) {
                key.text = format!("({} % 2)", key.text);
                key.is_column = false;
            }

            keys.push(key.text.clone());
            terms.push(key);
        }

        let having = self.one_in(3).then(|| self.condition(&terms, 1));
        let text = match (keys.join(", "), having) {
            (keys, having) if keys.is_empty() => format!(" HAVING {}", having.as_deref().unwrap_or("1 = 1")),
            (keys, Some(having)) => format!(" GROUP BY {keys} HAVING {having}"),
            (keys, None) => format!(" GROUP BY {keys}"),
        };
        (text, terms)
    }

    /// Returns the FROM list with its WHERE clause, the terms that it provides, and those terms plus the
    /// outer columns.
    fn source(&mut self, outer: &[Term]) -> (String, Vec<Term>, Vec<Term>) {
        let outer: Vec<Term> = outer.iter().filter(|term| term.is_column).cloned().collect();
        let (mut text, mut local) = self.joins(&outer);
        let scope = [&local[..], &outer].concat();
        let mut conditions = self.conditions(&local, &scope);
        if !outer.is_empty() && !self.one_in(4) {
            conditions.push(self.plain_condition(&local, &outer));
        }

        if self.reads_left > 0 && self.one_in(8) {
            let (other, terms) = self.relation(&outer);
            text = format!("{text}, {other}");
            conditions.push(self.plain_condition(&terms, &local));
            local.extend(terms);
        }

        let scope = [&local[..], &outer].concat();
        (text + &where_clause(&conditions), local, scope)
    }

    fn conditions(&mut self, local: &[Term], scope: &[Term]) -> Vec<String> {
        let count = self.pick(&[0, 0, 1, 1, 1, 2]);
        let condition =
            |_| if self.one_in(2) { self.plain_condition(local, &[]) } else { self.condition(scope, 2) };
        (0..count).map(condition).collect()
    }

    fn joins(&mut self, outer: &[Term]) -> (String, Vec<Term>) {
        let (mut text, mut local) = self.relation(outer);
        while self.reads_left > 0 && self.one_in(2) {
            let (right, terms) = if self.reads_left > 1 && self.one_in(6) {
                let (left, left_terms) = self.relation(outer);
                let (right, right_terms) = self.relation(outer);
                let kind = self.pick(&["JOIN", "LEFT JOIN"]);
                let on = self.plain_condition(&right_terms, &left_terms);
                (format!("({left} {kind} {right} ON {on})"), [left_terms, right_terms].concat())
            } else {
                self.relation(outer)
            };

            let mut on = vec![self.plain_condition(&terms, &local)];
            local.extend(terms);
            if self.one_in(3) {
                on.extend(self.conditions(&local, &local));
                // In SQLite 3.40, a constant false or NULL conjunct wrongly empties a later RIGHT JOIN.
                let all = on.join(" AND ");
                on = vec![either(&all, &format!("({all}) IS TRUE"))];
            }

            text += &match self.pick(&["", "", "", " LEFT", " LEFT", " LEFT", " RIGHT", " FULL", " CROSS"]) {
                " CROSS" => format!(" CROSS JOIN {right}"),
                kind => format!("{kind} JOIN {right} ON {}", on.join(" AND ")),
            };
        }

        (text, local)
    }

    fn relation(&mut self, outer: &[Term]) -> (String, Vec<Term>) {
        let table = if self.reads_left > 1 && self.one_in(5) {
            let kinds = self.kinds();
            let outer = if self.one_in(3) { outer } else { &[] };
            Table::of_query(format!("({})", self.query(outer, &kinds)), &kinds)
        } else {
            self.reads_left = self.reads_left.saturating_sub(1);
            let number = self.pick(&[0, 0, 0, 1, 1, 1, 2, 2, 2, 3, 4]);
            match self.named_queries.first().cloned() {
                Some(named) if !self.one_in(3) => named,
                _ => self.tables[number].clone(),
            }
        };

        let alias = self.alias();
        (format!("{} {alias}", table.name), table.terms(&alias))
    }

    /// Returns a write to `table`, which currently has `rows` rows. Writes are chosen to keep the table at
    /// about eight rows.
    pub(super) fn change(&mut self, table: &Table, rows: usize) -> String {
        self.begin_statement();
        self.reads_left = self.reads_left.min(3);
        let name = &table.name;
        let local = table.terms(&table.name);

        // In SQLite, subqueries see their own statement's writes, so SQLite writes to a copy of the table.
        let target = either(name, &format!("next.{name} AS {name}"));
        let goal = 4 + self.below(8);
        match self.below(3) {
            0 if rows > 3 => {
                let column = self.pick(&table.columns[table.key_columns.max(1)..]);
                let mut set = self.assignment(&column, &local);
                let other = self.pick(&table.columns[2..]);
                if other.name != column.name {
                    set = format!("{set}, {}", self.assignment(&other, &local));
                }

                format!("UPDATE {target} SET {set}{}", where_clause(&self.conditions(&local, &local)))
            }
            _ if rows > goal => {
                let conditions = [self.conditions(&local, &local), vec![self.condition(&local, 1)]].concat();
                format!("DELETE FROM {target}{}", where_clause(&conditions))
            }
            1 => {
                let kinds: Vec<Kind> = table.columns.iter().map(|column| column.kind).collect();
                let query = self.query(&[], &kinds);
                let value = |(index, column)| storable(column, &format!("c{index}"));
                let values: Vec<String> = table.columns.iter().enumerate().map(value).collect();
                let values = values.join(", ");
                let order = self.order(kinds.len());
                let limit = 1 + self.below(3);
                format!("INSERT INTO {target} SELECT {values} FROM ({query}) q{order} LIMIT {limit}")
            }
            _ => {
                let is_upsert = table.key_columns > 0 && !self.one_in(3);
                let verb = if is_upsert { either("UPSERT", "REPLACE") } else { "INSERT".to_string() };
                format!("{verb} INTO {target} VALUES {}", self.list(4, |this| this.row(table)))
            }
        }
    }

    fn assignment(&mut self, column: &Column, local: &[Term]) -> String {
        let mut value = self.value(local, column.kind, 2);
        if !column.is_nullable {
            value = format!("COALESCE({value}, {})", self.term(local, column.kind));
        }
        format!("{} = {}", column.name, storable(column, &value))
    }

    fn row(&mut self, table: &Table) -> String {
        let value = |column: &Column| {
            if self.one_in(if column.is_nullable { 4 } else { 200 }) {
                "NULL".to_string()
            } else {
                self.literal(column.kind)
            }
        };

        format!("({})", table.columns.iter().map(value).collect::<Vec<_>>().join(", "))
    }
}

fn where_clause(conditions: &[String]) -> String {
    if conditions.is_empty() { String::new() } else { format!(" WHERE {}", conditions.join(" AND ")) }
}

/// Restricts a value to fit Tollgate's narrowest column type, because SQLite does not enforce type limits.
fn storable(column: &Column, value: &str) -> String {
    match column.kind {
        Kind::Integer => format!("{value} % 8"),
        Kind::Fraction => format!("CASE WHEN ABS({value}) < 8 THEN {value} END"),
        Kind::Text => format!("SUBSTRING({value}, 1, 3)"),
        Kind::Time => value.to_string(),
    }
}
