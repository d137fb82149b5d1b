//! Leader-only work: applying schemas, coordinating Kafka groups and topics, and running imports and
//! exports.
//!
//! All of this state is stored in tables and is reloaded at the start of each leader epoch. Background work
//! for rules is in `tollgate_services::rules::background`, and scheduled tasks are in `super::tasks`.

use super::{
    components::{Core, Services},
    contexts, token_key,
};
use anyhow::{Context, Result, anyhow, bail};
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
use tollgate_export::{Exports, SourceNode};
use tollgate_import::Imports;
use tollgate_node::{
    background::promotion,
    calls::schema_change::breaking_changes,
    runtime::{replication::Leadership, thread::guarded},
    security::Security,
};
use tollgate_registry::schema_change::{CONFIGURED_AT_START, SchemaChange};
use tollgate_rules::CompiledCatalog;
use tollgate_services::schema_registry::Schemas;
use tollgate_storage::Store;
use tollgate_sys::clock;

const INCOMPATIBLE_SCHEMAS: &str = "the stored data is incompatible with the server's schemas";
const LEADER_CHANGED: &str = "the call had no effect: the leader has changed";

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The services that start when this node becomes the leader and stop when it steps down.
pub(super) struct LeaderTasks {
    core: Arc<Core>,
    security: Arc<Security>,
    schemas: Arc<Schemas>,
    export_source: SourceNode,
    pub(super) kafka: Arc<KafkaPort>,
    imports: Arc<Imports>,
    exports: Mutex<Option<Exports>>,
    /// Whether storing the file-based configuration failed in this leader epoch. If so, the node does not
    /// start a new epoch to retry.
    is_config_rejected: AtomicBool,
    /// Whether this node's schemas and packs were not applied, because another node had newer ones when this
    /// leader epoch began.
    had_older_files: AtomicBool,
    /// Whether the partitions also write for the previous release.
    is_upgrading: AtomicBool,
}

/// Validates a follower's schemas and exports at startup, so that errors surface before a failover.
pub(super) fn check(core: &Core, store: &Store) -> Result<()> {
    let Some(timestamp_us) = schemas_timestamp_us(core) else { return Ok(()) };
    if store.catalog().tables.is_empty() {
        return Ok(());
    }

    let registry = core.router.registry();
    let change = SchemaChange::by_schemas(&registry, store, timestamp_us, clock::wall_us())
        .context(INCOMPATIBLE_SCHEMAS)?;

    // As the leader, this node could not run its procedures: they need a change that it must refuse. After a
    // rolling restart, neither could any other node.
    let stored = CompiledCatalog::from(store.catalog().clone());
    if let Some(change) = &change
        && !core.config.allow_breaking_changes
        && registry.check(&stored).is_err()
        && let Some(changes) = breaking_changes(store.catalog(), &stored.policies(), &[], change)
    {
        bail!(
            "{INCOMPATIBLE_SCHEMAS}: {changes}\n\
             If you intend this, start every node once with TOLLGATE_ALLOW_BREAKING_CHANGES=true"
        );
    }

    let catalog = change.as_ref().map_or(store.catalog(), |change| change.after());
    tollgate_export::check(&core.config.export, catalog).map_err(|error| {
        anyhow!(
            "{error:#}; if the schema changed while this node was down, start it with its previous file \
             until it has caught up"
        )
    })
}

/// Applies the cluster-wide pause state to the router.
pub(super) fn sync_pause_state(core: &Core) {
    if core.cluster.is_some() {
        // Under the lock, so that a stale value cannot overwrite a concurrent `@Pause` or `@Resume`.
        core.replication.read(|consensus| core.router.pause(consensus.is_paused()));
    }
}

/// Returns the timestamp of this node's schema files, or `None` if another node has newer ones.
fn schemas_timestamp_us(core: &Core) -> Option<i64> {
    core.cluster.as_ref().map_or(Some(CONFIGURED_AT_START), |cluster| cluster.schemas_given_us())
}

