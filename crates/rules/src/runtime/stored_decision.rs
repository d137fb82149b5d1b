//! The storage format of a decision: the event, the observed values and the result.
//!
//! An encoded decision consists of its *layout*, its time and its *body*. Messages and temporary files hold
//! all three. A row holds only the ID of the layout, which it shares with other decisions.

mod encoding;
mod layout;
mod outline;

pub use layout::Layouts;
pub(crate) use layout::{Layout, add_layout};
pub use outline::DecisionOutline;

use crate::model::{DecisionId, Evaluation, EventTable, Ruleset, hex};
use encoding::{Fields, put_bytes, put_integer, put_number, put_optional, put_texts, put_value};
use ring::digest::{SHA256, digest};
use std::borrow::Cow;
use tollgate_procedures::{abort::Abort, parameter::Parameter, transaction::Outcome};
use tollgate_schema::{
    decision_tables::DecisionRow,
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
    /// The event's values. Its row cannot supply them, because SQL can change or delete the row.
    pub event: Vec<Value>,
    /// The concatenated 4-byte hashes of the column names, parallel to `event`.
    pub columns: Cow<'a, [u8]>,
    /// The encoded values that the rules read from the store.
    pub observations: Cow<'a, [u8]>,
    pub evaluation: Evaluation<'a>,
    pub extras: DecisionExtras<'a>,
}

/// Optional data that most decisions lack.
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
    /// Whether the calling procedure rejected the event. No rules have evaluated it.
    pub is_refusal: bool,
    /// Set if the decision comes from its event's row, and so has no observations. Users see this
    /// [reference](super::unflagged::Reference) in place of the decision ID.
    pub reference: Option<String>,
    /// Set if the rules declined the event, and it was eligible for the control group.
    pub control: Option<ControlDraw<'a>>,
    /// The as-of time, if the event was decided in an import's [backlog](super::backlog).
    pub backlog_us: Option<i64>,
}

/// The result of a draw for the [control group](super::control_group).
#[derive(Clone, Debug, PartialEq)]
pub struct ControlDraw<'a> {
    /// The probability with which the event was let through.
    pub per_million: u32,
    /// The outcome and action of the rules, if the event was let through.
    pub withheld: Option<(Outcome, Cow<'a, str>)>,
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
#[error("cannot decode stored decision: it is corrupt")]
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

    /// Returns the ID by which users know the decision.
    pub fn public_id(&self, id: &DecisionId) -> String {
        self.extras.reference.clone().unwrap_or_else(|| hex(id))
    }

    /// Returns whether the control group let the event through although the rules declined it.
    pub fn is_in_control_group(&self) -> bool {
        self.extras.control.as_ref().is_some_and(|draw| draw.withheld.is_some())
    }

    /// Returns the outcome and action that the rules chose, before any draw for the control group.
    pub fn ruling(&self) -> (Outcome, &str) {
        match self.extras.control.as_ref().and_then(|draw| draw.withheld.as_ref()) {
            Some((outcome, action)) => (*outcome, action),
            None => (self.evaluation.outcome, &self.evaluation.action),
        }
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
        layout::write(out, &self.pack, &self.policy, self.ruleset, &self.columns);
        out.extend_from_slice(&self.decided_us.to_le_bytes());
        self.write_body(out);
    }

    pub(crate) fn write_body(&self, out: &mut Vec<u8>) {
        // Data files omit this time if it equals that of the row, which requires its full width.
        out.extend_from_slice(&self.at_us.to_le_bytes());
        put_bytes(out, &self.extras.to_bytes(self.at_us));

        put_number(out, self.event.len() as u64);
        for value in &self.event {
            put_value(out, value, self.at_us);
        }

        // The searchable fields come first, so that an outline can stop after them.
        let evaluation = &self.evaluation;
        out.push(evaluation.outcome as u8);
        put_bytes(out, evaluation.action.as_bytes());
        put_value(out, &evaluation.score.map_or(Value::Null, Value::SmallInt), 0);
        put_texts(out, evaluation.rules.iter());

        for text in [&evaluation.level, &evaluation.severity, &evaluation.customer] {
            put_optional(out, text.as_deref());
        }
        put_integer(out, evaluation.coverage.into());
        put_texts(out, evaluation.reasons.iter());
        put_texts(out, evaluation.advice.iter());
        put_bytes(out, &self.observations);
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

        let DecisionExtras {
            muted,
            row_values,
            shadow,
            computed,
            import,
            labels,
            is_refusal,
            reference,
            control,
            backlog_us,
        } = self.extras;
        let control = control.map(|ControlDraw { per_million, withheld }| ControlDraw {
            per_million,
            withheld: withheld.map(|(outcome, action)| (outcome, owned(action))),
        });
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
            extras: DecisionExtras {
                muted,
                row_values,
                shadow,
                computed,
                import,
                labels,
                is_refusal,
                reference,
                control,
                backlog_us,
            },
        }
    }

    /// Reverses [`StoredDecision::write`].
    pub fn read(bytes: &[u8]) -> Result<StoredDecision<'_>, DecisionDecodeError> {
        DecisionHeader::read(bytes)?.decode()
    }

    /// Decodes a row of a decision table.
    pub fn from_row<'a>(
        row: DecisionRow<'a>,
        layouts: &'a (impl Layouts + ?Sized),
    ) -> Result<StoredDecision<'a>, DecisionDecodeError> {
        DecisionHeader::from_row(row, layouts)?.decode()
    }
}

