//! Selects the components that each front end receives.

use super::components::{Core, Services};
use std::sync::Arc;
use tollgate_api_http::HttpContext;
use tollgate_api_http_admin::AdminContext;
use tollgate_api_kafka::KafkaContext;
use tollgate_api_postgres::PostgresContext;
use tollgate_api_volt::{SystemContext, VoltContext};
use tollgate_services::status::{
    connections::Connections, consumer_lag::ConsumerLagSource, historical_packs::HistoricalExposures,
};

pub(super) fn volt(core: &Core, services: &Services) -> Arc<VoltContext> {
    Arc::new(VoltContext {
        port: services.ports.volt.clone(),
        identity: core.identity,
        router: core.router.clone(),
        cluster: core.cluster.clone(),
        security: services.security.clone(),
        memory_pool: core.memory_pool.clone(),
        latency: services.latency.clone(),
        clients: Arc::default(),
    })
}

pub(super) fn system_procedures(
    core: &Core,
    services: &Services,
    clients: Arc<Connections>,
) -> Arc<SystemContext> {
    Arc::new(SystemContext {
        identity: core.identity,
        config: core.config.clone(),
        router: core.router.clone(),
        executors: core.executors.clone(),
        replication: core.replication.clone(),
        cluster: core.cluster.clone(),
        security: services.security.clone(),
        memory_pool: core.memory_pool.clone(),
        schema_changes: core.schema_changes.clone(),
        snapshots: core.snapshots.clone(),
        sql: services.sql.clone(),
        board: core.board.clone(),
        latency: services.latency.clone(),
        process: services.status.process.clone(),
        ports: services.ports.clone(),
        clients,
    })
}

pub(super) fn kafka(core: &Core, services: &Services) -> Arc<KafkaContext> {
    Arc::new(KafkaContext {
        port: services.ports.kafka.clone(),
        identity: core.identity,
        config: core.config.clone(),
        data_config: core.data_config.clone(),
        router: core.router.clone(),
        executors: core.executors.clone(),
        cluster: core.cluster.clone(),
        security: services.security.clone(),
        memory_pool: core.memory_pool.clone(),
        latency: services.latency.clone(),
        tracer: services.tracer.clone(),
        high_watermarks: core.high_watermarks.clone(),
        schemas: services.schemas.clone(),
        schema_changes: core.schema_changes.clone(),
        clock: core.clock.clone(),
    })
}

pub(super) fn postgres(core: &Core, services: &Services) -> Arc<PostgresContext> {
    Arc::new(PostgresContext {
        port: services.ports.postgres.clone(),
        has_tls: services.ports.tls.is_some(),
        router: core.router.clone(),
        cluster: core.cluster.clone(),
        security: services.security.clone(),
        memory_pool: core.memory_pool.clone(),
        sql: services.sql.clone(),
        board: core.board.clone(),
        started_ms: core.identity.started_ms,
    })
}

pub(super) fn http(core: &Core, services: &Services) -> Arc<HttpContext> {
    Arc::new(HttpContext {
        port: services.ports.http.clone(),
        config: core.config.clone(),
        router: core.router.clone(),
        executors: core.executors.clone(),
        cluster: core.cluster.clone(),
        security: services.security.clone(),
        memory_pool: core.memory_pool.clone(),
        latency: services.latency.clone(),
        tracer: services.tracer.clone(),
        board: core.board.clone(),
        schemas: services.schemas.clone(),
        sql: services.sql.clone(),
        rules: services.rules.clone(),
        historical_exposures: HistoricalExposures::default(),
    })
}

pub(super) fn http_admin(
    core: &Core,
    services: &Services,
    consumer_lag: Arc<dyn ConsumerLagSource>,
) -> Arc<AdminContext> {
    Arc::new(AdminContext {
        imports: services.imports.clone(),
        webhooks: services.webhooks.clone(),
        identity: core.identity,
        config: core.config.clone(),
        replication: core.replication.clone(),
        cluster: core.cluster.clone(),
        board: core.board.clone(),
        disk_tier: services.rules.disk_tier.clone(),
        clock: core.clock.clone(),
        snapshots: core.snapshots.clone(),
        status: services.status.clone(),
        rules: services.rules.clone(),
        consumer_lag,
    })
}
