//! Running totals (prefix sums) over the rows of one key in one partition.
//!
//! The total of a time window is the difference between the running totals at its two edges. Each edge has a
//! cursor that passes each row once as time advances. When a cursor has to jump, for example for a late event
//! or at midnight, checkpoints limit the number of rows to scan.
//!
//! Every read has a budget of rows. One that exhausts it leaves valid points behind, from which the next
//! read continues. The rows of a timestamp with very many of them are summed only once, as a [`Tie`].

use crate::{
    history::{ScanEnd, TIES_MAX},
    local_timeline::LocalTimeline,
    tier::SpanSnapshot,
    totals::Measure,
};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use tollgate_schema::row::RowRef;

/// Maximum number of distinct timestamps that a cursor reads ahead of its edge. Lookups are bound by memory
/// latency, so a batch costs little more than a single row.
const READ_AHEAD_MAX: usize = 24;

/// Number of rows by which the totals grow backward if they cannot reach an earlier edge at once.
const BACKWARD_ROWS: usize = 1024;

/// Number of totals stored without a heap allocation. Most rules need only a count and a sum.
const INLINE_WIDTH: usize = 3;

/// The totals of all rows up to a timestamp, plus an offset that is common to all points of a key.
#[derive(Clone, Debug)]
struct Point {
    time_us: i64,
    rows: i64,
    totals: SmallVec<i128, INLINE_WIDTH>,
}

impl Point {
    #[inline]
    fn zero(measure: &Measure, time_us: i64) -> Point {
        // Avoid `memset`, because reading its output right away stalls the CPU.
        let totals = match measure.width {
            width @ ..=INLINE_WIDTH => SmallVec::inline_with_length([0; INLINE_WIDTH], width),
            width => smallvec::from_elem(0, width),
        };
        Point { time_us, rows: 0, totals }
    }

    fn count(&mut self, measure: &Measure, row: RowRef<'_>) {
        self.rows += 1;
        measure.summands.add(row, &mut self.totals);
    }

    fn add(&mut self, other: &Point, sign: i64) {
        debug_assert!(sign == 1 || sign == -1, "the totals are not multiplied");
        debug_assert_eq!(self.totals.len(), other.totals.len(), "both points belong to one measure");

        self.rows += sign * other.rows;
        for (total, other) in self.totals.iter_mut().zip(&other.totals) {
            *total = if sign < 0 { total.wrapping_sub(*other) } else { total.wrapping_add(*other) };
        }
    }
}

/// Adds a row to the last of `steps`, each of which holds the totals of the rows with one timestamp. Starts a
/// new step if the timestamp is new. Rows must arrive in ascending time order.
fn count_by_time(steps: &mut Vec<Point>, measure: &Measure, time_us: i64, row: RowRef<'_>) {
    if steps.last().is_none_or(|step| step.time_us < time_us) {
        steps.push(Point::zero(measure, time_us));
    }
    steps.last_mut().expect("a step exists for this timestamp").count(measure, row);
}

/// The totals of a timestamp that has more rows than a scan reads at once.
#[derive(Debug)]
struct Tie {
    sum: Point,
    /// The rows that `sum` still lacks.
    unread: Option<Box<SpanSnapshot>>,
}

/// The ties of a key by timestamp.
type Ties = BTreeMap<i64, Tie>;

/// A point that tracks one window edge.
#[derive(Clone, Debug)]
struct Cursor {
    point: Point,
    /// The read-ahead steps, nearest last. A step holds the totals of the rows with one timestamp.
    ahead: Vec<Point>,
    /// The exclusive end of the range that `ahead` fully covers. Moving within this range needs no scan.
    horizon_us: i64,
    /// The resume hint for [`LocalTimeline::scan`].
    hint: usize,
    /// The likely number of checkpoints at or before the point.
    checkpoints: usize,
}

impl Cursor {
    fn at(point: &Point) -> Cursor {
        Cursor { point: point.clone(), ahead: Vec::new(), horizon_us: point.time_us, hint: 0, checkpoints: 0 }
    }

    /// Returns whether the point already holds the totals for `edge_us`.
    fn is_at(&self, edge_us: i64) -> bool {
        let next_us = self.ahead.last().map_or(self.horizon_us, |step| step.time_us);
        (self.point.time_us..next_us).contains(&edge_us)
    }

