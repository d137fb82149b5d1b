//! The storage format of a decision: the event, the observed values and the result. A decision is written
//! once and read for as long as the event's row is retained, so any format change requires a new version. It
//! is encoded as a parameter set, in which each value carries its type.

mod outline;

pub use outline::DecisionOutline;

use crate::model::{DecisionId, Evaluation, EventTable, Ruleset, Texts};
use ring::digest::{SHA256, digest};
use std::borrow::Cow;
use tollgate_procedures::{abort::Abort, parameter::Parameter, transaction::Outcome};
use tollgate_schema::{
    codec::{ParamReader, ParamWriter, code},
    record::is_of_type,
    types::Type,
    value::{Value, convert},
};

/// The persistent record of a decision.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredDecision<'a> {
    pub policy: Cow<'a, str>,
    pub pack: Cow<'a, str>,
    pub ruleset: Ruleset,
    /// The decision time, in microseconds since the Unix epoch.
    pub decided_us: i64,
    /// The event time, in microseconds since the Unix epoch.
    pub at_us: i64,
    /// The event's values.
    pub event: Vec<Value>,
    /// The concatenated 4-byte hashes of the column names, parallel to `event`.
    pub columns: Cow<'a, [u8]>,
    /// The encoded values that the rules read from the store.
    pub observations: Cow<'a, [u8]>,
    pub evaluation: Evaluation<'a>,
    pub extras: DecisionExtras<'a>,
}

const VERSION: i8 = 1;

/// The reserved column hash that identifies the extras among the event's values.
const EXTRAS_HASH: [u8; HASH_BYTES] = [0; HASH_BYTES];

/// Optional data that most decisions lack. It is encoded as an extra event value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DecisionExtras<'a> {
    /// Rules that matched but had no effect, because they were suppressed or demoted.
    pub muted: Vec<Cow<'a, str>>,
    /// The values that rules read from entity rows, keyed by `row_column_hash`. A value is `None` if the row
    /// did not exist. Any writer can modify those rows, so this is the only record of their values at the
    /// time.
    pub row_values: Vec<(i64, Option<Value>)>,
    pub shadow: Option<ShadowEvaluation<'a>>,
    /// The values of computed columns and response fields, keyed by `output_key`. A retry returns them even
    /// if the rules have changed.
    pub computed: Vec<(i64, Value)>,
    /// Set if the event was imported. No rules have evaluated it, so there are no observations.
    pub import: Option<ImportOrigin>,
    /// The event's labels in order of arrival, starting with the first that had a time or was imported.
    pub labels: Vec<LabelRecord<'a>>,
}

/// The origin of an imported event. Values compare in import order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImportOrigin {
    /// The time of the importing transaction.
    pub imported_us: i64,
    /// The index of the event in that transaction.
    pub position: i32,
    /// Whether the event's row existed before the import.
    pub is_adopted: bool,
}

/// A change to a label column of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelRecord<'a> {
    pub column: Cow<'a, str>,
    /// The label, or `None` if it was removed.
    pub label: Option<Cow<'a, str>>,
    /// The time of the transaction that stored the label.
    pub recorded_us: i64,
    /// The time at which the label became known, if the sender stated it.
    pub known_us: Option<i64>,
    pub is_imported: bool,
}

impl<'a> LabelRecord<'a> {
    /// The `recorded_us` of a label that SQL or a bulk load wrote at an unknown time.
    pub const LOADED_US: i64 = 0;

    /// Creates the record of a label that applies from its arrival.
    pub fn new(column: &'a str, label: Option<&'a str>, recorded_us: i64) -> LabelRecord<'a> {
        let column = column.into();
        let label = label.map(Cow::from);
        LabelRecord { column, label, recorded_us, known_us: None, is_imported: false }
    }

    /// Returns the earliest event time at which the label is visible, if there is one. An imported label
    /// without a time is hidden from events that are dated before the import.
    pub fn visible_us(&self) -> Option<i64> {
        self.known_us.or(self.is_imported.then_some(self.recorded_us))
    }

    pub fn is_for(&self, column: &str) -> bool {
        self.column.eq_ignore_ascii_case(column)
    }

    fn into_owned(self) -> LabelRecord<'static> {
        let LabelRecord { column, label, recorded_us, known_us, is_imported } = self;
        let column = column.into_owned().into();
        let label = label.map(|label| label.into_owned().into());
        LabelRecord { column, label, recorded_us, known_us, is_imported }
    }
}

