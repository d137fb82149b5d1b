//! A partial decoding of a stored decision, for searching and counting. It copies no strings.

use super::{DecisionDecodeError, DecisionHeader, HASH_BYTES, column_index};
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
    pub rules: SmallVec<&'a str, 4>,
    pub shadow_action: Option<Cow<'a, str>>,
    pub is_imported: bool,
    /// Whether the decision was not stored when it was made.
    pub is_from_row: bool,
    event: Vec<RawParam<'a>>,
    columns: &'a [u8],
}

impl<'a> DecisionOutline<'a> {
    pub fn new(header: &DecisionHeader<'a>) -> Result<DecisionOutline<'a>, DecisionDecodeError> {
        DecisionOutline::parse(header).ok_or(DecisionDecodeError)
    }

    #[inline(always)]
    fn parse(header: &DecisionHeader<'a>) -> Option<DecisionOutline<'a>> {
        let extras = header.extras().ok()?;
        let mut rest = header.rest;

        Some(DecisionOutline {
            pack: header.pack.clone(),
            policy: header.policy.clone(),
            decided_us: header.decided_us,
            columns: header.columns,
            shadow_action: extras.shadow.map(|shadow| shadow.action),
            is_imported: extras.import.is_some(),
            is_from_row: extras.reference.is_some(),
            event: rest.list(|fields| fields.value(header.at_us))?,
            outcome: rest.outcome()?,
            action: rest.str()?,
            score: rest.value(0)?.as_integer().and_then(|score| u8::try_from(score).ok()),
            rules: (0..rest.count()?).map(|_| rest.str()).collect::<Option<_>>()?,
        })
    }

    /// Returns the value at `position` in the current layout of `table`, unless the event lacks the column.
    pub fn value(&self, table: &EventTable, position: usize) -> Option<&RawParam<'a>> {
        self.event.get(column_index(self.columns, table.columns.chunks(HASH_BYTES).nth(position)?)?)
    }

    /// Returns the event's values, each with the hash of its column.
    pub fn values(&self) -> impl Iterator<Item = (u32, &RawParam<'a>)> {
        self.columns.as_chunks().0.iter().copied().map(u32::from_le_bytes).zip(&self.event)
    }

    /// Returns the names of the event's values that are NULL.
    pub fn missing_fields<'t>(&self, table: &'t EventTable) -> impl Iterator<Item = &'t str> {
        let values = self.event.iter().zip(self.columns.chunks(HASH_BYTES));
        let nulls = values.filter(|(value, _)| matches!(value, RawParam::Null));
        nulls.filter_map(move |(_, hash)| Some(table.names[column_index(&table.columns, hash)?].as_str()))
    }
}
