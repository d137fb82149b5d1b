//! The rows of each system view.

use super::{
    Viewer,
    decision::{Decision, masked_text},
    undecodable,
};
use crate::{
    decisions::merge_by_time,
    search::cells::{self, MINUTE_US, Measure},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeInclusive},
};
use tollgate_procedures::builtin::tables::{
    TollgateCaseReviews, TollgateCaseReviewsRef, TollgateCases, TollgateCounters, TollgateCountersRef,
    TollgateIndexer, TollgateIndexerRef, TollgateReviews, TollgateReviewsRef, TollgateTallies,
    TollgateTalliesRef, TollgateTotals, TollgateTotalsRef,
};
use tollgate_rules::{
    model::{Currency, DecisionId, hex, outcome_name, parse_id},
    runtime::{cases::Case, stored_decision::LabelRecord, system_tables::id_of},
};
use tollgate_schema::{
    catalog::TableId,
    decision_tables::{DecisionRow, LabelRow},
    mask::STARS,
    types::Type,
    value::Decimal,
};
use tollgate_sql::{
    Datum, SqlError,
    system_view::{ViewFilter, ViewSink},
};
use tollgate_storage::{
    ReadSnapshot, RowCow, key,
    tier::{Direction, RowStream, TableReader},
};

/// Returns from the scan if the sink fails or wants no more rows.
macro_rules! emit {
    ($sink:ident, $row:expr) => {
        if !$sink($row)? {
            return Ok(());
        }
    };
}

fn get<'a>(table: TableReader<'a>, id: &[u8]) -> Option<RowCow<'a>> {
    let mut encoded = Vec::new();
    key::push_text(Some(id), &mut encoded);
    table.get(&encoded)
}

fn find_decision<'a>(viewer: &Viewer, home: &'a ReadSnapshot, id: &[u8]) -> Option<RowCow<'a>> {
    viewer.system_tables().decisions().iter().find_map(|table| get(home.reader(*table), id))
}

/// Reads a range of the table's first index, which consists of an optional integer and a timestamp.
fn in_range<'a>(table: TableReader<'a>, prefix: Option<i64>, times: &RangeInclusive<i64>) -> RowStream<'a> {
    let [from, to] = [*times.start(), *times.end()].map(|time| {
        let mut encoded = Vec::new();
        for number in prefix.into_iter().chain([time]) {
            key::push_integer(number, Type::BigInt, &mut encoded);
        }
        encoded
    });

    table.index_range(0, Bound::Included(&from), Bound::Included(&to), Direction::Forward)
}

/// Returns the rows of system tables that may match the filter, each with its partition.
fn candidates<'a>(
    viewer: &Viewer,
    partitions: &'a [&'a ReadSnapshot],
    tables: &[TableId],
    filter: &ViewFilter<'_>,
) -> impl Iterator<Item = (&'a ReadSnapshot, RowCow<'a>)> + use<'a> {
    let ids: Option<BTreeSet<DecisionId>> = match filter.key.map(|(column, value)| (column, value.as_str())) {
        // Masked IDs can only be found by a scan.
        Some(("event_id", id)) => (!id.starts_with(STARS)).then(|| {
            let visible = viewer.readers().iter().filter(|reader| !reader.masked.has_personal_id);
            visible
                .flat_map(|reader| reader.policy.decision_ids(reader.policy.event.decision_id(id)))
                .collect()
        }),
        key => key.map(|(_, id)| parse_id(id).into_iter().collect()),
    };

    let sources: Vec<_> = partitions
        .iter()
        .flat_map(|&partition| tables.iter().map(move |&table| (partition, table)))
        .collect();
    let times = filter.times.clone();
    sources.into_iter().flat_map(move |(partition, table)| {
        let table = partition.reader(table);
        let rows: RowStream<'a> = match ids.clone() {
            Some(ids) => Box::new(ids.into_iter().filter_map(move |id| get(table, &id))),
            None if times == (i64::MIN..=i64::MAX) => table.rows(Direction::Forward),
            None => in_range(table, None, &times),
        };
        rows.map(move |row| (partition, row))
    })
}

pub(super) fn decisions(
    viewer: &Viewer,
    partitions: &[&ReadSnapshot],
    filter: &ViewFilter<'_>,
    sink: ViewSink<'_>,
) -> Result<(), SqlError> {
    for (home, row) in candidates(viewer, partitions, viewer.system_tables().decisions(), filter) {
        let decision = Decision::read(viewer, partitions, home, row.row())?;
        emit!(sink, Some(&|name| decision.column(name)));
    }
    Ok(())
}