    /// Advances toward `edge_us` using only read-ahead steps, leaving at least `keep` of them unused.
    #[inline]
    fn take_steps(&mut self, edge_us: i64, keep: usize, mut on_point: impl FnMut(&Point)) {
        while self.ahead.len() > keep
            && let Some(step) = self.ahead.last()
            && step.time_us <= edge_us
        {
            self.point.add(step, 1);
            self.point.time_us = step.time_us;
            self.ahead.truncate(self.ahead.len() - 1);
            on_point(&self.point);
        }
    }

    /// Advances to `until_us` and reads `more_times` timestamps ahead. Calls `on_point` for each point
    /// passed. Returns `false` if that takes more than `rows_left` rows.
    fn advance(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        (until_us, more_times): (i64, usize),
        ties: &mut Ties,
        rows_left: &mut usize,
        mut on_point: impl FnMut(&Point),
    ) -> bool {
        // Inserts at the cursor's own timestamp may have made a checkpoint due.
        on_point(&self.point);
        self.take_steps(until_us, 0, &mut on_point);

        while self.horizon_us <= until_us && self.point.time_us < until_us {
            if *rows_left == 0 {
                return false;
            }

            let end = match ties.range_mut(self.point.time_us + 1..=until_us).next() {
                Some((&time_us, Tie { sum, unread })) if time_us <= self.horizon_us => {
                    if unread
                        .as_mut()
                        .is_some_and(|rows| !rows.read(rows_left, |row| sum.count(measure, row)))
                    {
                        return false;
                    }

                    *unread = None;
                    self.point.add(sum, 1);
                    self.point.time_us = time_us;
                    self.horizon_us = time_us + 1;
                    on_point(&self.point);
                    continue;
                }
                Some((&time_us, _)) => local.limited_end(time_us - 1, *rows_left),
                None => ScanEnd { more_times, ..local.limited_end(until_us, *rows_left) },
            };

            let rows_before = self.point.rows;
            let tie = self.scan(local, measure, end, &mut on_point);
            *rows_left = rows_left.saturating_sub((self.point.rows - rows_before) as usize);

            if let Some(tie) = tie {
                *rows_left = rows_left.saturating_sub(TIES_MAX);
                ties.insert(tie.sum.time_us, tie);
            } else if end.until_us == until_us {
                return end.is_reached(self.horizon_us);
            }
        }

        true
    }

    /// Advances by a single scan. If it finds a new tie, stops before it and returns it.
    fn scan(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        end: ScanEnd,
        mut on_point: impl FnMut(&Point),
    ) -> Option<Tie> {
        let Cursor { point, ahead, hint, .. } = self;
        let next_us = local.scan(point.time_us, end, hint, |time_us, row| {
            if time_us > end.until_us {
                count_by_time(ahead, measure, time_us, row);
                return;
            }

            // Report a point only once it includes all rows with its timestamp.
            if time_us > point.time_us {
                on_point(point);
                point.time_us = time_us;
            }
            point.count(measure, row);
        });
        self.horizon_us = next_us;

        // The last step may be incomplete. The steps were added nearest first, but are consumed from the end.
        ahead.pop_if(|step| step.time_us == next_us);
        ahead.reverse();

        if point.time_us < next_us || next_us == i64::MAX {
            on_point(point);
            return None;
        }

        // Move the rows that the point has of this timestamp to the tie.
        let mut sum = Point::zero(measure, next_us);
        local.scan(next_us - 1, local.limited_end(next_us, TIES_MAX), hint, |_, row| sum.count(measure, row));
        point.add(&sum, -1);
        point.time_us = next_us - 1;

        Some(Tie { sum, unread: Some(Box::new(SpanSnapshot::new(local, next_us..=next_us, TIES_MAX))) })
    }

    /// Moves back to an earlier edge. A short move preserves the read-ahead steps, because events often
    /// arrive slightly out of order.
    fn retreat(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, edge_us: i64, ahead_max: usize) {
        // The rows passed on the way back become steps. Those beyond the limit are only summed.
        let mut steps = Vec::new();
        let mut excess = Point::zero(measure, edge_us);
        let end = ScanEnd::at(self.point.time_us);

        local.scan(edge_us, end, &mut self.hint, |time_us, row| {
            if excess.rows == 0 && steps.len() < ahead_max {
                count_by_time(&mut steps, measure, time_us, row);
            } else {
                excess.count(measure, row);
            }

            // The steps must cover a range without gaps, so if any is left out, the horizon excludes them
            // all.
            if steps.len() + self.ahead.len() > ahead_max || excess.rows > 0 {
                self.ahead.clear();
                self.horizon_us = self.horizon_us.min(steps.first().map_or(time_us, |step| step.time_us));
            }
        });

        for step in steps.iter().chain([&excess]) {
            self.point.add(step, -1);
        }

        self.ahead.extend(steps.into_iter().rev().filter(|step| step.time_us < self.horizon_us));
        self.point.time_us = edge_us;
    }

