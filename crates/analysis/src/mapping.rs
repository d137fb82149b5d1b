//! Maps the columns of a file to a policy's event, for imports and offline runs.

mod exported;

use crate::{
    numbers::plain_number,
    times::{parse_clock, parse_time, parse_with},
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};
use tollgate_procedures::parameter::Parameter;
use tollgate_rules::{
    Policies, Policy, decision_id,
    formats::{field_value, prepare, tokens::TokenKey},
    model::{Conversion, ImportDefaults, NumberFormat, iso},
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    refinement::Refinement,
    suggest::{did_you_mean, nearest},
    types::Type,
    value::{Value, check_text_length, convert},
};

/// The pseudocolumn that generates IDs, or times in the order of the rows, for a file without any.
pub const ROW_ID: &str = "#row";

/// The pseudocolumn for the arrival times of events that all arrived at their own times.
pub const EVENT_TIME: &str = "#time";

/// The separator of the headers of a time that is split across columns, as in `Date + Time`.
pub const TIME_JOINER: &str = " + ";

/// The start of a time column that counts from an arbitrary start: 2000-01-01.
const ORIGIN_US: i64 = 946_684_800_000_000;

/// The default time between rows that have none. At this rate, 100 reviews per day are about 1% of events.
pub const ROW_INTERVAL_US: i64 = 10_000_000;

const COLUMNS_MAX: usize = 10_000;
const NULLS_MAX: usize = 32;

/// The maximum length of a column name or time format. Both can add to the cost of every row.
const NAME_BYTES_MAX: usize = 1024;

/// A row of a file, converted to an event.
#[derive(Debug)]
pub struct PastEvent<'r> {
    /// The event's values, after defaults, computed inputs and tokenization.
    pub values: Vec<Value>,
    pub at_us: i64,
    pub label: Option<Cow<'r, str>>,
    /// The time at which the label became known, if the file or the options specify it.
    pub label_known_us: Option<i64>,
    /// The action that was originally taken.
    pub action: Option<&'r str>,
    /// Whether the calling procedure refused the event, which is then only history.
    pub is_refusal: bool,
    pub arrival: Arrival,
}

/// The position of a past event in the order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Arrival {
    /// The event counts as arriving at its own time.
    #[default]
    OnTime,
    /// The event arrived right after the previous row of its file.
    InRowOrder,
    /// Like [`Arrival::InRowOrder`] if the file turns out to be a log, and otherwise on time.
    Unknown,
    Recorded {
        time_us: i64,
        /// The as-of time, if the event belonged to a [backlog](tollgate_rules::runtime::backlog).
        backlog_us: Option<i64>,
        /// Whether the label was sent without a time, so that every event that arrived after it saw it.
        has_untimed_label: bool,
    },
}

/// The source of an event field.
#[derive(Clone, Copy, Debug)]
enum Origin {
    Column(usize, Conversion),
    /// The event time, which several columns hold together, or which follows from the row number.
    TimeParts,
    RowId,
    Absent,
}

/// The meaning of each column of a file.
#[derive(Debug)]
pub struct ColumnMapping {
    /// Messages about unused columns and missing optional fields.
    pub warnings: Vec<String>,
    headers: Vec<String>,
    options: ImportDefaults,
    fields: Vec<Origin>,
    /// The event time's index among the fields, if callers send it.
    time_field: Option<usize>,
    /// The file's column for the event time, if the policy takes it from the clock.
    time_column: Option<usize>,
    /// The columns of the date, followed by that of the time of day, if the event time is split.
    time_parts: Vec<usize>,
    /// Whether the event time follows from the row number.
    has_row_times: bool,
    /// The columns that hold numbers instead of text, to which the number format does not apply.
    numeric_columns: Vec<usize>,
    label: Option<(usize, Type)>,
    label_time: Option<usize>,
    /// The arrival of the rows without a value in `arrival_time`.
    arrival: Arrival,
    arrival_time: Option<usize>,
    pub(crate) action: Option<usize>,
    /// Set if the file holds the decisions of a Parquet export.
    exported: Option<exported::ExportedColumns>,
}

