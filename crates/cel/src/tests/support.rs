//! Test fixtures, including an in-memory implementation of `RuleInputs`.

use crate::{
    Compiler, Entity, EventHistory, ExpressionId, Names, Observations, Program, RuleInputs, Truth, Variable,
};
use std::ops::RangeInclusive;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl, record,
    row::{RowBuf, RowRef},
    value::Value,
};

pub(super) const SECOND: i64 = 1_000_000;
pub(super) const HOUR: i64 = 3600 * SECOND;
pub(super) const DAY: i64 = 24 * HOUR;
/// 2026-03-02 10:00:00
pub(super) const NOW: i64 = 1_772_445_600 * SECOND;

/// The stored data of one entity.
#[derive(Clone, Debug, Default)]
pub(super) struct EntityData {
    pub(super) is_unknown: bool,
    pub(super) row: Option<RowBuf>,
    /// The rows of each history with their timestamps, oldest first.
    pub(super) histories: Vec<Vec<(i64, RowBuf)>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct World {
    pub(super) entities: Vec<EntityData>,
    pub(super) lists: Vec<Vec<Value>>,
}

impl RuleInputs for World {
    fn is_known(&self, entity: usize) -> bool {
        !self.entities[entity].is_unknown
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        self.entities[entity].row.as_ref().map(RowBuf::as_ref)
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let rows = &self.entities[entity].histories[history];
        let end = rows.partition_point(|(time, _)| time <= times.end());
        for (_, row) in rows[..end].iter().rev().take_while(|(time, _)| time >= times.start()) {
            if !visit(row.as_ref()) {
                break;
            }
        }
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        self.lists[list].contains(value)
    }
}

impl World {
    /// Inserts a row in time order, after any rows with the same timestamp.
    pub(super) fn add(&mut self, entity: usize, history: usize, time: i64, row: RowBuf) {
        let rows = &mut self.entities[entity].histories[history];
        let index = rows.partition_point(|(other, _)| *other <= time);
        rows.insert(index, (time, row));
    }
}

/// The catalog and compile-time names of a test policy.
pub(super) struct Policy {
    pub(super) catalog: Catalog,
    variables: Vec<Variable>,
    entities: Vec<Entity>,
    lists: Vec<String>,
    pub(super) files: Vec<(String, String)>,
}

impl Policy {
    /// Creates a policy whose event fields are the columns of the table `event`.
    pub(super) fn new(ddl: &str, event: &str, lists: &[&str]) -> Policy {
        let catalog = ddl::parse(ddl).unwrap();
        let table = catalog.table(catalog.find(event).unwrap());
        let variables = table.columns.iter().map(|column| Variable {
            name: column.name.to_ascii_lowercase(),
            column_type: column.column_type,
            nullable: column.nullable,
        });

        let variables = variables.collect();
        Policy {
            catalog,
            variables,
            entities: Vec::new(),
            lists: lists.iter().map(|list| list.to_string()).collect(),
            files: vec![
                ("hops.csv".to_string(), "from,to,time\n1,2,90s\n3,2,1m\nAT,DE,1h".to_string()),
                (
                    "codes.csv".to_string(),
                    "code;rate;zip;risky\n05;1.5;01067;TRUE\n6;;1010;false".to_string(),
                ),
                ("twice.csv".to_string(), "a,b\nx,1\nx,2".to_string()),
            ],
        }
    }

    /// Adds an entity. Each history is a tuple of name, table and time column.
    pub(super) fn entity(
        mut self,
        name: &str,
        row: Option<&str>,
        histories: &[(&str, &str, &str)],
    ) -> Policy {
        let find = |table: &str| self.catalog.find(table).unwrap();
        let histories = histories.iter().map(|(name, table, time)| EventHistory {
            name: name.to_string(),
            table: find(table),
            time: self.catalog.table(find(table)).column(time).unwrap(),
        });

        let row = row.map(find);
        let histories = histories.collect();
        self.entities.push(Entity { name: name.to_owned(), row, histories, ledgers: Vec::new() });
        self
    }

    pub(super) fn compiler(&self) -> Compiler<'_> {
        Compiler::new(Names {
            catalog: &self.catalog,
            variables: self.variables.clone(),
            entities: self.entities.clone(),
            lists: self.lists.clone(),
            files: &self.files,
        })
    }

    pub(super) fn world(&self) -> World {
        let empty_entity = |entity: &Entity| EntityData {
            histories: vec![Vec::new(); entity.histories.len()],
            ..EntityData::default()
        };

        World {
            entities: self.entities.iter().map(empty_entity).collect(),
            lists: vec![Vec::new(); self.lists.len()],
        }
    }

    pub(super) fn table(&self, name: &str) -> TableId {
        self.catalog.find(name).unwrap()
    }

    /// Encodes a row. Omitted columns get their default, or a zero value if they are NOT NULL and have no
    /// default.
    pub(super) fn row(&self, table: &str, columns: &[(&str, Value)]) -> RowBuf {
        let table = self.catalog.table(self.table(table));
        let values = table.columns.iter().map(|column| {
            let supplied = columns.iter().find(|(name, _)| column.name.eq_ignore_ascii_case(name));
            let default_or_zero = || match &column.default {
                Value::Null if !column.nullable => zero_value(column.column_type),
                default => default.clone(),
            };
            supplied.map_or_else(default_or_zero, |(_, value)| value.clone())
        });

        let mut row = RowBuf::default();
        record::encode_row(table, &values.collect::<Vec<_>>(), NOW, &mut row.fixed, &mut row.tail).unwrap();
        row
    }

    /// Builds an event. Omitted fields are NULL.
    pub(super) fn event(&self, values: &[(&str, Value)]) -> Vec<Value> {
        let mut event = vec![Value::Null; self.variables.len()];
        for (name, value) in values {
            event[self.variables.iter().position(|variable| variable.name == *name).unwrap()] = value.clone();
        }
        event
    }
}

fn zero_value(column_type: tollgate_schema::types::Type) -> Value {
    use tollgate_schema::types::Type;

    match column_type {
        Type::Varchar { .. } => Value::from(""),
        Type::Varbinary { .. } => Value::Varbinary(Vec::new()),
        other => tollgate_schema::value::convert(&Value::TinyInt(0), other).unwrap(),
    }
}

/// A program with named conditions.
pub(super) struct Rules {
    pub(super) program: Program,
    rules: Vec<(String, ExpressionId)>,
}

impl Rules {
    pub(super) fn new(policy: &Policy, lets: &[(&str, &str)], rules: &[(&str, &str)]) -> Rules {
        let mut compiler = policy.compiler();
        for (name, text) in lets {
            compiler.define(name, text).unwrap_or_else(|error| panic!("{text}: {error}"));
        }

        let rules = rules.iter().map(|(name, text)| {
            let id = compiler.condition(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            (name.to_string(), id)
        });
        let rules = rules.collect();
        Rules { program: compiler.finish(), rules }
    }

    /// Returns the names of the matching rules, and asserts that the observations survive an encoding round
    /// trip.
    pub(super) fn hits(&self, event: &[Value], at_us: i64, world: &World) -> Vec<&str> {
        let seen = self.program.observe(event, at_us, world);
        let mut bytes = Vec::new();
        seen.encode(&mut bytes);
        assert_eq!(Observations::decode(&self.program, &bytes).as_ref(), Ok(&seen));

        let holds = |id: ExpressionId| self.program.holds(id, event, at_us, &seen) == Truth::Yes;
        self.rules.iter().filter(|(_, id)| holds(*id)).map(|(name, _)| name.as_str()).collect()
    }
}
