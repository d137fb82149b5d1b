//! Runs the random workload on random schemas with keys, indexes, views and very wide tables.

use std::sync::Arc;

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use tollgate_schema::{catalog::Catalog, ddl};

use crate::random_work::Workload;

const TYPES: [&str; 9] = [
    "TINYINT",
    "SMALLINT",
    "INTEGER",
    "BIGINT",
    "FLOAT",
    "DECIMAL",
    "TIMESTAMP",
    "VARCHAR(30)",
    "VARBINARY(30)",
];

/// A generator for the DDL of a random table or stream, with its indexes and views.
struct DdlGenerator<'r> {
    random: &'r mut SmallRng,
    name: String,
    types: Vec<&'static str>,
    ddl: String,
}

impl DdlGenerator<'_> {
    fn column(&mut self) -> String {
        format!("c{}", self.random.random_range(0..self.types.len()))
    }

    fn columns(&mut self) -> Vec<String> {
        let mut columns: Vec<String> = (0..self.random.random_range(1..4)).map(|_| self.column()).collect();
        columns.sort();
        columns.dedup();
        columns
    }

    fn source(&mut self) {
        let is_stream = self.random.random_range(0..5) == 0;
        let columns = self
            .types
            .iter()
            .enumerate()
            .map(|(position, column_type)| format!("c{position} {column_type} NOT NULL"));
        let columns = columns.collect::<Vec<_>>().join(", ");
        let name = self.name.clone();

        if is_stream {
            let partition = if self.types[0].contains("INT") { "PARTITION ON COLUMN c0" } else { "" };
            self.ddl = format!("CREATE STREAM {name} {partition} ({columns});");
            return;
        }

        let key = self.random.random_range(0..3) > 0;
        let key = if key { format!(", PRIMARY KEY (c0, {})", self.column()) } else { String::new() };
        self.ddl = format!("CREATE TABLE {name} ({columns}{});", key.replace("(c0, c0)", "(c0)"));
        if !["FLOAT", "DECIMAL", "TIMESTAMP"].contains(&self.types[0]) {
            self.ddl += &format!("PARTITION TABLE {name} ON COLUMN c0;");
        }

        for index in 0..self.random.random_range(0..3) {
            let columns = self.columns().join(", ");
            self.ddl += &format!("CREATE INDEX {name}_{index} ON {name} ({columns});");
        }

        // An index on the partition key and a timestamp makes a table without a primary key a history table.
        if let Some(time) = self
            .types
            .iter()
            .rposition(|column_type| *column_type == "TIMESTAMP")
            .filter(|position| *position > 0)
        {
            self.ddl += &format!("CREATE INDEX {name}_time ON {name} (c0, c{time});");
        }
    }

    fn view(&mut self, number: usize, wide: bool) {
        let mut groups = self.columns();
        groups.retain(|column| column != "c0");
        groups.insert(0, "c0".to_string());

        let count = if wide { 40 } else { self.random.random_range(0..5) };
        let aggregates = (0..count).map(|_| {
            let column = self.random.random_range(0..self.types.len());
            let is_number = !["T", "V"].iter().any(|first| self.types[column].starts_with(first))
                || self.types[column] == "TINYINT";
            let functions = ["MIN", "MAX", "COUNT", "SUM"];
            let function = functions[self.random.random_range(0..if is_number { 4 } else { 3 })];
            let computes = is_number && self.random.random_range(0..4) == 0;
            format!(", {function}(c{column}{})", if computes { " - 1" } else { "" })
        });

        let aggregates: String = aggregates.collect();
        let names =
            (0..groups.len() + count).map(|position| format!("v{position}")).collect::<Vec<_>>().join(", ");
        let name = self.name.clone();
        let groups = groups.join(", ");

        self.ddl += &format!(
            "CREATE VIEW {name}_view{number} ({names}) AS SELECT {groups}{aggregates} FROM {name} GROUP BY \
             {groups};"
        );
    }
}

fn any_schema(random: &mut SmallRng) -> Catalog {
    let mut all = String::new();
    for table in 0..random.random_range(1..4) {
        let wide = random.random_range(0..3) == 0;
        let count = if wide { random.random_range(400..=600) } else { random.random_range(1..8) };
        let types = (0..count).map(|_| *TYPES.choose(random).expect("the list is not empty")).collect();
        let mut generator = DdlGenerator { random, name: format!("t{table}"), types, ddl: String::new() };
        generator.source();

        for view in 0..generator.random.random_range(0..3) {
            let wide = generator.random.random_range(0..6) == 0;
            generator.view(view, wide);
        }

        all += &generator.ddl;
    }

    ddl::parse(&all).unwrap_or_else(|error| panic!("{error} in {all}"))
}

#[test]
fn random_schemas_match_model() {
    for seed in 0..10 {
        let catalog = any_schema(&mut SmallRng::seed_from_u64(seed));
        Workload::new(Arc::new(catalog), seed).run(6);
    }
}

#[test]
fn random_tiered_schemas_match_model() {
    for seed in 0..4 {
        let catalog = any_schema(&mut SmallRng::seed_from_u64(seed));
        Workload::tiered(Arc::new(catalog), seed).run(24);
    }
}
