//! Running totals over the rows of one key in one partition. A window is the difference of the totals at its
//! two edges. Each edge has a cursor, which passes every row once as time goes on; checkpoints bound the way
//! of a cursor that has to jump, for a late event or at midnight. Never knows: other keys, what is summed up.

use crate::{history::ScanEnd, local_timeline::LocalTimeline, totals::Measure};
use smallvec::{SmallVec, smallvec};
use std::collections::VecDeque;
use tollgate_schema::row::RowRef;

/// A cursor reads the rows of so many times before its edge comes to them. To look for many rows at once
/// takes little longer than to look for one, since the time goes into waiting for memory.
const AHEAD_MAX: usize = 24;

/// So many totals need no allocation of their own: most rules ask for a count and a sum.
const INLINE_WIDTH: usize = 3;

/// The totals of all rows up to a time, plus an offset that is the same for all points of a key.
#[derive(Clone, Debug)]
struct Point {
    time_us: i64,
    rows: i64,
    totals: SmallVec<[i128; INLINE_WIDTH]>,
}

impl Point {
    #[inline]
    fn zero(measure: &Measure, time_us: i64) -> Point {
        // Whoever reads what a call of `memset` has just written waits for it.
        let totals = match measure.width {
            width @ ..=INLINE_WIDTH => SmallVec::from_buf_and_len([0; INLINE_WIDTH], width),
            width => smallvec![0; width],
        };
        Point { time_us, rows: 0, totals }
    }

    fn count(&mut self, measure: &Measure, row: RowRef<'_>) {
        self.rows += 1;
        measure.summands.add(row, &mut self.totals);
    }

    fn add(&mut self, other: &Point, sign: i64) {
        self.rows += sign * other.rows;
        for (total, other) in self.totals.iter_mut().zip(&other.totals) {
            *total = if sign < 0 { total.wrapping_sub(*other) } else { total.wrapping_add(*other) };
        }
    }
}

/// Counts a row into the totals of its time alone. Rows come by rising time.
fn count_by_time(steps: &mut Vec<Point>, measure: &Measure, time_us: i64, row: RowRef<'_>) {
    if steps.last().is_none_or(|step| step.time_us < time_us) {
        steps.push(Point::zero(measure, time_us));
    }
    steps.last_mut().expect("it has one now").count(measure, row);
}

/// A point that follows an edge.
#[derive(Clone, Debug)]
struct Cursor {
    point: Point,
    /// What the rows of each of the next times add to the point, the nearest last.
    ahead: Vec<Point>,
    /// No other row lies after the point and before this time, so that an edge in between needs no scan.
    horizon_us: i64,
    /// See [`LocalTimeline::scan`].
    finger: usize,
    /// A guess at how many checkpoints are not later than the point.
    checkpoints: usize,
}

impl Cursor {
    fn at(point: &Point) -> Cursor {
        Cursor {
            point: point.clone(),
            ahead: Vec::new(),
            horizon_us: point.time_us,
            finger: 0,
            checkpoints: 0,
        }
    }

    /// Whether the point has the totals up to that time.
    fn is_at(&self, edge_us: i64) -> bool {
        let next_us = self.ahead.last().map_or(self.horizon_us, |step| step.time_us);
        (self.point.time_us..next_us).contains(&edge_us)
    }

    /// Goes on to a later edge by what it has read ahead, but leaves so many steps.
    #[inline]
    fn take_steps(&mut self, edge_us: i64, left: usize, mut pass: impl FnMut(&Point)) {
        while let Some(step) =
            self.ahead.last().filter(|step| step.time_us <= edge_us && self.ahead.len() > left)
        {
            self.point.add(step, 1);
            self.point.time_us = step.time_us;
            self.ahead.truncate(self.ahead.len() - 1);
            pass(&self.point);
        }
    }

    /// Goes on to a later edge, and reads so many times ahead. `pass` is shown each point on the way.
    fn advance(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        end: ScanEnd,
        mut pass: impl FnMut(&Point),
    ) {
        self.take_steps(end.until_us, 0, &mut pass);
        let Cursor { point, ahead, .. } = self;
        if end.until_us >= self.horizon_us {
            self.horizon_us = local.scan(point.time_us, end, &mut self.finger, |time_us, row| {
                if time_us > end.until_us {
                    return count_by_time(ahead, measure, time_us, row);
                }
                // A point has all rows of its time, so none is passed among them.
                if time_us > point.time_us {
                    pass(point);
                    point.time_us = time_us;
                }
                point.count(measure, row);
            });
            pass(point);
            ahead.reverse();
        }
    }

