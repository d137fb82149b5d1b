//! Runs a plan. Each node puts a row into its slots and calls the sink that it was given, so a row is copied
//! only by nodes that have to keep it: those that sort, group or hash. It never knows a clock: how long a
//! statement may run is decided by whoever is told of its work.

mod aggregate;
mod columns;
mod evaluate;
mod masked;
mod partitions;
mod row_set;
pub(crate) mod scan;
mod sets;
pub(crate) mod sort;
mod summary;
mod window;

pub(crate) use evaluate::constant;
pub use partitions::{Partitions, SnapshotSource};

use crate::{
    Datum, Usage,
    budget::{Budget, STEPS_PER_ROW},
    error::Result,
    expression::{Expr, Slot},
    plan::{JoinKind, Node},
};
use row_set::RowSet;
use std::rc::Rc;
use tollgate_schema::ring::Ring;

/// What a statement is given to run, besides the rows.
pub struct Environment<'a> {
    /// The values of the parameters that were open when it was planned, each of its type.
    pub parameters: &'a [Datum],
    /// What NOW is, in microseconds since 1970.
    pub now_us: i64,
    /// Says where a key is, if the statement sees several partitions.
    pub ring: Option<&'a Ring>,
    /// The approximate limit on its computed values, working memory and buffered result together.
    pub memory_bytes: usize,
    /// Receives regular progress reports, and may end the statement with an error.
    pub watch: &'a mut dyn FnMut(Usage) -> Result<()>,
}

/// The stack that one node may take with its expressions and the sinks above it. Joins run their inputs
/// inside each other's sinks, so a statement may need this for each of its nodes.
const STACK_BYTES: usize = 1 << 20;

/// Whether a sink wants more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    More,
    Enough,
}

/// Takes the row that is in the slots.
pub(crate) type Sink<'s> = &'s mut dyn FnMut(&mut Context<'_>) -> Result<Flow>;

/// Returns from a loop over rows once the sink has had enough.
macro_rules! pass {
    ($flow:expr) => {
        if $flow? == $crate::execute::Flow::Enough {
            return Ok($crate::execute::Flow::Enough);
        }
    };
}
use pass;

/// How many slots and caches a statement has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Frame {
    pub(crate) slots: usize,
    pub(crate) caches: usize,
}

/// A running statement.
pub(crate) struct Context<'a> {
    pub(crate) slots: Vec<Datum>,
    caches: Vec<Cache>,
    partitions: Partitions<'a>,
    turn: partitions::PartitionCursor,
    ring: Option<&'a Ring>,
    now_us: i64,
    pub(crate) budget: Budget<'a>,
    /// The rounds of all recursions so far.
    rounds: i64,
}

/// What a node or a subquery keeps from one run to the next.
#[derive(Default)]
enum Cache {
    #[default]
    Empty,
    /// The answer of a subquery, with what its outer slots held.
    Datum(Vec<Datum>, Datum),
    Set(Vec<Datum>, RowSet, Reservation),
    Table(Rc<sets::HashTable>),
    Round(Rc<Vec<Datum>>),
    Amount(summary::Amount),
}

/// The bytes that a node holds. It gives them back when it ends, but not after an error, which ends all.
#[derive(Default)]
struct Reservation(usize);