/// Returns the creation time of the database in milliseconds. Cells export to the same topics and can be
/// created in the same millisecond, so each also sets bits that no time uses.
fn export_cluster_id(core: &Core) -> i64 {
    const TIME_BITS: u32 = 44;

    let cell = core.router.ring().cell().map_or(0, |cell| i64::from(cell.ownership.first_partition()) + 1);
    cell << TIME_BITS | core.identity.cluster_start_ms
}

impl LeaderTasks {
    pub(super) fn new(core: Arc<Core>, services: &Services) -> Arc<LeaderTasks> {
        Arc::new(LeaderTasks {
            kafka: Arc::new(KafkaPort::new(contexts::kafka(&core, services))),
            security: services.security.clone(),
            schemas: services.schemas.clone(),
            export_source: SourceNode {
                cluster_id: export_cluster_id(&core),
                restored_us: 0,
                epoch: 0,
                is_in_cluster: core.cluster.is_some(),
                router: core.router.clone(),
                executors: core.executors.clone(),
                high_watermarks: core.high_watermarks.clone(),
                schemas: services.schemas.clone(),
                security: services.security.clone(),
                supervisor: core.board.supervisor.clone(),
                stats: services.export_stats.clone(),
            },
            core,
            imports: services.imports.clone(),
            exports: Mutex::default(),
            is_config_rejected: AtomicBool::new(false),
            had_older_files: AtomicBool::new(false),
            is_upgrading: AtomicBool::new(false),
        })
    }

    /// Waits for a leader epoch after `last` and starts the leader's services. Returns the epoch once the
    /// node serves clients, or earlier if the epoch ends.
    ///
    /// # Errors
    ///
    /// Fails if the configuration or schemas cannot be applied.
    pub(super) async fn begin(&self, last: Option<LeaderEpoch>) -> Result<LeaderEpoch> {
        let replication = &self.core.replication;
        let leader_epoch = replication
            .wait_for(|state| state.leader_epoch > last)
            .await
            .leader_epoch
            .expect("the awaited state has a leader epoch");

        let outcome = tokio::select! {
            outcome = self.take_over(leader_epoch) => outcome,
            _ = replication.wait_for(|state| state.leader_epoch != Some(leader_epoch)) => return Ok(leader_epoch),
        };

        if replication.read(Consensus::leader_epoch) == Some(leader_epoch) && !self.core.router.is_stopping()
        {
            outcome?;
            sync_pause_state(&self.core);
            replication.change(Consensus::record_serving);
            replication.set_serving(leader_epoch, true);
        }

        Ok(leader_epoch)
    }

    async fn take_over(&self, leader_epoch: LeaderEpoch) -> Result<()> {
        let core = &self.core;
        self.wait_for_partitions().await?;

        // Nothing may be decided before the time is checked, and imports start below.
        core.clock.check(&core.replication, &core.router, core.board.last_timestamp_us());

        self.apply_schemas(leader_epoch).await?;

        // The next step can hand the leadership to a member that knows nothing of the restore.
        promotion::take_over(&core.board.supervisor, &core.router, &core.executors, &core.config.data_dir)
            .await?;
        token_key::activate(core).await?;

        // Schema files can also break stored procedures that they do not declare. The others remain usable.
        for error in core.router.registry().planning_errors() {
            tracing::error!("{error}; its calls fail until you correct or drop it");
        }

        for warning in core.router.registry().pack_warnings().iter() {
            tracing::warn!("{warning}");
        }

        for warning in core.router.registry().unmasked_copies() {
            tracing::warn!("{warning}");
        }

        self.schemas.invalidate();
        self.activate_config(leader_epoch).await?;
        self.tolerate(
            leader_epoch,
            "the Kafka port is closed while this node is the leader",
            self.kafka.open().await,
        )?;

        self.tolerate(
            leader_epoch,
            "exports are stopped while this node is the leader",
            self.start_exports(),
        )?;
        self.tolerate(
            leader_epoch,
            "imports are stopped while this node is the leader",
            self.imports.start(&core.board.supervisor),
        )?;
        Ok(())
    }