/// The result that the shadow rules would have produced.
#[derive(Clone, Debug, PartialEq)]
pub struct ShadowEvaluation<'a> {
    pub ruleset: Ruleset,
    pub outcome: Outcome,
    pub action: Cow<'a, str>,
    pub rules: Vec<Cow<'a, str>>,
}

/// Returns the hash that identifies a column of an entity's row.
pub(crate) fn row_column_hash(entity: &str, column: &str) -> i64 {
    column_hashes(&[format!("{entity}.{column}")]).iter().fold(0, |hash, byte| hash << 8 | i64::from(*byte))
}

/// Returns the hash that identifies the destination of a computed output.
pub(crate) fn output_key(destination: &str) -> i64 {
    let hash = digest(&SHA256, destination.as_bytes());
    hash.as_ref()[..7].iter().fold(0, |hash, byte| hash << 8 | i64::from(*byte))
}

/// The length of a column name hash. Decisions identify columns by hash because the column order can change.
const HASH_BYTES: usize = 4;

pub(crate) fn column_hashes(names: &[String]) -> Vec<u8> {
    names.iter().flat_map(|name| digest(&SHA256, name.as_bytes()).as_ref()[..HASH_BYTES].to_vec()).collect()
}

/// The error for bytes that cannot be decoded as a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode stored decision: it is corrupt or was written by a newer version")]
pub struct DecisionDecodeError;

impl StoredDecision<'_> {
    /// Returns the event's values in the current column layout of `table`. Columns added since the decision
    /// get their defaults.
    pub fn event_for(&self, table: &EventTable) -> Vec<Value> {
        debug_assert!(table.columns.len().is_multiple_of(HASH_BYTES), "a column hash is truncated");

        let value = |(position, hash): (usize, &[u8])| {
            let target_type = table.parameters.get(position).map(|parameter| parameter.column_type);
            match self.value_of(hash) {
                Some(value) => match target_type {
                    Some(target_type) => convert(value, target_type).unwrap_or(Value::Null),
                    None => value.clone(),
                },
                None if position == table.time => Value::Timestamp(self.at_us),
                None if table.now_values.contains(&position) => Value::Timestamp(self.decided_us),
                None => table.defaults[position].clone(),
            }
        };

        table.columns.chunks(HASH_BYTES).enumerate().map(value).collect()
    }

    pub fn has_muted(&self, rule: &str) -> bool {
        self.extras.muted.iter().any(|muted| muted == rule)
    }

    /// Returns a computed output, or NULL if the decision has none with this key and a compatible type.
    pub fn computed_value(&self, key: i64, column_type: Type) -> Value {
        let found = self.extras.computed.iter().find(|(known, _)| *known == key);
        found.and_then(|(_, value)| convert(value, column_type).ok()).unwrap_or(Value::Null)
    }

    /// Converts the event to the current column layout of `table`.
    pub fn adapt_to(&mut self, table: &EventTable) {
        // The layout is almost always unchanged, so avoid the copy.
        let matches_type = |(value, parameter): (&Value, &Parameter)| match (value, parameter.column_type) {
            (Value::Varchar(text), Type::Varchar { max, .. }) => text.len() <= max as usize,
            (Value::Varbinary(bytes), Type::Varbinary { max }) => bytes.len() <= max as usize,
            (value, target_type) => is_of_type(value, target_type),
        };

        let has_same_columns = *self.columns == table.columns && self.event.len() == table.names.len();
        if !(has_same_columns && self.event.iter().zip(&table.parameters).all(matches_type)) {
            self.event = self.event_for(table);
            self.columns = table.columns.clone().into();
        }
    }

    /// Returns whether the stored event includes the value at `position` in the current layout of `table`.
    pub fn has_column(&self, table: &EventTable, position: usize) -> bool {
        table.columns.chunks(HASH_BYTES).nth(position).and_then(|hash| self.value_of(hash)).is_some()
    }

    fn value_of(&self, hash: &[u8]) -> Option<&Value> {
        self.event.get(column_index(&self.columns, hash)?)
    }

    /// Appends the encoded decision to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let evaluation = &self.evaluation;
        let mut writer = ParamWriter::new(out);
        writer.put_i8(VERSION).put_str(&self.pack).put_str(&self.policy);
        writer.put_i64(self.ruleset.0).put_i64(self.decided_us).put_i64(self.at_us);

        // The extras are the last event value, and a reserved hash at the end of the columns marks them.
        let has_extras = !self.extras.is_empty();
        writer.put_i16(self.event.len() as i16 + i16::from(has_extras));
        for value in &self.event {
            writer.put_value(value);
        }

        if has_extras {
            writer.put_bytes(&self.extras.to_bytes()).put_bytes(&[&self.columns[..], &EXTRAS_HASH].concat())
        } else {
            writer.put_bytes(&self.columns)
        };

        writer.put_bytes(&self.observations);
        writer.put_i8(evaluation.outcome as i8).put_str(&evaluation.action);
        match evaluation.score {
            Some(score) => writer.put_i16(score),
            None => writer.put_null(),
        };

        for text in [&evaluation.level, &evaluation.severity, &evaluation.customer] {
            match text {
                Some(text) => writer.put_str(text),
                None => writer.put_null(),
            };
        }

        writer.put_i8(evaluation.coverage);
        write_texts(&mut writer, evaluation.rules.iter());
        write_texts(&mut writer, evaluation.reasons.iter());
        write_texts(&mut writer, evaluation.advice.iter());
        writer.finish();
    }

    pub fn into_owned(self) -> StoredDecision<'static> {
        let owned = |text: Cow<'_, str>| Cow::from(text.into_owned());
        let all_owned = |texts: Vec<Cow<'_, str>>| texts.into_iter().map(owned).collect();

        let evaluation = self.evaluation;
        let evaluation = Evaluation {
            outcome: evaluation.outcome,
            action: owned(evaluation.action),
            score: evaluation.score,
            level: evaluation.level.map(owned),
            severity: evaluation.severity.map(owned),
            coverage: evaluation.coverage,
            rules: all_owned(evaluation.rules),
            reasons: evaluation.reasons,
            advice: evaluation.advice,
            customer: evaluation.customer.map(owned),
        };

        let DecisionExtras { muted, row_values, shadow, computed, import, labels } = self.extras;
        let muted = all_owned(muted);
        let labels = labels.into_iter().map(LabelRecord::into_owned).collect();
        let shadow = shadow.map(|ShadowEvaluation { ruleset, outcome, action, rules }| ShadowEvaluation {
            ruleset,
            outcome,
            action: owned(action),
            rules: all_owned(rules),
        });

        StoredDecision {
            policy: owned(self.policy),
            pack: owned(self.pack),
            ruleset: self.ruleset,
            decided_us: self.decided_us,
            at_us: self.at_us,
            event: self.event,
            columns: self.columns.into_owned().into(),
            observations: self.observations.into_owned().into(),
            evaluation,
            extras: DecisionExtras { muted, row_values, shadow, computed, import, labels },
        }
    }

    /// Decodes a decision. Strings borrow from `bytes` where possible, because backtests and reports decode
    /// millions of decisions.
    pub fn read(bytes: &[u8]) -> Result<StoredDecision<'_>, DecisionDecodeError> {
        DecisionHeader::read(bytes)?.into_decision().ok_or(DecisionDecodeError)
    }
}

