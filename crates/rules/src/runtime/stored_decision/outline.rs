//! A partial decoding of a stored decision, for searching and counting. It copies no strings.

use super::{DecisionDecodeError, DecisionHeader, EXTRAS_HASH, HASH_BYTES, Values, column_index};
use crate::model::EventTable;
use smallvec::SmallVec;
use std::borrow::Cow;
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::codec::RawParam;

/// The searchable fields of a decision.
pub struct DecisionOutline<'a> {
    pub pack: Cow<'a, str>,
    pub policy: Cow<'a, str>,
    pub decided_us: i64,
    pub outcome: Outcome,
    pub action: &'a str,
    /// The score, if one could be computed.
    pub score: Option<u8>,
    pub rules: SmallVec<[&'a str; 4]>,
    pub shadow_action: Option<Cow<'a, str>>,
    pub is_imported: bool,
    event: Vec<RawParam<'a>>,
    columns: &'a [u8],
}

impl<'a> DecisionOutline<'a> {
    pub fn read(bytes: &'a [u8]) -> Result<DecisionOutline<'a>, DecisionDecodeError> {
        DecisionOutline::from_header(DecisionHeader::read(bytes)?).ok_or(DecisionDecodeError)
    }

    #[inline(always)]
    fn from_header(header: DecisionHeader<'a>) -> Option<DecisionOutline<'a>> {
        let DecisionHeader { pack, policy, decided_us, count, mut rest, .. } = header;
        let mut event = Vec::with_capacity(count);
        for _ in 0..count {
            event.push(rest.0.next_param().ok()??);
        }

        let columns = rest.0.take_bytes()?;
        let _observations = rest.0.take_bytes()?;
        let outcome = rest.outcome()?;
        let action = rest.0.take_str()?;
        let score = if rest.0.take_null() { None } else { u8::try_from(rest.integer()?).ok() };

        // Skip the level, severity, customer message and coverage.
        rest.optional()?;
        rest.optional()?;
        rest.optional()?;
        rest.integer()?;

        let rules = (0..rest.count()?).map(|_| rest.0.take_str()).collect::<Option<_>>()?;
        let mut shadow_action = None;
        let mut is_imported = false;

        if let Some(&RawParam::Varbinary(bytes)) = event.last()
            && columns.ends_with(&EXTRAS_HASH)
        {
            let extras = Values::new(bytes)?.extras()?;
            shadow_action = extras.shadow.map(|shadow| shadow.action);
            is_imported = extras.import.is_some();
        }

        Some(DecisionOutline {
            pack,
            policy,
            decided_us,
            outcome,
            action,
            score,
            rules,
            shadow_action,
            is_imported,
            event,
            columns,
        })
    }

    /// Returns the value at `position` in the current layout of `table`, unless the event lacks the column.
    pub fn value(&self, table: &EventTable, position: usize) -> Option<&RawParam<'a>> {
        self.event.get(column_index(self.columns, table.columns.chunks(HASH_BYTES).nth(position)?)?)
    }

    /// Returns the names of the event's values that are NULL.
    pub fn missing_fields<'t>(&self, table: &'t EventTable) -> impl Iterator<Item = &'t str> {
        let values = self.event.iter().zip(self.columns.chunks(HASH_BYTES));
        let nulls = values.filter(|(value, _)| matches!(value, RawParam::Null));
        nulls.filter_map(move |(_, hash)| Some(table.names[column_index(&table.columns, hash)?].as_str()))
    }
}
