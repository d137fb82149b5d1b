//! Row counts and times of plan nodes, for EXPLAIN ANALYZE.

use super::{Clock, Context, Flow, Sink};
use crate::{error::Result, plan::Node};
use rustc_hash::FxHashMap;

/// The measurements of a running query.
pub(crate) struct Profile {
    /// `None` if nodes are not timed.
    clock: Option<Clock>,
    nodes: FxHashMap<*const Node, Totals>,
}

/// Sums over all runs of one node. Times include its inputs, but not the nodes that consume its rows.
#[derive(Default)]
struct Totals {
    loops: u64,
    rows: u64,
    first_row_ns: u64,
    total_ns: u64,
}

impl Profile {
    pub(crate) fn new(clock: Option<Clock>) -> Profile {
        Profile { clock, nodes: FxHashMap::default() }
    }

    /// Formats the measurements of a node as averages per loop.
    pub(crate) fn describe(&self, node: &Node) -> String {
        let Some(totals) = self.nodes.get(&std::ptr::from_ref(node)) else {
            return "(never executed)".to_string();
        };

        let average = |sum: u64| sum as f64 / totals.loops as f64;
        let first = average(totals.first_row_ns) / 1e6;
        let total = average(totals.total_ns) / 1e6;
        let time = if self.clock.is_some() { format!("time={first:.3}..{total:.3} ") } else { String::new() };
        let rows = (average(totals.rows) * 100.0).round() / 100.0;
        format!("(actual {time}rows={rows} loops={})", totals.loops)
    }
}

/// Runs a node and adds its measurements to the context's profile.
#[cold]
pub(super) fn run(node: &Node, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
    let clock = context.profile.as_ref().and_then(|profile| profile.clock);
    let now = || clock.map_or(0, |clock| (clock.stopwatch_ns)());
    let mut rows = 0;
    let mut first_row_ns = None;
    let mut total_ns = 0;
    let mut resumed = now();

    let flow = node.run_operator(context, &mut |context| {
        rows += 1;
        total_ns += now() - resumed;
        first_row_ns.get_or_insert(total_ns);

        let flow = sink(context);
        resumed = now();
        flow
    });

    total_ns += now() - resumed;
    if let Some(profile) = &mut context.profile {
        let totals = profile.nodes.entry(node).or_default();
        totals.loops += 1;
        totals.rows += rows;
        totals.first_row_ns += first_row_ns.unwrap_or(total_ns);
        totals.total_ns += total_ns;
    }

    flow
}