    /// Updates the read-ahead state for a row after the point. `sign` is 1 for an insert and -1 for a delete.
    fn record_change(&mut self, summands: &Point, sign: i64) {
        if summands.time_us >= self.horizon_us {
            return;
        }

        if sign > 0 && self.ahead.is_empty() {
            // Record the row as a read-ahead step, so that the next read does not have to scan for it.
            self.ahead.reserve_exact(1);
            self.ahead.push(summands.clone());
        } else {
            // Pull the horizon back instead of editing the steps. A later scan sees the change.
            self.horizon_us = summands.time_us;
            self.ahead.retain(|step| step.time_us < summands.time_us);
        }
    }
}

/// The checkpoints and edge cursors of one key.
#[derive(Debug)]
pub(crate) struct KeyTotals {
    /// Checkpoints in ascending time order. There is at least one, and no cursor precedes the first.
    checkpoints: VecDeque<Point>,
    cursors: Box<[Cursor]>,
    ties: Ties,
    /// The latest last edge of a complete read.
    pub(crate) served_us: i64,
    /// A lower bound on the number of rows after the first checkpoint.
    rows: i64,
    /// The size last recorded in the owner's memory accounting.
    pub(crate) counted_bytes: usize,
    /// The number of the last expiry that the owner has applied.
    pub(crate) expiry: u64,
}

/// Returns the number of rows between checkpoints, chosen so that they cost half a byte per row.
fn spacing(measure: &Measure) -> i64 {
    2 * point_bytes(measure) as i64
}

/// Returns the number of checkpoints at or before `time_us`. Skips the search if `guess` is correct.
fn count_up_to(checkpoints: &VecDeque<Point>, time_us: i64, guess: usize) -> usize {
    let is_included = |point: &Point| point.time_us <= time_us;
    if checkpoints.get(guess.wrapping_sub(1)).is_some_and(is_included)
        && !checkpoints.get(guess).is_some_and(is_included)
    {
        guess
    } else {
        checkpoints.partition_point(is_included)
    }
}

/// Returns the heap memory used by a point's totals.
fn totals_bytes(measure: &Measure) -> usize {
    if measure.width > INLINE_WIDTH { measure.width * size_of::<i128>() } else { 0 }
}

fn point_bytes(measure: &Measure) -> usize {
    size_of::<Point>() + totals_bytes(measure)
}

impl KeyTotals {
    /// Computes the totals in a single pass from the earliest edge to the latest, as far as `rows_left`
    /// allows.
    pub(crate) fn new(
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edges_us: &[i64],
        rows_left: &mut usize,
    ) -> KeyTotals {
        let first = Point::zero(measure, edges_us.iter().copied().min().unwrap_or(0));
        let cursors = vec![Cursor::at(&first); edges_us.len()].into();
        let mut totals = KeyTotals {
            checkpoints: [first].into(),
            cursors,
            ties: Ties::new(),
            served_us: i64::MIN,
            rows: 0,
            counted_bytes: 0,
            expiry: 0,
        };

        let mut order: Vec<usize> = (0..edges_us.len()).collect();
        order.sort_unstable_by_key(|edge| edges_us[*edge]);
        // Each cursor starts from that of the previous edge, so the rows are scanned only once.
        for pair in order.windows(2) {
            totals.cursors[pair[1]] = totals.cursors[pair[0]].clone();
            if !totals.cursors[pair[1]].is_at(edges_us[pair[1]]) {
                totals.seek(local, measure, pair[1], edges_us[pair[1]], rows_left);
            }
        }

        totals.checkpoints.shrink_to_fit();
        totals
    }

    /// Adds the totals at each edge to `sums`. Returns `false` if that takes more than `rows_left` rows.
    pub(crate) fn read(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edges_us: &[i64],
        rows_left: &mut usize,
        sums: &mut [i128],
    ) -> bool {
        for (edge, edge_us) in edges_us.iter().enumerate() {
            let cursor = &mut self.cursors[edge];
            // The edge has usually moved only slightly. Leave the last step to `seek`, which adds any
            // checkpoint that is due.
            cursor.take_steps(*edge_us, 1, |_| {});
            if !cursor.is_at(*edge_us) && !self.seek(local, measure, edge, *edge_us, rows_left) {
                return false;
            }

            for (sum, total) in sums[edge * measure.width..].iter_mut().zip(&self.cursors[edge].point.totals)
            {
                *sum = sum.wrapping_add(*total);
            }
        }

        self.served_us = self.served_us.max(edges_us.last().copied().unwrap_or(i64::MIN));
        true
    }

