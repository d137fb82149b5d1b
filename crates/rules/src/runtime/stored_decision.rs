//! The storage format of a decision: the event, the observed values and the result. A decision is written
//! once and read for as long as the event's row is retained, so any format change requires a new version. It
//! is encoded as a parameter set, in which each value carries its type.

use crate::model::{DecisionId, Evaluation, EventTable, Ruleset, Texts};
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use tollgate_procedures::{abort::Abort, parameter::Parameter, transaction::Outcome};
use tollgate_schema::{
    codec::{ParamReader, ParamWriter, code},
    record::is_of_type,
    types::Type,
    value::{Value, convert},
};

/// What is kept of a decision.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredDecision<'a> {
    pub policy: Cow<'a, str>,
    pub pack: Cow<'a, str>,
    pub ruleset: Ruleset,
    /// When it was decided, and the event's own time.
    pub decided_us: i64,
    pub at_us: i64,
    /// The event's values.
    pub event: Vec<Value>,
    /// Which columns they are of: see [`marks`].
    pub columns: Cow<'a, [u8]>,
    /// What the rules saw of the store, as the language writes it.
    pub seen: Cow<'a, [u8]>,
    pub judgement: Evaluation<'a>,
    pub circumstances: DecisionExtras<'a>,
}

const VERSION: i8 = 1;

/// Stands for the circumstances among the event's columns.
const CIRCUMSTANCES: [u8; MARK_BYTES] = [0; MARK_BYTES];

/// Optional data that most decisions lack. It is encoded as an extra event value, which older servers skip
/// like a dropped column, so an upgrade can be rolled back.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DecisionExtras<'a> {
    /// Rules that hit but had no effect, because they were suppressed or demoted.
    pub muted: Vec<Cow<'a, str>>,
    /// The values that rules read from entity rows, keyed by [`row_mark`]; `None` if the row did not exist.
    /// Any writer can modify those rows, so this is the only record of their values at the time.
    pub row_values: Vec<(i64, Option<Value>)>,
    pub shadow: Option<ShadowEvaluation<'a>>,
}

/// The result that the shadow rules would have produced.
#[derive(Clone, Debug, PartialEq)]
pub struct ShadowEvaluation<'a> {
    pub ruleset: Ruleset,
    pub outcome: Outcome,
    pub action: Cow<'a, str>,
    pub rules: Vec<Cow<'a, str>>,
}

/// Stands for a column of an entity's row.
pub(crate) fn row_mark(entity: &str, column: &str) -> i64 {
    marks(&[format!("{entity}.{column}")]).iter().fold(0, |mark, byte| mark << 8 | i64::from(*byte))
}

/// Stands for the names of columns in a decision, which outlives their order: so many bytes of each name's
/// hash.
const MARK_BYTES: usize = 4;

pub(crate) fn marks(names: &[String]) -> Vec<u8> {
    names.iter().flat_map(|name| Sha256::digest(name).into_iter().take(MARK_BYTES)).collect()
}

/// The error for bytes that cannot be decoded as a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a stored decision can't be read: it is damaged, or of a newer version")]
pub struct DecisionDecodeError;

