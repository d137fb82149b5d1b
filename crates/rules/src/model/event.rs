//! The table that stores the events of a policy.

use super::{
    computed_inputs::ComputedInputs,
    currency::Currency,
    event_time::{TimeBounds, TimeMode},
    ids::{DecisionId, decision_id, parse_id},
    input::{InputBounds, UnknownFields},
    outputs::{ColumnSource, OutputField},
};
use tollgate_procedures::parameter::{Parameter, ValueError};
use tollgate_schema::{
    catalog::{TableDef, TableId, Ttl},
    refinement::DeclaredType,
    row::Slot,
    types::{Type, VARCHAR_DEFAULT},
    value::{Value, convert, parse_boolean},
};

/// The table that stores a policy's events. Indexes refer to the event's values unless noted otherwise.
#[derive(Debug, Default)]
pub struct EventTable {
    pub table: TableId,
    pub table_name: String,
    /// The parameters of a prepared call, in order. They are a prefix of the event's values. For the
    /// parameters that callers send, see [`EventTable::fields`].
    pub parameters: Vec<Parameter>,
    pub(crate) inputs: Option<ComputedInputs>,
    pub unknown_fields: UnknownFields,
    /// The bounds of each parameter.
    pub bounds: Vec<InputBounds>,
    /// The parameters whose columns round them, such as `NUMERIC(10, 2)`.
    pub(crate) rounded: Vec<(usize, DeclaredType)>,
    /// The declared type of each parameter's column.
    pub declared_types: Vec<DeclaredType>,
    /// The indexes of tokenized parameters.
    pub tokens: Vec<usize>,
    /// The defaults for omitted parameters.
    pub defaults: Vec<Value>,
    /// The names of the event's values.
    pub names: Vec<String>,
    /// The hashes that identify `names` in a stored decision.
    pub columns: Vec<u8>,
    /// The index of the timestamp. If callers do not supply it, it is last and holds the transaction time.
    pub time: usize,
    pub is_time_given: bool,
    pub(crate) time_bounds: TimeBounds,
    /// The index of the partitioning key.
    pub home: usize,
    /// The entity keys for which a blank string counts as an omitted value.
    pub(crate) text_keys: Vec<usize>,
    /// The index of the event ID.
    pub id: Option<usize>,
    /// Whether IDs are checked in all partitions even if the rules need only one.
    pub(crate) has_global_ids: bool,
    /// The index of the table column that stores the label.
    pub label: Option<usize>,
    /// The lowercase name and table index of each column that is set after the decision.
    pub label_columns: Vec<(String, usize)>,
    /// See [`Policy::label_delay_us`](super::Policy::label_delay_us).
    pub(crate) label_delay_us: Option<i64>,
    /// The labels that count as fraud.
    pub fraud: Vec<String>,
    /// The value that means fraud, if the label column is a BOOLEAN.
    pub(crate) boolean_fraud: Option<bool>,
    /// The index of the amount that reports sum.
    pub money: Option<usize>,
    pub currency: Option<Currency>,
    /// Whether amounts are in the currency's minor unit, such as cents.
    pub has_minor_units: bool,
    /// The table's column names. Those that are not hidden are parallel to `column_sources`.
    pub column_names: Vec<String>,
    pub column_sources: Vec<ColumnSource>,
    /// The values that default to the decision time: the timestamp and each DEFAULT NOW column.
    pub(crate) now_values: Vec<usize>,
    pub ttl: Option<Ttl>,
    /// Whether the column that the TTL counts from has DEFAULT NOW.
    pub(crate) is_ttl_from_now: bool,
    /// The location of each of the table's columns in a row.
    pub(crate) slots: Vec<Slot>,
    /// The columns that get another value if the rules decline the event.
    pub(crate) declined_values: Vec<(usize, Value)>,
    /// Whether the policy leaves its tables in memory, unless they are declared `TIERED`.
    pub(crate) is_in_memory: bool,
    /// Whether the policy stores only its flagged decisions.
    pub stores_flagged_only: bool,
    /// Set if the table can have unflagged decisions in its rows, even if the policy no longer adds any.
    pub result_columns: Option<ResultColumns>,
    /// The index that finds such a row by its event ID.
    pub(crate) id_index: Option<usize>,
}