    /// Goes back to an earlier edge. After a few rows it still knows what is ahead, for events seldom come
    /// in the exact order of their times.
    fn retreat(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, edge_us: i64, ahead_max: usize) {
        let (mut steps, mut others) = (Vec::new(), Point::zero(measure, edge_us));
        let end = ScanEnd { until_us: self.point.time_us, more_times: 0 };
        local.scan(edge_us, end, &mut self.finger, |time_us, row| {
            match others.rows == 0 && steps.len() < ahead_max {
                true => count_by_time(&mut steps, measure, time_us, row),
                false => others.count(measure, row),
            }
            if steps.len() + self.ahead.len() > ahead_max || others.rows > 0 {
                self.ahead.clear();
                self.horizon_us = self.horizon_us.min(steps.first().map_or(time_us, |step| step.time_us));
            }
        });
        steps.iter().chain([&others]).for_each(|step| self.point.add(step, -1));
        self.ahead.extend(steps.into_iter().rev().filter(|step| step.time_us < self.horizon_us));
        self.point.time_us = edge_us;
    }

    /// Learns of a row after the point that came (1) or went (-1), and of what it adds.
    fn note(&mut self, summands: &Point, sign: i64) {
        if summands.time_us >= self.horizon_us {
            return;
        }
        if sign > 0 && self.ahead.is_empty() {
            // So the cursor at the event's own time never has to look for the event before.
            self.ahead.reserve_exact(1);
            self.ahead.push(summands.clone());
        } else {
            self.horizon_us = summands.time_us;
            self.ahead.retain(|step| step.time_us < summands.time_us);
        }
    }
}

#[derive(Debug)]
pub(crate) struct KeyTotals {
    /// By rising time. There is always one, and no cursor is before it.
    checkpoints: VecDeque<Point>,
    cursors: Box<[Cursor]>,
    /// At least so many rows are later than the first checkpoint.
    rows: i64,
    /// What the owner has counted for them when they were last used.
    pub(crate) counted_bytes: usize,
}

/// Rows from one checkpoint to the next: a checkpoint takes half a byte for each.
fn spacing(measure: &Measure) -> i64 {
    2 * point_bytes(measure) as i64
}

/// How many checkpoints are not later than that time. Mostly the guess is right, and spares a search.
fn count_up_to(checkpoints: &VecDeque<Point>, time_us: i64, guess: usize) -> usize {
    let counts = |point: &Point| point.time_us <= time_us;
    match checkpoints.get(guess.wrapping_sub(1)).is_some_and(counts)
        && !checkpoints.get(guess).is_some_and(counts)
    {
        true => guess,
        false => checkpoints.partition_point(counts),
    }
}

/// What a point's totals take outside of it.
fn totals_bytes(measure: &Measure) -> usize {
    if measure.width > INLINE_WIDTH { measure.width * size_of::<i128>() } else { 0 }
}

fn point_bytes(measure: &Measure) -> usize {
    size_of::<Point>() + totals_bytes(measure)
}

impl KeyTotals {
    /// Counts the rows from the first edge to the last, each once.
    pub(crate) fn new(local: LocalTimeline<'_, '_>, measure: &Measure, edges_us: &[i64]) -> KeyTotals {
        let first = Point::zero(measure, edges_us.iter().copied().min().unwrap_or(0));
        let cursors = vec![Cursor::at(&first); edges_us.len()].into();
        let mut totals = KeyTotals { checkpoints: [first].into(), cursors, rows: 0, counted_bytes: 0 };
        let mut order: Vec<usize> = (0..edges_us.len()).collect();
        order.sort_unstable_by_key(|edge| edges_us[*edge]);
        for pair in order.windows(2) {
            totals.cursors[pair[1]] = totals.cursors[pair[0]].clone();
            if !totals.cursors[pair[1]].is_at(edges_us[pair[1]]) {
                totals.seek(local, measure, pair[1], edges_us[pair[1]]);
            }
        }
        totals.checkpoints.shrink_to_fit();
        totals
    }

    /// Adds the totals at each edge to `sums`.
    pub(crate) fn read(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edges_us: &[i64],
        sums: &mut [i128],
    ) {
        for (edge, edge_us) in edges_us.iter().enumerate() {
            let cursor = &mut self.cursors[edge];
            // Nearly always the edge has moved a little. A checkpoint that is due can wait for the last step.
            cursor.take_steps(*edge_us, 1, |_| {});
            if !cursor.is_at(*edge_us) {
                self.seek(local, measure, edge, *edge_us);
            }
            for (sum, total) in sums[edge * measure.width..].iter_mut().zip(&self.cursors[edge].point.totals)
            {
                *sum = sum.wrapping_add(*total);
            }
        }
    }

