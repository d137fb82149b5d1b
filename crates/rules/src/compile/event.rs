//! Compiles the `[event]` section: the columns that callers supply, the columns that store decision fields,
//! and the mapping from messages to columns.

use super::PolicyCompiler;
use crate::{
    compile::definition::{EventDefinition, InputDefinition, Members, PublishDefinition, Shorthand},
    model::{ColumnSource, Conversion, EventTable, Input, InputBounds, OutputField, TimeBounds, TimeMode},
    runtime::stored_decision,
};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::{
    catalog::{ColumnDef, TableDef, TableId, TableKind},
    duration,
    refinement::Refinement,
    suggest::did_you_mean,
    types::Type,
    value::Value,
};
use toml::Spanned;

pub(super) struct EventColumns {
    pub(super) table: EventTable,
    /// The type and nullability of each event value.
    pub(super) types: Vec<(Type, bool)>,
}

impl EventColumns {
    /// Returns the index of the named value.
    pub(super) fn value(&self, name: &str) -> Option<usize> {
        self.table.names.iter().position(|known| known.eq_ignore_ascii_case(name))
    }
}

type Inputs = Members<Spanned<Shorthand<InputDefinition>>>;

/// The columns that receive a decision field implicitly, based on their name.
const IMPLICIT_OUTPUTS: [(&str, OutputField); 9] = [
    ("ACTION", OutputField::Action),
    ("SEVERITY", OutputField::Severity),
    ("SCORE", OutputField::Score),
    ("LEVEL", OutputField::Level),
    ("REASONS", OutputField::Reasons),
    ("ADVICE", OutputField::Advice),
    ("COVERAGE", OutputField::Coverage),
    ("RULES", OutputField::Rules),
    ("RULESET", OutputField::Ruleset),
];

/// The defaults for the `fraud` and `money` keys.
const DEFAULT_FRAUD_LABELS: [&str; 2] = ["fraud", "chargeback"];
const DEFAULT_AMOUNT_COLUMNS: [&str; 2] = ["amount", "cents"];

