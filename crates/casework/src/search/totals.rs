//! Stores totals per minute, hour and day, and sums them into the buckets of a query.

use super::{
    cells::{self, Cell, Cells, MINUTE_US, Measure, floor},
    filter::Filter,
    indexer::Fold,
    merge::Hit,
    partition::{Entry, LOOKUP_WORK, Partition},
};
use bytes::Bytes;
use std::ops::Range;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateRollups, TollgateTotals, TollgateTotalsRef},
    system_call::{message, system_call},
    transaction::{Outcome, Tx},
};
use tollgate_rules::{Policies, runtime::stored_decision::DecisionHeader};
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_storage::tier::{Direction, RowStream};

/// The periods for which totals are stored. Each is a multiple of the previous one.
pub(super) const WIDTHS_US: [i64; 3] = [MINUTE_US, 60 * MINUTE_US, 24 * 60 * MINUTE_US];
/// The number of days for which totals per minute are available. Their TTL is slightly longer.
pub const MINUTE_RETENTION_DAYS: i64 = 400;
/// The size from which a row takes no more cells.
const ROW_BYTES: usize = 128 << 10;
/// The maximum number of cells that are added to a row at once.
const ADDED_CELLS_MAX: usize = 512;
/// The maximum work that a read spends on decisions that the indexer has not reached, and again on labels.
const BACKLOG_WORK_MAX: u32 = 16_384;

/// Returns the time before which only totals per hour and per day are available.
pub(super) fn minutes_start_us(now_us: i64) -> i64 {
    floor(now_us, MICROS_PER_DAY) - MINUTE_RETENTION_DAYS * MICROS_PER_DAY
}

/// Streams the stored totals of one width. Both tables have the columns of [`TollgateTotalsRef`].
pub(super) fn rows(partition: Partition<'_>, width_us: i64, times: Range<i64>) -> RowStream<'_> {
    let table = if width_us == MINUTE_US { TollgateTotals::ID } else { TollgateRollups::ID };
    partition.rows(table, Some(width_us), times, Direction::Forward)
}

/// Adds cells that are one minute wide to the totals of all widths.
pub(super) fn store_minutes(tx: &mut Tx<'_>, minutes: &Cells) -> Result<(), Abort> {
    for width_us in WIDTHS_US {
        let from_us = if width_us == MINUTE_US { minutes_start_us(tx.now_us()) } else { i64::MIN };
        let retained = minutes.iter().filter(|cell| cell.start_us >= from_us);
        let mut cells: Vec<_> =
            retained.map(|cell| Cell { start_us: floor(cell.start_us, width_us), ..cell }).collect();
        cells.sort_by_key(|cell| (cell.start_us, cell.policy));

        for row in
            cells.chunk_by(|left, right| left.start_us == right.start_us && left.policy == right.policy)
        {
            store(tx, width_us, row)?;
        }
    }

    Ok(())
}

/// Adds cells of one period and policy to their row.
pub(super) fn store(tx: &mut Tx<'_>, width_us: i64, cells: &[Cell<'_>]) -> Result<(), Abort> {
    let mut part = 0;
    for added in cells.chunks(ADDED_CELLS_MAX) {
        let at = added[0].start_us;
        let policy = added[0].policy;
        let mut sum = Cells::default();
        while let Some(stored) = stored_cells(tx, width_us, at, policy, part) {
            if stored.len() < ROW_BYTES {
                sum.extend(cells::decode(&stored)?);
                break;
            }
            part += 1;
        }

        sum.extend(added.iter().copied());
        let cells = &sum.encode();
        if width_us == MINUTE_US {
            tx.tollgate_totals().upsert(TollgateTotals { width_us, at, policy, part, cells })?;
        } else {
            tx.tollgate_rollups().upsert(TollgateRollups { width_us, at, policy, part, cells })?;
        }
    }

    Ok(())
}

fn stored_cells(tx: &mut Tx<'_>, width_us: i64, at: i64, policy: &str, part: i32) -> Option<Vec<u8>> {
    if width_us == MINUTE_US {
        Some(tx.read().tollgate_totals().get(width_us, at, policy, part)?.cells().to_vec())
    } else {
        Some(tx.read().tollgate_rollups().get(width_us, at, policy, part)?.cells().to_vec())
    }
}

message! {
    /// The buckets and groups to compute. The range and the interval must be whole minutes.
    struct TotalsQuery {
        filter: Filter,
        /// The width of the buckets, which start at the beginning of the range.
        interval_us: i64,
        by_action: bool,
        by_outcome: bool,
        by_rule: bool,
    }
}

system_call! {
    /// Returns a partition's totals from `from_us` on, for a filter that [has totals](Filter::has_totals).
    TotalsRead("@DecisionTotals") -> TotalsPart {
        query: TotalsQuery,
        from_us: i64,
        /// The approximate number of stored cells to read.
        work: u32,
    }
}

message! {
    /// The totals of a prefix of the requested range.
    struct TotalsPart {
        /// See [`cells::decode`].
        cells: Bytes,
        /// The end of the prefix.
        to_us: i64,
        /// Whether the indexer is close enough for all decisions and labels to be included.
        is_complete: bool,
    }
}

