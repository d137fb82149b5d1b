//! The columns of a stored decision.

use super::{PolicyReader, Viewer, undecodable};
use rustc_hash::FxHashMap;
use std::cell::OnceCell;
use tollgate_procedures::builtin::tables::{TollgateDeployments, TollgateDeploymentsRef};
use tollgate_rules::{
    deploy::versions::Versions,
    model::{ColumnSource, DecisionId, NO_SCORE, hex, outcome_name, text_of},
    runtime::{inputs::encoded, labels::label_in_row, stored_decision::StoredDecision, system_tables::id_of},
};
use tollgate_schema::{
    catalog::{TableKind, TableOrganization},
    decision_tables::DecisionRow,
    mask,
    record::column_value,
    row::RowRef,
    value::Value,
};
use tollgate_sql::{Datum, SqlError, SqlType, cast};
use tollgate_storage::{ReadSnapshot, RowCow, tier::Direction};

pub(super) fn masked_text(text: &str, is_masked: bool) -> Datum {
    if is_masked { mask::text(text).into() } else { text.into() }
}

pub(super) struct Decision<'a> {
    viewer: &'a Viewer,
    partitions: &'a [&'a ReadSnapshot],
    home: &'a ReadSnapshot,
    id: DecisionId,
    pub(super) stored: StoredDecision<'a>,
    /// `None` if the policy is no longer deployed.
    pub(super) reader: Option<&'a PolicyReader>,
    label: OnceCell<Option<String>>,
}

impl<'a> Decision<'a> {
    /// Decodes a row of a decision table in the partition `home`.
    pub(super) fn read(
        viewer: &'a Viewer,
        partitions: &'a [&'a ReadSnapshot],
        home: &'a ReadSnapshot,
        row: RowRef<'a>,
    ) -> Result<Decision<'a>, SqlError> {
        let row = DecisionRow(row);
        let mut stored = StoredDecision::from_row(row, home).map_err(undecodable)?;
        let reader = viewer.reader(&stored.pack, &stored.policy);
        if let Some(reader) = reader {
            stored.adapt_to(&reader.policy.event);
        }

        Ok(Decision { viewer, partitions, home, id: id_of(row.id()), stored, reader, label: OnceCell::new() })
    }

    /// Returns a column of `tollgate.decisions`.
    pub(super) fn column(&self, name: &str) -> Datum {
        let stored = &self.stored;
        let evaluation = &self.stored.evaluation;
        match name {
            "decision_id" => hex(&self.id).into(),
            "decided_at" => Datum::Timestamp(stored.decided_us),
            "event_at" => Datum::Timestamp(stored.at_us),
            "pack" => Datum::text(&stored.pack),
            "policy" => Datum::text(&stored.policy),
            "version" => self.version().map(i64::from).into(),
            "ruleset" => stored.ruleset.to_string().into(),
            "action" => Datum::text(&evaluation.action),
            "outcome" => outcome_name(evaluation.outcome).into(),
            "score" => evaluation.score.filter(|score| *score != NO_SCORE).map(i64::from).into(),
            "rules" => Datum::Array(evaluation.rules.iter().map(Datum::text).collect()),
            "imported" => stored.extras.import.is_some().into(),
            _ => self.reader.and_then(|reader| self.event_column(reader, name)).into(),
        }
    }

    fn event_column(&self, reader: &PolicyReader, name: &str) -> Option<Datum> {
        let policy = &reader.policy;
        let event = &reader.policy.event;
        let values = &self.stored.event;
        let label = || self.label.get_or_init(|| self.find_label(reader)).as_deref();

        Some(match name {
            "event_id" => {
                // The policy may have had another ID column, or none, at the time.
                let id = text_of(&values[event.id?]).filter(|id| {
                    let first = event.decision_id(id);
                    first == self.id || policy.further_decision_id(&first) == self.id
                })?;
                masked_text(&id, reader.masked.has_personal_id)
            }
            "entity" => Datum::text(&policy.sources.entities.first()?.name),
            "entity_key" => masked_text(&text_of(&values[policy.home()])?, reader.masks_key),
            "amount" if reader.masked.has_personal_money => Datum::Null,
            "amount" => cast(Datum::from(&values[event.money?]), SqlType::Decimal).ok()?,
            "currency" => Datum::text(event.currency_of(values)?),
            "label" | "is_fraud" if reader.masks_label => Datum::Null,
            "label" => label()?.into(),
            "is_fraud" => event.is_fraud(Some(label()?)).into(),
            _ => unreachable!("tollgate.decisions has no column {name}"),
        })
    }

    fn version(&self) -> Option<u32> {
        let versions = self.viewer.versions.get_or_init(|| {
            let rows = Vec::from_iter(self.partitions[0].scan(self.viewer.table(TollgateDeployments::ID)));
            let mut rows: Vec<_> = rows.iter().map(|row| TollgateDeploymentsRef::from(row.row())).collect();
            rows.sort_by_key(|row| (row.pack(), row.serial()));
            let packs = rows.chunk_by(|left, right| left.pack() == right.pack());
            packs
                .map(|rows| (rows[0].pack().to_string(), Versions::from_history(rows.iter().copied())))
                .collect()
        });

        versions.get(&*self.stored.pack)?.number(self.stored.ruleset)
    }

    /// Returns the label in the event's row, where SQL and bulk loads can also have written it.
    fn find_label(&self, reader: &PolicyReader) -> Option<String> {
        let event = &reader.policy.event;
        let values = &self.stored.event;
        let at_us = self.stored.at_us;
        let table = self.viewer.catalog.table(event.table);
        let label = event.label?;
        let id = event.id?;
        let id_column = event.column_of(id)?;

        let rows = self.home.reader(event.table);
        let has_id = |row: &RowCow<'_>| column_value(table, row.row(), id_column) == values[id];
        let key_part = |column: &usize| {
            let ColumnSource::Value(value) = *event.column_sources.get(*column)? else { return None };
            let value = &values[value];
            let column_type = table.columns[*column].column_type;
            (column_type.is_integer() || matches!(value, Value::Varchar(_)))
                .then(|| encoded(value, column_type))
        };

        let primary_key = table.primary_key.as_ref();
        let row = if let TableKind::Table(TableOrganization::History { key, .. }) = &table.kind
            && let Some(key) = key_part(key)
        {
            // The table can be ordered by a timestamp other than the event time.
            let ranges = [at_us..=at_us, i64::MIN..=i64::MAX];
            ranges.into_iter().find_map(|times| rows.history(&key, times, Direction::Backward).find(has_id))
        } else if let Some(key) =
            primary_key.and_then(|key| key.columns.iter().map(key_part).collect::<Option<Vec<_>>>())
        {
            rows.get(&key.concat()).filter(has_id)
        } else {
            let columns = [event.column_of(event.home)?, id_column];
            let labels = reader.labels.get_or_init(|| {
                let events = self.partitions.iter().flat_map(|partition| partition.stream_rows(event.table));
                FxHashMap::from_iter(events.filter_map(|row| {
                    let label = label_in_row(table, row.row(), label)?;
                    Some((columns.map(|column| column_value(table, row.row(), column).to_string()), label))
                }))
            });
            return labels.get(&[event.home, id].map(|value| values[value].to_string())).cloned();
        };

        label_in_row(table, row?.row(), label)
    }
}
