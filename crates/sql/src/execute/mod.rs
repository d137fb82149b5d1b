//! The push-based query executor.
//!
//! Each node writes a row to its slots and calls its sink, so only nodes that sort, group or hash have to
//! copy rows. Timeouts are enforced by the caller's progress callback.

mod accumulator;
mod aggregate;
mod columns;
mod disk;
mod evaluate;
mod masked;
mod partitions;
mod percentile;
mod profile;
mod row_set;
pub(crate) mod scan;
mod sets;
mod sliding;
pub(crate) mod sort;
mod summary;
mod system_view;
mod volatile;
mod window;

pub(crate) use evaluate::constant;
pub use partitions::{Partitions, SnapshotSource};
pub(crate) use profile::Profile;
pub use volatile::Clock;

use crate::{
    Datum, Random, Usage,
    budget::{Budget, STEPS_PER_ROW},
    error::Result,
    expression::{Expr, Slot},
    plan::{JoinKind, Node},
};
use row_set::RowSet;
use std::rc::Rc;
use tollgate_schema::ring::Ring;

/// The parameters and limits for one execution of a statement.
pub struct Environment<'a> {
    /// Values of the parameters that were unbound at planning time, already converted to their types.
    pub parameters: &'a [Datum],
    /// The value of NOW, in microseconds since the Unix epoch.
    pub now_us: i64,
    /// The source of random values. It advances, so the statements of a transaction can share it.
    pub random: Random,
    /// The clock for EXPLAIN ANALYZE, `CLOCK_TIMESTAMP` and `PG_SLEEP`.
    pub clock: Option<&'a Clock>,
    /// Maps keys to partitions. Needed if the statement reads more than one partition.
    pub ring: Option<&'a Ring>,
    /// Approximate limit on the total size of computed values, working memory and the buffered result.
    pub memory_bytes: usize,
    /// Receives regular progress reports, and may end the statement with an error.
    pub watch: &'a mut dyn FnMut(Usage) -> Result<()>,
}

/// Stack space guaranteed to each node for its expressions and the sinks above it. A join runs one input
/// inside the other's sink, so stack usage grows with the number of nodes.
const STACK_BYTES: usize = 1 << 20;

/// Whether a sink wants more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    Stop,
}

/// A callback that consumes the row currently in the slots.
pub(crate) type Sink<'s> = &'s mut dyn FnMut(&mut Context<'_>) -> Result<Flow>;

/// Returns from the enclosing function on an error or `Flow::Stop`.
macro_rules! try_flow {
    ($flow:expr) => {
        if $flow? == $crate::execute::Flow::Stop {
            return Ok($crate::execute::Flow::Stop);
        }
    };
}
use try_flow;

/// The number of slots and caches that a statement needs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Frame {
    pub(crate) slots: usize,
    pub(crate) caches: usize,
}

/// The state of a running statement.
pub(crate) struct Context<'a> {
    pub(crate) slots: Vec<Datum>,
    caches: Vec<Cache>,
    partitions: Partitions<'a>,
    partition_cursor: partitions::PartitionCursor,
    ring: Option<&'a Ring>,
    now_us: i64,
    random: &'a mut Random,
    pub(crate) clock: Option<&'a Clock>,
    /// Set only for EXPLAIN ANALYZE.
    pub(crate) profile: Option<Box<Profile>>,
    pub(crate) budget: Budget<'a>,
    /// Total iterations of all recursive queries so far.
    rounds: i64,
}

/// State that a node or subquery retains between runs.
#[derive(Default)]
enum Cache {
    #[default]
    Empty,
    /// The values of a subquery's outer slots, and its result for those values.
    Datum(Vec<Datum>, Datum),
    Set(Vec<Datum>, RowSet, Reservation),
    Table(Rc<sets::HashTable>),
    Round(Rc<Vec<Datum>>),
    Partial(summary::PartialAggregate),
}

/// Bytes reserved by a node, which releases them when it finishes. No release is needed after an error,
/// because the whole statement is aborted.
#[derive(Default)]
struct Reservation(usize);

impl<'a> Context<'a> {
    pub(crate) fn new(
        frame: Frame,
        partitions: Partitions<'a>,
        environment: &'a mut Environment<'_>,
    ) -> Context<'a> {
        let mut slots = Vec::with_capacity(frame.slots);
        // Most parameters are integers, and copying one is much cheaper than `Datum::clone`.
        slots.extend(environment.parameters.iter().map(|datum| match datum {
            Datum::Integer(number) => Datum::Integer(*number),
            datum => datum.clone(),
        }));
        slots.resize_with(frame.slots, Datum::default);