/// The leading fields of a stored decision. They are decoded without allocating, for scans over millions of
/// decisions.
pub struct DecisionHeader<'a> {
    pub pack: Cow<'a, str>,
    pub policy: Cow<'a, str>,
    pub ruleset: Ruleset,
    pub decided_us: i64,
    pub at_us: i64,
    /// Slices whose concatenation is the input of [`StoredDecision::read`].
    pub parts: [&'a [u8]; 3],
    columns: &'a [u8],
    extras: &'a [u8],
    /// The undecoded remainder, starting with the list of event values.
    rest: Fields<'a>,
}

impl<'a> DecisionHeader<'a> {
    /// Decodes the start of the output of [`StoredDecision::write`].
    #[inline(always)]
    pub fn read(bytes: &'a [u8]) -> Result<DecisionHeader<'a>, DecisionDecodeError> {
        DecisionHeader::parse(bytes, None).ok_or(DecisionDecodeError)
    }

    /// Decodes the start of a row of a decision table.
    #[inline(always)]
    pub fn from_row(
        row: DecisionRow<'a>,
        layouts: &'a (impl Layouts + ?Sized),
    ) -> Result<DecisionHeader<'a>, DecisionDecodeError> {
        let layout = layouts.decision_layout(row.layout()).ok_or(DecisionDecodeError)?;
        DecisionHeader::parse(layout, Some(row)).ok_or(DecisionDecodeError)
    }

    /// Decodes the layout at the start of `bytes`. The time and the body follow it unless there is a `row`.
    #[inline(always)]
    fn parse(bytes: &'a [u8], row: Option<DecisionRow<'a>>) -> Option<DecisionHeader<'a>> {
        let mut fields = Fields(bytes);
        let pack = fields.text()?;
        let policy = fields.text()?;
        let ruleset = Ruleset(fields.fixed()?);
        let columns = fields.bytes()?;

        let (time, body) = match row {
            Some(row) => (&row.0.fixed[..size_of::<i64>()], row.body()),
            None => fields.0.split_at_checked(size_of::<i64>())?,
        };
        let parts = [&bytes[..bytes.len() - fields.0.len()], time, body];
        let decided_us = Fields(time).fixed()?;