/// The leading fields of a stored decision. They are decoded without allocating, for scans over millions of
/// decisions.
pub struct DecisionHeader<'a> {
    pub pack: Cow<'a, str>,
    pub policy: Cow<'a, str>,
    pub ruleset: Ruleset,
    pub(crate) decided_us: i64,
    pub at_us: i64,
    /// The number of event values. [`DecisionExtras`] counts as one.
    count: usize,
    /// The undecoded remainder, starting with the event values.
    rest: Values<'a>,
}

impl<'a> DecisionHeader<'a> {
    #[inline(always)]
    pub fn read(bytes: &'a [u8]) -> Result<DecisionHeader<'a>, DecisionDecodeError> {
        Values::new(bytes).and_then(Values::header).ok_or(DecisionDecodeError)
    }

    /// Returns the event value at `position` in the current layout of `table`, without type conversion.
    /// Returns NULL if the stored event lacks the column.
    pub fn value_at(&self, table: &EventTable, position: usize) -> Result<Value, DecisionDecodeError> {
        // The column hashes follow the values, so skip those first and then return to the wanted one.
        let columns = self
            .values_from(self.count)
            .and_then(|mut rest| rest.0.take_bytes())
            .ok_or(DecisionDecodeError)?;

        match table.columns.chunks(HASH_BYTES).nth(position).and_then(|hash| column_index(columns, hash)) {
            Some(index) => {
                self.values_from(index).and_then(|mut rest| rest.value()).ok_or(DecisionDecodeError)
            }
            None => Ok(Value::Null),
        }
    }

    /// Decodes only the extras.
    pub fn extras(&self) -> Result<DecisionExtras<'a>, DecisionDecodeError> {
        let read = || {
            let mut rest = self.values_from(self.count.saturating_sub(1))?.0;
            match rest.take_bytes() {
                Some(last) if rest.take_bytes()?.ends_with(&EXTRAS_HASH) => Values::new(last)?.extras(),
                _ => Some(DecisionExtras::default()),
            }
        };

        read().ok_or(DecisionDecodeError)
    }