/// Returns whether any of `policies` reads a column of a table through a history.
pub(crate) fn is_read<'p>(
    mut policies: impl Iterator<Item = &'p Policy>,
    catalog: &Catalog,
    table: TableId,
    column: usize,
) -> bool {
    policies.any(|policy| {
        let mut sources = crate::histories_read(policy).filter(|(_, read)| *read == table);
        sources.any(|(source, _)| policy.logic.program.reads_column(source, catalog.table(table), column))
    })
}

/// Returns the location of a field in each of the policy's message formats.
fn inputs_of(policy: &Policy, field: usize) -> impl Iterator<Item = &tollgate_rules::model::Input> {
    let http = policy.trigger.http.iter().map(|http| &http.inputs);
    let inputs = http.chain(policy.trigger.kafka.iter().map(|kafka| &kafka.inputs));
    inputs.filter_map(move |inputs| inputs.get(field))
}

/// A header that cannot be mapped to a policy's event with the given options.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HeaderError(String);

/// A row that is not a valid event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RowError {
    /// The index of the column with the invalid value, if known.
    pub column: Option<usize>,
    message: String,
}

impl RowError {
    /// Creates an error about the row as a whole.
    pub fn new(mut message: String) -> RowError {
        tollgate_schema::redact::in_place(&mut message);
        RowError { column: None, message }
    }
}

/// Returns the headers with a suffix on each repeated one: `Account`, `Account.1`. pandas does the same.
pub fn unique_headers(headers: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let original = BTreeSet::from_iter(headers);
    let mut numbers = BTreeMap::<&String, u32>::new();

    let unique = headers.iter().map(|header| {
        if header.is_empty() || seen.insert(header) {
            return header.clone();
        }

        let number = numbers.entry(header).or_default();
        loop {
            *number += 1;
            let name = format!("{header}.{number}");
            if !original.contains(&name) {
                return name;
            }
        }
    });
    unique.collect()
}

fn check_sizes(headers: &[String], options: &ImportDefaults) -> Result<(), HeaderError> {
    if headers.len() > COLUMNS_MAX {
        return Err(HeaderError(format!(
            "the header has {} columns; the limit is {COLUMNS_MAX}",
            headers.len()
        )));
    }

    if options.nulls.as_ref().is_some_and(|nulls| nulls.len() > NULLS_MAX) {
        return Err(HeaderError(format!("too many spellings of NULL; the limit is {NULLS_MAX}")));
    }

    match headers.iter().chain(&options.time_format).find(|text| text.len() > NAME_BYTES_MAX) {
        Some(text) => Err(HeaderError(format!(
            "the column name or time format '{text:.40}...' is too long; the limit is {NAME_BYTES_MAX} bytes"
        ))),
        None => Ok(()),
    }
}

/// A file's header while its columns are being assigned.
struct Header<'a> {
    names: &'a [String],
    options: &'a ImportDefaults,
    is_used: Vec<bool>,
}

