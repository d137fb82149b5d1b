//! The event that a policy judges: which columns of its table a caller gives, which get what was decided, and
//! where each is in a message.

use super::{PolicyCompiler, length_us};
use crate::{
    compile::definition::{EventDefinition, InputDefinition, Members, PublishDefinition, Shorthand},
    model::{ColumnSource, EventTable, Input, InputBounds, OutputField, Reading, TimeBounds, TimeMode},
    runtime::stored_decision,
};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::{
    catalog::{ColumnDef, TableDef, TableId, TableKind},
    suggest::did_you_mean,
    types::Type,
    value::Value,
};
use toml::Spanned;

pub(super) struct EventColumns {
    pub(super) table: EventTable,
    /// Of each of its values: the type, and whether it may be NULL.
    pub(super) types: Vec<(Type, bool)>,
}

impl EventColumns {
    /// The position of the value of that name.
    pub(super) fn value(&self, name: &str) -> Option<usize> {
        self.table.names.iter().position(|known| known.eq_ignore_ascii_case(name))
    }
}

type Inputs = Members<Spanned<Shorthand<InputDefinition>>>;

/// Columns that get what was decided without being told so, by their names.
const BY_NAME: [(&str, OutputField); 9] = [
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

/// The labels that count as fraud, and the values that are money, unless the policy says which.
const FRAUD: [&str; 2] = ["fraud", "chargeback"];
const MONEY: [&str; 2] = ["amount", "cents"];

impl PolicyCompiler<'_> {
    /// `None`: something is wrong with it, and was told.
    pub(super) fn event(&mut self, definition: &EventDefinition) -> Option<EventColumns> {
        let catalog = self.surroundings.catalog;
        let (name, at) = (definition.table.get_ref(), definition.table.span().start);
        let Some(id) = catalog.find(name).filter(|id| !catalog.table(*id).is_internal()) else {
            let tables = catalog.tables.iter().filter(|table| !table.is_internal());
            let hint = did_you_mean(name, tables.map(|table| table.name.as_str()));
            self.findings.error(at, format!("there is no table {name}{hint}"));
            return None;
        };
        let table = catalog.table(id);
        if !matches!(table.kind, TableKind::Table(_)) || table.partition_column.is_none() {
            let message = format!("{name} is no partitioned table: PARTITION TABLE {name} ON COLUMN …");
            self.findings.error(at, message);
            return None;
        }
        let time = self.column(table, &definition.time)?;
        if table.columns[time].column_type != Type::Timestamp {
            let message = format!("{} is no TIMESTAMP", definition.time.get_ref());
            self.findings.error(definition.time.span().start, message);
        }
        let later = definition.label.iter().chain(&definition.later);
        later.clone().for_each(|label| self.check_label(definition, label));
        let later: Vec<usize> = later.map(|name| self.column(table, name)).collect::<Option<_>>()?;
        let told = self.decision_columns(table, &definition.columns)?;
        let given = self.given_columns(table, &later, &told)?;
        let mut event = values(table, id, &given, time);
        self.check_inputs(table, &given);
        event.table.time_bounds = self.time_bounds(definition, table, time);
        event.table.label = definition.label.as_ref().map(|_| later[0]);
        let named = |column: &usize| (table.columns[*column].name.to_ascii_lowercase(), *column);
        event.table.later = later.iter().map(named).collect();
        event.table.fraud = definition.fraud.clone().unwrap_or_else(|| FRAUD.map(str::to_string).to_vec());
        event.table.money = self.money(&event, definition.money.as_ref());
        if let Some(identity) = &definition.id {
            let column = self.column(table, identity)?;
            event.table.id = given.iter().position(|known| *known == column);
            if event.table.id.is_none() {
                let message = format!("{} identifies an event, so its caller gives it", identity.get_ref());
                self.findings.error(identity.span().start, message);
            }
        }
        event.table.fills = self
            .fills(table, &event, &told, at, |column| column == time || event.table.label == Some(column));
        Some(event)
    }

    /// Compiles `time_mode`, `max_age` and `max_ahead`. `time` is the index of the event's time column.
    fn time_bounds(&mut self, definition: &EventDefinition, table: &TableDef, time: usize) -> TimeBounds {
        let EventDefinition { time_mode, max_age, max_ahead, .. } = definition;
        let mode = time_mode.as_ref().map(|mode| *mode.get_ref()).unwrap_or_default();
        let mut spans =
            time_mode.iter().map(Spanned::span).chain(max_age.iter().chain(max_ahead).map(Spanned::span));
        if let Some(span) = spans.next().filter(|_| self.definition.asked_by.is_some()) {
            let message = "with asked_by, the calling procedure determines the event time; remove this key";
            self.findings.error(span.start, message);
        }
        if let Some(max_age) = max_age.as_ref().filter(|_| mode == TimeMode::Replay) {
            let message = "time_mode = \"replay\" accepts events of any age; remove it or max_age";
            self.findings.error(max_age.span().start, message);
        }
        let mut duration = |text: &Option<Spanned<String>>| {
            let text = text.as_ref()?;
            length_us(text.get_ref()).map_err(|error| self.findings.error(text.span().start, error)).ok()
        };
        let default = TimeBounds::default();
        // An event older than the TTL would expire on arrival and never count toward a limit.
        let ttl_us =
            table.ttl.as_ref().filter(|ttl| ttl.column == time).map_or(i64::MAX, |ttl| ttl.period_us);
        TimeBounds {
            mode,
            max_age_us: duration(max_age).unwrap_or(default.max_age_us.min(ttl_us)),
            max_ahead_us: duration(max_ahead).unwrap_or(default.max_ahead_us),
        }
    }

    /// A label must not make an event another one: of another time, another id or another entity.
    fn check_label(&mut self, definition: &EventDefinition, label: &Spanned<String>) {
        let own = [(&definition.time, "time")].into_iter().chain(definition.id.iter().map(|id| (id, "id")));
        let entities = self.definition.entities.0.iter();
        let mut columns = (own.map(|(column, what)| (column.get_ref(), what)))
            .chain(entities.map(|(name, entity)| (&entity.get_ref().0.column, name.as_str())));
        if let Some((column, what)) = columns.find(|(column, _)| column.eq_ignore_ascii_case(label.get_ref()))
        {
            let message = format!(
                "{column} is the event's {what}, and a label would overwrite that: give labels a column of their own"
            );
            self.findings.mistake(label.span().start, message);
        }
    }

    fn money(&mut self, event: &EventColumns, named: Option<&Spanned<String>>) -> Option<usize> {
        let is_number = |value: &usize| {
            let (column_type, _) = event.types[*value];
            column_type.is_integer() || matches!(column_type, Type::Decimal | Type::Float)
        };
        let number = |name: &str| event.value(name).filter(is_number);
        let Some(name) = named else { return MONEY.into_iter().find_map(number) };
        let money = number(name.get_ref());
        if money.is_none() {
            self.findings.error(name.span().start, format!("{} is no number of the event", name.get_ref()));
        }
        money
    }

    fn column(&mut self, table: &TableDef, name: &Spanned<String>) -> Option<usize> {
        let column = table.column(name.get_ref()).filter(|column| !table.columns[*column].hidden);
        if column.is_none() {
            let columns = table.visible().iter().map(|column| column.name.as_str());
            let hint = did_you_mean(name.get_ref(), columns);
            let message = format!("{} has no column {}{hint}", table.name, name.get_ref());
            self.findings.error(name.span().start, message);
        }
        column
    }

    /// The columns that get what was decided, as the file says.
    fn decision_columns(
        &mut self,
        table: &TableDef,
        columns: &Members<Spanned<String>>,
    ) -> Option<Vec<(usize, OutputField)>> {
        let mut told = Vec::new();
        for (name, source) in &columns.0 {
            let column = self.column(table, &Spanned::new(source.span(), name.clone()))?;
            let known = OutputField::NAMES.into_iter().filter(|(_, told)| *told != OutputField::ReplyMillis);
            let Some((_, what)) = known.clone().find(|(name, _)| name == source.get_ref()) else {
                let hint = did_you_mean(source.get_ref(), known.map(|(name, _)| name));
                let message = format!("'{}' is nothing that is decided{hint}", source.get_ref());
                self.findings.error(source.span().start, message);
                return None;
            };
            told.push((column, what));
        }
        Some(told)
    }

    /// The columns that callers give, in the order of the parameters: those that `[http.body]` names, else
    /// `[kafka] record`, else all that nothing else fills.
    fn given_columns(
        &mut self,
        table: &TableDef,
        later: &[usize],
        told: &[(usize, OutputField)],
    ) -> Option<Vec<usize>> {
        let body = self.definition.http.as_ref().and_then(|http| http.body.as_ref());
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        let mut given = Vec::new();
        if let Some(inputs) = body.or(record) {
            for (name, input) in &inputs.0 {
                given.push(self.column(table, &Spanned::new(input.span(), name.clone()))?);
            }
        } else {
            let is_told = |column: usize| {
                let name = &table.columns[column].name;
                told.iter().any(|(known, _)| *known == column)
                    || BY_NAME.iter().any(|(known, _)| known == name)
            };
            given.extend(
                (0..table.visible().len()).filter(|column| !is_told(*column) && !later.contains(column)),
            );
        }
        let home = table.partition_column.expect("the table is partitioned");
        if !given.contains(&home) {
            let at = self.definition.policy.span().start;
            let (name, column) = (&table.name, &table.columns[home].name);
            self.findings.error(at, format!("{name} is partitioned by {column}, which no message gives"));
            return None;
        }
        Some(given)
    }

    /// Records and bodies have the same columns.
    fn check_inputs(&mut self, table: &TableDef, given: &[usize]) {
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        for (name, input) in record.iter().flat_map(|record| &record.0) {
            if !table.column(name).is_some_and(|column| given.contains(&column)) {
                let message = format!("{name} is not among the columns of [http.body]");
                self.findings.error(input.span().start, message);
            }
        }
    }

    /// `may_lack`: columns that need not be filled.
    fn fills(
        &mut self,
        table: &TableDef,
        event: &EventColumns,
        told: &[(usize, OutputField)],
        at: usize,
        may_lack: impl Fn(usize) -> bool,
    ) -> Vec<ColumnSource> {
        let mut fills = Vec::new();
        for (position, column) in table.visible().iter().enumerate() {
            let said =
                told.iter().find(|(known, _)| *known == position).map(|(_, told)| ColumnSource::Told(*told));
            let value = event.table.names.iter().position(|name| name.eq_ignore_ascii_case(&column.name));
            let by_name = || BY_NAME.into_iter().find(|(name, _)| *name == column.name);
            let fill = said
                .or(value.map(ColumnSource::Value))
                .or_else(|| by_name().map(|(_, told)| ColumnSource::Told(told)));
            if fill.is_none() && !column.nullable && !column.has_default() && !may_lack(position) {
                let (name, column) = (&table.name, &column.name);
                let message = format!(
                    "{name}.{column} is NOT NULL and nothing fills it: give it a DEFAULT, or add it to what callers give, or to the columns that \
                     get what was decided, for example {}",
                    example_of_fill(&column.to_ascii_lowercase())
                );
                self.findings.error(at, message);
            }
            fills.push(fill.unwrap_or(ColumnSource::Default));
        }
        fills
    }

    /// A stream that gets rows of what is decided or found.
    pub(super) fn publish(
        &mut self,
        event: &EventColumns,
        definition: Option<&PublishDefinition>,
    ) -> Option<(TableId, Vec<ColumnSource>)> {
        let PublishDefinition { stream, columns } = definition?;
        let catalog = self.surroundings.catalog;
        let (name, at) = (stream.get_ref(), stream.span().start);
        let Some(id) = catalog.find(name).filter(|id| catalog.table(*id).is_clients_stream()) else {
            let hint = did_you_mean(name, catalog.streams().map(|stream| stream.name.as_str()));
            self.findings.error(at, format!("there is no stream {name}{hint}"));
            return None;
        };
        let table = catalog.table(id);
        let mut told = self.decision_columns(table, columns)?;
        // A column that the event's table fills with what was decided gets the same here.
        let events = catalog.table(event.table.table);
        for (column, fill) in events.visible().iter().zip(&event.table.fills) {
            if let (ColumnSource::Told(what), Some(position)) = (fill, table.column(&column.name))
                && told.iter().all(|(known, _)| *known != position)
            {
                told.push((position, *what));
            }
        }
        Some((id, self.fills(table, event, &told, at, |_| false)))
    }

    /// For each parameter, where it is in a message.
    pub(super) fn inputs(&mut self, event: &EventColumns, declared: Option<&Inputs>) -> Vec<Input> {
        let mut inputs = Vec::new();
        for parameter in &event.table.parameters {
            let of_name = |(name, _): &&(String, _)| name.eq_ignore_ascii_case(&parameter.name);
            let declared = declared.and_then(|declared| declared.0.iter().find(of_name));
            let Some((_, definition)) = declared else {
                inputs.push(Input::named(&parameter.name));
                continue;
            };
            match Input::parse(&definition.get_ref().0.from) {
                Ok(input) => {
                    let is_time = matches!(input.reading, Reading::Seconds | Reading::Milliseconds);
                    if is_time && parameter.column_type != Type::Timestamp {
                        let (name, member) = (&parameter.name, input.member());
                        let message = format!(
                            "this is a time since 1970, and {name} is no TIMESTAMP: for a number \
                             write \"{member}\""
                        );
                        self.findings.mistake(definition.span().start, message);
                    }
                    inputs.push(input);
                }
                Err(message) => self.findings.error(definition.span().start, message),
            }
        }
        inputs
    }

    /// Between which numbers each parameter has to lie, whichever way it comes.
    pub(super) fn limits(&mut self, event: &mut EventColumns) {
        let body = self.definition.http.as_ref().and_then(|http| http.body.as_ref());
        let record = self.definition.kafka.as_ref().and_then(|kafka| kafka.record.as_ref());
        for (parameter, bounds) in event.table.parameters.iter().zip(&mut event.table.bounds) {
            let inputs = body.iter().chain(&record).flat_map(|inputs| &inputs.0);
            for (_, input) in inputs.filter(|(name, _)| name.eq_ignore_ascii_case(&parameter.name)) {
                let (at, InputDefinition { above, below, .. }) = (input.span().start, &input.get_ref().0);
                if above.or(*below).is_none() {
                    continue;
                }
                *bounds = InputBounds { above: bounds.above.or(*above), below: bounds.below.or(*below) };
                if matches!(parameter.column_type, Type::Varchar { .. } | Type::Varbinary { .. }) {
                    self.findings.error(at, format!("{} is no number", parameter.name));
                    break;
                } else if bounds.above.zip(bounds.below).is_some_and(|(above, below)| above >= below) {
                    let message =
                        format!("no {} can pass: `above` must be less than `below`", parameter.name);
                    self.findings.error(at, message);
                }
            }
        }
    }
}