    /// Decodes the rest of the decision.
    #[inline(always)]
    fn into_decision(self) -> Option<StoredDecision<'a>> {
        let DecisionHeader { pack, policy, ruleset, decided_us, at_us, count, mut rest } = self;

        let mut event = (0..count).map(|_| Value::Null).collect::<Vec<_>>();

        // The last value may be the extras, which borrow from the input, so keep its original bytes.
        let mut last = None;
        for value in &mut event {
            last = rest.0.take_bytes();
            match last {
                Some(bytes) => *value = Value::Varbinary(bytes.to_vec()),
                None => rest.value_into(value)?,
            }
        }

        let columns = rest.0.take_bytes()?;
        let observations = rest.0.take_bytes()?;
        let outcome = rest.outcome()?;
        let action = rest.text()?;
        let score = if rest.0.take_null() { None } else { Some(i16::try_from(rest.integer()?).ok()?) };

        let level = rest.optional()?;
        let severity = rest.optional()?;
        let customer = rest.optional()?;
        let coverage = i8::try_from(rest.integer()?).ok()?;
        let rules = rest.list(Values::text)?;
        let reasons = rest.texts()?;
        let advice = rest.texts()?;

        // The extras, if any, were read as the last event value.
        let (columns, extras) = match (columns.strip_suffix(&EXTRAS_HASH), last) {
            (Some(columns), Some(bytes)) => {
                event.pop();
                (columns, Values::new(bytes)?.extras()?)
            }
            _ => (columns, DecisionExtras::default()),
        };

        if rest.0.position() != rest.0.total() || rest.0.finish().is_err() {
            return None;
        }

        let evaluation = Evaluation {
            outcome,
            action,
            score,
            level,
            severity,
            coverage,
            rules,
            reasons,
            advice,
            customer,
        };

        Some(StoredDecision {
            policy,
            pack,
            ruleset,
            decided_us,
            at_us,
            event,
            columns: columns.into(),
            observations: observations.into(),
            evaluation,
            extras,
        })
    }

    /// Returns a reader positioned at the event value with this index.
    #[inline(always)]
    fn values_from(&self, index: usize) -> Option<Values<'a>> {
        let mut values = self.rest.0;
        for _ in 0..index {
            // Try the fast paths for common types before the general decoder.
            if values.take_integer().is_none() && values.take_timestamp().is_none() {
                values.next_param().ok()??;
            }
        }
        Some(Values(values))
    }
}

/// Returns the index of a column hash in `columns`.
fn column_index(columns: &[u8], hash: &[u8]) -> Option<usize> {
    columns.as_chunks::<HASH_BYTES>().0.iter().position(|known| known == hash)
}

impl DecisionExtras<'_> {
    fn is_empty(&self) -> bool {
        self.muted.is_empty()
            && self.row_values.is_empty()
            && self.shadow.is_none()
            && self.computed.is_empty()
            && self.import.is_none()
            && self.labels.is_empty()
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        let mut writer = ParamWriter::new(&mut bytes);
        write_texts(&mut writer, self.muted.iter());

        writer.put_i16(self.row_values.len() as i16);
        for (hash, value) in &self.row_values {
            writer.put_i64(*hash).put_i8(value.is_some().into());
            if let Some(value) = value {
                writer.put_value(value);
            }
        }

        writer.put_i8(self.shadow.is_some().into());
        if let Some(shadow) = &self.shadow {
            writer.put_i64(shadow.ruleset.0).put_i8(shadow.outcome as i8).put_str(&shadow.action);
            write_texts(&mut writer, shadow.rules.iter());
        }

        writer.put_i16(self.computed.len() as i16);
        for (key, value) in &self.computed {
            writer.put_i64(*key).put_value(value);
        }

        writer.put_i8(self.import.is_some().into());
        if let Some(import) = self.import {
            writer.put_i64(import.imported_us).put_i32(import.position).put_i8(import.is_adopted.into());
        }

        writer.put_i16(self.labels.len() as i16);
        for record in &self.labels {
            writer.put_str(&record.column).put_value(&record.label.as_deref().into());
            writer.put_i64(record.recorded_us).put_value(&record.known_us.into());
            writer.put_i8(record.is_imported.into());
        }

        writer.finish();
        bytes
    }
}