impl Header<'_> {
    /// Finds a column by its exact name, or else ignoring case and punctuation.
    fn find(&mut self, name: &str) -> Result<Option<usize>, HeaderError> {
        fn folded(name: &str) -> impl Iterator<Item = char> {
            name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase)
        }

        let names = self.names;
        let mut found: Vec<_> =
            (0..names.len()).filter(|index| names[*index].trim() == name.trim()).collect();
        if found.is_empty() {
            found.extend((0..names.len()).filter(|index| folded(&names[*index]).eq(folded(name))));
        }

        if found.len() > 1 {
            return Err(HeaderError(format!(
                "the header has {} columns named {name}; rename all but one",
                found.len()
            )));
        }

        let Some(column) = found.pop() else { return Ok(None) };
        self.is_used[column] = true;
        Ok(Some(column))
    }

    /// Finds a column that an option names. An empty name means no column.
    fn require(&mut self, name: &str) -> Result<Option<usize>, HeaderError> {
        if name.is_empty() {
            return Ok(None);
        }

        self.find(name)?.map(Some).ok_or_else(|| {
            let hint = did_you_mean(name, self.names.iter().map(String::as_str));
            let names = self.names.join(", ");
            HeaderError(format!("the header has no column {name:?} (it has {names:.1000}){hint}"))
        })
    }

    fn column_for(&mut self, name: &str) -> Result<Option<usize>, HeaderError> {
        match self.options.columns.get(name) {
            Some(header) => self.require(header),
            None => self.find(name),
        }
    }

    /// Returns the columns of a time that is mapped to several, or nothing.
    fn time_parts(&mut self, time: &str) -> Result<Vec<usize>, HeaderError> {
        let joined = self.options.columns.get(time);
        let joined = joined.filter(|joined| joined.contains(TIME_JOINER) && !self.names.contains(joined));
        let parts = joined.into_iter().flat_map(|joined| joined.split(TIME_JOINER)).take(5);
        let parts: Vec<_> =
            parts.filter_map(|part| self.require(part).transpose()).collect::<Result<_, _>>()?;

        if joined.is_some() && !(2..=4).contains(&parts.len()) {
            let examples = "'Date + Time', 'Year + Month + Day' or 'Year + Month + Day + Time'";
            return Err(HeaderError(format!("cannot combine these columns into {time}; use {examples}")));
        }
        Ok(parts)
    }

    /// Returns the column with the arrival times, if any, and the arrival of the rows without one.
    fn arrival(&mut self, policy: &Policy) -> Result<(Option<usize>, Arrival), HeaderError> {
        let can_be_late = policy.event.follows_arrival() && policy.event.uses_caller_time();
        match self.options.arrival_time.as_deref() {
            None if can_be_late => Ok((None, Arrival::Unknown)),
            None | Some(EVENT_TIME) => Ok((None, Arrival::OnTime)),
            Some(name) if !can_be_late => Err(HeaderError(format!(
                "cannot take arrival times from {name}, because {} evaluates events in the order of their \
                 times; omit the option, or use time_mode = \"event\" with a time that callers send",
                policy.id.name
            ))),
            Some(ROW_ID) => Ok((None, Arrival::InRowOrder)),
            Some(name) => Ok((self.require(name)?, Arrival::OnTime)),
        }
    }

    /// Finds a field by its column name, or else by its name in the policy's messages.
    fn origin(&mut self, policy: &Policy, field: usize) -> Result<Origin, HeaderError> {
        let name = &policy.event.fields()[field].name;
        let mapped = self.options.columns.get(name);
        if mapped.is_some_and(|header| header == ROW_ID) {
            return Ok(Origin::RowId);
        }

        let mut inputs = inputs_of(policy, field);
        if let Some(column) = self.column_for(name)? {
            let input = inputs.find(|input| input.member() == *name || input.member() == self.names[column]);
            return Ok(Origin::Column(column, input.map_or(Conversion::Value, |input| input.conversion)));
        }
        if mapped.is_some() {
            return Ok(Origin::Absent);
        }

        for input in inputs {
            if let Some(column) = self.find(&input.member())? {
                return Ok(Origin::Column(column, input.conversion));
            }
        }

        Ok(Origin::Absent)
    }

    /// Checks the fields without a column, each with whether it is required, and returns warnings.
    /// A field in `guarded` must not be missing while a column is unused, because it may have been renamed.
    fn check(&self, missing: &[(&str, bool)], guarded: &[&str]) -> Result<Vec<String>, HeaderError> {
        let unused = self.names.iter().zip(&self.is_used).filter(|(name, used)| !**used && !name.is_empty());
        let unused = Vec::from_iter(unused.map(|(name, _)| name.as_str()));
        let mut errors = Vec::new();
        let mut optional = Vec::new();
        let mut warnings = Vec::new();

        for &(name, is_required) in missing {
            match nearest(name, unused.iter().copied()) {
                _ if !is_required && self.options.columns.contains_key(name) => {}
                Some(header) => errors.push(format!(
                    "no column for {name}; did you mean {header:?}? Use --map '{name}={header}'{}",
                    if is_required { String::new() } else { format!(", or --map {name}= for no column") }
                )),
                None if is_required => errors.push(format!("no column for {name}; use --map {name}=HEADER")),
                None if !unused.is_empty() && guarded.contains(&name) => errors.push(format!(
                    "no column for {name}; use --map {name}=HEADER if it has another name, or \
                     --map {name}= for no column"
                )),
                None => optional.push(name),
            }
        }

        if !unused.is_empty() {
            warnings.push(format!("columns that the policy does not use: {:.1000}", unused.join(", ")));
        }
        if !errors.is_empty() {
            return Err(HeaderError([errors, warnings].concat().join("\n")));
        }
        if !optional.is_empty() {
            warnings.push(format!("no column for {}; using NULL or the default", optional.join(", ")));
        }

        Ok(warnings)
    }
}

