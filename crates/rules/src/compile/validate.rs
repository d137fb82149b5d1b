//! Validates a compiled policy against its table definitions: rules must be able to find the rows they query,
//! and each table must accept the values written to it. A mismatch is reported as a
//! [mistake](crate::Diagnostic::is_mistake).

use super::PolicyCompiler;
use crate::{
    compile::definition::{EventDefinition, PublishDefinition},
    model::{ColumnSource, OutputField, Policy, SideEffect},
    runtime::labels::RowPath,
};
use std::collections::BTreeSet;
use tollgate_schema::{
    catalog::{ColumnDef, TableDef, TableId, TableKind, TableOrganization},
    types::Type,
    value::{Value, convert},
};

/// The type of each of an event's values, and whether its column takes NULL.
type ValueTypes = [(Type, bool)];

/// A stream as the file names it, its number, and what fills its columns.
type Stream<'a> = (&'a PublishDefinition, &'a (TableId, Vec<ColumnSource>));

impl PolicyCompiler<'_> {
    pub(super) fn check_fit(&mut self, policy: &Policy, types: &ValueTypes) {
        let definition = self.definition;
        (0..policy.sources.entities.len()).for_each(|entity| self.check_entity(policy, entity));
        let alerts = definition.alerts.as_ref().zip(policy.outputs.alerts.as_ref());
        if let Some(alerts) = alerts.filter(|_| !self.decides() || policy.outputs.alerts_if_late) {
            self.check_stream(policy, types, alerts);
            self.check_actions_of_alerts(policy, alerts);
        }
        let Some(event) = definition.event.as_ref().filter(|_| self.decides()) else { return };
        self.check_history(policy, event);
        self.check_event_table(policy, event);
        self.check_decision_columns(policy, event);
        self.check_fills(policy, types, policy.event.table, &policy.event.fills, event.table.span().start);
        if let Some(stream) = definition.publish.as_ref().zip(policy.outputs.publish.as_ref()) {
            self.check_stream(policy, types, stream);
        }
    }

    /// Rules would not find what they ask for: by a key of another kind, or in a partition that they lack.
    fn check_entity(&mut self, policy: &Policy, number: usize) {
        let (catalog, entity, program) =
            (self.surroundings.catalog, &policy.sources.entities[number], &policy.logic.program);
        let at = self.definition.entities.0[number].1.span().start;
        let (column, wanted) = (&policy.event.names[entity.value], entity.key_type);
        let read = entity.histories_read(number, program);
        let is_set = policy
            .logic
            .consequences()
            .any(|it| matches!(it, SideEffect::Set { entity, .. } if *entity == number));
        let mut is_elsewhere =
            policy.trigger.is_asked && !entity.is_home && policy.logic.uses_ledgers_of(number);
        for (id, is_scattered) in
            read.map(|it| (it.table, it.is_scattered)).chain(entity.row.zip(Some(false)))
        {
            let (table, name) = (catalog.table(id), &catalog.table(id).name);
            let Some(key_type) = table.column(column).map(|key| table.columns[key].column_type) else {
                continue;
            };
            is_elsewhere |= is_scattered || !entity.is_home && !catalog.is_replicated(id);
            if !key_type.is_key_like(wanted) {
                let message = format!(
                    "no row of {name} would be found: its {column} is {key_type}, and the event's {wanted}"
                );
                self.findings.mistake(at, message);
            } else if is_set && entity.row == Some(id) && is_narrower(key_type, wanted) {
                self.findings.mistake(
                    at,
                    format!("`set` could not make a row of {name} for every {column}: make it {wanted}"),
                );
            }
        }
        if is_elsewhere && policy.trigger.is_asked && program.asks(number) {
            let name = &entity.name;
            let message = format!(
                "a compiled procedure asks in one partition, and what is known of {name} lies in all"
            );
            self.findings.mistake(at, message);
        }
    }

    /// Rules would find other rows, or other times, by the name that this policy gives its own events.
    fn check_history(&mut self, policy: &Policy, definition: &EventDefinition) {
        let (name, catalog) = (definition.history_name(), self.surroundings.catalog);
        let mut histories = self.surroundings.histories.iter();
        let Some(known) = histories.find(|known| known.name.eq_ignore_ascii_case(&name)) else { return };
        let (table, time) =
            (&catalog.table(known.table).name, &catalog.table(known.table).columns[known.time].name);
        let found = match known.table == policy.event.table {
            true if time.eq_ignore_ascii_case(definition.time.get_ref()) => return,
            true => format!("the rows of {table} by their {time}"),
            false => format!("the rows of {table}"),
        };
        let message = format!("rules would find {found} as {name}: give these events another `history`");
        self.findings.mistake(definition.table.span().start, message);
    }

    /// Labels and late events have to find the rows of earlier ones.
    fn check_event_table(&mut self, policy: &Policy, definition: &EventDefinition) {
        let (table, at) =
            (self.surroundings.catalog.table(policy.event.table), definition.table.span().start);
        let (name, time) = (&table.name, definition.time.get_ref());
        let home = table.partition_column.map_or("", |column| &table.columns[column].name);
        if !policy.event.later.is_empty() && RowPath::of(&policy.event, table).is_none() {
            let message = format!(
                "no label would find its event: CREATE INDEX {name}_IN_ORDER ON {name} ({home}, {time})"
            );
            self.findings.mistake(at, message);
        }
        if policy.outputs.alerts_if_late
            && ordering_time(table).is_some_and(|other| !other.eq_ignore_ascii_case(time))
        {
            let message =
                format!("late events would be missed: let the first index of {name} be by ({home}, {time})");
            self.findings.mistake(at, message);
        }
    }

    /// A column that gets what was decided keeps nothing else.
    fn check_decision_columns(&mut self, policy: &Policy, definition: &EventDefinition) {
        let (event, at) = (&policy.event, definition.table.span().start);
        for (column, (name, fill)) in event.column_names.iter().zip(&event.fills).enumerate() {
            let ColumnSource::Told(_) = fill else { continue };
            if event.later.iter().any(|(_, later)| *later == column) {
                let message = format!(
                    "{name} gets what was decided, and a label would overwrite that: give labels a column of their own"
                );
                self.findings.mistake(at, message);
            } else if event.names.contains(name) {
                let message = format!(
                    "{name} gets what was decided, so what callers give would be lost: take it out of [event.columns]"
                );
                self.findings.mistake(at, message);
            }
        }
    }

    /// A stream gets its row in the event's partition.
    fn check_stream(&mut self, policy: &Policy, types: &ValueTypes, (definition, (id, fills)): Stream<'_>) {
        let (stream, at, home) =
            (self.surroundings.catalog.table(*id), definition.stream.span().start, policy.home());
        self.check_fills(policy, types, *id, fills, at);
        let is_at_home = |key: usize| {
            fills.get(key) == Some(&ColumnSource::Value(home))
                && stream.columns[key].column_type.is_key_like(types[home].0)
        };
        if !stream.partition_column.is_none_or(is_at_home) {
            let (name, column, key_type) = (&stream.name, &policy.event.names[home], types[home].0);
            let message = format!(
                "{name} gets its rows in the partition of the event: partition it on {column} {key_type}"
            );
            self.findings.mistake(at, message);
        }
    }

    /// A finding whose action does not fit its column would be lost.
    fn check_actions_of_alerts(&mut self, policy: &Policy, (definition, (id, fills)): Stream<'_>) {
        let stream = self.surroundings.catalog.table(*id);
        let of_rules =
            policy.logic.rules.iter().map(|rule| rule.action.as_ref().unwrap_or(&policy.logic.otherwise));
        let of_decisions = policy.logic.actions.iter().map(|(action, _)| action).filter(|_| self.decides());
        let actions = BTreeSet::from_iter(of_rules.chain(of_decisions));
        for (column, _) in stream
            .columns
            .iter()
            .zip(fills)
            .filter(|(_, fill)| **fill == ColumnSource::Told(OutputField::Action))
        {
            if let Some(action) =
                actions.iter().find(|it| convert(&Value::from(it.as_str()), column.column_type).is_err())
            {
                let message = format!(
                    "{action} does not fit {}.{}: it needs a wider VARCHAR",
                    stream.name, column.name
                );
                self.findings.mistake(definition.stream.span().start, message);
            }
        }
    }

    /// An event fails if a table or a stream does not take what fills it.
    fn check_fills(
        &mut self,
        policy: &Policy,
        types: &ValueTypes,
        table: TableId,
        fills: &[ColumnSource],
        at: usize,
    ) {
        let table = self.surroundings.catalog.table(table);
        // Once a column is refused because nothing fills it, there is no need to warn of it too.
        let is_refused = self.findings.all().iter().any(|found| found.is_error);
        for (column, fill) in
            table.columns.iter().zip(fills).filter(|(_, fill)| !is_refused || **fill != ColumnSource::Default)
        {
            let (own_type, may_lack) = filling(policy, types, column, *fill);
            let name = format!("{}.{}", table.name, column.name);
            if may_lack && !column.nullable {
                self.findings.mistake(at, format!("{name} is NOT NULL, so an event without it would fail"));
            } else if let Some(own_type) = own_type.filter(|own| is_narrower(column.column_type, *own)) {
                self.findings.mistake(at, format!("{name} does not take every event: make it {own_type}"));
            }
        }
    }
}

