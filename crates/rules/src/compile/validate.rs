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

/// The type and nullability of each event value.
type ValueTypes = [(Type, bool)];

/// A stream's definition, table ID and column sources.
type Stream<'a> = (&'a PublishDefinition, &'a (TableId, Vec<ColumnSource>));

impl PolicyCompiler<'_> {
    pub(super) fn validate(&mut self, policy: &Policy, types: &ValueTypes) {
        debug_assert_eq!(types.len(), policy.event.names.len(), "each event value has a type");

        let definition = self.definition;
        for entity in 0..policy.sources.entities.len() {
            self.check_entity(policy, entity);
        }

        let alerts = definition.alerts.as_ref().zip(policy.outputs.alerts.as_ref());
        if let Some(alerts) = alerts
            && (!self.is_synchronous() || policy.outputs.alerts_if_late)
        {
            self.check_stream(policy, types, alerts);
            self.check_alert_actions(policy, alerts);
        }

        // Only synchronous rules write the event's row and the published stream.
        let Some(event) = &definition.event else { return };
        if !self.is_synchronous() {
            return;
        }

        self.check_history(policy, event);
        self.check_event_table(policy, event);
        self.check_decision_columns(policy, event);
        self.check_column_sources(
            policy,
            types,
            policy.event.table,
            &policy.event.column_sources,
            event.table.span().start,
        );

        if let Some(stream) = definition.publish.as_ref().zip(policy.outputs.publish.as_ref()) {
            self.check_stream(policy, types, stream);
        }
    }

    /// Checks that rules can find an entity's rows, which requires compatible key types.
    fn check_entity(&mut self, policy: &Policy, number: usize) {
        let catalog = self.context.catalog;
        let entity = &policy.sources.entities[number];
        let program = &policy.logic.program;
        let offset = self.definition.entities.0[number].1.span().start;
        let column = &policy.event.names[entity.value];
        let event_type = entity.key_type;
        let read = entity.histories_read(number, program);

        let is_set = policy
            .logic
            .side_effects()
            .any(|effect| matches!(effect, SideEffect::Set { entity, .. } if *entity == number));

        for id in read.map(|path| path.table).chain(entity.row) {
            let table = catalog.table(id);
            let name = &table.name;
            let Some(key_type) = table.column(column).map(|key| table.columns[key].column_type) else {
                continue;
            };

            if !key_type.is_key_compatible(event_type) {
                let message = format!(
                    "no row of {name} would match: its {column} is {key_type}, but the event's is \
                     {event_type}"
                );
                self.diagnostics.mistake(offset, message);
            } else if is_set && entity.row == Some(id) && is_narrower(key_type, event_type) {
                self.diagnostics.mistake(
                    offset,
                    format!(
                        "{name}.{column} is too narrow for the keys that `set` may insert; change it to \
                         {event_type}"
                    ),
                );
            }
        }
    }

    /// Checks that the policy's history name does not resolve to another table or time column.
    fn check_history(&mut self, policy: &Policy, definition: &EventDefinition) {
        let name = definition.history_name();
        let catalog = self.context.catalog;
        let mut histories = self.context.histories.iter();
        let Some(known) = histories.find(|known| known.name.eq_ignore_ascii_case(&name)) else { return };
        let table = &catalog.table(known.table).name;
        let time = &catalog.table(known.table).columns[known.time].name;

        let found = if known.table != policy.event.table {
            format!("the rows of {table}")
        } else if time.eq_ignore_ascii_case(definition.time.get_ref()) {
            return;
        } else {
            format!("the rows of {table} ordered by {time}")
        };

        let message = format!(
            "history name {name} already refers to {found}; set a different `history` for these events"
        );
        self.diagnostics.mistake(definition.table.span().start, message);
    }

    /// Checks for the indexes that labels and late-event alerts need.
    fn check_event_table(&mut self, policy: &Policy, definition: &EventDefinition) {
        let table = self.context.catalog.table(policy.event.table);
        let offset = definition.table.span().start;
        let name = &table.name;
        let time = definition.time.get_ref();
        let home = table.partition_column.map_or("", |column| &table.columns[column].name);

        if !policy.event.label_columns.is_empty() && RowPath::for_table(&policy.event, table).is_none() {
            let message = format!(
                "labels need an index to find their events; add CREATE INDEX {name}_IN_ORDER ON {name} \
                 ({home}, {time})"
            );
            self.diagnostics.mistake(offset, message);
        }

        if policy.outputs.alerts_if_late
            && ordering_time(table).is_some_and(|other| !other.eq_ignore_ascii_case(time))
        {
            let message =
                format!("late events would be missed; the first index of {name} must be on ({home}, {time})");
            self.diagnostics.mistake(offset, message);
        }
    }

    /// Checks that no column with a decision field is also a label or a caller input.
    fn check_decision_columns(&mut self, policy: &Policy, definition: &EventDefinition) {
        let event = &policy.event;
        let offset = definition.table.span().start;
        for (column, (name, source)) in event.column_names.iter().zip(&event.column_sources).enumerate() {
            let ColumnSource::Output(_) = source else { continue };
            if event.label_columns.iter().any(|(_, later)| *later == column) {
                let message = format!(
                    "a label would overwrite the decision field in {name}; use a separate column for labels"
                );
                self.diagnostics.mistake(offset, message);
            } else if event.names.contains(name) {
                let message = format!(
                    "a decision field would overwrite the caller's value in {name}; remove it from \
                     [event.columns]"
                );
                self.diagnostics.mistake(offset, message);
            }
        }
    }

    /// Checks a stream's columns, and that it is partitioned like the event table.
    fn check_stream(
        &mut self,
        policy: &Policy,
        types: &ValueTypes,
        (definition, (id, column_sources)): Stream<'_>,
    ) {
        let stream = self.context.catalog.table(*id);
        let offset = definition.stream.span().start;
        let home = policy.home();
        self.check_column_sources(policy, types, *id, column_sources, offset);

        let is_colocated = |key: usize| {
            column_sources.get(key) == Some(&ColumnSource::Value(home))
                && stream.columns[key].column_type.is_key_compatible(types[home].0)
        };

        if !stream.partition_column.is_none_or(is_colocated) {
            let name = &stream.name;
            let column = &policy.event.names[home];
            let key_type = types[home].0;
            let message = format!(
                "rows of {name} are written in the event's partition; partition it on {column} {key_type}"
            );
            self.diagnostics.mistake(offset, message);
        }
    }

    /// Checks that every action fits the alert stream's column. Otherwise, findings would be lost.
    fn check_alert_actions(&mut self, policy: &Policy, (definition, (id, column_sources)): Stream<'_>) {
        let stream = self.context.catalog.table(*id);
        let rule_actions =
            policy.logic.rules.iter().map(|rule| rule.action.as_ref().unwrap_or(&policy.logic.otherwise));
        let mut actions = BTreeSet::from_iter(rule_actions);

        // A late-event alert carries a revised decision, which can have any action of the policy.
        if self.is_synchronous() {
            actions.extend(policy.logic.actions.iter().map(|(action, _)| action));
        }

        for (column, source) in stream.columns.iter().zip(column_sources) {
            let fits = |action: &str| convert(&Value::from(action), column.column_type).is_ok();
            if *source == ColumnSource::Output(OutputField::Action)
                && let Some(action) = actions.iter().find(|action| !fits(action))
            {
                let message = format!(
                    "action {action} does not fit in {}.{}; use a wider VARCHAR",
                    stream.name, column.name
                );
                self.diagnostics.mistake(definition.stream.span().start, message);
            }
        }
    }

    /// Checks that each column accepts every value of its source. Otherwise, some events would fail.
    fn check_column_sources(
        &mut self,
        policy: &Policy,
        types: &ValueTypes,
        table: TableId,
        column_sources: &[ColumnSource],
        offset: usize,
    ) {
        let table = self.context.catalog.table(table);
        // After any error, skip columns without a source, because that error may already have reported them.
        let has_errors = self.diagnostics.all().iter().any(|found| found.is_error);
        for (column, source) in table.columns.iter().zip(column_sources) {
            if has_errors && *source == ColumnSource::Default {
                continue;
            }

            let (source_type, may_be_null) = source_requirements(policy, types, column, *source);
            let name = format!("{}.{}", table.name, column.name);
            if may_be_null
                && !column.nullable
                && matches!(source, ColumnSource::Output(OutputField::Computed(..)))
            {
                let message = format!(
                    "{name} is NOT NULL, but an expression can have no value; add a DEFAULT or allow NULL"
                );
                self.diagnostics.mistake(offset, message);
            } else if may_be_null && !column.nullable {
                let message = format!("{name} is NOT NULL, so an event without it would fail");
                self.diagnostics.mistake(offset, message);
            } else if let Some(source_type) = source_type
                && is_narrower(column.column_type, source_type)
            {
                self.diagnostics.mistake(
                    offset,
                    format!("{name} cannot hold the value of every event; change it to {source_type}"),
                );
            }
        }
    }
}