impl StoredDecision<'_> {
    /// The event's values as a policy has them whose table may have got, lost or moved columns since. Those
    /// that were not there have their defaults.
    pub fn event_for(&self, table: &EventTable) -> Vec<Value> {
        let value = |(position, mark): (usize, &[u8])| {
            let wanted = table.parameters.get(position).map(|parameter| parameter.column_type);
            match self.value_of(mark) {
                Some(value) => wanted
                    .map_or_else(|| value.clone(), |wanted| convert(value, wanted).unwrap_or(Value::Null)),
                None if position == table.time => Value::Timestamp(self.at_us),
                None if table.now_values.contains(&position) => Value::Timestamp(self.decided_us),
                None => table.defaults[position].clone(),
            }
        };
        table.columns.chunks(MARK_BYTES).enumerate().map(value).collect()
    }

    pub(crate) fn has_muted(&self, rule: &str) -> bool {
        self.circumstances.muted.iter().any(|muted| muted == rule)
    }

    /// Gives the event the columns that a policy has now.
    pub fn fit(&mut self, table: &EventTable) {
        // Nearly always nothing has changed, and nothing has to be copied.
        let is_as_wanted = |(value, parameter): (&Value, &Parameter)| match (value, parameter.column_type) {
            (Value::Varchar(text), Type::Varchar { max, .. }) => text.len() <= max as usize,
            (Value::Varbinary(bytes), Type::Varbinary { max }) => bytes.len() <= max as usize,
            (value, wanted) => is_of_type(value, wanted),
        };
        let has_them = *self.columns == table.columns && self.event.len() == table.names.len();
        if !(has_them && self.event.iter().zip(&table.parameters).all(is_as_wanted)) {
            (self.event, self.columns) = (self.event_for(table), table.columns.clone().into());
        }
    }

    /// Whether the event had a value of that column, of those that a policy has.
    pub fn had(&self, table: &EventTable, position: usize) -> bool {
        table.columns.chunks(MARK_BYTES).nth(position).and_then(|mark| self.value_of(mark)).is_some()
    }

    fn value_of(&self, mark: &[u8]) -> Option<&Value> {
        self.event.get(column_place(&self.columns, mark)?)
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        let judgement = &self.judgement;
        let mut writer = ParamWriter::new(out);
        writer.put_i8(VERSION).put_str(&self.pack).put_str(&self.policy);
        writer.put_i64(self.ruleset.0).put_i64(self.decided_us).put_i64(self.at_us);
        let has_circumstances = !self.circumstances.is_empty();
        writer.put_i16(self.event.len() as i16 + i16::from(has_circumstances));
        for value in &self.event {
            writer.put_value(value);
        }
        match has_circumstances {
            true => writer
                .put_bytes(&self.circumstances.to_bytes())
                .put_bytes(&[&self.columns[..], &CIRCUMSTANCES].concat()),
            false => writer.put_bytes(&self.columns),
        };
        writer.put_bytes(&self.seen);
        writer.put_i8(judgement.outcome as i8).put_str(&judgement.action);
        match judgement.score {
            Some(score) => writer.put_i16(score),
            None => writer.put_null(),
        };
        for text in [&judgement.level, &judgement.severity, &judgement.customer] {
            match text {
                Some(text) => writer.put_str(text),
                None => writer.put_null(),
            };
        }
        writer.put_i8(judgement.coverage);
        write_texts(&mut writer, judgement.rules.iter());
        write_texts(&mut writer, judgement.reasons.iter());
        write_texts(&mut writer, judgement.advice.iter());
        writer.finish();
    }

    pub fn into_owned(self) -> StoredDecision<'static> {
        let own = |text: Cow<'_, str>| Cow::from(text.into_owned());
        let all = |texts: Vec<Cow<'_, str>>| texts.into_iter().map(own).collect();
        let StoredDecision { policy, pack, ruleset, decided_us, at_us, event, columns, seen, .. } = self;
        let Evaluation {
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
        } = self.judgement;
        let DecisionExtras { muted, row_values, shadow } = self.circumstances;
        let [policy, pack, action] = [policy, pack, action].map(own);
        let [level, severity, customer] = [level, severity, customer].map(|text| text.map(own));
        let [rules, muted] = [rules, muted].map(all);
        let shadow = shadow.map(|ShadowEvaluation { ruleset, outcome, action, rules }| ShadowEvaluation {
            ruleset,
            outcome,
            action: own(action),
            rules: all(rules),
        });
        let judgement = Evaluation {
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
        let [columns, seen] = [columns, seen].map(|bytes| Cow::from(bytes.into_owned()));
        let circumstances = DecisionExtras { muted, row_values, shadow };
        StoredDecision {
            policy,
            pack,
            ruleset,
            decided_us,
            at_us,
            event,
            columns,
            seen,
            judgement,
            circumstances,
        }
    }

    /// Its texts stay where they are: back-tests and reports read millions.
    pub fn read(bytes: &[u8]) -> Result<StoredDecision<'_>, DecisionDecodeError> {
        DecisionHeader::read(bytes)?.into_decision().ok_or(DecisionDecodeError)
    }
}