/// The columns in which an event's row records a decision that is not stored.
#[derive(Clone, Copy, Debug)]
pub struct ResultColumns {
    /// The time of the transaction that inserted the row.
    pub arrival: usize,
    /// The ID of the decision's result, or NULL if the row has a stored decision or none.
    pub result: usize,
}

impl ResultColumns {
    /// The column definitions, for error messages.
    pub(crate) const DDL: [&str; 2] =
        ["tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN", "tollgate_result INTEGER HIDDEN"];

    /// Returns the columns, if the table has both.
    pub fn find(table: &TableDef) -> Option<ResultColumns> {
        let arrival = table.column("tollgate_arrival")?;
        let result = table.column("tollgate_result")?;

        let [time, number] = [arrival, result].map(|column| &table.columns[column]);
        let is_valid = time.hidden
            && time.default_now
            && time.refinement.is_none()
            && number.hidden
            && number.column_type == Type::Integer
            && number.nullable
            && !number.has_default();
        is_valid.then_some(ResultColumns { arrival, result })
    }
}

impl EventTable {
    /// Returns whether one of [`EventTable::fields`] is the event's timestamp.
    pub fn is_time(&self, field: &Parameter) -> bool {
        self.names[self.time] == field.name
    }

    /// Returns whether the caller's timestamp determines an event's position in windows.
    pub fn uses_caller_time(&self) -> bool {
        self.is_time_given && self.time_bounds.mode != TimeMode::Arrival
    }

    /// Returns whether the windows of a late event also cover the events that overtook it.
    pub fn follows_arrival(&self) -> bool {
        !self.time_bounds.is_replay()
    }

    /// Returns the most by which a caller's timestamp may be behind the clock.
    pub fn max_age_us(&self) -> i64 {
        self.time_bounds.max_age_us
    }

    /// Returns the most by which a caller's timestamp may be ahead of the clock.
    pub fn max_ahead_us(&self) -> i64 {
        self.time_bounds.max_ahead_us
    }

    /// Returns the policy's `max_age` as text, if it is less than the usual day.
    pub fn lowered_max_age(&self) -> Option<String> {
        let TimeBounds { mode, max_age_us, .. } = self.time_bounds;
        let is_lowered = max_age_us < TimeBounds::default().max_age_us;
        (self.is_time_given && mode == TimeMode::Event && is_lowered)
            .then(|| tollgate_cel::format_duration(max_age_us))
    }

    /// Returns the indexes of the values that two copies of a historical event have in common. Values that
    /// default to the clock or are derived from other stored values can differ.
    pub fn identifying_values(&self) -> impl Iterator<Item = usize> {
        let is_stable = |index: &usize| {
            !self.now_values.contains(index)
                && self.assignment(*index).is_none_or(|assignment| !assignment.is_redundant)
        };
        (0..self.names.len()).filter(move |index| *index == self.time || is_stable(index))
    }

    /// Checks the timestamp of a historical event, which can have any age.
    pub fn check_past_time(&self, at_us: i64, now_us: i64) -> Result<(), ValueError> {
        self.time_bounds.at_any_age().resolve(at_us, now_us).map(drop)
    }

    /// Returns the name under which a file of past events can hold the original action.
    pub fn action_column(&self) -> Option<&str> {
        let column = self
            .column_sources
            .iter()
            .position(|source| *source == ColumnSource::Output(OutputField::Action));
        let name: &str = column.map_or("action", |column| &self.column_names[column]);
        self.fields().iter().all(|field| field.name != name).then_some(name)
    }

    /// Returns the names of the values that a file of past events can supply.
    pub fn file_columns(&self) -> Vec<&str> {
        let time = if self.is_time_given { None } else { self.names.get(self.time) };
        let label = self.label.and(self.label_columns.first()).map(|(name, _)| name);
        let names = self.fields().iter().map(|field| &field.name).chain(time).chain(label);
        names.map(String::as_str).chain(self.action_column()).collect()
    }

    /// Returns whether any column stores the value of an expression in `[event.columns]` or of a feature.
    pub fn has_computed_outputs(&self) -> bool {
        self.column_sources
            .iter()
            .any(|source| matches!(source, ColumnSource::Output(OutputField::Computed(..))))
    }

    /// Returns whether an event can be named, for example to label it.
    pub fn is_identified(&self) -> bool {
        self.id.is_some() || self.result_columns.is_some()
    }

