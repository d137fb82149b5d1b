//! A decision as it is kept: what was judged, what was seen, what came of it. Written once and read for as
//! long as the event's row stays, so its form never changes but by a new version. It is a parameter set: each
//! value says its type.

use super::policy::{EventTable, Judgement, Ruleset};
use crate::{abort::Abort, transaction::Outcome};
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use tollgate_schema::{
    codec::{ParamReader, ParamWriter, RawParam},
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
    pub circumstances: Circumstances<'a>,
}

const VERSION: i8 = 1;

/// Stands for the circumstances among the event's columns.
const CIRCUMSTANCES: [u8; MARK_BYTES] = [0; MARK_BYTES];

/// What most decisions have nothing of. It is written as one more value of the event: a server that does not
/// know it passes it over like a dropped column, so an upgrade can be taken back.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Circumstances<'a> {
    /// Rules that hit and did not count: they were suppressed or demoted.
    pub muted: Vec<Cow<'a, str>>,
    /// What rules read in the rows of entities, by [`row_mark`]; `None`: there was no row. Anybody may
    /// write those rows, so nothing else remembers how they were.
    pub row_values: Vec<(i64, Option<Value>)>,
    pub shadow: Option<ShadowJudgement<'a>>,
}

/// What the rules in the shadow would have done.
#[derive(Clone, Debug, PartialEq)]
pub struct ShadowJudgement<'a> {
    pub ruleset: Ruleset,
    pub outcome: Outcome,
    pub action: Cow<'a, str>,
    pub rules: Vec<Cow<'a, str>>,
}

/// Stands for a column of an entity's row.
pub(super) fn row_mark(entity: &str, column: &str) -> i64 {
    marks(&[format!("{entity}.{column}")]).iter().fold(0, |mark, byte| mark << 8 | i64::from(*byte))
}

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

    pub(super) fn has_muted(&self, rule: &str) -> bool {
        self.circumstances.muted.iter().any(|muted| muted == rule)
    }

    /// Gives the event the columns that a policy has now.
    pub(super) fn fit(&mut self, table: &EventTable) {
        self.event = self.event_for(table);
        if *self.columns != table.columns {
            self.columns = table.columns.clone().into();
        }
    }

    /// Whether the event had a value of that column, of those that a policy has.
    pub(super) fn had(&self, table: &EventTable, position: usize) -> bool {
        self.value_at(table, position).is_some()
    }

    /// That value, of the type that it had then.
    pub(super) fn value_at(&self, table: &EventTable, position: usize) -> Option<&Value> {
        self.value_of(table.columns.chunks(MARK_BYTES).nth(position)?)
    }

    fn value_of(&self, mark: &[u8]) -> Option<&Value> {
        self.event.get(self.columns.chunks(MARK_BYTES).position(|known| known == mark)?)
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
        for texts in [&judgement.rules, &judgement.reasons, &judgement.advice] {
            write_texts(&mut writer, texts);
        }
        writer.finish();
    }

    pub fn into_owned(self) -> StoredDecision<'static> {
        let own = |text: Cow<'_, str>| Cow::from(text.into_owned());
        let all = |texts: Vec<Cow<'_, str>>| texts.into_iter().map(own).collect();
        let StoredDecision { policy, pack, ruleset, decided_us, at_us, event, columns, seen, .. } = self;
        let Judgement { outcome, action, score, level, severity, coverage, rules, reasons, advice, customer } =
            self.judgement;
        let Circumstances { muted, row_values, shadow } = self.circumstances;
        let [policy, pack, action] = [policy, pack, action].map(own);
        let [level, severity, customer] = [level, severity, customer].map(|text| text.map(own));
        let [rules, reasons, advice, muted] = [rules, reasons, advice, muted].map(all);
        let shadow = shadow.map(|ShadowJudgement { ruleset, outcome, action, rules }| ShadowJudgement {
            ruleset,
            outcome,
            action: own(action),
            rules: all(rules),
        });
        let judgement =
            Judgement { outcome, action, score, level, severity, coverage, rules, reasons, advice, customer };
        let (columns, circumstances) =
            (columns.into_owned().into(), Circumstances { muted, row_values, shadow });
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
    pub fn read(bytes: &[u8]) -> Result<StoredDecision<'_>, Unreadable> {
        Values::new(bytes).and_then(|mut values| values.decision()).ok_or(Unreadable)
    }
}

impl Circumstances<'_> {
    fn is_empty(&self) -> bool {
        self.muted.is_empty() && self.row_values.is_empty() && self.shadow.is_none()
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        let mut writer = ParamWriter::new(&mut bytes);
        write_texts(&mut writer, &self.muted);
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
            write_texts(&mut writer, &shadow.rules);
        }
        writer.finish();
        bytes
    }
}