/// The leading fields of a stored decision. They are decoded without allocating, for scans over millions of
/// decisions.
pub struct DecisionHeader<'a> {
    pub(crate) pack: Cow<'a, str>,
    pub(crate) policy: Cow<'a, str>,
    pub(crate) ruleset: Ruleset,
    pub(crate) decided_us: i64,
    pub(crate) at_us: i64,
    /// The number of event values. [`DecisionExtras`] counts as one.
    count: usize,
    /// The undecoded remainder, starting with the event values.
    rest: Values<'a>,
}

impl<'a> DecisionHeader<'a> {
    #[inline(always)]
    pub fn read(bytes: &'a [u8]) -> Result<DecisionHeader<'a>, DecisionDecodeError> {
        Values::new(bytes).and_then(Values::head).ok_or(DecisionDecodeError)
    }

    /// The event's value of a column that a policy has, of the type that it had then. NULL if it had none.
    pub fn value_at(&self, table: &EventTable, position: usize) -> Result<Value, DecisionDecodeError> {
        let columns = self
            .beginning_at(self.count)
            .and_then(|mut rest| rest.0.take_bytes())
            .ok_or(DecisionDecodeError)?;
        match table.columns.chunks(MARK_BYTES).nth(position).and_then(|mark| column_place(columns, mark)) {
            Some(place) => {
                self.beginning_at(place).and_then(|mut rest| rest.value()).ok_or(DecisionDecodeError)
            }
            None => Ok(Value::Null),
        }
    }

    /// Reads what comes after it.
    #[inline(always)]
    fn into_decision(self) -> Option<StoredDecision<'a>> {
        let DecisionHeader { pack, policy, ruleset, decided_us, at_us, count, mut rest } = self;
        let (mut event, mut last) = ((0..count).map(|_| Value::Null).collect::<Vec<_>>(), None);
        for value in &mut event {
            last = rest.0.take_bytes();
            match last {
                Some(bytes) => *value = Value::Varbinary(bytes.to_vec()),
                None => rest.value_into(value)?,
            }
        }
        let (columns, seen) = (rest.0.take_bytes()?, rest.0.take_bytes()?);
        let (outcome, action) = (rest.outcome()?, rest.text()?);
        let score = if rest.0.take_null() { None } else { Some(i16::try_from(rest.integer()?).ok()?) };
        let (level, severity, customer) = (rest.optional()?, rest.optional()?, rest.optional()?);
        let coverage = i8::try_from(rest.integer()?).ok()?;
        let rules = rest.list(Values::text)?;
        let (reasons, advice) = (rest.texts()?, rest.texts()?);
        let (columns, circumstances) = match (columns.strip_suffix(&CIRCUMSTANCES), last) {
            (Some(columns), Some(bytes)) => {
                event.pop();
                (columns, Values::new(bytes)?.circumstances()?)
            }
            _ => (columns, DecisionExtras::default()),
        };
        if rest.0.position() != rest.0.total() || rest.0.finish().is_err() {
            return None;
        }
        let judgement = Evaluation {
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
        let (columns, seen) = (columns.into(), seen.into());
        Some(StoredDecision {
            policy,
            pack,
            ruleset,
            decided_us,
            at_us,
            event,
            columns,
            seen,
            judgement,
            circumstances,
        })
    }

    /// The event's values from that one on, and all that follows them.
    #[inline(always)]
    fn beginning_at(&self, place: usize) -> Option<Values<'a>> {
        let mut values = self.rest.0;
        for _ in 0..place {
            if values.take_integer().is_none() && values.take_timestamp().is_none() {
                values.next_param().ok()??;
            }
        }
        Some(Values(values))
    }
}

/// Where a column is among those of a decision.
fn column_place(columns: &[u8], mark: &[u8]) -> Option<usize> {
    columns.as_chunks::<MARK_BYTES>().0.iter().position(|known| known == mark)
}

