//! Generates random schemas that cover every table organization, with indexes and materialized views.

use super::generator::{Generator, Kind, Term};

#[derive(Clone, Default)]
pub(super) struct Table {
    pub(super) name: String,
    /// For a base table: the candidate partitioning column `k`, the timestamp `t`, then the remaining
    /// columns.
    pub(super) columns: Vec<Column>,
    /// Number of leading columns that form the primary key.
    pub(super) key_columns: usize,
}

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) is_nullable: bool,
}

impl Table {
    /// Describes a query result with the columns `c0`, `c1` and so on.
    pub(super) fn of_query(name: String, kinds: &[Kind]) -> Table {
        let column = |(index, &kind)| Column { name: format!("c{index}"), kind, is_nullable: true };
        Table { name, columns: kinds.iter().enumerate().map(column).collect(), key_columns: 0 }
    }

    pub(super) fn terms(&self, alias: &str) -> Vec<Term> {
        let term = |column: &Column| Term {
            text: format!("{alias}.{}", column.name),
            kind: column.kind,
            is_column: true,
        };
        self.columns.iter().map(term).collect()
    }

    pub(super) fn column_names(&self) -> String {
        self.columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

/// The DDL statements for each engine.
#[derive(Default)]
pub(super) struct Schema {
    pub(super) ours: Vec<String>,
    /// DDL for SQLite, without indexes or partitioning.
    pub(super) theirs: Vec<String>,
}

impl Generator {
    pub(super) fn schema(&mut self) -> Schema {
        let mut schema = Schema::default();
        for name in ["ta", "tb", "tc"] {
            self.table(name, &mut schema);
        }

        for name in ["va", "vb"] {
            self.view(name, &mut schema);
        }

        schema
    }

    fn table(&mut self, name: &str, schema: &mut Schema) {
        let key_kind = if self.one_in(5) { Kind::Text } else { Kind::Integer };
        let mut columns = Vec::new();
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        let more = [("i", Kind::Integer), ("j", Kind::Integer), ("f", Kind::Fraction), ("s", Kind::Text)];

        for (name, kind) in [("k", key_kind), ("t", Kind::Time)].into_iter().chain(more) {
            let is_nullable = columns.len() >= 2 && !self.one_in(6);
            let (our_type, their_type) = match kind {
                Kind::Integer => (self.pick(&["TINYINT", "SMALLINT", "INTEGER", "BIGINT"]), "INT"),
                Kind::Fraction => (self.pick(&["FLOAT", "DECIMAL"]), "REAL"),
                Kind::Text => (self.pick(&["VARCHAR(4)", "VARCHAR(200)"]), "TEXT"),
                Kind::Time => ("TIMESTAMP", "INT"),
            };

            let null = if is_nullable { "" } else { " NOT NULL" };
            ours.push(format!("{name} {our_type}{null}"));
            theirs.push(format!("{name} {their_type}{null}"));
            columns.push(Column { name: name.to_string(), kind, is_nullable });
        }

        let key_columns = self.pick(&[0, 0, 0, 1, 1, 2]);
        let key = ["", ", PRIMARY KEY (k)", ", PRIMARY KEY (k, t)"][key_columns];
        schema.ours.push(format!("CREATE TABLE {name} ({}{key})", ours.join(", ")));
        for database in ["main", "next"] {
            schema.theirs.push(format!("CREATE TABLE {database}.{name} ({}{key})", theirs.join(", ")));
        }

        if !self.one_in(3) {
            schema.ours.push(format!("PARTITION TABLE {name} ON COLUMN k"));
        }

        // An index on (k, t) turns a table without a primary key into a history table.
        let mut indexes = if key_columns == 0 && !self.one_in(3) { vec!["k, t"] } else { Vec::new() };
        let others = ["i", "s", "f", "t", "i, j", "j, s", "k, i", "s, t", "i, f, k"];
        indexes.extend(others.into_iter().filter(|_| self.one_in(5)));
        for (number, columns) in indexes.iter().enumerate() {
            schema.ours.push(format!("CREATE INDEX {name}_{number} ON {name} ({columns})"));
        }

        self.tables.push(Table { name: name.to_string(), columns, key_columns });
    }

    /// Adds a view, which is materialized in Tollgate and computed on each read in SQLite.
    fn view(&mut self, name: &str, schema: &mut Schema) {
        let number = self.below(3);
        let source = self.tables[number].clone();
        let groups = self.pick(&[&[0][..], &[2], &[5], &[0, 1], &[0, 3], &[3, 5]]).iter();
        let (groups, mut kinds): (Vec<&str>, Vec<Kind>) =
            groups.map(|&index| (source.columns[index].name.as_str(), source.columns[index].kind)).unzip();
        let aggregates = [
            ("SUM(i)", Kind::Integer),
            ("COUNT(j)", Kind::Integer),
            ("SUM(f)", Kind::Fraction),
            ("MIN(j)", Kind::Integer),
            ("MAX(s)", Kind::Text),
            ("MAX(t)", Kind::Time),
        ];

        let first = self.pick(&aggregates[..3]);
        let second = self.pick(&aggregates[3..]);
        kinds.extend([Kind::Integer, first.1, second.1]);

        let view = Table::of_query(name.to_string(), &kinds);
        let groups = groups.join(", ");
        let create = format!(
            "CREATE VIEW {name} ({}) AS SELECT {groups}, COUNT(*), {}, {} FROM {} GROUP BY {groups}",
            view.column_names(),
            first.0,
            second.0,
            source.name
        );

        schema.ours.push(create.clone());
        schema.theirs.push(create);
        self.tables.push(view);
    }
}