    /// Applies this node's schemas. If that fails, a cluster leader continues with the stored schema, and
    /// only the compiled procedures that cannot run on it are unavailable.
    async fn apply_schemas(&self, leader_epoch: LeaderEpoch) -> Result<()> {
        let core = &self.core;
        let timestamp_us = schemas_timestamp_us(core);
        self.had_older_files.store(timestamp_us.is_none(), Relaxed);

        // A confirmation covers this node's own change, not the reversal of a newer one.
        let allows_breaking_changes = core.config.allow_breaking_changes && timestamp_us.is_some();
        let applied = core.schema_changes.apply_startup_schemas(timestamp_us, allows_breaking_changes).await;
        if let Ok(before) = &applied {
            self.security.record_file_changes(before);
        }

        let registry = core.router.registry();
        let mismatch = registry.named().find_map(|registered| registered.mismatch.as_deref());
        let outcome = match (applied, mismatch) {
            (Ok(_), _) => Ok(()),
            // The error would advise to confirm a reversal of the newer schema.
            (Err(_), Some(mismatch)) if timestamp_us.is_none() => Err(anyhow!("{mismatch}")),
            (Err(error), _) => Err(error).context(INCOMPATIBLE_SCHEMAS),
        };
        self.tolerate(leader_epoch, "the schema was not changed", outcome)?;

        registry.check_system_tables().context(INCOMPATIBLE_SCHEMAS)
    }

    /// Waits until all partitions are ready. Cancels long calls from an earlier leader epoch, which would be
    /// rolled back anyway. If a call cannot be canceled, the progress monitor reports a stall.
    async fn wait_for_partitions(&self) -> Result<()> {
        let Core { executors, watchdog, cluster, .. } = &*self.core;
        let mut served = pin!(executors.wait_for(Engine::is_serving));
        loop {
            if let Ok(outcome) = tokio::time::timeout(POLL_INTERVAL, &mut served).await {
                return Ok(outcome?);
            }
            if cluster.is_some() {
                watchdog.cancel_long_calls(LEADER_CHANGED);
            }
        }
    }

    /// Determines and applies the configuration for this leader epoch.
    async fn activate_config(&self, leader_epoch: LeaderEpoch) -> Result<()> {
        let Core { data_config, cluster, executors, .. } = &*self.core;
        self.security.refresh().await;

        let stored = match cluster.as_ref().and_then(|cluster| cluster.agreed_config()) {
            Some(json) => self.security.store_config(json).await,
            None => Ok(()),
        };
        let is_stored = self.tolerate(leader_epoch, "the configuration was not changed", stored)?;
        self.is_config_rejected.store(!is_stored, Relaxed);
        for export in data_config.exports_without_target() {
            tracing::warn!(
                export,
                "export is suspended: this node's configuration has no matching [[export]] section"
            );
        }

        if let Err(error) = self.raise_format_version() {
            tracing::warn!(
                "{error:#}; idempotency keys are also stored in the old format until this succeeds"
            );
        }
        self.retain_sessions()?;

        let disk_rows_max = self.core.config.limits.transaction_disk_rows;
        for partition in 0..executors.partitions() {
            executors.visit(partition, move |partition| partition.disk_rows_max = disk_rows_max)?;
        }

        Ok(())
    }

    /// Shuts out the previous release, unless a member still runs it.
    fn raise_format_version(&self) -> Result<()> {
        if self.core.cluster.as_ref().is_some_and(|cluster| cluster.unfinished_upgrade().is_some()) {
            return Ok(());
        }

        self.core.format.raise()
    }

    /// Makes the partitions store replies in the format of the previous release too, for as long as that
    /// release can open the data.
    fn retain_sessions(&self) -> Result<()> {
        let Core { data_config, format, executors, .. } = &*self.core;
        let is_upgrading = !format.is_active();
        self.is_upgrading.store(is_upgrading, Relaxed);

        let rows = if is_upgrading { data_config.get().session_rows.max(1) } else { 0 };
        for partition in 0..executors.partitions() {
            executors.visit(partition, move |partition| partition.retain_sessions(rows))?;
        }

        Ok(())
    }