#[inline(always)]
fn write_texts(writer: &mut ParamWriter<'_>, texts: impl ExactSizeIterator<Item = impl AsRef<str>>) {
    writer.put_i16(texts.len() as i16);
    for text in texts {
        writer.put_str(text.as_ref());
    }
}

impl From<DecisionDecodeError> for Abort {
    fn from(error: DecisionDecodeError) -> Abort {
        Abort::Internal(error.to_string())
    }
}

/// A sequential reader over a parameter set.
#[derive(Clone, Copy)]
struct Values<'a>(ParamReader<'a>);

impl<'a> Values<'a> {
    fn new(bytes: &'a [u8]) -> Option<Values<'a>> {
        ParamReader::new(bytes).ok().map(Values)
    }

    #[inline(always)]
    fn header(mut self) -> Option<DecisionHeader<'a>> {
        if self.integer()? != i64::from(VERSION) {
            return None;
        }

        let pack = self.text()?;
        let policy = self.text()?;
        let ruleset = Ruleset(self.integer()?);
        let decided_us = self.integer()?;
        let at_us = self.integer()?;
        let count = self.count()?;

        Some(DecisionHeader { pack, policy, ruleset, decided_us, at_us, count, rest: self })
    }

    fn extras(&mut self) -> Option<DecisionExtras<'a>> {
        let muted = self.list(Values::text)?;
        let row_values = self.list(|values| Some((values.integer()?, values.if_present(Values::value)?)))?;
        let shadow = self.if_present(|values| {
            let ruleset = Ruleset(values.integer()?);
            let outcome = values.outcome()?;
            Some(ShadowEvaluation {
                ruleset,
                outcome,
                action: values.text()?,
                rules: values.list(Values::text)?,
            })
        })?;

        let computed = self.list(|values| Some((values.integer()?, values.value()?)))?;
        let import = self.if_present(Values::import)?;
        let labels = self.list(Values::label)?;
        Some(DecisionExtras { muted, row_values, shadow, computed, import, labels })
    }

    fn import(&mut self) -> Option<ImportOrigin> {
        let imported_us = self.integer()?;
        let position = self.integer()?.try_into().ok()?;
        Some(ImportOrigin { imported_us, position, is_adopted: self.integer()? != 0 })
    }

    fn label(&mut self) -> Option<LabelRecord<'a>> {
        let column = self.text()?;
        let label = self.optional()?;
        let recorded_us = self.integer()?;
        let known_us = self.value()?.as_integer();
        Some(LabelRecord { column, label, recorded_us, known_us, is_imported: self.integer()? != 0 })
    }

    #[inline(always)]
    fn outcome(&mut self) -> Option<Outcome> {
        Outcome::ALL.get(usize::try_from(self.integer()?).ok()?).copied()
    }

    fn if_present<T>(&mut self, item: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.integer()? == 0 { Some(None) } else { item(self).map(Some) }
    }

    #[inline(always)]
    fn value(&mut self) -> Option<Value> {
        let mut value = Value::Null;
        self.value_into(&mut value)?;
        Some(value)
    }

    /// Decodes a value in place, which is several times faster than constructing and moving it.
    #[inline(always)]
    fn value_into(&mut self, value: &mut Value) -> Option<()> {
        let code = self.0.rest().first()?.cast_signed();
        if matches!(code, code::INTEGER | code::BIGINT)
            && let Some(number) = self.integer()
        {
            match code {
                code::INTEGER => *value = Value::Integer(number as i32),
                _ => *value = Value::BigInt(number),
            }
        } else if let Some(micros) = self.0.take_timestamp() {
            *value = Value::Timestamp(micros);
        } else if let Some(text) = self.0.take_str() {
            *value = Value::Varchar(text.to_owned());
        } else {
            // Borrow a copy, so that the reader itself can stay in registers.
            let mut reader = self.0;
            *value = reader.next_param().ok()??.to_value()?;
            self.0 = reader;
        }

        Some(())
    }

    #[inline(always)]
    fn integer(&mut self) -> Option<i64> {
        self.0.take_integer()
    }

    #[inline(always)]
    fn text(&mut self) -> Option<Cow<'a, str>> {
        self.0.take_str().map(Cow::from)
    }

    #[inline(always)]
    fn texts(&mut self) -> Option<Texts> {
        let count = self.count()?;
        let mut texts = Texts::with_capacity(count);
        for _ in 0..count {
            texts.push(self.0.take_str()?);
        }

        Some(texts)
    }

    #[inline(always)]
    fn optional(&mut self) -> Option<Option<Cow<'a, str>>> {
        if self.0.take_null() { Some(None) } else { self.text().map(Some) }
    }

    /// Reads a list length. Each item takes at least one byte, so a corrupt length is rejected before
    /// anything is allocated.
    #[inline(always)]
    fn count(&mut self) -> Option<usize> {
        usize::try_from(self.integer()?).ok().filter(|count| *count <= self.0.rest().len())
    }

    #[inline(always)]
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.count()?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(item(self)?);
        }

        Some(items)
    }
}

