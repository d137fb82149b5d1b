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
    pub(super) counted: Mutex<Vec<Counters>>,
    /// Each connection's call counters at the last request for interval statistics.
    pub(super) initiated: Mutex<BTreeMap<(i64, ProcedureId), Calls>>,
}

/// How often a change of members is looked for; a new leader and new procedures are told at once.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Looks in an interval of latency and processor time: five seconds.
const LOOKS_PER_INTERVAL: u32 = 10;

impl SystemState {
    pub fn new(context: Arc<SystemContext>) -> Arc<SystemState> {
        let registry = context.router.registry();
        let procedures = Mutex::new((registry.catalog().clone(), Arc::new(info::procedures(&registry))));
        Arc::new(SystemState {
            context,
            subscribers: Subscribers::default(),
            hostname: process::hostname(),
            procedures,
            counted: Mutex::default(),
            initiated: Mutex::default(),
        })
    }

    /// What clients can call.
    pub(super) fn procedures(&self) -> Arc<Vec<ProcedureInfo>> {
        let registry = self.context.router.registry();
        let mut known = self.procedures.lock();
        if !Arc::ptr_eq(&known.0, registry.catalog()) {
            *known = (registry.catalog().clone(), Arc::new(info::procedures(&registry)));
        }
        known.1.clone()
    }

    /// Tells subscribers what changed and ends intervals, for ever.
    pub async fn watch(self: Arc<SystemState>) {
        let mut every = tokio::time::interval(LOOK_EVERY);
        let mut looks = 0;
        loop {
            let replication = &self.context.replication;
            let known = replication.leadership().other;
            tokio::select! {
                _ = every.tick() => looks += 1,
                () = self.context.schema_changes.next() => {}
                _ = replication.wait_for(|now| now.other != known) => {}
            }
            if !self.subscribers.is_empty() {
                let ring = self.context.router.ring();
                self.subscribers.tell_changes(&info::topology(&self), &self.procedures(), ring);
            }
            if looks == LOOKS_PER_INTERVAL {
                looks = 0;
                self.context.latency.end_interval(clock::wall_us() / 1000);
                self.context.process.cpu_load.end_interval();
            }
        }
    }
}