    /// Stops writing for the previous release once the last member has been upgraded.
    pub(super) fn finish_upgrade(&self) {
        if !self.is_upgrading.load(Relaxed) {
            return;
        }

        // A deposed leader may have an outdated list of members.
        if self.core.replication.leadership().is_serving
            && let Err(error) = self.raise_format_version()
        {
            tracing::debug!("{error:#}");
        }

        if self.core.format.is_active() {
            // This fails only at shutdown.
            let _ = self.retain_sessions();
        }
    }

    /// Starts a new leader epoch if the nodes' files now agree on a new configuration, or if this node's
    /// schemas and packs have become the newest.
    pub(super) async fn apply_file_changes(&self) {
        if let Leadership { leader_epoch: Some(leader_epoch), is_serving: true, .. } =
            self.core.replication.leadership()
            && let Some(cluster) = &self.core.cluster
            && (!self.is_config_rejected.load(Relaxed) && cluster.agreed_config().is_some()
                || self.had_older_files.load(Relaxed) && cluster.schemas_given_us().is_some())
        {
            cluster.restart_leadership(leader_epoch).await;
        }
    }

    /// Downgrades a startup error to a warning on a cluster leader, and returns whether the step succeeded.
    /// If this node exited instead, the next leader would fail in the same way, because it has the same
    /// configuration and schema files.
    fn tolerate(
        &self,
        leader_epoch: LeaderEpoch,
        consequence: &'static str,
        outcome: Result<()>,
    ) -> Result<bool> {
        let still_leads = self.core.replication.read(Consensus::leader_epoch) == Some(leader_epoch);
        let cluster = match &self.core.cluster {
            Some(cluster) if still_leads => cluster,
            _ => return outcome.map(|()| true),
        };

        let warning = outcome.err().map(|error| format!("{consequence}: {error:#}"));
        cluster.warn(consequence, warning.as_deref());
        Ok(warning.is_none())
    }

    fn start_exports(&self) -> Result<()> {
        let exports = self.core.data_config.exports();
        let registry = self.core.router.registry();
        tollgate_export::check(&exports, registry.catalog())?;
        let SourceNode { stats, supervisor, .. } = &self.export_source;
        stats.register(&exports, registry.catalog(), self.core.config.partitions, supervisor);

        let (restored_us, epoch) =
            tollgate_node::runtime::directory::restore_marks(&self.core.config.data_dir)?;
        let source = SourceNode { restored_us, epoch, ..self.export_source.clone() };
        let suspended = self.core.data_config.exports_without_target();
        *self.exports.lock() = Some(Exports::start(&exports, suspended, &source)?);
        Ok(())
    }

    /// Starts and stops the leader's services as this node gains and loses leadership.
    pub(super) async fn follow_leadership(self: Arc<Self>) {
        let mut last = None;
        loop {
            let begun = self.begin(last).await;
            last = Some(guarded("net", || begun));
            tracing::info!("this node is now the leader");

            self.core.replication.wait_for(|state| !state.is_serving).await;
            tracing::info!("this node is no longer the leader");
            self.kafka.close();

            // The threads end on their own, and their batches fail in another leader epoch.
            drop(self.imports.stop());

            // Long calls would be rolled back anyway. Cancel them so that queued calls get a response.
            self.core.watchdog.cancel_long_calls(LEADER_CHANGED);
            if let Some(exports) = self.exports.lock().take() {
                // An export may be blocked on its destination, which must not delay the next epoch.
                tokio::task::spawn_blocking(move || exports.stop(clock::now() + Duration::from_secs(60)));
            }
        }
    }

    /// Stops the imports, and the exports after they have stored their offsets.
    pub(super) fn stop(&self, deadline: Instant) {
        let imports = self.imports.stop();
        let exports = self.exports.lock().take();
        if let Some(exports) = exports {
            exports.stop(deadline);
        }
        if let Some(imports) = imports {
            imports.join(deadline);
        }
    }
}