/// The type that a column needs for what fills it, if that can be said, and whether it may get nothing.
fn filling(
    policy: &Policy,
    types: &ValueTypes,
    column: &ColumnDef,
    fill: ColumnSource,
) -> (Option<Type>, bool) {
    let text = |max| Some(Type::Varchar { max, in_bytes: true });
    match fill {
        ColumnSource::Value(value) => {
            let ((own_type, is_nullable), event) = (types[value], &policy.event);
            let has_no_default = event.defaults.get(value).is_some_and(Value::is_null);
            (Some(own_type), is_nullable && has_no_default && !event.now_values.contains(&value))
        }
        ColumnSource::Default => (None, !column.has_default()),
        // Both are hexadecimal digits.
        ColumnSource::Told(OutputField::Id) => (text(32), false),
        ColumnSource::Told(OutputField::Ruleset) => (text(16), false),
        // A text is cut to its column, and is empty where the decision has none.
        ColumnSource::Told(_) if matches!(column.column_type, Type::Varchar { .. }) => (None, false),
        ColumnSource::Told(told) if told.is_list() || told == OutputField::Customer => (text(1024), false),
        ColumnSource::Told(OutputField::Score | OutputField::Level) => (None, policy.logic.scoring.is_none()),
        ColumnSource::Told(told) => (None, told == OutputField::Severity),
    }
}

/// The name of the time by which the rows of a history lie.
pub(crate) fn ordering_time(table: &TableDef) -> Option<&str> {
    match table.kind {
        TableKind::Table(TableOrganization::History { time, .. }) => Some(&table.columns[time].name),
        _ => None,
    }
}

/// Whether a type lacks room for some values of another one.
fn is_narrower(this: Type, other: Type) -> bool {
    match (this, other) {
        // A character takes up to four bytes.
        (Type::Varchar { max, in_bytes: true }, Type::Varchar { max: other, in_bytes: false }) => {
            max / 4 < other
        }
        (Type::Varchar { max, .. }, Type::Varchar { max: other, .. })
        | (Type::Varbinary { max }, Type::Varbinary { max: other }) => max < other,
        (_, Type::Varchar { .. }) => !matches!(this, Type::Varbinary { .. }),
        (_, Type::Decimal | Type::Float) => this.is_integer(),
        _ => this.is_integer() && other.is_integer() && this.fixed_width() < other.fixed_width(),
    }
}