/// The event's values: those that are given, then its time, if that is not given.
fn values(table: &TableDef, id: TableId, given: &[usize], time: usize) -> EventColumns {
    let columns = || given.iter().map(|column| &table.columns[*column]);
    let name = |column: &ColumnDef| column.name.to_ascii_lowercase();
    let parameters = given.iter().map(|&position| {
        let column = &table.columns[position];
        let nullable = column.nullable || column.has_default() || position == time;
        Parameter {
            name: name(column),
            column_type: column.column_type,
            nullable,
            // Whoever calls it as it was before it got the column goes on.
            omittable: nullable,
        }
    });
    let default = |column: &ColumnDef| if column.default_now { Value::Null } else { column.default.clone() };
    let is_now = |value: &usize| given[*value] == time || table.columns[given[*value]].default_now;
    let mut names: Vec<String> = columns().map(name).collect();
    let mut types: Vec<(Type, bool)> =
        columns().map(|column| (column.column_type, column.nullable)).collect();
    let given_time = given.iter().position(|column| *column == time);
    if given_time.is_none() {
        names.push(name(&table.columns[time]));
        types.push((Type::Timestamp, false));
    }
    EventColumns {
        table: EventTable {
            table: id,
            table_name: table.name.clone(),
            column_names: table.visible().iter().map(name).collect(),
            parameters: parameters.collect(),
            bounds: vec![InputBounds::default(); given.len()],
            tokens: Vec::new(),
            defaults: columns().map(default).collect(),
            time: given_time.unwrap_or(given.len()),
            home: given.iter().position(|column| Some(*column) == table.partition_column).unwrap_or(0),
            is_time_given: given_time.is_some(),
            columns: stored_decision::marks(&names),
            names,
            now_values: (0..given.len()).filter(is_now).collect(),
            ttl: table.ttl.clone(),
            is_ttl_from_now: table.ttl.as_ref().is_some_and(|ttl| table.columns[ttl.column].default_now),
            ..EventTable::default()
        },
        types,
    }
}

/// A line of `[event.columns]` for a column, guessed from the last word of its name.
fn example_of_fill(column: &str) -> String {
    let guess = format!("decision.{}", column.rsplit('_').next().unwrap_or(column));
    let is_known = OutputField::NAMES.iter().any(|(name, _)| *name == guess);
    format!("{column} = \"{}\"", if is_known { &guess } else { "decision.action" })
}