        let mut rest = Fields(body);
        let at_us = rest.fixed()?;
        let extras = rest.bytes()?;
        Some(DecisionHeader { pack, policy, ruleset, decided_us, at_us, parts, columns, extras, rest })
    }

    /// Returns the event value at `position` in the current layout of `table`, without type conversion.
    /// Returns NULL if the stored event lacks the column.
    pub fn value_at(&self, table: &EventTable, position: usize) -> Result<Value, DecisionDecodeError> {
        let hash = table.columns.chunks(HASH_BYTES).nth(position);
        let Some(index) = hash.and_then(|hash| column_index(self.columns, hash)) else {
            return Ok(Value::Null);
        };
        self.value(index).ok_or(DecisionDecodeError)
    }

    fn value(&self, index: usize) -> Option<Value> {
        let mut rest = self.rest;
        rest.count().filter(|count| index < *count)?;
        for _ in 0..index {
            rest.value(self.at_us)?;
        }

        rest.value(self.at_us)?.to_value()
    }

    /// Decodes only the extras.
    #[inline]
    pub fn extras(&self) -> Result<DecisionExtras<'a>, DecisionDecodeError> {
        if self.extras.is_empty() {
            return Ok(DecisionExtras::default());
        }

        DecisionExtras::read(Fields(self.extras), self.at_us).ok_or(DecisionDecodeError)
    }

    /// Decodes the whole decision. Strings are borrowed where possible.
    pub fn decode(&self) -> Result<StoredDecision<'a>, DecisionDecodeError> {
        self.decision().ok_or(DecisionDecodeError)
    }

    #[inline(always)]
    fn decision(&self) -> Option<StoredDecision<'a>> {
        let mut rest = self.rest;
        let decision = StoredDecision {
            policy: self.policy.clone(),
            pack: self.pack.clone(),
            ruleset: self.ruleset,
            decided_us: self.decided_us,
            at_us: self.at_us,
            columns: self.columns.into(),
            extras: self.extras().ok()?,
            event: rest.list(|fields| fields.value(self.at_us)?.to_value())?,
            evaluation: Evaluation {
                outcome: rest.outcome()?,
                action: rest.text()?,
                score: rest.value(0)?.as_integer().map(|score| score as i16),
                rules: rest.list(Fields::text)?,
                level: rest.optional()?,
                severity: rest.optional()?,
                customer: rest.optional()?,
                coverage: rest.integer()?.try_into().ok()?,
                reasons: rest.texts()?,
                advice: rest.texts()?,
            },
            observations: rest.bytes()?.into(),
        };

        rest.0.is_empty().then_some(decision)
    }
}

/// Returns the index of a column hash in `columns`.
fn column_index(columns: &[u8], hash: &[u8]) -> Option<usize> {
    columns.as_chunks::<HASH_BYTES>().0.iter().position(|known| known == hash)
}

impl<'a> DecisionExtras<'a> {
    fn is_empty(&self) -> bool {
        self.muted.is_empty()
            && self.row_values.is_empty()
            && self.shadow.is_none()
            && self.computed.is_empty()
            && self.import.is_none()
            && self.labels.is_empty()
            && !self.is_refusal
            && self.reference.is_none()
            && self.control.is_none()
            && self.backlog_us.is_none()
    }