    /// Returns whether a table column gets another value if the rules decline the event.
    pub fn is_replaced_on_decline(&self, column: usize) -> bool {
        self.declined_values.iter().any(|(replaced, _)| *replaced == column)
    }

    /// Returns the TTL, if it counts from the event time.
    pub fn ttl_from_event_us(&self) -> Option<i64> {
        Some(self.ttl.as_ref().filter(|ttl| Some(ttl.column) == self.column_of(self.time))?.period_us)
    }

    /// Returns the table column that stores a value.
    pub fn column_of(&self, value: usize) -> Option<usize> {
        self.column_sources.iter().position(|source| *source == ColumnSource::Value(value))
    }

    /// Returns the type of a parameter whose values have several spellings: a number, BOOLEAN or UUID. All
    /// integer types map to BIGINT.
    pub(crate) fn number_type(&self, name: &str) -> Option<Type> {
        let parameter = self.parameters.iter().find(|parameter| parameter.name.eq_ignore_ascii_case(name))?;
        match parameter.column_type {
            number @ (Type::Decimal | Type::Float | Type::Boolean | Type::Uuid) => Some(number),
            other => other.is_integer().then_some(Type::BigInt),
        }
    }

    /// Returns whether the named value is tokenized.
    pub(crate) fn is_token(&self, name: &str) -> bool {
        self.tokens.iter().any(|value| self.names[*value].eq_ignore_ascii_case(name))
    }

    /// Returns the decision ID for an event ID.
    pub fn decision_id(&self, event: &str) -> DecisionId {
        decision_id(&self.table_name, event)
    }

    /// Returns the decision ID for an event ID entered by a user, normalizing it first (`00ff` to `00FF`).
    pub fn decision_id_of_text(&self, text: &str) -> DecisionId {
        match (self.parse_id(text), self.id) {
            (Some(value), _) => self.decision_id(&value.to_string()),
            (None, Some(id)) => self.decision_id(&self.normalizer(&self.names[id]).apply(text)),
            (None, None) => parse_id(text).unwrap_or_else(|| self.decision_id(text)),
        }
    }

    /// Normalizes and converts an event ID entered by a user.
    pub(crate) fn parse_id(&self, text: &str) -> Option<Value> {
        let id = self.id?;
        let text = self.normalizer(&self.names[id]).apply(text);
        convert(&Value::from(&*text), self.parameters[id].column_type).ok().filter(|value| !value.is_null())
    }

    pub fn type_of(&self, field: OutputField) -> Type {
        match field {
            OutputField::Value(value) => match self.parameters.get(value) {
                Some(parameter) => parameter.column_type,
                None => Type::Timestamp,
            },
            OutputField::Computed(_, column_type) => column_type,
            OutputField::At => Type::Timestamp,
            OutputField::Score | OutputField::Coverage => Type::SmallInt,
            _ => VARCHAR_DEFAULT,
        }
    }

    /// Returns `true` or `false` for any spelling of a BOOLEAN label, including the review verdicts `fraud`
    /// and `genuine`. Other labels are returned unchanged.
    pub fn canonical_label<'a>(&self, label: &'a str) -> &'a str {
        let truth = self.boolean_fraud.and_then(|fraud| match label {
            "fraud" => Some(fraud),
            "genuine" => Some(!fraud),
            _ => parse_boolean(label),
        });
        truth.map_or(label, |truth| if truth { "true" } else { "false" })
    }

    pub fn is_fraud(&self, label: Option<&str>) -> bool {
        let label = label.map(|label| self.canonical_label(label));
        self.fraud.iter().any(|fraud| label.is_some_and(|label| fraud.eq_ignore_ascii_case(label)))
    }

    /// Returns a warning if a fraud label differs in case from the declared one: reports count it, but rules
    /// do not match it.
    pub fn label_warning(&self, label: &str) -> Option<String> {
        let label = self.canonical_label(label);
        let declared = self.fraud.iter().find(|fraud| fraud.eq_ignore_ascii_case(label))?;
        self.fraud.iter().all(|fraud| fraud != label).then(|| {
            format!(
                "label '{label}' counts as fraud, but rules that compare with '{declared}' will not match \
                 it; if you have such rules, relabel these events as '{declared}'"
            )
        })
    }
}
