//! A decision as it is kept: what was judged, what was seen, what came of it. Written once and read for as
//! long as the event's row stays, so its form never changes but by a new version. It is a parameter set: each
//! value says its type.

use super::policy::{EventTable, Judgement, Ruleset};
use crate::transaction::Outcome;
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use tollgate_schema::{
    codec::{ParamReader, ParamWriter},
    value::{Value, convert},
};

/// Identifies a decision, and the event it was made for: 32 hexadecimal digits.
pub type DecisionId = [u8; 16];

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
    pub seen: Vec<u8>,
    pub judgement: Judgement<'a>,
}

const VERSION: i8 = 1;

/// Stands for the names of columns in a decision, which outlives their order: so many bytes of each name's
/// hash.
const MARK_BYTES: usize = 4;

pub(super) fn marks(names: &[String]) -> Vec<u8> {
    names.iter().flat_map(|name| Sha256::digest(name).into_iter().take(MARK_BYTES)).collect()
}

/// Bytes that are no decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a stored decision can't be read: it is damaged, or of a newer version")]
pub struct Unreadable;

impl StoredDecision<'_> {
    /// The event's values as a policy has them whose table may have got, lost or moved columns since. Those
    /// that were not there have their defaults.
    pub(super) fn event_for(&self, table: &EventTable) -> Vec<Value> {
        let value = |(position, mark): (usize, &[u8])| {
            let wanted = table.parameters.get(position).map(|parameter| parameter.column_type);
            match self.value_of(mark) {
                Some(value) => wanted
                    .map_or_else(|| value.clone(), |wanted| convert(value, wanted).unwrap_or(Value::Null)),
                None if position == table.time => Value::Timestamp(self.at_us),
                None => table.defaults[position].clone(),
            }
        };
        table.columns.chunks(MARK_BYTES).enumerate().map(value).collect()
    }

    /// Whether the event had a value of that column, of those that a policy has.
    pub(super) fn had(&self, table: &EventTable, position: usize) -> bool {
        table.columns.chunks(MARK_BYTES).nth(position).is_some_and(|mark| self.value_of(mark).is_some())
    }

    fn value_of(&self, mark: &[u8]) -> Option<&Value> {
        self.event.get(self.columns.chunks(MARK_BYTES).position(|known| known == mark)?)
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        let judgement = &self.judgement;
        let mut writer = ParamWriter::new(out);
        writer.put_i8(VERSION).put_str(&self.pack).put_str(&self.policy);
        writer.put_i64(self.ruleset.0).put_i64(self.decided_us).put_i64(self.at_us);
        writer.put_i16(self.event.len() as i16);
        for value in &self.event {
            writer.put_value(value);
        }
        writer.put_bytes(&self.columns).put_bytes(&self.seen);
        writer.put_i8(judgement.outcome as i8).put_str(&judgement.action);
        writer.put_value(&Value::from(judgement.score));
        for text in [&judgement.level, &judgement.severity, &judgement.customer] {
            match text {
                Some(text) => writer.put_str(text),
                None => writer.put_value(&Value::Null),
            };
        }
        writer.put_i8(judgement.coverage);
        for texts in [&judgement.rules, &judgement.reasons, &judgement.advice] {
            writer.put_i16(texts.len() as i16);
            for text in texts {
                writer.put_str(text);
            }
        }
        writer.finish();
    }

    pub fn read(bytes: &[u8]) -> Result<StoredDecision<'static>, Unreadable> {
        Values::new(bytes).and_then(|mut values| values.decision()).ok_or(Unreadable)
    }
}

/// The values of a parameter set, one after another.
struct Values<'a>(ParamReader<'a>);

impl<'a> Values<'a> {
    fn new(bytes: &'a [u8]) -> Option<Values<'a>> {
        ParamReader::new(bytes).ok().map(Values)
    }

    fn decision(&mut self) -> Option<StoredDecision<'static>> {
        if self.integer()? != i64::from(VERSION) {
            return None;
        }
        let (pack, policy) = (self.text()?, self.text()?);
        let ruleset = Ruleset(self.integer()?);
        let (decided_us, at_us) = (self.integer()?, self.integer()?);
        let event = self.list(|values| values.value())?;
        let (Value::Varbinary(columns), Value::Varbinary(seen)) = (self.value()?, self.value()?) else {
            return None;
        };
        let outcome = *Outcome::ALL.get(usize::try_from(self.integer()?).ok()?)?;
        let action = self.text()?;
        let score = match self.value()? {
            Value::Null => None,
            value => Some(i16::try_from(value.as_integer()?).ok()?),
        };
        let (level, severity, customer) = (self.optional()?, self.optional()?, self.optional()?);
        let coverage = i8::try_from(self.integer()?).ok()?;
        let rules = self.list(Values::text)?;
        let (reasons, advice) = (self.list(Values::text)?, self.list(Values::text)?);
        if self.0.position() != self.0.total() || self.0.finish().is_err() {
            return None;
        }
        let judgement =
            Judgement { outcome, action, score, level, severity, coverage, rules, reasons, advice, customer };
        let columns = columns.into();
        Some(StoredDecision { policy, pack, ruleset, decided_us, at_us, event, columns, seen, judgement })
    }

    fn value(&mut self) -> Option<Value> {
        self.0.next_param().ok()??.to_value()
    }

    fn integer(&mut self) -> Option<i64> {
        self.value()?.as_integer()
    }

    fn text(&mut self) -> Option<Cow<'static, str>> {
        self.optional()?
    }

    fn optional(&mut self) -> Option<Option<Cow<'static, str>>> {
        match self.value()? {
            Value::Varchar(text) => Some(Some(text.into())),
            Value::Null => Some(None),
            _ => None,
        }
    }

    /// Each item takes at least a byte, so a length that lies costs nothing.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = usize::try_from(self.integer()?).ok()?;
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(item(self)?);
        }
        Some(items)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(in super::super) fn decision() -> StoredDecision<'static> {
        StoredDecision {
            policy: "assess".into(),
            pack: "payments".into(),
            ruleset: Ruleset(-7),
            decided_us: 2,
            at_us: 1,
            event: vec![Value::from("u1"), Value::Null, Value::from(5i32)],
            columns: marks(&["user_id", "device_id", "amount"].map(str::to_string)).into(),
            seen: vec![1, 2, 3],
            judgement: Judgement {
                outcome: Outcome::Block,
                action: "REJECT".into(),
                score: Some(-1),
                level: Some("HIGH".into()),
                severity: None,
                coverage: 100,
                rules: vec!["no_device".into()],
                reasons: vec!["No device".into(), "é".into()],
                advice: Vec::new(),
                customer: Some("".into()),
            },
        }
    }

    #[test]
    fn what_is_written_is_read() {
        let mut bytes = Vec::new();
        decision().write(&mut bytes);
        assert_eq!(StoredDecision::read(&bytes), Ok(decision()));
        for cut in 0..bytes.len() {
            assert_eq!(StoredDecision::read(&bytes[..cut]), Err(Unreadable), "cut at {cut}");
        }
        bytes.push(0);
        assert_eq!(StoredDecision::read(&bytes), Err(Unreadable));
    }

    proptest! {
        #[test]
        fn any_bytes(place in 0usize..200, byte in any::<u8>()) {
            let mut bytes = Vec::new();
            decision().write(&mut bytes);
            let place = place % bytes.len();
            bytes[place] = byte;
            let _ = StoredDecision::read(&bytes);
        }
    }
}