pub(super) fn reviews(
    viewer: &Viewer,
    partitions: &[&ReadSnapshot],
    filter: &ViewFilter<'_>,
    sink: ViewSink<'_>,
) -> Result<(), SqlError> {
    for (home, row) in candidates(viewer, partitions, &[viewer.table(TollgateReviews::ID)], filter) {
        let review = TollgateReviewsRef::from(row.row());
        let related = |table| get(home.reader(viewer.table(table)), review.id());

        // A review expires shortly after its decision.
        let Some(row) = find_decision(viewer, home, review.id()) else {
            emit!(sink, None);
            continue;
        };

        let decision = Decision::read(viewer, partitions, home, row.row())?;
        let case_id = |row: RowCow<'_>| hex(&id_of(TollgateCaseReviewsRef::from(row.row()).case_id()));
        let column = |name: &str| match name {
            "case_id" => related(TollgateCaseReviews::ID).map(case_id).into(),
            "status" => ["open", "claimed", "closed"].get(review.state() as usize).copied().into(),
            "reviewer" => review.reviewer().into(),
            "claimed_at" => review.claimed_at().map(Datum::Timestamp).into(),
            "closed_at" => review.closed_at().map(Datum::Timestamp).into(),
            "verdict" => review.verdict().into(),
            "is_fraud" => is_fraud(&decision, review.verdict()).into(),
            "note" => review.note().into(),
            _ => decision.column(name),
        };
        emit!(sink, Some(&column));
    }

    Ok(())
}

fn is_fraud(decision: &Decision<'_>, label: Option<&str>) -> Option<bool> {
    let event = &decision.reader?.policy.event;
    Some(event.is_fraud(Some(event.canonical_label(label?))))
}

fn label_column(viewer: &Viewer, decision: &Decision<'_>, record: &LabelRecord<'_>, name: &str) -> Datum {
    let event = decision.reader.map(|reader| &reader.policy.event);
    // A column that no longer exists may have been personal.
    let is_public = |table: TableId| {
        let table = viewer.catalog.table(table);
        table.column(&record.column).is_some_and(|index| !table.columns[index].personal)
    };
    let is_visible = !viewer.masks_personal || event.is_some_and(|event| is_public(event.table));
    let is_main = event
        .is_some_and(|event| event.label.is_some_and(|column| record.is_for(&event.column_names[column])));
    let label = if is_visible { record.label.as_deref() } else { None };

    match name {
        "column_name" => record.column.to_lowercase().into(),
        "label" => label.into(),
        "is_fraud" if is_main => is_fraud(decision, label).into(),
        "is_fraud" => Datum::Null,
        "labeled_at" => Datum::Timestamp(record.recorded_us),
        "known_at" => Datum::Timestamp(record.known_us.unwrap_or(record.recorded_us)),
        _ => decision.column(name),
    }
}

pub(super) fn labels(
    viewer: &Viewer,
    partitions: &[&ReadSnapshot],
    filter: &ViewFilter<'_>,
    sink: ViewSink<'_>,
) -> Result<(), SqlError> {
    for (home, row) in candidates(viewer, partitions, viewer.system_tables().labels(), filter) {
        let label = LabelRow(row.row());
        let Some(row) = find_decision(viewer, home, label.id()) else {
            emit!(sink, None);
            continue;
        };

        let decision = Decision::read(viewer, partitions, home, row.row())?;
        let record = LabelRecord::new(label.column_name(), label.label(), label.at());
        emit!(sink, Some(&|name| label_column(viewer, &decision, &record, name)));
    }

    // Labels that have a time or were imported are stored in their decisions. They leave a horizon counter.
    let mut counters = partitions[0].scan(viewer.table(TollgateCounters::ID));
    if !counters.any(|row| TollgateCountersRef::from(row.row()).name().starts_with("label ")) {
        return Ok(());
    }

    for (home, row) in candidates(viewer, partitions, viewer.system_tables().decisions(), filter) {
        emit!(sink, None);
        let decision = Decision::read(viewer, partitions, home, row.row())?;
        let log = &decision.stored.extras.labels;
        for (index, record) in log.iter().enumerate() {
            // The first label with a time is preceded by a copy of the label that it replaces.
            let is_copy = record.visible_us().is_none()
                && log
                    .get(index + 1)
                    .is_some_and(|next| next.known_us.is_some() && next.recorded_us == record.recorded_us);
            if !is_copy && record.recorded_us != LabelRecord::LOADED_US {
                emit!(sink, Some(&|name| label_column(viewer, &decision, record, name)));
            }
        }
    }

    Ok(())
}