    /// Releases the snapshots of the ties that no read is waiting for.
    pub(crate) fn discard_unread_ties(&mut self) {
        self.ties.retain(|_, tie| tie.unread.is_none());
    }

    /// Moves the cursor for `edge` toward `edge_us`, adding checkpoints along the way. Returns whether it
    /// arrived.
    fn seek(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edge: usize,
        edge_us: i64,
        rows_left: &mut usize,
    ) -> bool {
        if *rows_left == 0 {
            return false;
        }

        let first_us = self.checkpoints[0].time_us;
        if edge_us < first_us && !self.extend_back(local, measure, edge_us, rows_left) {
            // A scan is useful only if it reaches the first checkpoint, so start closer to that.
            let closer_us = local.time_before(edge_us + 1..=first_us, BACKWARD_ROWS);
            let closer_us = closer_us.map_or(edge_us, |time_us| time_us - 1);
            let mut step_rows =
                if local.is_scattered() { usize::MAX } else { 2 * (BACKWARD_ROWS + TIES_MAX) };
            self.extend_back(local, measure, closer_us, &mut step_rows);
            return false;
        }

        // Limit the read-ahead memory to about one byte per row.
        let more_times = READ_AHEAD_MAX.min(self.rows() / (measure.edges * point_bytes(measure)));
        let cursor = &mut self.cursors[edge];
        let checkpoints = &mut self.checkpoints;
        let spacing = spacing(measure);

        let mut position = count_up_to(checkpoints, edge_us, cursor.checkpoints);
        debug_assert!(position > 0, "the first checkpoint is at or before the edge");
        let floor = &checkpoints[position - 1];
        let from_us = cursor.point.time_us;
        let is_nearer = from_us.abs_diff(edge_us) < edge_us.abs_diff(floor.time_us);

        // Move back from the cursor if that is short. Otherwise, restart from the checkpoint if it is closer.
        if from_us > edge_us && is_nearer && cursor.point.rows - floor.rows <= 2 * spacing {
            cursor.retreat(local, measure, edge_us, 2 * more_times);
            return true;
        }
        if from_us > edge_us || floor.rows - cursor.point.rows > cursor.ahead.len() as i64 {
            *cursor = Cursor::at(floor);
        }

        let mut due_rows = floor.rows + spacing;
        let has_arrived =
            cursor.advance(local, measure, (edge_us, more_times), &mut self.ties, rows_left, |point| {
                if point.rows >= due_rows {
                    checkpoints.insert(position, point.clone());
                    position += 1;
                    due_rows = point.rows + spacing;
                }
            });

        cursor.checkpoints = position;
        self.rows = self.rows.max(cursor.point.rows - checkpoints[0].rows);
        has_arrived
    }

    /// Adds checkpoints from the earlier timestamp `time_us` on. Returns `false`, and adds none, if that
    /// takes more than `rows_left` rows.
    fn extend_back(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        time_us: i64,
        rows_left: &mut usize,
    ) -> bool {
        let until_us = self.checkpoints[0].time_us;
        let mut points = vec![Point::zero(measure, time_us)];
        let mut cursor = Cursor::at(&points[0]);
        let has_arrived = cursor.advance(local, measure, (until_us, 0), &mut self.ties, rows_left, |point| {
            if point.rows >= points[points.len() - 1].rows + spacing(measure) {
                points.push(point.clone());
            }
        });

        if !has_arrived {
            return false;
        }

        // The new points started from zero, and must get the offset of the existing ones.
        let mut offset = self.checkpoints[0].clone();
        offset.add(&cursor.point, -1);
        let added = points.len();
        for mut point in points.into_iter().rev() {
            point.add(&offset, 1);
            self.checkpoints.push_front(point);
        }

        self.rows += cursor.point.rows;
        self.thin_out(measure, added);
        true
    }