    fn to_bytes(&self, at_us: i64) -> Vec<u8> {
        if self.is_empty() {
            return Vec::new();
        }

        let mut bytes = Vec::with_capacity(64);
        let out = &mut bytes;
        put_texts(out, self.muted.iter());

        put_number(out, self.row_values.len() as u64);
        for (hash, value) in &self.row_values {
            put_integer(out, *hash);
            out.push(value.is_some().into());
            if let Some(value) = value {
                put_value(out, value, at_us);
            }
        }

        out.push(self.shadow.is_some().into());
        if let Some(shadow) = &self.shadow {
            put_integer(out, shadow.ruleset.0);
            out.push(shadow.outcome as u8);
            put_bytes(out, shadow.action.as_bytes());
            put_texts(out, shadow.rules.iter());
        }

        put_number(out, self.computed.len() as u64);
        for (key, value) in &self.computed {
            put_integer(out, *key);
            put_value(out, value, at_us);
        }

        out.push(self.import.is_some().into());
        if let Some(import) = self.import {
            put_integer(out, import.imported_us);
            put_integer(out, import.position.into());
            out.push(import.is_adopted.into());
        }

        put_number(out, self.labels.len() as u64);
        for record in &self.labels {
            put_bytes(out, record.column.as_bytes());
            put_optional(out, record.label.as_deref());
            put_integer(out, record.recorded_us);
            put_value(out, &record.known_us.into(), 0);
            out.push(record.is_imported.into());
        }

        out.push(self.is_refusal.into());
        put_optional(out, self.reference.as_deref());

        out.push(self.control.is_some().into());
        if let Some(ControlDraw { per_million, withheld }) = &self.control {
            put_integer(out, (*per_million).into());
            out.push(withheld.is_some().into());
            if let Some((outcome, action)) = withheld {
                out.push(*outcome as u8);
                put_bytes(out, action.as_bytes());
            }
        }

        put_value(out, &self.backlog_us.map_or(Value::Null, Value::Timestamp), at_us);
        bytes
    }

    fn read(mut fields: Fields<'a>, at_us: i64) -> Option<DecisionExtras<'a>> {
        let value = |fields: &mut Fields<'a>| fields.value(at_us)?.to_value();

        Some(DecisionExtras {
            muted: fields.list(Fields::text)?,
            row_values: fields.list(|fields| Some((fields.integer()?, fields.if_present(value)?)))?,
            shadow: fields.if_present(|fields| {
                Some(ShadowEvaluation {
                    ruleset: Ruleset(fields.integer()?),
                    outcome: fields.outcome()?,
                    action: fields.text()?,
                    rules: fields.list(Fields::text)?,
                })
            })?,
            computed: fields.list(|fields| Some((fields.integer()?, value(fields)?)))?,
            import: fields.if_present(|fields| {
                Some(ImportOrigin {
                    imported_us: fields.integer()?,
                    position: fields.integer()?.try_into().ok()?,
                    is_adopted: fields.flag()?,
                })
            })?,
            labels: fields.list(|fields| {
                Some(LabelRecord {
                    column: fields.text()?,
                    label: fields.optional()?,
                    recorded_us: fields.integer()?,
                    known_us: fields.value(0)?.as_integer(),
                    is_imported: fields.flag()?,
                })
            })?,
            is_refusal: fields.flag()?,
            reference: fields.optional()?.map(Cow::into_owned),
            control: fields.if_present(|fields| {
                Some(ControlDraw {
                    per_million: fields.integer()?.try_into().ok()?,
                    withheld: fields.if_present(|fields| Some((fields.outcome()?, fields.text()?)))?,
                })
            })?,
            backlog_us: match value(&mut fields)? {
                Value::Timestamp(as_of_us) => Some(as_of_us),
                _ => None,
            },
        })
    }
}

impl From<DecisionDecodeError> for Abort {
    fn from(error: DecisionDecodeError) -> Abort {
        Abort::Internal(error.to_string())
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
    use crate::model::Texts;
    use proptest::prelude::*;
    use tollgate_schema::value::Decimal;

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
                is_refusal: true,
                backlog_us: Some(7),
                control: Some(ControlDraw { per_million: 9, withheld: Some((Outcome::Reject, "NO".into())) }),
                reference: Some("payments.assess:u1:1:2".to_string()),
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
            BigInt(i64::MAX),
            Timestamp(-i64::MAX),
            Value::Decimal(Decimal(-5)),
            Value::Decimal(Decimal(i128::MAX)),
            Value::Varchar("long".repeat(99)),
        ];

        let decision = StoredDecision { event, ..decision() };
        let mut bytes = Vec::new();
        decision.write(&mut bytes);

        let header = DecisionHeader::read(&bytes).unwrap();
        let found: Option<Vec<_>> = (0..decision.event.len()).map(|index| header.value(index)).collect();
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
            let _ = DecisionHeader::read(&bytes).map(|header| header.value(2));
        }
    }
}