pub(super) fn cases(
    viewer: &Viewer,
    partitions: &[&ReadSnapshot],
    filter: &ViewFilter<'_>,
    sink: ViewSink<'_>,
) -> Result<(), SqlError> {
    for (_, row) in candidates(viewer, partitions, &[viewer.table(TollgateCases::ID)], filter) {
        let case = Case::from(row.row());
        let (pack, policy) = case.policy.split_once('.').unwrap_or_default();
        let reader = viewer.reader(pack, policy);
        let column = |name: &str| match name {
            "case_id" => hex(&case.id).into(),
            "pack" => pack.into(),
            "policy" => policy.into(),
            "entity_key" => {
                masked_text(&case.customer, reader.map_or(viewer.masks_personal, |reader| reader.masks_key))
            }
            "status" => if case.closed_us.is_some() { "closed" } else { "open" }.into(),
            "assignee" => case.assignee.as_deref().into(),
            "reviews" => Datum::Integer(case.members.len() as i64),
            "pending_reviews" => Datum::Integer(case.pending().count() as i64),
            "amount" if reader.map_or(viewer.masks_personal, |reader| reader.masked.has_personal_money) => {
                Datum::Null
            }
            "amount" => case.amount().into(),
            "currency" => {
                match (&case.currency, reader.and_then(|reader| reader.policy.event.currency.as_ref())) {
                    (Some(code), _) | (None, Some(Currency::Fixed(code))) => Datum::text(code),
                    _ => Datum::Null,
                }
            }
            "score" => case.score().map(i64::from).into(),
            "opened_at" => Datum::Timestamp(case.opened_us()),
            "closed_at" => case.closed_us.map(Datum::Timestamp).into(),
            "verdict" => case
                .verdict
                .as_deref()
                .filter(|verdict| case.closed_us.is_some() && !verdict.is_empty())
                .into(),
            _ => unreachable!("tollgate.cases has no column {name}"),
        };
        emit!(sink, Some(&column));
    }

    Ok(())
}

/// The number of decisions and their amount: for all of them, the labeled ones, and those labeled as fraud.
type Sums = [(i64, i128); 3];

/// The sums of one minute by policy, rule, action, outcome and currency.
#[derive(Default)]
struct Groups(BTreeMap<[Datum; 5], Sums>);

impl Groups {
    fn add(&mut self, group: [&str; 5], is_fraud: Option<bool>, count: i64, amount: i128) {
        let subsets = match is_fraud {
            None => 1,
            Some(false) => 2,
            Some(true) => 3,
        };

        let sums = self.0.entry(group.map(Datum::text)).or_default();
        for (total_count, total_amount) in &mut sums[..subsets] {
            *total_count += count;
            *total_amount = total_amount.saturating_add(amount);
        }
    }

    fn count(&mut self, decision: &Decision<'_>, by_rule: bool) {
        let stored = &decision.stored;
        let result = &decision.stored.evaluation;
        if stored.extras.import.is_some() {
            return;
        }

        let policy = format!("{}.{}", stored.pack, stored.policy);
        let currency = decision.column("currency");
        let is_fraud =
            if let Datum::Boolean(fraud) = decision.column("is_fraud") { Some(fraud) } else { None };
        let amount = decision.column("amount").numeric().to_decimal().map_or(0, |amount| amount.0);
        let no_rule = ["".into()];

        for rule in if by_rule { &result.rules[..] } else { &no_rule } {
            let group = [&*policy, rule, &result.action, outcome_name(result.outcome), currency.as_str()];
            self.add(group, is_fraud, 1, amount);
        }
    }
}