    /// Discards the points before `time_us`, because rows up to that time have disappeared. The differences
    /// between the other points do not include such rows.
    pub(crate) fn discard_before(&mut self, measure: &Measure, time_us: i64) {
        while let Some(tie) = self.ties.first_entry().filter(|tie| *tie.key() <= time_us) {
            tie.remove();
        }

        let stale = self.checkpoints.partition_point(|point| point.time_us < time_us);
        if stale == 0 {
            return;
        }

        let rows_before = self.checkpoints[0].rows;
        self.checkpoints.drain(..stale);
        if self.checkpoints.capacity() > 4 * self.checkpoints.len() {
            self.checkpoints.shrink_to(1);
        }

        let Some(first) = self.checkpoints.front() else {
            let first = Point::zero(measure, time_us);
            self.cursors.fill(Cursor::at(&first));
            self.checkpoints.push_back(first);
            self.rows = 0;
            return;
        };

        self.rows = (self.rows - (first.rows - rows_before)).max(0);
        for cursor in self.cursors.iter_mut().filter(|cursor| cursor.point.time_us < first.time_us) {
            *cursor = Cursor::at(first);
        }
    }

    /// Updates the totals for a row. `sign` is 1 for an insert and -1 for a delete.
    pub(crate) fn change(&mut self, measure: &Measure, time_us: i64, row: RowRef<'_>, sign: i64) {
        if let Some(tie) = self.ties.get_mut(&time_us) {
            let mut summands = Point::zero(measure, time_us);
            summands.count(measure, row);
            tie.sum.add(&summands, sign);
            if tie.sum.rows == 0 && tie.unread.is_none() {
                self.ties.remove(&time_us);
            }
        }

        // Such a row shifts all points equally, which leaves their differences unchanged.
        if time_us <= self.checkpoints[0].time_us {
            return;
        }

        let position = count_up_to(&self.checkpoints, time_us - 1, self.checkpoints.len());
        self.rows = (self.rows + sign).max(0);
        let mut summands = Point::zero(measure, time_us);
        summands.count(measure, row);

        // Only differences matter, so adding to the later points is equivalent to subtracting from the
        // earlier ones. Update the shorter side: new rows are near the end, and expiring rows are near the
        // start.
        let changes_later = 2 * position >= self.checkpoints.len();
        let (slots, factor) =
            if changes_later { (position..self.checkpoints.len(), sign) } else { (0..position, -sign) };
        for point in self.checkpoints.range_mut(slots) {
            point.add(&summands, factor);
        }

        for cursor in &mut self.cursors {
            let is_later = cursor.point.time_us >= time_us;
            if is_later == changes_later {
                cursor.point.add(&summands, factor);
            }
            if !is_later {
                cursor.record_change(&summands, sign);
            }
        }

        if sign < 0 {
            self.thin_out(measure, position);
        }
    }

    /// Drops the checkpoint at `position` if it is too close to the previous one.
    fn thin_out(&mut self, measure: &Measure, position: usize) {
        debug_assert!(position > 0, "the first checkpoint is never dropped");

        let rows_min = self.checkpoints[position - 1].rows + spacing(measure) / 2;
        if self.checkpoints.get(position).is_some_and(|point| point.rows < rows_min) {
            self.checkpoints.remove(position);
            if self.checkpoints.capacity() > 4 * self.checkpoints.len() {
                self.checkpoints.shrink_to_fit();
            }
        }
    }

    /// Returns whether a window started before `time_us` at the last read.
    pub(crate) fn reaches(&self, time_us: i64) -> bool {
        self.cursors.iter().any(|cursor| cursor.point.time_us < time_us)
    }

    pub(crate) fn rows(&self) -> usize {
        // An expiry can leave the oldest tie before the first checkpoint.
        self.rows.max(self.ties.first_key_value().map_or(0, |(_, tie)| tie.sum.rows)) as usize
    }

    /// Returns the minimum memory usage, with a single checkpoint and no read-ahead.
    #[inline]
    pub(crate) fn bytes_min(measure: &Measure) -> usize {
        let cursors = measure.edges * (size_of::<Cursor>() + totals_bytes(measure));
        size_of::<KeyTotals>() + cursors + point_bytes(measure)
    }

    pub(crate) fn bytes(&self, measure: &Measure) -> usize {
        let mut slots = self.checkpoints.capacity() - 1 + 2 * self.ties.len();
        let mut points = self.checkpoints.len() - 1 + self.ties.len();
        for Cursor { ahead, .. } in &self.cursors {
            slots += ahead.capacity();
            points += ahead.len();
        }

        KeyTotals::bytes_min(measure) + slots * size_of::<Point>() + points * totals_bytes(measure)
    }
}
