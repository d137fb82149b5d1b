//! What only the leader does: it brings in the schemas, coordinates Kafka's groups and topics, and exports.
//! All that these know is rows, so each tenure begins by reading them, as a node alone does at its start.
//! What it does for rules is in [`tollgate_services::rules::background`], what it does for tasks in
//! [`super::tasks`].

use super::{
    components::{Core, Services},
    contexts,
};
use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tollgate_api_kafka::KafkaPort;
use tollgate_cluster::consensus::{Consensus, LeaderEpoch};
use tollgate_engine::engine::Engine;
use tollgate_node::{
    runtime::{executor::Input, replication::Leadership, thread::guarded},
    security::Security,
};
use tollgate_registry::schema_change::{GIVEN_AT_START, SchemaChange};
use tollgate_services::{
    export::{self, Exports, SourceNode},
    schema_registry::Schemas,
};
use tollgate_storage::Store;
use tollgate_sys::clock;

const UNFIT_SCHEMAS: &str = "the data cannot go on with the server's schemas";
const LEADER_CHANGED: &str = "nothing was done: the leader has changed";

const LOOK_EVERY: Duration = Duration::from_millis(10);

pub(super) struct LeaderTasks {
    core: Arc<Core>,
    security: Arc<Security>,
    schemas: Arc<Schemas>,
    export_source: SourceNode,
    pub(super) kafka: Arc<KafkaPort>,
    exports: Mutex<Option<Exports>>,
    /// Whether storing the configuration from the files failed in this leader epoch. A new epoch would not
    /// help.
    is_config_refused: AtomicBool,
    /// Whether this node's schemas and packs were not applied, because another node had newer ones when this
    /// leader epoch began.
    had_older_files: AtomicBool,
}

/// Finds out at a follower's start what would else show only when it has to take over.
pub(super) fn check(core: &Core, store: &Store) -> Result<()> {
    let Some(given_us) = schemas_given_us(core).filter(|_| !store.catalog().tables.is_empty()) else {
        return Ok(());
    };
    let change = SchemaChange::by_schemas(&core.router.registry(), store, given_us, clock::wall_us());
    let checked = match change.context(UNFIT_SCHEMAS)? {
        Some(change) => export::check(&core.config.export, change.after()),
        None => export::check(&core.config.export, store.catalog()),
    };
    checked.map_err(|error| {
        anyhow!("{error:#}; if the schema was changed while this node was down, let it catch up with its former file")
    })
}

/// Has the router go by what this node has heard of an operator's pause.
pub(super) fn follow_pause(core: &Core) {
    if core.cluster.is_some() {
        core.router.pause(core.replication.read(Consensus::is_paused));
    }
}

/// `None`: another node was given newer ones.
fn schemas_given_us(core: &Core) -> Option<i64> {
    core.cluster.as_ref().map_or(Some(GIVEN_AT_START), |cluster| cluster.schemas_given_us())
}

impl LeaderTasks {
    pub(super) fn new(core: Arc<Core>, services: &Services) -> Arc<LeaderTasks> {
        Arc::new(LeaderTasks {
            kafka: Arc::new(KafkaPort::new(contexts::kafka(&core, services))),
            security: services.security.clone(),
            schemas: services.schemas.clone(),
            export_source: SourceNode {
                cluster_start_ms: core.identity.cluster_start_ms,
                is_in_cluster: core.cluster.is_some(),
                router: core.router.clone(),
                executors: core.executors.clone(),
                high_watermarks: core.high_watermarks.clone(),
                schemas: services.schemas.clone(),
                facts: services.status.exports.clone(),
            },
            core,
            exports: Mutex::default(),
            is_config_refused: AtomicBool::new(false),
            had_older_files: AtomicBool::new(false),
        })
    }

    /// Waits for a tenure other than that one, and takes up the duties. Returns it when clients are served,
    /// or when it has ended before that. An error is one of the configuration.
    pub(super) async fn begin(&self, last: Option<LeaderEpoch>) -> Result<LeaderEpoch> {
        let replication = &self.core.replication;
        let tenure = replication.wait_for(|now| now.tenure > last).await.tenure.expect("it was waited for");
        let outcome = tokio::select! {
            outcome = self.take_over(tenure) => outcome,
            _ = replication.wait_for(|now| now.tenure != Some(tenure)) => return Ok(tenure),
        };
        if replication.read(Consensus::tenure) == Some(tenure) && !self.core.router.is_stopping() {
            outcome?;
            follow_pause(&self.core);
            replication.change(Consensus::note_serving);
            replication.set_serving(tenure, true);
        }
        Ok(tenure)
    }

