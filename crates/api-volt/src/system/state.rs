//! State shared by system procedure calls over the VoltDB and HTTP ports, and the task that maintains it.

use super::{info, subscribers::Subscribers};
use crate::{SystemContext, system_tables::info::ProcedureInfo};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tollgate_engine::counters::Counters;
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::catalog::Catalog;
use tollgate_services::status::call_stats::Calls;
use tollgate_sys::{clock, process};

/// The state shared by all system procedure calls.
pub struct SystemState {
    pub(super) context: Arc<SystemContext>,
    pub(super) subscribers: Subscribers,
    pub(super) hostname: String,
    /// The procedures that clients can call, with the catalog they were listed for.
    procedures: Mutex<(Arc<Catalog>, Arc<Vec<ProcedureInfo>>)>,
    /// Each executor's counters at the last request for interval statistics.
    pub(super) last_counters: Mutex<Counters>,
    /// Each connection's call counters at the last request for interval statistics.
    pub(super) last_connection_counters: Mutex<BTreeMap<(i64, ProcedureId), Calls>>,
}

/// The polling interval for membership changes. Leader and schema changes are pushed immediately.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of polls in the five-second sampling interval for latency and CPU usage.
const POLLS_PER_SAMPLE: u32 = 10;

impl SystemState {
    pub fn new(context: Arc<SystemContext>) -> Arc<SystemState> {
        let registry = context.router.registry();
        let procedures = Mutex::new((registry.catalog().clone(), Arc::new(info::procedures(&registry))));
        Arc::new(SystemState {
            context,
            subscribers: Subscribers::default(),
            hostname: process::hostname(),
            procedures,
            last_counters: Mutex::default(),
            last_connection_counters: Mutex::default(),
        })
    }

    /// Returns the procedures that clients can call. The list is cached until the catalog changes.
    pub(super) fn procedures(&self) -> Arc<Vec<ProcedureInfo>> {
        let registry = self.context.router.registry();
        let mut cached = self.procedures.lock();
        if !Arc::ptr_eq(&cached.0, registry.catalog()) {
            *cached = (registry.catalog().clone(), Arc::new(info::procedures(&registry)));
        }

        cached.1.clone()
    }

    /// Pushes changes to subscribers and rolls over the latency and CPU sampling intervals. Never returns.
    pub async fn watch(self: Arc<SystemState>) {
        let mut ticker = tokio::time::interval(POLL_INTERVAL);
        let mut polls = 0;
        let mut schema_change = std::pin::pin!(self.context.schema_changes.next_change());
        loop {
            let replication = &self.context.replication;
            let leader = replication.leadership().remote_leader;
            tokio::select! {
                _ = ticker.tick() => polls += 1,
                // Subscribe again before reading the schema, which another thread may change meanwhile.
                () = &mut schema_change => schema_change.set(self.context.schema_changes.next_change()),
                _ = replication.wait_for(|now| now.remote_leader != leader) => {}
            }
            if !self.subscribers.is_empty() {
                let ring = self.context.router.ring();
                self.subscribers.push_changes(&info::topology(&self), &self.procedures(), ring);
            }

            if polls == POLLS_PER_SAMPLE {
                polls = 0;
                self.context.latency.end_interval(clock::wall_us() / 1000);
                self.context.process.cpu_load.end_interval();
            }
        }
    }
}