/// Adds up the stored totals and the decisions that the indexer has not reached, one minute at a time.
pub(super) fn totals<const BY_RULE: bool>(
    viewer: &Viewer,
    partitions: &[&ReadSnapshot],
    filter: &ViewFilter<'_>,
    sink: ViewSink<'_>,
) -> Result<(), SqlError> {
    let measure = if BY_RULE { Measure::Rule } else { Measure::Decisions };
    let tally_minute = |row: &RowCow<'_>| TollgateTalliesRef::from(row.row()).at();
    let mut sources: Vec<_> = partitions
        .iter()
        .map(|&home| {
            let table = |table| home.reader(viewer.table(table));
            let progress = table(TollgateIndexer::ID).rows(Direction::Forward).next();
            let watermark_us =
                progress.map_or(i64::MIN, |row| TollgateIndexerRef::from(row.row()).watermark_us());
            let from_us = watermark_us.max(*filter.times.start());
            let uncounted = from_us..=filter.times.end().saturating_add(MINUTE_US).max(from_us);
            let stored = in_range(table(TollgateTotals::ID), Some(MINUTE_US), &filter.times);

            let decisions = viewer
                .system_tables()
                .decisions()
                .iter()
                .map(|&table| in_range(home.reader(table), None, &uncounted));
            let tallies = table(TollgateTallies::ID).rows(Direction::Forward);
            let mut tallies = Vec::from_iter(tallies.filter(|row| filter.times.contains(&tally_minute(row))));
            tallies.sort_by_key(tally_minute);

            let decisions = merge_by_time(decisions, Direction::Forward);
            (home, stored.peekable(), decisions.peekable(), tallies.into_iter().peekable())
        })
        .collect();

    let total_minute = |row: &RowCow<'_>| TollgateTotalsRef::from(row.row()).at();
    let decision_minute = |row: &RowCow<'_>| DecisionRow(row.row()).at().div_euclid(MINUTE_US) * MINUTE_US;

    loop {
        let next = sources.iter_mut().flat_map(|(_, stored, uncounted, tallies)| {
            [
                stored.peek().map(total_minute),
                uncounted.peek().map(decision_minute),
                tallies.peek().map(tally_minute),
            ]
        });
        let Some(minute) = next.flatten().min() else { return Ok(()) };

        let mut groups = Groups::default();
        for (home, stored, uncounted, tallies) in &mut sources {
            let mut add = |cell: cells::Cell<'_>| {
                if cell.measure == measure {
                    let group =
                        [cell.policy, cell.name, cell.action, outcome_name(cell.outcome), cell.currency];
                    groups.add(group, cell.is_fraud, cell.count, cell.amount);
                }
            };

            while let Some(row) = stored.next_if(|row| total_minute(row) == minute) {
                emit!(sink, None);
                let cells = cells::decode(TollgateTotalsRef::from(row.row()).cells()).map_err(undecodable)?;
                cells.into_iter().for_each(&mut add);
            }

            while let Some(row) = tallies.next_if(|row| tally_minute(row) == minute) {
                cells::of_tally(TollgateTalliesRef::from(row.row())).for_each(&mut add);
            }

            while let Some(row) = uncounted.next_if(|row| decision_minute(row) == minute) {
                emit!(sink, None);
                groups.count(&Decision::read(viewer, partitions, home, row.row())?, BY_RULE);
            }
        }

        for (group, sums) in groups.0 {
            let group = group.each_ref().map(Datum::as_str);
            emit!(sink, Some(&|name| total_column(viewer, minute, group, sums, name)));
        }
    }
}

fn total_column(
    viewer: &Viewer,
    minute: i64,
    group: [&str; 5],
    [all, labeled, fraud]: Sums,
    name: &str,
) -> Datum {
    let [policy, rule, action, outcome, currency] = group;
    let (pack, policy) = policy.split_once('.').unwrap_or_default();
    let reader = viewer.reader(pack, policy);
    let masks_label = reader.map_or(viewer.masks_personal, |reader| reader.masks_label);
    let lacks_amount = reader.map_or(viewer.masks_personal, |reader| {
        reader.masked.has_personal_money || reader.policy.event.money.is_none()
    });

    match name {
        "amount" | "fraud_amount" if lacks_amount => Datum::Null,
        "labeled" | "fraud" | "fraud_amount" if masks_label => Datum::Null,
        "minute" => Datum::Timestamp(minute),
        "pack" => pack.into(),
        "policy" => policy.into(),
        "rule" => rule.into(),
        "action" => action.into(),
        "outcome" => outcome.into(),
        "currency" if currency.is_empty() => Datum::Null,
        "currency" => currency.into(),
        "decisions" => all.0.into(),
        "amount" => Datum::from(Decimal(all.1)),
        "labeled" => labeled.0.into(),
        "fraud" => fraud.0.into(),
        "fraud_amount" => Datum::from(Decimal(fraud.1)),
        _ => unreachable!("the totals have no column {name}"),
    }
}