        Context {
            slots,
            caches: (0..frame.caches).map(|_| Cache::Empty).collect(),
            partitions,
            partition_cursor: partitions::PartitionCursor::default(),
            ring: environment.ring,
            now_us: environment.now_us,
            random: &mut environment.random,
            clock: environment.clock,
            profile: None,
            budget: Budget::new(environment.memory_bytes, environment.watch),
            rounds: 0,
        }
    }

    /// Charges the budget for processing `rows` rows.
    #[inline]
    fn spend(&mut self, rows: usize) -> Result<()> {
        self.budget.spend(rows * STEPS_PER_ROW)
    }

    #[inline]
    fn reserve(&mut self, reservation: &mut Reservation, bytes: usize) -> Result<()> {
        reservation.0 += bytes;
        self.budget.hold(bytes)
    }

    fn release(&mut self, reservation: &mut Reservation) {
        self.budget.release(std::mem::take(&mut reservation.0));
    }

    /// Appends the values of `slots` to `row`.
    #[inline]
    fn save(&self, slots: &[Slot], row: &mut Vec<Datum>) {
        row.extend(slots.iter().map(|slot| self.slots[*slot].clone()));
    }

    /// Copies `row` into `slots` and charges the budget.
    #[inline]
    fn restore(&mut self, slots: &[Slot], row: &[Datum]) -> Result<()> {
        for (slot, datum) in slots.iter().zip(row) {
            match (&mut self.slots[*slot], datum) {
                (Datum::Integer(current), Datum::Integer(number)) => *current = *number,
                (current, _) => *current = datum.clone(),
            }
        }
        self.budget.spend(STEPS_PER_ROW.max(slots.len()))
    }

    /// Appends the values of the expressions.
    #[inline]
    pub(crate) fn compute<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        row: &mut Vec<Datum>,
    ) -> Result<()> {
        for expr in exprs {
            row.push(expr.value(self)?);
        }
        Ok(())
    }

    #[inline]
    fn all_hold(&mut self, conditions: &[Expr]) -> Result<bool> {
        for condition in conditions {
            if condition.truth(self)? != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Node {
    /// Pushes this node's rows to `sink`. Returns `Flow::Stop` only if `sink` returned `Flow::Stop`.
    pub(crate) fn run(&self, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
        context.budget.spend(1)?;
        stacker::maybe_grow(STACK_BYTES, 8 * STACK_BYTES, || match context.profile {
            None => self.run_operator(context, sink),
            Some(_) => profile::run(self, context, sink),
        })
    }

    fn run_operator(&self, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
        match self {
            Node::Values { rows, slots } => values(rows, slots, context, sink),
            Node::Rows { table, slots } => emit(table.rows.iter(), slots, context, sink),
            Node::Function { function, arguments, slots } => {
                let mut values = Vec::new();
                context.compute(arguments, &mut values)?;
                let rows = function.rows(&values, &mut context.budget)?.zip(1..).map(|(mut row, number)| {
                    row.push(Datum::Integer(number));
                    row
                });
                emit(rows, slots, context, sink)
            }
            Node::Scan(scan) if scan.hides_order => masked::run(scan, context, sink),
            Node::Scan(scan) => scan.visit(context, |context, _| sink(context)),
            Node::Filter { input, conditions } => input.run(context, &mut |context| {
                if context.all_hold(conditions)? { sink(context) } else { Ok(Flow::Continue) }
            }),
            Node::Project { input, computed } => input.run(context, &mut |context| {
                for (slot, expr) in computed {
                    context.slots[*slot] = expr.value(context)?;
                }
                sink(context)
            }),
            Node::Join { kind: JoinKind::Inner | JoinKind::Dependent, left, right, .. } => {
                left.run(context, &mut |context| right.run(context, sink))
            }
            Node::Join { kind, left, right, nulled, .. } => {
                left.run(context, &mut |context| outer_join_row(*kind, right, nulled, context, sink))
            }
            Node::HashLookup { input, keys, probes, carried, cache } => {
                let table = sets::HashTable::get_or_build(input, keys, carried, *cache, context)?;
                table.look_up(probes, carried, context, sink)
            }
            Node::Materialize { input, slots, cache } => {
                let table = sets::HashTable::get_or_build(input, &[], slots, *cache, context)?;
                table.look_up(&[], slots, context, sink)
            }
            Node::Partitionwise { input, caches } => {
                partitions::run_partitionwise(input, caches, context, sink)
            }
            Node::Group { input, keys, sets, aggregates } => {
                aggregate::group(input, keys, sets, aggregates, context, sink)
            }
            Node::Window { input, window, carried } => window.run(input, carried, context, sink),
            Node::Distinct { input, keys } => sets::distinct(input, keys, context, sink),
            Node::Sort { input, keys, offset, limit, carried } => {
                let range = sort::range(offset, limit, context)?;
                sort::run(input, keys, range, carried, context, sink)
            }
            Node::Union { inputs } => {
                for input in inputs {
                    try_flow!(input.run(context, sink));
                }
                Ok(Flow::Continue)
            }
            Node::Intersection { inputs, is_except, is_all, slots } => {
                sets::intersection(inputs, *is_except, *is_all, slots, context, sink)
            }
            Node::Recursion { inputs, is_all, slots, round } => {
                sets::recursion(inputs, *is_all, slots, *round, context, sink)
            }
            Node::WorkTableScan { slots, round } => {
                let Cache::Round(cells) = &context.caches[round.cache] else { return Ok(Flow::Continue) };
                emit(cells.clone().chunks(slots.len()), slots, context, sink)
            }
        }
    }
}

fn values(rows: &[Vec<Expr>], slots: &[Slot], context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
    for row in rows {
        for (slot, expr) in slots.iter().zip(row) {
            context.slots[*slot] = expr.value(context)?;
        }
        context.spend(1)?;
        try_flow!(sink(context));
    }

    Ok(Flow::Continue)
}

fn emit(
    rows: impl Iterator<Item = impl AsRef<[Datum]>>,
    slots: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    for row in rows {
        context.restore(slots, row.as_ref())?;
        try_flow!(sink(context));
    }
    Ok(Flow::Continue)
}

/// Runs the right side of a left join or anti join for the current left row.
fn outer_join_row(
    kind: JoinKind,
    right: &Node,
    nulled: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let mut has_match = false;
    let flow = right.run(context, &mut |context| {
        has_match = true;
        if kind == JoinKind::Anti { Ok(Flow::Stop) } else { sink(context) }
    })?;
    if has_match {
        return Ok(if kind == JoinKind::Anti { Flow::Continue } else { flow });
    }

    context.budget.spend(nulled.len())?;
    for slot in nulled {
        context.slots[*slot] = Datum::Null;
    }

    sink(context)
}
