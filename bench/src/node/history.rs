//! Benchmark setup: starts a node and loads cards and historical taps through its VoltDB port.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;

use super::metrics::{self, TableSize};
use crate::clock;

use crate::contenders::tollgate::{Purpose, Tollgate};
use crate::contenders::{Contender, Options};
use crate::load::closed_loop::{self, ClosedLoop, ClosedResult};
use crate::load::connection::Connection;
use crate::transit::population::Population;
use crate::transit::stream::TapStream;

/// Maximum time spent loading taps.
const FILL_LIMIT_S: f64 = 3_600.0;

/// Time allowed for the table gauges to reflect acknowledged writes.
const GAUGE_LAG: Duration = Duration::from_secs(20);

/// The initial data set of a benchmark.
#[derive(Clone, Copy)]
pub(crate) struct History {
    pub(crate) population: Population,
    pub(crate) seed: u64,
    /// Number of taps sent before measurement starts.
    pub(crate) taps: u64,
}

/// A loaded node, and the tap stream positioned after the last loaded tap.
pub(crate) struct LoadedNode {
    pub(crate) node: Tollgate,
    pub(crate) stream: TapStream,
    /// Throughput during loading.
    pub(crate) taps_per_s: f64,
}

impl History {
    /// Starts an empty node and loads the cards only.
    pub(crate) fn start(&self, options: &Options) -> anyhow::Result<Tollgate> {
        let mut node = Tollgate::start(options, "sync", Purpose::State)?;
        eprintln!("loading {} cards", self.population.len());
        node.load(self.population)?;
        Ok(node)
    }

    /// Sends the historical taps to a node that already contains the cards.
    pub(crate) fn fill(&self, node: Tollgate) -> anyhow::Result<LoadedNode> {
        eprintln!("sending {} taps", self.taps);
        let mut stream = TapStream::new(self.seed, self.population);
        let mut connections = connections(&node)?;
        let plan =
            ClosedLoop { window: node.concurrency().window, seconds: FILL_LIMIT_S, max_calls: self.taps };
        let result = saturate(&plan, &mut stream, &mut connections)?;
        Ok(LoadedNode { node, stream, taps_per_s: result.per_second() })
    }
}

/// Waits until the node's gauges report exactly `taps` stored taps, and returns the table sizes.
///
/// # Errors
///
/// Fails if the count still differs after `GAUGE_LAG`.
pub(crate) fn wait_for_taps(node: &Tollgate, taps: u64) -> anyhow::Result<BTreeMap<String, TableSize>> {
    let mut result = metrics::tables(node.http());
    let rows = |result: &anyhow::Result<BTreeMap<String, TableSize>>| {
        result.as_ref().ok().and_then(|tables| tables.get("card_events")).map_or(0.0, |table| table.rows)
    };
    clock::wait_until(GAUGE_LAG, || {
        if rows(&result) != taps as f64 {
            result = metrics::tables(node.http());
        }
        rows(&result) == taps as f64
    });

    let found = rows(&result);
    let tables = result?;
    ensure!(found == taps as f64, "card_events has {found} rows, but {taps} taps were acknowledged");
    Ok(tables)
}

/// Opens `Tollgate::CONNECTIONS` connections to the node.
pub(crate) fn connections(node: &Tollgate) -> anyhow::Result<Vec<Connection>> {
    (0..Tollgate::CONNECTIONS).map(|_| Connection::new(node.connect()?, node.codec())).collect()
}

/// Runs a closed loop, and returns an error if any call fails.
pub(crate) fn saturate(
    plan: &ClosedLoop,
    stream: &mut TapStream,
    connections: &mut [Connection],
) -> anyhow::Result<ClosedResult> {
    let result = closed_loop::run(plan, &mut || stream.next_tap(), connections, &mut |_, _| {})?;
    let failed = result.tally.counts.failed;
    ensure!(failed == 0, "{failed} calls failed; first error: {:?}", result.tally.first_failure);
    Ok(result)
}