impl ColumnMapping {
    /// Assigns the columns in `headers`. `overrides` take precedence over the policy's `[import]` section.
    ///
    /// # Errors
    ///
    /// Fails if a column is missing, ambiguous or misspelled, or if the pack reads labels and the options do
    /// not specify when they became known.
    pub fn new(
        policy: &Policy,
        policies: &Policies,
        catalog: &Catalog,
        headers: &[String],
        overrides: &ImportDefaults,
    ) -> Result<ColumnMapping, HeaderError> {
        let event = &policy.event;
        let mut options = policy.import.with(overrides);
        check_sizes(headers, &options)?;
        if headers.iter().any(|name| name == tollgate_schema::lake::EVENT) {
            return ColumnMapping::for_export(policy, policies, catalog, headers, overrides);
        }

        let repeated = headers;
        let headers = &unique_headers(headers)[..];

        let known = event.file_columns();
        if let Some(name) = options.columns.keys().find(|name| !known.contains(&name.as_str())) {
            let hint = did_you_mean(name, known.iter().copied());
            let known = known.join(", ");
            return Err(HeaderError(format!("cannot map {name}: the event's fields are {known}{hint}")));
        }

        let label_name = event.label.map(|_| event.label_columns[0].0.as_str());
        if let Some(header) = options.label_column.clone() {
            let name = label_name.ok_or_else(|| {
                HeaderError("the policy has no labels; set `label` in its [event] section".to_string())
            })?;
            if !overrides.columns.contains_key(name) {
                options.columns.insert(name.to_string(), header);
            }
        }

        let mut header = Header { names: headers, options: &options, is_used: vec![false; headers.len()] };
        let time = event.names[event.time].as_str();
        let time_field = event.fields().iter().position(|field| field.name == time);
        let time_parts = header.time_parts(time)?;
        let has_row_times = options.columns.get(time).is_some_and(|header| header == ROW_ID);
        let is_derived = has_row_times || !time_parts.is_empty();
        let mut fields = Vec::new();
        let mut missing = Vec::new();
        let mut guarded = Vec::new();

        for (position, field) in event.fields().iter().enumerate() {
            let is_split = time_field == Some(position) && is_derived;
            fields.push(if is_split { Origin::TimeParts } else { header.origin(policy, position)? });
            if matches!(fields[position], Origin::Absent) {
                missing.push((field.name.as_str(), !field.nullable || time_field == Some(position)));
            }

            let is_optional = inputs_of(policy, position).any(|input| input.is_optional);
            if event.unknown_fields.rejects_renames() && !is_optional {
                guarded.push(field.name.as_str());
            }
        }

        let needs_time = !event.is_time_given && !is_derived;
        let time_column = if needs_time { header.column_for(time)? } else { None };
        if needs_time && time_column.is_none() {
            missing.push((time, true));
        }

        let label = label_name.map_or(Ok(None), |name| header.column_for(name))?.zip(event.label);
        let has_timing = overrides.label_time.is_some() || overrides.label_delay_us.is_some();
        if let Some(name) = label_name
            && label.is_none()
        {
            missing.push((name, has_timing));
        }

        // A delay stands in for the policy's label times only if the file lacks them.
        let label_time = match label.and(options.label_time.as_deref()) {
            Some(name) if has_timing && overrides.label_time.is_none() => header.find(name)?,
            name => header.require(name.unwrap_or_default())?,
        };
        let action = event.action_column().map_or(Ok(None), |name| header.column_for(name))?;
        let (arrival_time, arrival) = header.arrival(policy)?;

        // An import ignores the policy's column of arrival times, which must not pass for a renamed field.
        if let Some(name) = &policy.import.arrival_time {
            header.find(name)?;
        }
        let warnings = header.check(&missing, &guarded)?;

        // Which of two equal headers is meant is clear only if the options name the other.
        let is_ambiguous = |index: &usize| {
            let first = repeated.iter().position(|name| *name == repeated[*index]).unwrap_or(*index);
            let is_named = options.columns.values().any(|name| *name == headers[first]);
            !header.is_used[*index] && header.is_used[first] && !is_named
        };
        if let Some(index) =
            (0..headers.len()).filter(|index| headers[*index] != repeated[*index]).find(is_ambiguous)
        {
            let name = &repeated[index];
            let other = &headers[index];
            return Err(HeaderError(format!(
                "the header has several columns named {name}; rename all but one, or use --map with {name} \
                 for the first and {other} for the next"
            )));
        }

        let readers = policies.of_pack(&policy.id.pack).flat_map(|policy| policy.with_follow_ups());
        if label_time.is_none()
            && options.label_delay_us.is_none()
            && label.is_some_and(|(_, column)| is_read(readers, catalog, event.table, column))
        {
            return Err(HeaderError(
                "the pack reads labels, so it needs the time at which each became known; use \
                 --label-time COLUMN or --label-delay DURATION, or set label_time or label_delay in \
                 [import]"
                    .to_string(),
            ));
        }

        let label =
            label.map(|(index, column)| (index, catalog.table(event.table).columns[column].column_type));
        let headers = headers.to_vec();
        Ok(Self {
            warnings,
            headers,
            options,
            fields,
            time_field,
            time_column,
            time_parts,
            has_row_times,
            numeric_columns: Vec::new(),
            label,
            label_time,
            arrival,
            arrival_time,
            action,
            exported: None,
        })
    }