/// Returns the column type that a source requires, if known, and whether the source can be NULL.
fn source_requirements(
    policy: &Policy,
    types: &ValueTypes,
    column: &ColumnDef,
    source: ColumnSource,
) -> (Option<Type>, bool) {
    let text = |max| Some(Type::Varchar { max, in_bytes: true });
    match source {
        ColumnSource::Value(value) => {
            let (source_type, is_nullable) = types[value];
            let event = &policy.event;
            let has_no_default = event.defaults.get(value).is_some_and(Value::is_null);
            (Some(source_type), is_nullable && has_no_default && !event.now_values.contains(&value))
        }
        ColumnSource::Default => (None, !column.has_default()),
        ColumnSource::Output(OutputField::Computed(..)) => (None, !column.has_default()),
        // Both are written in hexadecimal.
        ColumnSource::Output(OutputField::Id) => (text(32), false),
        ColumnSource::Output(OutputField::Ruleset) => (text(16), false),
        // Strings are truncated to fit, and a missing one is written as an empty string.
        ColumnSource::Output(_) if matches!(column.column_type, Type::Varchar { .. }) => (None, false),
        ColumnSource::Output(field) if field.is_list() || field == OutputField::Customer => {
            (text(1024), false)
        }
        ColumnSource::Output(OutputField::Score | OutputField::Level) => {
            (None, policy.logic.scoring.is_none())
        }
        ColumnSource::Output(field) => (None, field == OutputField::Severity),
    }
}

/// Returns the name of the time column that orders a history table.
pub(crate) fn ordering_time(table: &TableDef) -> Option<&str> {
    match table.kind {
        TableKind::Table(TableOrganization::History { time, .. }) => Some(&table.columns[time].name),
        _ => None,
    }
}

/// Returns whether `this` cannot represent some values of `other`.
fn is_narrower(this: Type, other: Type) -> bool {
    match (this, other.physical()) {
        (Type::Boolean | Type::Uuid, _) => this != other,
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