#[inline]
fn write_texts(writer: &mut ParamWriter<'_>, texts: &[Cow<'_, str>]) {
    writer.put_i16(texts.len() as i16);
    for text in texts {
        writer.put_str(text);
    }
}

impl From<Unreadable> for Abort {
    fn from(error: Unreadable) -> Abort {
        Abort::Internal(error.to_string())
    }
}

/// The values of a parameter set, one after another.
struct Values<'a>(ParamReader<'a>);

impl<'a> Values<'a> {
    fn new(bytes: &'a [u8]) -> Option<Values<'a>> {
        ParamReader::new(bytes).ok().map(Values)
    }

    fn decision(&mut self) -> Option<StoredDecision<'a>> {
        self.integer().filter(|version| *version == i64::from(VERSION))?;
        let (pack, policy) = (self.text()?, self.text()?);
        let ruleset = Ruleset(self.integer()?);
        let (decided_us, at_us) = (self.integer()?, self.integer()?);
        let mut last = RawParam::Null;
        let mut event = self.list(|values| {
            last = values.raw()?;
            last.to_value()
        })?;
        let (RawParam::Varbinary(columns), RawParam::Varbinary(seen)) = (self.raw()?, self.raw()?) else {
            return None;
        };
        let outcome = self.outcome()?;
        let action = self.text()?;
        let score = match self.value()? {
            Value::Null => None,
            value => Some(i16::try_from(value.as_integer()?).ok()?),
        };
        let (level, severity, customer) = (self.optional()?, self.optional()?, self.optional()?);
        let coverage = i8::try_from(self.integer()?).ok()?;
        let rules = self.list(Values::text)?;
        let (reasons, advice) = (self.list(Values::text)?, self.list(Values::text)?);
        let (columns, circumstances) = match (columns.strip_suffix(&CIRCUMSTANCES), last) {
            (Some(columns), RawParam::Varbinary(bytes)) => {
                event.pop();
                (columns, Values::new(bytes)?.circumstances()?)
            }
            _ => (columns, Circumstances::default()),
        };
        if self.0.position() != self.0.total() || self.0.finish().is_err() {
            return None;
        }
        let judgement =
            Judgement { outcome, action, score, level, severity, coverage, rules, reasons, advice, customer };
        let (columns, seen) = (columns.into(), seen.to_vec());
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

    fn circumstances(&mut self) -> Option<Circumstances<'a>> {
        let muted = self.list(Values::text)?;
        let row_values = self.list(|values| Some((values.integer()?, values.if_there(Values::value)?)))?;
        let shadow = self.if_there(|values| {
            let (ruleset, outcome) = (Ruleset(values.integer()?), values.outcome()?);
            Some(ShadowJudgement {
                ruleset,
                outcome,
                action: values.text()?,
                rules: values.list(Values::text)?,
            })
        })?;
        Some(Circumstances { muted, row_values, shadow })
    }

    fn outcome(&mut self) -> Option<Outcome> {
        Outcome::ALL.get(usize::try_from(self.integer()?).ok()?).copied()
    }

    fn if_there<T>(&mut self, item: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.integer()? == 0 { Some(None) } else { item(self).map(Some) }
    }

    fn value(&mut self) -> Option<Value> {
        self.raw()?.to_value()
    }

    #[inline(always)]
    fn raw(&mut self) -> Option<RawParam<'a>> {
        self.0.next_param().ok()?
    }

    fn integer(&mut self) -> Option<i64> {
        self.0.take_integer()
    }

    fn text(&mut self) -> Option<Cow<'a, str>> {
        self.optional()?
    }

    fn optional(&mut self) -> Option<Option<Cow<'a, str>>> {
        match self.raw()? {
            RawParam::Varchar(text) => Some(Some(text.into())),
            RawParam::Null => Some(None),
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
            circumstances: Circumstances {
                muted: vec!["rooted".into()],
                row_values: vec![(7, None), (8, Some(Value::from(2i8)))],
                shadow: Some(ShadowJudgement {
                    ruleset: Ruleset(3),
                    outcome: Outcome::Review,
                    action: "HOLD".into(),
                    rules: vec!["new".into()],
                }),
            },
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
        assert_eq!(StoredDecision::read(&bytes).map(StoredDecision::into_owned), Ok(decision()));
        for cut in 0..bytes.len() {
            assert_eq!(StoredDecision::read(&bytes[..cut]), Err(Unreadable), "cut at {cut}");
        }
        bytes.push(0);
        assert_eq!(StoredDecision::read(&bytes), Err(Unreadable));
    }

    proptest! {
        #[test]
        fn any_bytes(place in 0usize..400, byte in any::<u8>()) {
            let mut bytes = Vec::new();
            decision().write(&mut bytes);
            let place = place % bytes.len();
            bytes[place] = byte;
            let _ = StoredDecision::read(&bytes);
        }
    }
}