    /// Declares the columns that hold typed numbers, whose text is always in plain notation.
    pub fn with_numeric_columns(self, numeric_columns: Vec<usize>) -> ColumnMapping {
        ColumnMapping { numeric_columns, ..self }
    }

    /// Returns whether the event times count from an arbitrary start.
    pub fn has_made_up_dates(&self) -> bool {
        self.has_row_times || self.options.time_unit_us.is_some()
    }

    /// Returns the indexes of the columns from which event values are read.
    pub fn event_columns(&self) -> Vec<usize> {
        if let Some(columns) = &self.exported {
            return columns.values.iter().flatten().copied().collect();
        }

        let column =
            |origin: &Origin| if let Origin::Column(column, _) = origin { Some(*column) } else { None };
        self.fields.iter().filter_map(column).chain(self.time_column).chain(self.time_parts.clone()).collect()
    }

    /// Returns the indexes of all columns that [`ColumnMapping::read`] reads.
    pub fn used_columns(&self) -> impl Iterator<Item = usize> {
        let exported = self.exported.iter().flat_map(|columns| {
            [columns.policy, columns.origin, columns.backlog_time, columns.label_commit_time]
        });
        let others = [self.label.map(|(column, _)| column), self.label_time, self.arrival_time, self.action];
        self.event_columns().into_iter().chain(exported.chain(others).flatten())
    }

