//! Running totals over the rows of one key in one partition. A window is the difference of the totals at its
//! two edges. Each edge has a cursor, which passes every row once as time goes on; checkpoints bound the way
//! of a cursor that has to jump, for a late event or at midnight. Never knows: other keys, what is summed up.

use std::collections::VecDeque;

use super::{
    timeline::{Finger, LocalTimeline},
    totals::Measure,
};
use crate::row::RowRef;

/// The totals of all rows up to a time, plus an offset that is the same for all points of a key.
#[derive(Clone, Debug)]
struct Point {
    time_us: i64,
    rows: i64,
    totals: Box<[i128]>,
}

impl Point {
    fn zero(measure: &Measure, time_us: i64) -> Point {
        Point { time_us, rows: 0, totals: vec![0; measure.width].into() }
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

/// A point that follows an edge.
#[derive(Clone, Debug)]
struct Cursor {
    point: Point,
    /// No row lies after the point and before this time, so that an edge in between costs nothing.
    next_us: i64,
    finger: Finger,
    /// A guess at how many checkpoints are not later than the point.
    checkpoints: usize,
}

impl Cursor {
    fn at(point: &Point) -> Cursor {
        Cursor { point: point.clone(), next_us: point.time_us, finger: Finger::default(), checkpoints: 0 }
    }

    fn retreat(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, edge_us: i64) {
        let mut between = Point::zero(measure, edge_us);
        local.scan(edge_us, self.point.time_us, &mut self.finger, |time_us, row| {
            self.next_us = self.next_us.min(time_us);
            between.count(measure, row);
        });
        self.point.add(&between, -1);
        self.point.time_us = edge_us;
    }
}

#[derive(Debug)]
pub(super) struct KeyTotals {
    /// By rising time. There is always one, and no cursor is before it.
    checkpoints: VecDeque<Point>,
    cursors: Box<[Cursor]>,
    /// At least so many rows are later than the first checkpoint.
    rows: i64,
}

/// Rows from one checkpoint to the next: a checkpoint takes half a byte for each.
fn spacing(measure: &Measure) -> i64 {
    2 * (size_of::<Point>() + totals_bytes(measure)) as i64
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

fn totals_bytes(measure: &Measure) -> usize {
    measure.width * size_of::<i128>()
}

impl KeyTotals {
    /// Counts the rows from the first edge to the last, each once.
    pub(super) fn new(local: LocalTimeline<'_, '_>, measure: &Measure, edges_us: &[i64]) -> KeyTotals {
        let first = Point::zero(measure, edges_us.iter().copied().min().unwrap_or(0));
        let cursors = vec![Cursor::at(&first); edges_us.len()].into();
        let mut totals = KeyTotals { checkpoints: [first].into(), cursors, rows: 0 };
        let mut order: Vec<usize> = (0..edges_us.len()).collect();
        order.sort_unstable_by_key(|edge| edges_us[*edge]);
        for pair in order.windows(2) {
            totals.cursors[pair[1]] = totals.cursors[pair[0]].clone();
            totals.seek(local, measure, pair[1], edges_us[pair[1]]);
        }
        totals.checkpoints.shrink_to_fit();
        totals
    }

    /// Adds the totals at each edge to `sums`.
    pub(super) fn read(
        &mut self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edges_us: &[i64],
        sums: &mut [i128],
    ) {
        for (edge, edge_us) in edges_us.iter().enumerate() {
            self.seek(local, measure, edge, *edge_us);
            for (sum, total) in sums[edge * measure.width..].iter_mut().zip(&self.cursors[edge].point.totals)
            {
                *sum = sum.wrapping_add(*total);
            }
        }
    }

    /// Brings the cursor of an edge to that time.
    fn seek(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, edge: usize, edge_us: i64) {
        if (self.cursors[edge].point.time_us..self.cursors[edge].next_us).contains(&edge_us) {
            return;
        }
        if edge_us < self.checkpoints[0].time_us {
            self.extend_back(local, measure, edge_us);
        }
        let (cursor, checkpoints, spacing) =
            (&mut self.cursors[edge], &mut self.checkpoints, spacing(measure));
        let mut place = count_up_to(checkpoints, edge_us, cursor.checkpoints);
        let (floor, from_us) = (&checkpoints[place - 1], cursor.point.time_us);
        let is_nearer = from_us.abs_diff(edge_us) < edge_us.abs_diff(floor.time_us);
        if from_us > edge_us && is_nearer && cursor.point.rows - floor.rows <= 2 * spacing {
            return cursor.retreat(local, measure, edge_us);
        }
        if !(floor.time_us..=edge_us).contains(&from_us) {
            *cursor = Cursor::at(floor);
        }
        let mut due_rows = floor.rows + spacing;
        let mut leave_checkpoint = |point: &Point| {
            if point.rows >= due_rows {
                checkpoints.insert(place, point.clone());
                (place, due_rows) = (place + 1, point.rows + spacing);
            }
        };
        let point = &mut cursor.point;
        cursor.next_us = local.scan(point.time_us, edge_us, &mut cursor.finger, |time_us, row| {
            // A point has all rows of its time, so none is left among them.
            if time_us > point.time_us {
                leave_checkpoint(point);
                point.time_us = time_us;
            }
            point.count(measure, row);
        });
        leave_checkpoint(point);
        cursor.checkpoints = place;
        self.rows = self.rows.max(point.rows - checkpoints[0].rows);
    }

    /// Lets the checkpoints begin at an earlier time.
    fn extend_back(&mut self, local: LocalTimeline<'_, '_>, measure: &Measure, time_us: i64) {
        let mut first = Cursor::at(&self.checkpoints[0]);
        first.retreat(local, measure, time_us);
        self.rows += self.checkpoints[0].rows - first.point.rows;
        self.checkpoints.push_front(first.point);
        self.thin_out(measure, 1);
    }

    /// Corrects the totals for a row that came (1) or went (-1).
    pub(super) fn change(&mut self, measure: &Measure, time_us: i64, row: RowRef<'_>, sign: i64) {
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
                cursor.next_us = cursor.next_us.min(time_us);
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

    pub(super) fn rows(&self) -> usize {
        self.rows as usize
    }

    /// The bytes of totals with a single checkpoint.
    #[inline]
    pub(super) fn bytes_min(measure: &Measure) -> usize {
        let cursors = measure.edges * (size_of::<Cursor>() + totals_bytes(measure));
        size_of::<KeyTotals>() + cursors + size_of::<Point>() + totals_bytes(measure)
    }

    pub(super) fn bytes(&self, measure: &Measure) -> usize {
        KeyTotals::bytes_min(measure)
            + (self.checkpoints.capacity() - 1) * size_of::<Point>()
            + (self.checkpoints.len() - 1) * totals_bytes(measure)
    }
}