impl DecisionExtras<'_> {
    fn is_empty(&self) -> bool {
        self.muted.is_empty() && self.row_values.is_empty() && self.shadow.is_none()
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        let mut writer = ParamWriter::new(&mut bytes);
        write_texts(&mut writer, self.muted.iter());
        writer.put_i16(self.row_values.len() as i16);
        for (mark, value) in &self.row_values {
            writer.put_i64(*mark).put_i8(value.is_some().into());
            if let Some(value) = value {
                writer.put_value(value);
            }
        }
        writer.put_i8(self.shadow.is_some().into());
        if let Some(shadow) = &self.shadow {
            writer.put_i64(shadow.ruleset.0).put_i8(shadow.outcome as i8).put_str(&shadow.action);
            write_texts(&mut writer, shadow.rules.iter());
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

/// The values of a parameter set, one after another.
#[derive(Clone, Copy)]
struct Values<'a>(ParamReader<'a>);

impl<'a> Values<'a> {
    fn new(bytes: &'a [u8]) -> Option<Values<'a>> {
        ParamReader::new(bytes).ok().map(Values)
    }

    #[inline(always)]
    fn head(mut self) -> Option<DecisionHeader<'a>> {
        self.integer().filter(|version| *version == i64::from(VERSION))?;
        let (pack, policy) = (self.text()?, self.text()?);
        let ruleset = Ruleset(self.integer()?);
        let (decided_us, at_us, count) = (self.integer()?, self.integer()?, self.count()?);
        Some(DecisionHeader { pack, policy, ruleset, decided_us, at_us, count, rest: self })
    }

    fn circumstances(&mut self) -> Option<DecisionExtras<'a>> {
        let muted = self.list(Values::text)?;
        let row_values = self.list(|values| Some((values.integer()?, values.if_there(Values::value)?)))?;
        let shadow = self.if_there(|values| {
            let (ruleset, outcome) = (Ruleset(values.integer()?), values.outcome()?);
            Some(ShadowEvaluation {
                ruleset,
                outcome,
                action: values.text()?,
                rules: values.list(Values::text)?,
            })
        })?;
        Some(DecisionExtras { muted, row_values, shadow })
    }

    #[inline(always)]
    fn outcome(&mut self) -> Option<Outcome> {
        Outcome::ALL.get(usize::try_from(self.integer()?).ok()?).copied()
    }

    fn if_there<T>(&mut self, item: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.integer()? == 0 { Some(None) } else { item(self).map(Some) }
    }

    #[inline(always)]
    fn value(&mut self) -> Option<Value> {
        let mut value = Value::Null;
        self.value_into(&mut value).map(|()| value)
    }

    /// A value that is made elsewhere and moved costs several times as much as one made in its place.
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
            // Only a copy is lent out, so that the reader itself can stay in registers.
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

    /// Of the items of a list. Each takes at least a byte, so one that lies is refused before it costs
    /// memory.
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
    pub(crate) id: DecisionId,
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
            columns: marks(&["user_id", "device_id", "amount"].map(str::to_string)).into(),
            seen: vec![1, 2, 3].into(),
            circumstances: DecisionExtras {
                muted: vec!["rooted".into()],
                row_values: vec![(7, None), (8, Some(Value::from(2i8)))],
                shadow: Some(ShadowEvaluation {
                    ruleset: Ruleset(3),
                    outcome: Outcome::Review,
                    action: "HOLD".into(),
                    rules: vec!["new".into()],
                }),
            },
            judgement: Evaluation {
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
    fn what_is_written_is_read() {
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
    fn values_of_every_type_are_found_and_read_as_they_were() {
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
        let (decision, mut bytes) = (StoredDecision { event, ..decision() }, Vec::new());
        decision.write(&mut bytes);
        let head = DecisionHeader::read(&bytes).unwrap();
        let found: Option<Vec<_>> = (0..9).map(|place| head.beginning_at(place)?.value()).collect();
        assert_eq!(found.as_ref(), Some(&decision.event));
        assert_eq!(StoredDecision::read(&bytes), Ok(decision));
    }

    proptest! {
        #[test]
        fn any_bytes(place in 0usize..400, byte in any::<u8>()) {
            let mut bytes = Vec::new();
            decision().write(&mut bytes);
            let place = place % bytes.len();
            bytes[place] = byte;
            let _ = StoredDecision::read(&bytes);
            let _ = DecisionHeader::read(&bytes).map(|head| head.beginning_at(head.count));
        }
    }
}