impl PolicyCompiler<'_> {
    /// Compiles the event definition. Returns `None` after reporting an error.
    pub(super) fn event(&mut self, definition: &EventDefinition) -> Option<EventColumns> {
        let catalog = self.context.catalog;
        let name = definition.table.get_ref();
        let offset = definition.table.span().start;
        let Some(id) = catalog.find(name).filter(|id| !catalog.table(*id).is_internal()) else {
            let tables = catalog.tables.iter().filter(|table| !table.is_internal());
            let hint = did_you_mean(name, tables.map(|table| table.name.as_str()));
            self.diagnostics.error(offset, format!("unknown table {name}{hint}"));
            return None;
        };

        let table = catalog.table(id);
        if !matches!(table.kind, TableKind::Table(_)) || table.partition_column.is_none() {
            let message =
                format!("{name} is not a partitioned table; add PARTITION TABLE {name} ON COLUMN …");
            self.diagnostics.error(offset, message);
            return None;
        }

        let time = self.column(table, &definition.time)?;
        // Decisions find their events by time, so the column must not round it.
        let is_rounded = table.columns[time].declared_type().is_restricted();
        if table.columns[time].column_type != Type::Timestamp || is_rounded {
            let detail = if is_rounded { " without a precision" } else { "" };
            let message = format!("time column {} must be a TIMESTAMP{detail}", definition.time.get_ref());
            self.diagnostics.error(definition.time.span().start, message);
        }

        let label_columns = definition.label.iter().chain(&definition.later);
        for label in label_columns.clone() {
            self.check_label(definition, label);
        }
        let label_columns: Vec<usize> =
            label_columns.map(|name| self.label_column(table, name)).collect::<Option<_>>()?;

        let output = self.decision_columns(table, &definition.columns)?;
        let supplied = self.supplied_columns(table, &label_columns, &output)?;
        let mut event = values(table, id, &supplied, time);
        self.check_inputs(table, &supplied);
        event.table.time_bounds = self.time_bounds(definition, table, time);
        event.table.label = definition.label.as_ref().map(|_| label_columns[0]);

        let named = |column: &usize| (table.columns[*column].name.to_ascii_lowercase(), *column);
        event.table.label_columns = label_columns.iter().map(named).collect();
        self.fraud_labels(definition, table, &mut event.table);
        event.table.money = self.money(&event, definition.money.as_ref());

        if let Some(identity) = &definition.id {
            event.table.has_global_ids = definition.global_ids;
            let column = self.column(table, identity)?;
            event.table.id = supplied.iter().position(|known| *known == column);
            if event.table.id.is_none() {
                let message = format!("ID column {} must be supplied by the caller", identity.get_ref());
                self.diagnostics.error(identity.span().start, message);
            }
        }

        event.table.unknown_fields = definition.unknown_fields;
        // The checks of the currency and of the computed inputs need to know the tokenized columns.
        self.tokens(definition, table, &mut event.table);
        self.currency(definition, table, &mut event);
        self.computed_inputs(definition, table, &mut event.table)?;
        self.check_optional_fields(definition, &event.table);

        event.table.column_sources = self.column_sources(table, &event, &output, offset, |column| {
            column == time || event.table.label == Some(column)
        });

        Some(event)
    }

    fn check_optional_fields(&mut self, definition: &EventDefinition, event: &EventTable) {
        let known = || event.fields().iter().chain(&event.parameters).map(|field| field.name.as_str());
        for entry in &definition.optional_fields {
            let name = entry.get_ref();
            if !known().any(|known| known.eq_ignore_ascii_case(name)) {
                let hint = did_you_mean(name, known());
                let message = format!("optional_fields: {name} is not a column that callers supply{hint}");
                self.diagnostics.error(entry.span().start, message);
            }
        }
    }

    /// Reports the remaining unknown columns of an invalid `[event]`, and returns an event with the columns
    /// of its table, against which the policy's expressions can still be checked.
    pub(super) fn substitute_event(&mut self, definition: &EventDefinition) -> Option<EventColumns> {
        let policy = self.definition;
        let (id, time) = super::recovery::likely_history(self.context.catalog, definition)?;
        let table = self.context.catalog.table(id);
        self.is_incomplete = true;
        self.invalid_names.push(table.name.to_ascii_lowercase());

        // These lookups run only for their diagnostics.
        let optional = [&definition.id, &definition.label, &definition.money].into_iter().flatten();
        for name in [&definition.time].into_iter().chain(optional).chain(&definition.later) {
            self.column(table, name);
        }

        let body = policy.http.as_ref().and_then(|http| http.body.as_ref());
        let inputs = body.or(policy.kafka.as_ref().and_then(|kafka| kafka.record.as_ref()));
        for (name, input) in
            inputs.iter().flat_map(|inputs| &inputs.0).filter(|(name, _)| !policy.is_source_field(name))
        {
            self.column(table, &Spanned::new(input.span(), name.clone()));
        }

        self.decision_columns(table, &definition.columns);

        // A column that is named like a definition is probably its output. As an input, it would conflict.
        let defined =
            policy.lets.0.iter().chain(&policy.features.0).filter(|(name, text)| name != text.get_ref());
        let defined = defined.map(|(name, _)| name).chain(policy.models.0.iter().map(|(name, _)| name));
        let hidden: Vec<_> = defined.filter_map(|name| table.column(name)).collect();
        let supplied: Vec<_> = (0..table.visible().len()).filter(|column| !hidden.contains(column)).collect();
        Some(values(table, id, &supplied, time))
    }

    /// Compiles `time_mode`, `max_age` and `max_ahead`. `time` is the index of the event's time column.
    fn time_bounds(&mut self, definition: &EventDefinition, table: &TableDef, time: usize) -> TimeBounds {
        let EventDefinition { time_mode, max_age, max_ahead, .. } = definition;
        let mode = time_mode.as_ref().map(|mode| *mode.get_ref()).unwrap_or_default();

        if let Some(bound) = max_age.as_ref().or(max_ahead.as_ref())
            && mode == TimeMode::Any
        {
            let message = "time_mode = \"any\" accepts every time; remove it or this bound";
            self.diagnostics.error(bound.span().start, message);
        }
        if let Some(max_age) = max_age
            && mode == TimeMode::Replay
        {
            let message = "time_mode = \"replay\" accepts events of any age; remove it or max_age";
            self.diagnostics.error(max_age.span().start, message);
        }

        let mut duration = |text: &Option<Spanned<String>>| {
            let text = text.as_ref()?;
            self.report_at(text.span().start, duration::parse_us(text.get_ref()))
        };

        let default = TimeBounds::default();
        // An event older than the TTL would expire on arrival and never count toward a limit.
        let ttl_us =
            table.ttl.as_ref().filter(|ttl| ttl.column == time).map_or(i64::MAX, |ttl| ttl.period_us);

        TimeBounds {
            mode,
            max_age_us: duration(max_age).unwrap_or(default.max_age_us.min(ttl_us)),
            max_ahead_us: duration(max_ahead).unwrap_or(default.max_ahead_us),
            ..default
        }
    }

    /// Sets the labels that count as fraud. For a BOOLEAN label column, the default is `true`.
    fn fraud_labels(&mut self, definition: &EventDefinition, table: &TableDef, event: &mut EventTable) {
        let is_boolean = event.label.is_some_and(|column| table.columns[column].column_type == Type::Boolean);
        let boolean_label = if is_boolean { definition.label.as_ref() } else { None };
        let Some(label) = boolean_label else {
            event.fraud =
                definition.fraud.clone().unwrap_or_else(|| DEFAULT_FRAUD_LABELS.map(str::to_string).to_vec());
            return;
        };

        // All listed labels must spell the same truth value.
        let mut truths =
            definition.fraud.iter().flatten().map(|text| tollgate_schema::value::parse_boolean(text));
        let first = truths.next().unwrap_or(Some(true));
        event.boolean_fraud = if truths.all(|truth| truth == first) { first } else { None };
        event.fraud = event.boolean_fraud.iter().map(bool::to_string).collect();
        if event.fraud.is_empty() {
            let message =
                format!("{} is a BOOLEAN; set `fraud` to [\"true\"] or [\"false\"]", label.get_ref());
            self.diagnostics.error(label.span().start, message);
        }
    }

    /// Checks that a label column is not the event's timestamp, its ID or an entity key.
    fn check_label(&mut self, definition: &EventDefinition, label: &Spanned<String>) {
        let reserved =
            [(&definition.time, "time")].into_iter().chain(definition.id.iter().map(|id| (id, "id")));
        let entities = self.definition.entities.0.iter();
        let mut columns = (reserved.map(|(column, field)| (column.get_ref(), field)))
            .chain(entities.map(|(name, entity)| (&entity.get_ref().0.column, name.as_str())));

        if let Some((column, field)) =
            columns.find(|(column, _)| column.eq_ignore_ascii_case(label.get_ref()))
        {
            let message = format!(
                "a label would overwrite {column}, which is the event's {field}; use a separate column for \
                 labels"
            );
            self.diagnostics.mistake(label.span().start, message);
        }
    }

    fn money(&mut self, event: &EventColumns, named: Option<&Spanned<String>>) -> Option<usize> {
        let is_number = |value: &usize| {
            let (column_type, _) = event.types[*value];
            column_type.is_integer() || matches!(column_type, Type::Decimal | Type::Float)
        };
        let number = |name: &str| event.value(name).filter(is_number);

        let Some(name) = named else { return DEFAULT_AMOUNT_COLUMNS.into_iter().find_map(number) };
        let money = number(name.get_ref());
        if money.is_none() {
            self.diagnostics
                .error(name.span().start, format!("{} is not a numeric column of the event", name.get_ref()));
        }

        money
    }

    /// Like [`PolicyCompiler::column`], but the column may be hidden, because callers do not supply it.
    fn label_column(&mut self, table: &TableDef, name: &Spanned<String>) -> Option<usize> {
        table.column(name.get_ref()).or_else(|| self.column(table, name))
    }

    fn column(&mut self, table: &TableDef, name: &Spanned<String>) -> Option<usize> {
        let column = table.column(name.get_ref()).filter(|column| !table.columns[*column].hidden);
        if column.is_none() {
            let columns = table.visible().iter().map(|column| column.name.as_str());
            let hint = did_you_mean(name.get_ref(), columns);
            let message = format!("{} has no column {}{hint}", table.name, name.get_ref());
            self.diagnostics.error(name.span().start, message);
        }

        column
    }

    /// Resolves the columns that are explicitly mapped to decision fields or expressions.
    fn decision_columns(
        &mut self,
        table: &TableDef,
        columns: &Members<Spanned<String>>,
    ) -> Option<Vec<(usize, OutputField)>> {
        let resolve = |(name, text): &(String, Spanned<String>)| {
            let column = self.column(table, &Spanned::new(text.span(), name.clone()))?;
            Some((column, self.column_field(table, column, text)))
        };
        // Resolve every column before failing, so that all unknown ones are reported.
        columns.0.iter().map(resolve).collect::<Vec<_>>().into_iter().collect()
    }

    /// Returns the columns that callers supply, in parameter order. They come from `[http.body]` or else from
    /// `record` in `[kafka]`. The default is all columns except decision fields and labels. The columns of
    /// `[event.inputs]` are always included.
    fn supplied_columns(
        &mut self,
        table: &TableDef,
        label_columns: &[usize],
        output: &[(usize, OutputField)],
    ) -> Option<Vec<usize>> {
        let body = self.definition.http.as_ref().and_then(|http| http.body.as_ref());
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        let mut supplied = Vec::new();
        if let Some(inputs) = body.or(record) {
            for (name, input) in &inputs.0 {
                if table.column(name).is_none() && self.definition.is_source_field(name) {
                    continue;
                }
                supplied.push(self.column(table, &Spanned::new(input.span(), name.clone()))?);
            }
        } else {
            let is_output = |column: usize| {
                let name = &table.columns[column].name;
                output.iter().any(|(known, _)| *known == column)
                    || IMPLICIT_OUTPUTS.iter().any(|(known, _)| known == name)
            };

            supplied.extend(
                (0..table.visible().len())
                    .filter(|column| !is_output(*column) && !label_columns.contains(column)),
            );
        }

        for (name, input) in self.definition.event.iter().flat_map(|event| &event.inputs.0) {
            let column = self.column(table, &Spanned::new(input.span(), name.clone()))?;
            if label_columns.contains(&column) || output.iter().any(|(known, _)| *known == column) {
                let message = format!("{name} is set by a label or by [event.columns]; use another column");
                self.diagnostics.error(input.span().start, message);
            }
            if !supplied.contains(&column) {
                supplied.push(column);
            }
        }

        let home = table.partition_column.expect("the table is partitioned");
        if !supplied.contains(&home) {
            let offset = self.definition.policy.span().start;
            let name = &table.name;
            let column = &table.columns[home].name;
            let message = format!("{name} is partitioned by {column}, so callers must supply that column");
            self.diagnostics.error(offset, message);
            return None;
        }

        Some(supplied)
    }

    /// Checks that every column of the Kafka record is also in the HTTP body.
    fn check_inputs(&mut self, table: &TableDef, supplied: &[usize]) {
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        for (name, input) in record.iter().flat_map(|record| &record.0) {
            if !table.column(name).is_some_and(|column| supplied.contains(&column))
                && !self.definition.is_source_field(name)
            {
                let message = format!("column {name} is not listed in [http.body]");
                self.diagnostics.error(input.span().start, message);
            }
        }
    }

    /// Returns the source of each column. Columns for which `is_optional` is true do not need one.
    fn column_sources(
        &mut self,
        table: &TableDef,
        event: &EventColumns,
        output: &[(usize, OutputField)],
        offset: usize,
        is_optional: impl Fn(usize) -> bool,
    ) -> Vec<ColumnSource> {
        let mut column_sources = Vec::new();
        for (position, column) in table.visible().iter().enumerate() {
            let explicit = output
                .iter()
                .find(|(known, _)| *known == position)
                .map(|(_, output)| ColumnSource::Output(*output));
            let value = event.table.names.iter().position(|name| name.eq_ignore_ascii_case(&column.name));
            let by_name = || IMPLICIT_OUTPUTS.into_iter().find(|(name, _)| *name == column.name);

            // An explicit mapping wins over the caller's value, which wins over a match by name.
            let source = explicit.or(value.map(ColumnSource::Value)).or_else(|| {
                self.field_by_name(table, position, by_name().map(|(_, output)| output))
                    .map(ColumnSource::Output)
            });

            if source.is_none() && !column.nullable && !column.has_default() && !is_optional(position) {
                let name = &table.name;
                let column = &column.name;
                let message = format!(
                    "{name}.{column} is NOT NULL but never receives a value; add a DEFAULT, have callers \
                     supply it, or map it to a decision field, for example {}",
                    example_mapping(&column.to_ascii_lowercase())
                );
                self.report_absence(offset, message);
            }

            column_sources.push(source.unwrap_or(ColumnSource::Default));
        }

        debug_assert_eq!(column_sources.len(), table.visible().len(), "sources are indexed by column");
        column_sources
    }

    /// Resolves the stream of `[publish]` or `[alerts]` and the sources of its columns.
    pub(super) fn publish(
        &mut self,
        event: &EventColumns,
        definition: Option<&PublishDefinition>,
    ) -> Option<(TableId, Vec<ColumnSource>)> {
        let PublishDefinition { stream, columns } = definition?;
        let catalog = self.context.catalog;
        let name = stream.get_ref();
        let offset = stream.span().start;
        let Some(id) = catalog.find(name).filter(|id| catalog.table(*id).is_user_stream()) else {
            let hint = did_you_mean(name, catalog.streams().map(|stream| stream.name.as_str()));
            self.diagnostics.error(offset, format!("unknown stream {name}{hint}"));
            return None;
        };

        let table = catalog.table(id);
        let mut output = self.decision_columns(table, columns)?;

        // A stream column inherits the decision field of the event column with the same name.
        let events = catalog.table(event.table.table);
        for (column, source) in events.visible().iter().zip(&event.table.column_sources) {
            if let (ColumnSource::Output(field), Some(position)) = (source, table.column(&column.name))
                && !matches!(field, OutputField::Computed(..))
                && output.iter().all(|(known, _)| *known != position)
            {
                output.push((position, *field));
            }
        }

        Some((id, self.column_sources(table, event, &output, offset, |_| false)))
    }

    /// Returns the location of each parameter in a message.
    pub(super) fn inputs(&mut self, event: &EventColumns, declared: Option<&Inputs>) -> Vec<Input> {
        let mut inputs = Vec::new();
        for parameter in event.table.fields() {
            let has_name = |(name, _): &&(String, _)| name.eq_ignore_ascii_case(&parameter.name);
            let declared = declared.and_then(|declared| declared.0.iter().find(has_name));
            let Some((_, definition)) = declared else {
                inputs.push(Input::named(&parameter.name));
                continue;
            };

            match Input::parse(&definition.get_ref().0.from) {
                Ok(input) => {
                    let is_time = matches!(input.conversion, Conversion::Seconds | Conversion::Milliseconds);
                    if is_time && parameter.column_type != Type::Timestamp {
                        let name = &parameter.name;
                        let member = input.member();
                        let message = format!(
                            "this conversion produces a timestamp, but {name} is not a TIMESTAMP column; \
                             write \"{member}\" to store the number"
                        );
                        self.diagnostics.mistake(definition.span().start, message);
                    }

                    if input.conversion == Conversion::Round && parameter.column_type != Type::Decimal {
                        let message =
                            format!("round(…) requires a DECIMAL, but {} is not one", parameter.name);
                        self.diagnostics.error(definition.span().start, message);
                    }

                    inputs.push(input);
                }
                Err(message) => self.diagnostics.error(definition.span().start, message),
            }
        }

        let definition = self.definition.event.as_ref();
        let optional = definition.map_or(&[][..], |event| &event.optional_fields);
        let time_mode = definition.and_then(|event| event.time_mode.as_ref());
        let is_arrival = time_mode.is_some_and(|mode| *mode.get_ref() == TimeMode::Arrival);
        for (input, parameter) in inputs.iter_mut().zip(event.table.fields()) {
            input.is_optional =
                optional.iter().any(|name| name.get_ref().eq_ignore_ascii_case(&parameter.name))
                    || is_arrival && event.table.is_time(parameter);
        }

        // By declaring a scale, the user has requested rounding.
        let table = self.context.catalog.table(event.table.table);
        for (input, parameter) in inputs.iter_mut().zip(event.table.fields()) {
            let refinement = table.column(&parameter.name).and_then(|index| table.columns[index].refinement);
            if input.conversion == Conversion::Value && matches!(refinement, Some(Refinement::Numeric { .. }))
            {
                input.conversion = Conversion::Round;
            }
        }

        inputs
    }

    /// Sets the parameter bounds. Bounds declared for HTTP or Kafka apply to all protocols.
    pub(super) fn apply_bounds(&mut self, event: &mut EventColumns) {
        let definition = self.definition;
        let EventTable { parameters, bounds, inputs, .. } = &mut event.table;
        debug_assert_eq!(parameters.len(), bounds.len(), "each parameter has bounds");

        // The slots of source fields follow those of the parameters.
        let mut fields: Vec<_> = parameters.iter().zip(bounds).collect();
        if let Some(inputs) = inputs {
            for (slot, source) in (parameters.len()..).zip(&mut inputs.sources) {
                let field =
                    inputs.slots.iter().position(|sent| *sent == slot).expect("callers send all sources");
                fields.push((&inputs.fields[field], &mut source.bounds));
            }
        }

        for (parameter, bounds) in fields {
            let inputs =
                definition.event.iter().flat_map(|event| &event.inputs.0).chain(definition.mappings());
            for (_, input) in inputs.filter(|(name, _)| name.eq_ignore_ascii_case(&parameter.name)) {
                let offset = input.span().start;
                let InputDefinition { above, at_least, below, .. } = &input.get_ref().0;
                if above.or(*at_least).or(*below).is_none() {
                    continue;
                }

                // If several sections set the same bound, the first one wins.
                *bounds = InputBounds {
                    above: bounds.above.or(*above),
                    at_least: bounds.at_least.or(*at_least),
                    below: bounds.below.or(*below),
                };

                if matches!(
                    parameter.column_type,
                    Type::Varchar { .. } | Type::Varbinary { .. } | Type::Boolean | Type::Uuid
                ) {
                    let message = format!("{} is not numeric and cannot have bounds", parameter.name);
                    self.diagnostics.error(offset, message);
                    break;
                } else if bounds.below.is_some() && bounds.above.max(bounds.at_least) >= bounds.below {
                    let key = if bounds.above >= bounds.below { "above" } else { "at_least" };
                    let message =
                        format!("invalid bounds for {}: `{key}` must be less than `below`", parameter.name);
                    self.diagnostics.error(offset, message);
                }
            }
        }
    }
}

