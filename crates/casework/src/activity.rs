//! Totals of a custom procedure's events by time and source, such as taps by station.
//!
//! Custom procedures store neither decisions nor totals, so these totals are counted on demand from the event
//! table, in steps that hold a partition only briefly.

use crate::histories::Events;
use std::collections::BTreeMap;
use tollgate_procedures::{
    abort::Abort,
    system_call::{message, system_call},
    transaction::Outcome,
};
use tollgate_rules::{
    event_reader::EventReader,
    masking::MaskContext,
    model::{ColumnSource, Policy, PolicyName},
};
use tollgate_storage::Timeline;

/// The number of rows that one step reads. It reads more only to finish a timestamp.
const STEP_ROWS: usize = 2_000;

/// The number of rows above [`STEP_ROWS`] at which a step fails.
const TIED_ROWS_MAX: usize = 50_000;

pub const SECOND_US: i64 = 1_000_000;

system_call! {
    /// Counts the newest events in `from_us..before_us`.
    ActivityCount("@CountEvents") -> ActivityStep {
        policy: PolicyName,
        from_us: i64,
        before_us: i64,
    }
}

message! {
    /// The totals of one partition from `from_us` until the call's `before_us`.
    struct ActivityStep {
        from_us: i64,
        rows_read: u32,
        totals: Vec<SecondTotal>,
    }
}

message! {
    /// The events of one second that have the same source and outcome.
    struct SecondTotal {
        at_us: i64,
        source: String,
        /// The discriminant of the [`Outcome`].
        outcome: u16,
        count: u32,
        amount: i64,
    }
}

/// Returns the event reader of a policy's custom procedure.
pub fn reader_of(context: MaskContext<'_>, policy: &Policy) -> Option<&'static dyn EventReader> {
    let reader = *context.event_readers.get(&policy.trigger.procedure)?;
    (policy.trigger.is_custom_procedure && reader.table().eq_ignore_ascii_case(&policy.event.table_name))
        .then_some(reader)
}

/// Runs one step. Each source gets an equal share of the rows, so the busiest one ends the step's time range.
pub(crate) fn count(events: &Events<'_>, call: &ActivityCount) -> Result<ActivityStep, Abort> {
    let store = events.store;
    let event = &events.policy.event;
    let reader = events.reader.ok_or_else(|| Abort::user("the policy's procedure has no event reader"))?;
    let (name, sources) = reader.sources(store);
    let indexes = &store.catalog().table(event.table).indexes;
    let index = indexes.iter().position(|known| known.name.eq_ignore_ascii_case(name));
    let index = Some(index.ok_or_else(|| Abort::user(format!("counting events requires the index {name}")))?);

    // Only the columns that the reader declares are checked for personal data.
    let is_shown = |money: &usize| reader.columns_shown().contains(&(reader.table(), &event.names[*money]));
    let money = event.money.filter(is_shown).map(ColumnSource::Value);

    let stores = [store];
    let mut from_us = call.from_us;
    let mut rows = Vec::new();
    for (source, key) in sources.iter().enumerate() {
        let limit = rows.len() + STEP_ROWS.div_ceil(sources.len());
        let mut last_us = call.before_us;
        let timeline = Timeline { stores: &stores, table: event.table, index, key };
        timeline.visit(from_us..=call.before_us.saturating_sub(1), |row| {
            let at_us = events.time_of(row);
            if rows.len() >= limit && (from_us..last_us).contains(&at_us) {
                from_us = at_us + 1;
            }
            if at_us < from_us {
                return false;
            }

            let amount = money.and_then(|money| events.column(row, money)?.as_integer());
            rows.push((at_us, source, reader.outcome(row), amount.unwrap_or(0)));
            last_us = at_us;
            rows.len() < STEP_ROWS + TIED_ROWS_MAX
        });
        if rows.len() >= STEP_ROWS + TIED_ROWS_MAX {
            return Err(Abort::user("too many events have the same timestamp; count them with SQL"));
        }
    }

    let mut totals = BTreeMap::<_, (u32, i64)>::new();
    for &(at_us, source, outcome, amount) in &rows {
        if at_us >= from_us && outcome != Outcome::None {
            let total = totals.entry((at_us.div_euclid(SECOND_US), source, outcome as u16)).or_default();
            total.0 += 1;
            total.1 = total.1.saturating_add(amount);
        }
    }

    let totals = totals.into_iter().map(|((second, source, outcome), (count, amount))| {
        let source = reader.source_name(store, &sources[source]);
        SecondTotal { at_us: second * SECOND_US, source, outcome, count, amount }
    });
    Ok(ActivityStep { from_us, rows_read: rows.len() as u32, totals: totals.collect() })
}