/// A decision with its ID.
pub struct IdentifiedDecision<'a> {
    pub id: DecisionId,
    pub decision: StoredDecision<'a>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decision() -> StoredDecision<'static> {
        StoredDecision {
            policy: "assess".into(),
            pack: "payments".into(),
            ruleset: Ruleset(-7),
            decided_us: 2,
            at_us: 1,
            event: vec![Value::from("u1"), Value::Null, Value::from(5i32)],
            columns: column_hashes(&["user_id", "device_id", "amount"].map(str::to_string)).into(),
            observations: vec![1, 2, 3].into(),
            extras: DecisionExtras {
                muted: vec!["rooted".into()],
                import: Some(ImportOrigin { imported_us: 5, position: 1, is_adopted: true }),
                labels: vec![
                    LabelRecord::new("label", None, 3),
                    LabelRecord {
                        known_us: Some(2),
                        is_imported: true,
                        ..LabelRecord::new("label", Some("x"), 5)
                    },
                ],
                computed: vec![(9, Value::Float(0.5)), (10, Value::Null)],
                row_values: vec![(7, None), (8, Some(Value::from(2i8)))],
                shadow: Some(ShadowEvaluation {
                    ruleset: Ruleset(3),
                    outcome: Outcome::Review,
                    action: "HOLD".into(),
                    rules: vec!["new".into()],
                }),
            },
            evaluation: Evaluation {
                outcome: Outcome::Block,
                action: "REJECT".into(),
                score: Some(-1),
                level: Some("HIGH".into()),
                severity: None,
                coverage: 100,
                rules: vec!["no_device".into()],
                reasons: Texts::from_iter(["No device", "é"]),
                advice: Texts::default(),
                customer: Some("".into()),
            },
        }
    }

    #[test]
    fn round_trips_and_rejects_wrong_length() {
        let mut bytes = Vec::new();
        decision().write(&mut bytes);
        assert_eq!(StoredDecision::read(&bytes).map(StoredDecision::into_owned), Ok(decision()));

        for cut in 0..bytes.len() {
            assert_eq!(StoredDecision::read(&bytes[..cut]), Err(DecisionDecodeError), "cut at {cut}");
        }

        bytes.push(0);
        assert_eq!(StoredDecision::read(&bytes), Err(DecisionDecodeError));
    }

    #[test]
    fn all_value_types_round_trip() {
        use Value::{BigInt, Float, Integer, Null, SmallInt, Timestamp, TinyInt, Varbinary};

        let event = vec![
            TinyInt(1),
            SmallInt(2),
            Integer(-3),
            BigInt(4),
            Float(0.5),
            Timestamp(6),
            Null,
            "é".into(),
            Varbinary(vec![7]),
        ];

        let decision = StoredDecision { event, ..decision() };
        let mut bytes = Vec::new();
        decision.write(&mut bytes);

        let header = DecisionHeader::read(&bytes).unwrap();
        let found: Option<Vec<_>> = (0..9).map(|index| header.values_from(index)?.value()).collect();
        assert_eq!(found.as_ref(), Some(&decision.event));
        assert_eq!(StoredDecision::read(&bytes), Ok(decision));
    }

    proptest! {
        #[test]
        fn corrupt_bytes_do_not_panic(index in 0usize..400, byte in any::<u8>()) {
            let mut bytes = Vec::new();
            decision().write(&mut bytes);
            let index = index % bytes.len();
            bytes[index] = byte;
            let _ = StoredDecision::read(&bytes);
            let _ = DecisionHeader::read(&bytes).map(|header| header.values_from(header.count));
        }
    }
}