/// Builds the event's values: the caller's columns, followed by the timestamp if it is not one of them.
fn values(table: &TableDef, id: TableId, supplied: &[usize], time: usize) -> EventColumns {
    let columns = || supplied.iter().map(|column| &table.columns[*column]);
    let name = |column: &ColumnDef| column.name.to_ascii_lowercase();
    let parameters = supplied.iter().map(|&position| {
        let column = &table.columns[position];
        let nullable = column.nullable || column.has_default() || position == time;
        Parameter {
            name: name(column),
            column_type: column.column_type,
            nullable,
            // Existing callers keep working when an optional column is added.
            omittable: nullable,
        }
    });

    let default = |column: &ColumnDef| if column.default_now { Value::Null } else { column.default.clone() };
    let is_now = |value: &usize| supplied[*value] == time || table.columns[supplied[*value]].default_now;
    let mut names: Vec<String> = columns().map(name).collect();
    let mut types: Vec<(Type, bool)> =
        columns().map(|column| (column.column_type, column.nullable)).collect();
    let supplied_time = supplied.iter().position(|column| *column == time);
    if supplied_time.is_none() {
        names.push(name(&table.columns[time]));
        types.push((Type::Timestamp, false));
    }

    let rounded = columns().map(ColumnDef::declared_type).enumerate().filter(|(value, declared)| {
        declared.is_restricted() && !matches!(declared.storage, Type::Varchar { .. }) && !is_now(value)
    });

    EventColumns {
        table: EventTable {
            table: id,
            table_name: table.name.clone(),
            column_names: table.columns.iter().map(name).collect(),
            slots: table.layout.slots.clone(),
            parameters: parameters.collect(),
            bounds: vec![InputBounds::default(); supplied.len()],
            rounded: rounded.collect(),
            declared_types: columns().map(ColumnDef::declared_type).collect(),
            tokens: Vec::new(),
            defaults: columns().map(default).collect(),
            time: supplied_time.unwrap_or(supplied.len()),
            home: supplied.iter().position(|column| Some(*column) == table.partition_column).unwrap_or(0),
            is_time_given: supplied_time.is_some(),
            columns: stored_decision::column_hashes(&names),
            names,
            now_values: (0..supplied.len()).filter(is_now).collect(),
            ttl: table.ttl.clone(),
            is_ttl_from_now: table.ttl.as_ref().is_some_and(|ttl| table.columns[ttl.column].default_now),
            ..EventTable::default()
        },
        types,
    }
}

/// Suggests an `[event.columns]` line for a column, based on the last word of its name.
fn example_mapping(column: &str) -> String {
    let guess = format!("decision.{}", column.rsplit('_').next().unwrap_or(column));
    let is_known = OutputField::NAMES.iter().any(|(name, _)| *name == guess);
    format!("{column} = \"{}\"", if is_known { &guess } else { "decision.action" })
}