    /// Converts a row. `cell` returns the text of a column, or `None` for NULL. `number` counts the rows of
    /// the file from 1, and `buffer` is an allocation to reuse.
    ///
    /// # Errors
    ///
    /// Returns the reason for which a live call would reject the event, other than its age.
    pub fn read<'r>(
        &self,
        policy: &Policy,
        key: Option<&TokenKey>,
        number: u64,
        cell: impl Fn(usize) -> Option<&'r str>,
        mut buffer: Vec<Value>,
    ) -> Result<PastEvent<'r>, RowError> {
        if let Some(columns) = &self.exported {
            return self.read_exported(columns, policy, cell, buffer);
        }

        let event = &policy.event;
        let nulls = self.options.nulls.as_deref().unwrap_or_default();
        let cell = |column: usize| cell(column).filter(|text| nulls.iter().all(|null| null != text.trim()));
        let invalid = |column: usize, reason: String| RowError {
            column: Some(column),
            ..RowError::new(format!("{}: {reason}", self.headers[column]))
        };
        let text_in =
            |column: usize| Some((column, cell(column)?.trim())).filter(|(_, text)| !text.is_empty());
        let time_in = |column: Option<usize>| {
            let time = |(column, text)| self.time(text).map_err(|reason| invalid(column, reason));
            column.and_then(text_in).filter(|(_, text)| !is_null_marker(text)).map(time).transpose()
        };

        let split_us = if self.has_row_times {
            let interval_us = self.options.time_unit_us.unwrap_or(ROW_INTERVAL_US);
            Some(time_after_origin(number as f64, interval_us))
        } else {
            self.split_time(cell).map_err(|(column, reason)| invalid(column, reason))?
        };

        buffer.clear();
        for (origin, field) in self.fields.iter().zip(event.fields()) {
            if let Origin::Column(column, Conversion::Value) = *origin
                && cell(column).and_then(|text| push_integer(text, field.column_type, &mut buffer)).is_some()
            {
                continue;
            }

            buffer.push(match *origin {
                Origin::Column(column, conversion) => self
                    .value(column, cell(column), conversion, field)
                    .or_else(|reason| time_of_day(policy, field, cell(column)).ok_or(reason))
                    .map_err(|reason| invalid(column, reason))?,
                Origin::TimeParts => split_us.map_or(Value::Null, Value::Timestamp),
                Origin::RowId => self.row_id(number, cell, policy),
                Origin::Absent => Value::Null,
            });
        }

        // A missing time takes the value of the clock, so the clock is set to a time that no event has.
        const NO_TIME_US: i64 = -1;

        let now_us = match self.time_field.map(|field| &buffer[field]) {
            Some(Value::Timestamp(at_us)) => *at_us,
            _ => time_in(self.time_column)?.or(split_us).unwrap_or(NO_TIME_US),
        };
        let (values, at_us) =
            prepare::values(event, key, buffer, now_us).map_err(|error| RowError::new(error.to_string()))?;
        if at_us == NO_TIME_US {
            return Err(RowError::new(format!("{}: the event time is missing", event.names[event.time])));
        }

        let mut label = None;
        let mut label_known_us = None;
        if let Some((column, label_type)) = self.label
            && let Some((_, text)) = text_in(column)
        {
            label = Some(label_text(text, label_type).map_err(|reason| invalid(column, reason))?);
            label_known_us =
                time_in(self.label_time)?.or(self.options.label_delay_us.map(|delay_us| at_us + delay_us));
        }

        if let Some(known_us) = label_known_us.filter(|known_us| *known_us < at_us) {
            let message = format!("the label time {} is before the event time {}", iso(known_us), iso(at_us));
            return Err(RowError { column: self.label_time, message });
        }

        let arrival = match time_in(self.arrival_time)? {
            Some(time_us) if at_us.saturating_sub(time_us) > event.max_ahead_us() => {
                let message = format!(
                    "the event time {} is more than max_ahead after the arrival time {}; check their time \
                     zones",
                    iso(at_us),
                    iso(time_us)
                );
                return Err(RowError { column: self.arrival_time, message });
            }
            Some(time_us) => Arrival::Recorded { time_us, backlog_us: None, has_untimed_label: false },
            None => self.arrival,
        };

        let action = self.action.and_then(text_in).map(|(_, text)| text);
        Ok(PastEvent { values, at_us, label, label_known_us, action, is_refusal: false, arrival })
    }

    /// Derives an ID from a row's number and fields. Labels are left out because they can change. With
    /// tokens, only timestamps are used, because a card number could be recovered from an unkeyed hash.
    fn row_id<'r>(&self, number: u64, cell: impl Fn(usize) -> Option<&'r str>, policy: &Policy) -> Value {
        let columns = self.fields.iter().zip(policy.event.fields()).filter_map(|(origin, field)| {
            let Origin::Column(column, _) = origin else { return None };
            (!policy.has_tokens() || field.column_type == Type::Timestamp).then_some(*column)
        });

        let columns = columns.chain(self.time_column).chain(self.time_parts.iter().copied());
        let cells = columns.map(|column| cell(column).unwrap_or_default());
        let hash = decision_id(&number.to_string(), &Vec::from_iter(cells).join("\0"));
        Value::BigInt((u128::from_be_bytes(hash) >> 65) as i64)
    }

    #[inline]
    fn value(
        &self,
        column: usize,
        text: Option<&str>,
        conversion: Conversion,
        field: &Parameter,
    ) -> Result<Value, String> {
        let format = self.options.number_format.filter(|_| !self.numeric_columns.contains(&column));
        let format = format.unwrap_or_default();

        // Some exports pad every cell, including the empty ones.
        let is_text = matches!(field.column_type, Type::Varchar { .. });
        let text = text.filter(|text| is_text || !text.trim_start().is_empty());

        let is_number =
            field.column_type.is_integer() || matches!(field.column_type, Type::Decimal | Type::Float);
        let plain =
            match text.filter(|text| is_number && format != NumberFormat::Plain && !is_null_marker(text)) {
                Some(text) => Some(plain_number(text.trim(), format).ok_or_else(|| {
                    format!("'{text:.40}' is not a number in the format {format}; set another number format")
                })?),
                None => None,
            };
        let text = plain.as_deref().or(text);

        match (text, conversion) {
            (None, Conversion::Value | Conversion::Round) => Ok(Value::Null),
            (Some(text), Conversion::Value | Conversion::Round) if is_null_marker(text) && !is_text => {
                Ok(Value::Null)
            }
            (Some(text), Conversion::Value) if field.column_type == Type::Timestamp => {
                self.time(text).map(Value::Timestamp)
            }
            (Some(text), Conversion::Value) => parse(text, field.column_type),
            (Some(time), Conversion::Seconds | Conversion::Milliseconds) => {
                field_value(conversion, field, text).or_else(|_| self.time(time).map(Value::Timestamp))
            }
            _ => field_value(conversion, field, text).map_err(|error| error.to_string()),
        }
    }

    /// Combines the parts of the event time, unless it has none or one is empty. An error includes a column.
    fn split_time<'r>(
        &self,
        cell: impl Fn(usize) -> Option<&'r str>,
    ) -> Result<Option<i64>, (usize, String)> {
        let parts = self.time_parts.iter().map(|column| cell(*column).map(str::trim));
        let Some(parts) = parts.collect::<Option<Vec<_>>>() else { return Ok(None) };
        let (date_us, clock) = match parts[..] {
            [date, clock] => (self.time(date), Some(clock)),
            [year, month, day, ref rest @ ..] => {
                let date = format!("{year}-{month}-{day}");
                let date_us = parse_time(&date).ok_or_else(|| format!("invalid date '{date:.40}'"));
                (date_us, rest.first().copied())
            }
            _ => return Ok(None),
        };

        let date_us = date_us.map_err(|reason| (self.time_parts[0], reason))?;
        let Some(clock) = clock else { return Ok(Some(date_us)) };
        let error = || (self.time_parts[parts.len() - 1], format!("invalid time of day '{clock:.40}'"));
        Ok(Some(date_us + parse_clock(clock).ok_or_else(error)?))
    }

    fn time(&self, text: &str) -> Result<i64, String> {
        if let Some(unit_us) = self.options.time_unit_us
            && let Some(count) = plain_number(text, self.options.number_format.unwrap_or_default())
            && let Ok(count) = count.parse::<f64>()
            && count.is_finite()
        {
            return Ok(time_after_origin(count, unit_us));
        }

        let formatted = self.options.time_format.as_ref().and_then(|format| parse_with(format, text));
        formatted.or_else(|| parse_time(text)).ok_or_else(|| {
            format!(
                "invalid timestamp '{text:.40}'; use ISO 8601, or set a time format such as '%m/%d/%Y %H:%M'"
            )
        })
    }
}