    /// Brings the cursor of an edge to a time that it is not at.
    fn seek(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, edge: usize, edge_us: i64) {
        if edge_us < self.checkpoints[0].time_us {
            self.extend_back(local, measure, edge_us);
        }
        // What is read ahead takes about a byte for each row.
        let more_times = AHEAD_MAX.min(self.rows() / (measure.edges * point_bytes(measure)));
        let (cursor, checkpoints, spacing) =
            (&mut self.cursors[edge], &mut self.checkpoints, spacing(measure));
        let mut place = count_up_to(checkpoints, edge_us, cursor.checkpoints);
        let (floor, from_us) = (&checkpoints[place - 1], cursor.point.time_us);
        let is_nearer = from_us.abs_diff(edge_us) < edge_us.abs_diff(floor.time_us);
        if from_us > edge_us && is_nearer && cursor.point.rows - floor.rows <= 2 * spacing {
            return cursor.retreat(local, measure, edge_us, 2 * more_times);
        }
        if from_us > edge_us || floor.rows - cursor.point.rows > cursor.ahead.len() as i64 {
            *cursor = Cursor::at(floor);
        }
        let mut due_rows = floor.rows + spacing;
        cursor.advance(local, measure, ScanEnd { until_us: edge_us, more_times }, |point| {
            if point.rows >= due_rows {
                checkpoints.insert(place, point.clone());
                (place, due_rows) = (place + 1, point.rows + spacing);
            }
        });
        cursor.checkpoints = place;
        self.rows = self.rows.max(cursor.point.rows - checkpoints[0].rows);
    }

    /// Lets the checkpoints begin at an earlier time.
    fn extend_back(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, time_us: i64) {
        let mut first = Cursor::at(&self.checkpoints[0]);
        first.retreat(local, measure, time_us, 0);
        self.rows += self.checkpoints[0].rows - first.point.rows;
        self.checkpoints.push_front(first.point);
        self.thin_out(measure, 1);
    }

    /// Corrects the totals for a row that came (1) or went (-1).
    pub(crate) fn change(&mut self, measure: &Measure, time_us: i64, row: RowRef<'_>, sign: i64) {
        if time_us <= self.checkpoints[0].time_us {
            return;
        }
        let place = count_up_to(&self.checkpoints, time_us - 1, self.checkpoints.len());
        self.rows = (self.rows + sign).max(0);
        let mut summands = Point::zero(measure, time_us);
        summands.count(measure, row);
        // Only differences count, so to add to the later points is to subtract from the earlier ones. New
        // rows have few later ones, and rows that expire have few earlier ones.
        let changes_later = 2 * place >= self.checkpoints.len();
        let (places, factor) =
            if changes_later { (place..self.checkpoints.len(), sign) } else { (0..place, -sign) };
        self.checkpoints.range_mut(places).for_each(|point| point.add(&summands, factor));
        for cursor in &mut self.cursors {
            let is_later = cursor.point.time_us >= time_us;
            if is_later == changes_later {
                cursor.point.add(&summands, factor);
            }
            if !is_later {
                cursor.note(&summands, sign);
            }
        }
        if sign < 0 {
            self.thin_out(measure, place);
        }
    }

    /// Drops a checkpoint that is close behind the one before it.
    fn thin_out(&mut self, measure: &Measure, place: usize) {
        let rows_min = self.checkpoints[place - 1].rows + spacing(measure) / 2;
        if self.checkpoints.get(place).is_some_and(|point| point.rows < rows_min) {
            self.checkpoints.remove(place);
            if self.checkpoints.capacity() > 4 * self.checkpoints.len() {
                self.checkpoints.shrink_to_fit();
            }
        }
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows as usize
    }

    /// The bytes of totals with a single checkpoint.
    #[inline]
    pub(crate) fn bytes_min(measure: &Measure) -> usize {
        let cursors = measure.edges * (size_of::<Cursor>() + totals_bytes(measure));
        size_of::<KeyTotals>() + cursors + point_bytes(measure)
    }

    pub(crate) fn bytes(&self, measure: &Measure) -> usize {
        let (mut places, mut points) = (self.checkpoints.capacity() - 1, self.checkpoints.len() - 1);
        for Cursor { ahead, .. } in &self.cursors {
            (places, points) = (places + ahead.capacity(), points + ahead.len());
        }
        KeyTotals::bytes_min(measure) + places * size_of::<Point>() + points * totals_bytes(measure)
    }
}