    async fn take_over(&self, tenure: LeaderEpoch) -> Result<()> {
        let core = &self.core;
        self.wait_for_partitions().await?;
        let given_us = schemas_given_us(core);
        self.had_older_files.store(given_us.is_none(), Relaxed);
        let brought_in = core.schema_changes.by_schemas(given_us).await;
        let brought_in = brought_in.map(|before| self.security.record_file_changes(&before));
        if !self.tolerate(tenure, "the schema stays as it was", brought_in.context(UNFIT_SCHEMAS))? {
            let before = core.schema_changes.by_schemas(None).await.context(UNFIT_SCHEMAS)?;
            self.security.record_file_changes(&before);
        }
        let registry = core.router.registry();
        let warnings = registry.path_warnings().chain(registry.pack_warnings().iter().cloned());
        warnings.for_each(|warning| tracing::warn!("{warning}"));
        self.schemas.forget();
        self.take_config(tenure).await?;
        self.tolerate(tenure, "the Kafka port is closed while it leads", self.kafka.open().await)?;
        self.tolerate(tenure, "nothing is exported while it leads", self.start_exports()).map(drop)
    }

    /// A long call of an earlier tenure may still have a partition, and none serves before all are back. It
    /// would be undone anyway, so it is ended. If it cannot be, the progress monitor reports a stall.
    async fn wait_for_partitions(&self) -> Result<()> {
        let Core { executors, watchdog, cluster, .. } = &*self.core;
        let mut served = pin!(executors.wait_for(Engine::serves));
        loop {
            if let Ok(outcome) = tokio::time::timeout(LOOK_EVERY, &mut served).await {
                return Ok(outcome?);
            }
            if cluster.is_some() {
                watchdog.end_all(LEADER_CHANGED);
            }
        }
    }

    /// Settles which configuration this tenure goes by.
    async fn take_config(&self, tenure: LeaderEpoch) -> Result<()> {
        let Core { data_config, cluster, executors, .. } = &*self.core;
        self.security.refresh().await;
        let stored = match cluster.as_ref().and_then(|cluster| cluster.agreed_config()) {
            Some(json) => self.security.store_config(json).await,
            None => Ok(()),
        };
        let is_stored = self.tolerate(tenure, "the configuration stays as it was", stored)?;
        self.is_config_refused.store(!is_stored, Relaxed);
        for export in data_config.exports_without_target() {
            tracing::warn!(
                export,
                "rows wait: this node's file lacks the [[export]] that says where they go"
            );
        }
        let rows = data_config.get().session_rows;
        for partition in 0..executors.partitions() {
            executors.tell(executors.owner_of(partition), Input::KeepSessions { partition, rows })?;
        }
        Ok(())
    }

    /// Has another tenure begin if the nodes' files have come to agree on a new configuration, or
    /// this node's schemas and packs have become the newest.
    pub(super) async fn follow_files(&self) {
        if let Leadership { tenure: Some(tenure), is_serving: true, .. } = self.core.replication.leadership()
            && let Some(cluster) = &self.core.cluster
            && (!self.is_config_refused.load(Relaxed) && cluster.agreed_config().is_some()
                || self.had_older_files.load(Relaxed) && cluster.schemas_given_us().is_some())
        {
            cluster.renew(tenure).await;
        }
    }

    /// What keeps a node alone from starting must not end a leader: its successors have the same files, and
    /// would end one after the other. Whether the step has succeeded.
    fn tolerate(&self, tenure: LeaderEpoch, consequence: &'static str, outcome: Result<()>) -> Result<bool> {
        let still_leads = self.core.replication.read(Consensus::tenure) == Some(tenure);
        let Some(cluster) = self.core.cluster.as_ref().filter(|_| still_leads) else {
            return outcome.map(|()| true);
        };
        let warning = outcome.err().map(|error| format!("{consequence}: {error:#}"));
        cluster.warn(consequence, warning.as_deref());
        Ok(warning.is_none())
    }

    fn start_exports(&self) -> Result<()> {
        let (exports, registry) = (self.core.data_config.exports(), self.core.router.registry());
        export::check(&exports, registry.catalog())?;
        self.export_source.facts.begin(&exports, registry.catalog(), self.core.config.partitions);
        *self.exports.lock() = Some(Exports::start(&exports, &self.export_source)?);
        Ok(())
    }

    /// Takes up the duties and lays them down, as leadership comes and goes.
    pub(super) async fn follow_leadership(self: Arc<Self>) {
        let mut last = None;
        loop {
            let begun = self.begin(last).await;
            last = Some(guarded("net", || begun));
            tracing::info!("this node leads");
            self.core.replication.wait_for(|now| !now.is_serving).await;
            tracing::info!("this node no longer leads");
            self.kafka.close();
            // It would be undone anyway, and the calls behind it are owed an answer.
            self.core.watchdog.end_all(LEADER_CHANGED);
            if let Some(exports) = self.exports.lock().take() {
                // They may be waiting for their target, and the next tenure does not wait for them.
                tokio::task::spawn_blocking(move || exports.stop(clock::now() + Duration::from_secs(60)));
            }
        }
    }

    /// Sends no more rows, and keeps how far each export came.
    pub(super) fn stop_exports(&self, deadline: Instant) {
        let exports = self.exports.lock().take();
        exports.into_iter().for_each(|exports| exports.stop(deadline));
    }
}