fn time_after_origin(count: f64, unit_us: i64) -> i64 {
    ORIGIN_US + ((count * unit_us as f64) as i64).clamp(i64::MIN / 4, i64::MAX / 4)
}

/// Returns whether `text` is a common spelling of NULL. In a string column, it is an ordinary value
/// unless the options list it.
#[inline]
pub fn is_null_marker(text: &str) -> bool {
    matches!(text, "NA" | "N/A" | "n/a" | "#N/A" | "NULL" | "null" | "None" | "NaN" | "nan" | "NaT")
}

/// Appends a plain integer, which is the most common value. Returns `None` for anything else.
#[inline(always)]
fn push_integer(text: &str, column_type: Type, values: &mut Vec<Value>) -> Option<()> {
    match column_type {
        Type::Integer => values.push(Value::Integer(text.parse().ok()?)),
        Type::BigInt => values.push(Value::BigInt(text.parse().ok()?)),
        _ => return None,
    }
    Some(())
}

#[inline]
fn parse(text: &str, column_type: Type) -> Result<Value, String> {
    // pandas writes 5.0 in an integer column that has missing values.
    let value = if column_type.physical().is_integer()
        && let Ok(number) = text.strip_suffix(".0").unwrap_or(text).parse()
    {
        Value::BigInt(number)
    } else {
        text.into()
    };
    convert(&value, column_type).map_err(|error| error.to_string())
}

/// Validates a label and returns its canonical text.
fn label_text(text: &str, label_type: Type) -> Result<Cow<'_, str>, String> {
    match (label_type, text.as_bytes()) {
        (Type::Varchar { max, in_bytes }, _) => {
            check_text_length(text, max, in_bytes).map(|()| text.into()).map_err(|error| error.to_string())
        }
        (Type::Boolean, _) => {
            Ok(if parse(text, label_type)? == Value::from(true) { "true" } else { "false" }.into())
        }
        (_, [b'0'..=b'9']) if label_type.is_integer() => Ok(text.into()),
        _ => Ok(parse(text, label_type)?.to_string().into()),
    }
}

/// Parses a time without a date, if `field` is a TIME column.
fn time_of_day(policy: &Policy, field: &Parameter, text: Option<&str>) -> Option<Value> {
    let position = policy.event.parameters.iter().position(|parameter| parameter.name == field.name)?;
    let declared = policy.event.declared_types[position];
    let is_time = matches!(declared.refinement, Some(Refinement::Time(_)));
    declared.assign(&text.filter(|_| is_time)?.into()).ok()
}