impl<'a> Context<'a> {
    pub(crate) fn new(
        frame: Frame,
        partitions: Partitions<'a>,
        environment: &'a mut Environment<'_>,
    ) -> Context<'a> {
        let mut slots = Vec::with_capacity(frame.slots);
        // Most are integers, whose copies are much cheaper than clones of any datum.
        slots.extend(environment.parameters.iter().map(|datum| match datum {
            Datum::Integer(number) => Datum::Integer(*number),
            datum => datum.clone(),
        }));
        slots.resize_with(frame.slots, Datum::default);
        Context {
            slots,
            caches: (0..frame.caches).map(|_| Cache::Empty).collect(),
            partitions,
            turn: partitions::PartitionCursor::default(),
            ring: environment.ring,
            now_us: environment.now_us,
            budget: Budget::new(environment.memory_bytes, environment.watch),
            rounds: 0,
        }
    }

    /// Counts work, in rows.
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

    /// Appends what the slots hold.
    #[inline]
    fn save(&self, slots: &[Slot], row: &mut Vec<Datum>) {
        row.extend(slots.iter().map(|slot| self.slots[*slot].clone()));
    }

    /// Puts a row into the slots, which counts as work.
    #[inline]
    fn restore(&mut self, slots: &[Slot], row: &[Datum]) -> Result<()> {
        for (slot, datum) in slots.iter().zip(row) {
            match (&mut self.slots[*slot], datum) {
                (Datum::Integer(held), Datum::Integer(number)) => *held = *number,
                (held, _) => *held = datum.clone(),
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
    /// Gives its rows to the sink. Answers `Enough` if the sink did.
    pub(crate) fn run(&self, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
        context.budget.spend(1)?;
        stacker::maybe_grow(STACK_BYTES, 8 * STACK_BYTES, || self.run_operator(context, sink))
    }

    fn run_operator(&self, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
        match self {
            Node::Values { rows, slots } => values(rows, slots, context, sink),
            Node::Rows { table, slots } => emit(table.rows.iter(), slots, context, sink),
            Node::Function { function, arguments, slots } => {
                let mut values = Vec::new();
                context.compute(arguments, &mut values)?;
                if values.iter().any(Datum::is_null) {
                    return Ok(Flow::More);
                }
                let rows = (function.code)(&values)?.zip(1..).map(|(mut row, number)| {
                    row.push(Datum::Integer(number));
                    row
                });
                emit(rows, slots, context, sink)
            }
            Node::Scan(scan) if scan.hides_order => masked::run(scan, context, sink),
            Node::Scan(scan) => scan.visit(context, |context, _| sink(context)),
            Node::Filter { input, conditions } => input.run(context, &mut |context| {
                if context.all_hold(conditions)? { sink(context) } else { Ok(Flow::More) }
            }),
            Node::Project { input, computed } => input.run(context, &mut |context| {
                for (slot, expr) in computed {
                    context.slots[*slot] = expr.value(context)?;
                }
                sink(context)
            }),
            Node::Join { kind: JoinKind::Inner, left, right, .. } => {
                left.run(context, &mut |context| right.run(context, sink))
            }
            Node::Join { kind, left, right, nulled, .. } => {
                left.run(context, &mut |context| partners(*kind, right, nulled, context, sink))
            }
            Node::HashLookup { input, keys, probes, carried, cache } => {
                sets::HashTable::of(input, keys, carried, *cache, context)?
                    .look_up(probes, carried, context, sink)
            }
            Node::Partitionwise { input, caches } => partitions::in_turn(input, caches, context, sink),
            Node::Group { input, keys, aggregates } => {
                aggregate::group(input, keys, aggregates, context, sink)
            }
            Node::Window { input, window, carried } => window.run(input, carried, context, sink),
            Node::Distinct { input, keys } => sets::distinct(input, keys, context, sink),
            Node::Sort { input, keys, offset, limit, carried } => {
                let range = sort::range(offset, limit, context)?;
                sort::run(input, keys, range, carried, context, sink)
            }
            Node::Union { inputs } => {
                for input in inputs {
                    pass!(input.run(context, sink));
                }
                Ok(Flow::More)
            }
            Node::Intersection { inputs, is_except, is_all, slots } => {
                sets::intersection(inputs, (*is_except, *is_all), slots, context, sink)
            }
            Node::Recursion { inputs, is_all, slots, round } => {
                sets::recursion(inputs, *is_all, slots, *round, context, sink)
            }
            Node::LastRound { slots, round } => {
                let Cache::Round(cells) = &context.caches[round.cache] else { return Ok(Flow::More) };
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
        pass!(sink(context));
    }
    Ok(Flow::More)
}

fn emit(
    rows: impl Iterator<Item = impl AsRef<[Datum]>>,
    slots: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    for row in rows {
        context.restore(slots, row.as_ref())?;
        pass!(sink(context));
    }
    Ok(Flow::More)
}

/// What an outer join makes of one row of its left side.
fn partners(
    kind: JoinKind,
    right: &Node,
    nulled: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let mut has_partner = false;
    let flow = right.run(context, &mut |context| {
        has_partner = true;
        if kind == JoinKind::Anti { Ok(Flow::Enough) } else { sink(context) }
    })?;
    if has_partner {
        return Ok(if kind == JoinKind::Anti { Flow::More } else { flow });
    }
    context.budget.spend(nulled.len())?;
    nulled.iter().for_each(|slot| context.slots[*slot] = Datum::Null);
    sink(context)
}
