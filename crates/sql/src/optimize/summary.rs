//! Pushes partial aggregation down into full scans, below joins and expressions.
//!
//! For example, ten million taps can reach the GROUP BY as one row per station. See Yan and Larson, "Eager
//! Aggregation and Lazy Aggregation", 1995.

use super::{Optimizer, is_masked, time::period_of};
use crate::{
    SqlType,
    expression::{Expr, Slot, Slots},
    plan::{Aggregate, AggregateKind, Load, Node, Path, Scan, Subtotal, Summary, SummaryKey},
    postgres::TimeZone,
};
use tollgate_schema::{catalog::TableKind, row, types::Type};

impl Optimizer<'_> {
    /// Adds a [`Summary`] to each eligible full scan below a GROUP BY. The plan must already be pruned.
    pub(crate) fn summarize(&mut self, node: &mut Node) {
        if !self.has_indexes {
            for input in node.inputs_mut() {
                self.summarize(input);
            }
            self.summarize_group(node);
        }
    }

    fn summarize_group(&mut self, node: &mut Node) -> Option<()> {
        let Node::Group { input, keys, aggregates, .. } = node else { return None };
        let scan = leading_scan(input)?;
        if scan.access.path != Path::FullScan
            || scan.hides_order
            || !matches!(self.catalog.table(scan.table).kind, TableKind::Table(_))
        {
            return None;
        }

        let to_subtotal =
            |((_, aggregate), cache): (&(Slot, Aggregate), usize)| subtotal(aggregate, scan, cache);
        let subtotals: Vec<Option<Subtotal>> =
            aggregates.iter().zip(*self.caches..).map(to_subtotal).collect();
        let columns = scan.columns.clone();

        // Collect every expression that is evaluated on the scan's output.
        let mut readers: Vec<&Expr> = keys.iter().map(|(_, key)| key).collect();
        input.visit(&mut |node| readers.extend(node.expressions()));
        for ((_, aggregate), subtotal) in aggregates.iter().zip(&subtotals) {
            match subtotal {
                Some(_) => readers.extend(&aggregate.filter),
                None if ignores_duplicates(aggregate) => readers.extend(aggregate.expressions()),
                None => return None,
            }
        }

        if readers.iter().any(|expr| expr.is_volatile()) {
            return None;
        }

        let read: Slots = readers.iter().flat_map(|expr| expr.slots()).collect();
        let keys = columns
            .iter()
            .filter(|load| read.contains(&load.slot))
            .map(|load| key(*load, &readers, self.time_zone));

        // The keys must fit into 64 bits and each takes at least 8, so nine keys are enough to fail the size
        // check below.
        let keys: Vec<SummaryKey> = keys.take(9).collect::<Option<_>>()?;
        if keys.iter().map(|key| key.bits).sum::<u32>() > u64::BITS {
            return None;
        }

        *self.caches += aggregates.len();
        for ((_, aggregate), subtotal) in aggregates.iter_mut().zip(&subtotals) {
            if subtotal.is_some() {
                aggregate.subtotal = *subtotal;
                aggregate.arguments = Vec::new();
            }
        }

        let scan = leading_scan(input)?;
        scan.choose_columns(&read);
        scan.summary = Some(Summary { keys, subtotals: subtotals.into_iter().flatten().collect() });
        Some(())
    }
}

/// Returns the scan that drives the pipeline: each of its rows passes through all of `node` before the next
/// is read.
fn leading_scan(node: &mut Node) -> Option<&mut Scan> {
    match node {
        Node::Scan(scan) if scan.view.is_none() => Some(scan),
        Node::Filter { input, .. } | Node::Project { input, .. } | Node::Join { left: input, .. } => {
            leading_scan(input)
        }
        _ => None,
    }
}

/// Returns the grouping key for a column, or `None` if its values are probably too distinct to group.
fn key(load: Load, readers: &[&Expr], zone: &TimeZone) -> Option<SummaryKey> {
    let bits = match (load.location, load.column_type) {
        (row::Slot::Tail { .. }, _) => u32::BITS,
        (_, Type::Timestamp) => {
            let (period, since_us) = period_of(readers, load.slot, zone)?;
            let bits = i64::BITS - (period as i64).ilog2();
            return Some(SummaryKey { load, period: Some(period), since_us, bits });
        }
        (_, number) if number.is_integer() => 8 * number.fixed_width()? as u32,
        _ => return None,
    };

    Some(SummaryKey { load, period: None, since_us: None, bits })
}

fn ignores_duplicates(aggregate: &Aggregate) -> bool {
    let is_min_or_max = matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max);
    is_min_or_max || aggregate.is_distinct && aggregate.kind == AggregateKind::Count
}

/// Returns the partial form of `aggregate`, or `None` if the scan cannot compute it from stored rows.
fn subtotal(aggregate: &Aggregate, scan: &Scan, cache: usize) -> Option<Subtotal> {
    use AggregateKind::{Average, Count, Max, Min, Sum};

    let kind = aggregate.kind;
    if aggregate.is_distinct
        || !aggregate.order.is_empty()
        || !matches!(kind, Count | Sum | Average | Min | Max)
    {
        return None;
    }

    let (argument, is_decimal) = match &aggregate.arguments[..] {
        [] => return Some(Subtotal { kind, column: None, is_decimal: false, cache }),
        [Expr::Cast(argument, SqlType::Decimal)] if matches!(kind, Sum | Average) => (&**argument, true),
        [Expr::Call(cast, operand)] if cast.name == "::numeric" && matches!(kind, Sum | Average) => {
            (operand.first()?, false)
        }
        [argument] => (argument, false),
        _ => return None,
    };

    let column = scan.columns.iter().position(|load| *argument == Expr::Slot(load.slot))?;
    let load = scan.columns[column];
    let is_number = load.column_type.is_integer() || load.column_type == Type::Timestamp && !is_decimal;

    if !is_number || is_masked(scan, column) {
        return None;
    }
    Some(Subtotal { kind, column: Some(load), is_decimal, cache })
}