pub(super) fn read(policies: &Policies, tx: &mut Tx<'_>, call: TotalsRead) -> Result<TotalsPart, Abort> {
    let partition = Partition::new(tx);
    let query = &call.query;
    let mut sum = Cells::default();
    let to_us = read_stored(partition, &call, &mut sum)?;

    let progress = partition.progress();
    let split_us = progress.watermark_us.clamp(call.from_us, to_us);
    let mut backlog = Fold::new(policies, progress, None);
    let (_, has_more) =
        backlog.label_changes(partition, call.from_us..split_us, BACKLOG_WORK_MAX / LOOKUP_WORK)?;
    let rest = backlog.decisions(partition, split_us..to_us, BACKLOG_WORK_MAX)?;

    let tallies = partition.tallies().filter(|tally| (call.from_us..to_us).contains(&tally.at()));
    backlog.cells.extend(tallies.flat_map(cells::of_tally));

    sum.extend(backlog.cells.iter().filter_map(|cell| query.project(cell)));
    Ok(TotalsPart { cells: sum.encode().into(), to_us, is_complete: !has_more && rest.is_none() })
}

/// Adds stored totals to `sum` in time order, and returns the time at which it stopped.
fn read_stored(partition: Partition<'_>, call: &TotalsRead, sum: &mut Cells) -> Result<i64, Abort> {
    let query = &call.query;
    let mut work = 0;
    for (width_us, times) in query.periods(call.from_us) {
        let mut last_us = times.start;
        if work > call.work {
            return Ok(last_us);
        }

        for row in rows(partition, width_us, times) {
            let row = TollgateTotalsRef::from(row.row());
            if work > call.work && row.at() > last_us {
                return Ok(row.at());
            }

            let cells = if query.allows_policy(row.policy()) { cells::decode(row.cells())? } else { vec![] };
            work += 1 + cells.len() as u32;
            last_us = row.at();
            sum.extend(cells.into_iter().filter_map(|cell| query.project(cell)));
        }

        work += LOOKUP_WORK;
    }

    Ok(query.filter.to_us)
}

impl TotalsQuery {
    /// Returns whether a bucket includes part of an hour whose totals per minute have expired.
    pub fn needs_expired_minutes(&self, now_us: i64) -> bool {
        let periods = self.periods(self.filter.from_us);
        periods
            .iter()
            .any(|(width_us, times)| *width_us == MINUTE_US && times.start < minutes_start_us(now_us))
    }

    fn bucket_of(&self, time_us: i64) -> i64 {
        self.filter.from_us + floor(time_us - self.filter.from_us, self.interval_us)
    }

    /// Covers the range from `from_us` on with the widest periods that lie within one bucket. Returns runs of
    /// periods with their width.
    fn periods(&self, mut from_us: i64) -> Vec<(i64, Range<i64>)> {
        let mut runs = Vec::<(i64, Range<i64>)>::new();
        while from_us < self.filter.to_us {
            let end_us = (self.bucket_of(from_us) + self.interval_us).min(self.filter.to_us);
            let level = WIDTHS_US
                .iter()
                .rposition(|width_us| from_us % width_us == 0 && from_us + width_us <= end_us);
            let level = level.expect("the range and the interval are whole minutes");
            let wider_us = WIDTHS_US.get(level + 1).map_or(end_us, |wider| floor(from_us, *wider) + wider);
            let to_us = floor(end_us, WIDTHS_US[level]).min(wider_us);

            match runs.last_mut() {
                Some((width_us, run)) if *width_us == WIDTHS_US[level] => run.end = to_us,
                _ => runs.push((WIDTHS_US[level], from_us..to_us)),
            }

            from_us = to_us;
        }

        runs
    }

    fn allows_policy(&self, full_name: &str) -> bool {
        let (pack, policy) = full_name.split_once('.').unwrap_or_default();
        self.filter.pack.as_ref().is_none_or(|name| name == pack)
            && self.filter.policy.as_ref().is_none_or(|name| cells::stored_name(name) == policy)
    }

    /// Moves a matching cell to its bucket, and clears the dimensions that the query does not group by.
    fn project<'a>(&self, cell: Cell<'a>) -> Option<Cell<'a>> {
        let filter = &self.filter;
        let is_match = (cell.measure == Measure::Rule) == (self.by_rule || filter.rule.is_some())
            && filter.rule.as_ref().is_none_or(|rule| rule == cell.name)
            && filter.allows_action(cell.action, cell.outcome)
            && filter.label_states().is_none_or(|states| states.contains(&cell.is_fraud))
            && self.allows_policy(cell.policy);

        is_match.then(|| Cell {
            start_us: self.bucket_of(cell.start_us),
            action: if self.by_action { cell.action } else { "" },
            outcome: if self.by_outcome { cell.outcome } else { Outcome::None },
            ..cell
        })
    }

    /// Adds the results of a search with the query's filter to `sum`.
    pub fn count_hits(&self, policies: &Policies, hits: &[Hit], sum: &mut Cells) -> Result<(), Abort> {
        let mut minutes = Cells::default();
        for hit in hits {
            minutes.count(&Entry::read(policies, DecisionHeader::read(&hit.decision)?)?, hit.is_fraud, 1);
        }

        // A search finds an unflagged decision by its event time, which may be in another minute.
        let times = self.filter.from_us..self.filter.to_us;
        let in_range = minutes.iter().filter(|cell| times.contains(&cell.start_us));
        sum.extend(in_range.filter_map(|cell| self.project(cell)));
        Ok(())
    }
}
