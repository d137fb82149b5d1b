//! Collects cluster and procedure metadata from the node's published status.

use super::state::SystemState;
use crate::{
    SystemContext,
    system_tables::info::{ClusterInfo, NodeInfo, ParamInfo, PartitionInfo, ProcedureInfo, Routing},
};
use std::net::{IpAddr, SocketAddr};
use tollgate_config::Config;
use tollgate_node::peers::profile::Profile;
use tollgate_procedures::{Kind, parameter::Parameter, procedure::Procedure};
use tollgate_registry::Registry;
use tollgate_services::status::{
    identity::{NodeIdentity, host_id},
    node_status::MachineStatus,
};

/// Returns the cluster topology. If no leader is known, this node is reported as the leader, because it holds
/// calls until one is elected.
pub(super) fn topology(state: &SystemState) -> ClusterInfo {
    let context = &state.context;
    let host = context.replication.leadership().remote_leader.map_or(context.identity.host_id(), host_id);
    let mut nodes = match &context.cluster {
        Some(cluster) => cluster.advertised_nodes().into_iter().map(node_of).collect(),
        None => {
            vec![NodeInfo { host_id: host, start_ms: context.identity.started_ms, ..NodeInfo::default() }]
        }
    };
    nodes.sort_by_key(|node| node.host_id);

    let partition = PartitionInfo { leader: host, replicas: nodes.iter().map(|node| node.host_id).collect() };
    ClusterInfo {
        cluster_id: 0,
        is_secured: !context.security.is_auth_disabled(),
        start_ms: context.identity.cluster_start_ms,
        coordinator: host,
        k_factor: nodes.len().saturating_sub(1) as u16,
        nodes,
        partitions: vec![partition; usize::from(context.config.partitions)],
    }
}

/// Returns the cluster topology with full details for this node. `local` is the address that the client
/// connected to. That address is known to be reachable, so it is advertised instead of the listen address.
pub(super) fn cluster(state: &SystemState, local: SocketAddr) -> ClusterInfo {
    let mut cluster = topology(state);
    for node in &mut cluster.nodes {
        if node.host_id == state.context.identity.host_id() {
            *node = NodeInfo { start_ms: node.start_ms, ..this_node(state, local) };
        }
    }
    cluster
}

/// Returns the addresses and version of a cluster member.
fn node_of(profile: Profile) -> NodeInfo {
    NodeInfo {
        host_id: host_id(profile.member),
        hostname: profile.volt.host.clone(),
        ip_address: profile.volt.host,
        client_port: profile.volt.port,
        admin_port: profile.volt.port,
        http_port: profile.http.port,
        kafka_port: profile.kafka.port,
        internal_port: profile.peers.port,
        build: format!("tollgate-{}", profile.version),
        version: profile.version,
        start_ms: profile.started_ms,
        state: "RUNNING".to_string(),
        ..NodeInfo::default()
    }
}

fn this_node(state: &SystemState, local: SocketAddr) -> NodeInfo {
    let context: &SystemContext = &state.context;
    let listen = context.config.listen.volt.ip();
    let machine = MachineStatus::gather(&context.config);
    let paused = context.router.is_paused();

    NodeInfo {
        host_id: context.identity.host_id(),
        hostname: machine.hostname,
        ip_address: local.ip().to_canonical().to_string(),
        client_interface: interface(listen),
        client_port: local.port(),
        // There is no separate admin port.
        admin_port: local.port(),
        http_port: context.identity.addresses.http.port(),
        kafka_port: context.identity.addresses.kafka.port(),
        internal_port: context.cluster.as_ref().map_or(0, |cluster| cluster.profile.peers.port),
        version: env!("CARGO_PKG_VERSION").to_string(),
        build: NodeIdentity::BUILD.to_string(),
        start_ms: context.identity.started_ms,
        state: if paused { "PAUSED" } else { "RUNNING" }.to_string(),
        cpu_threads: machine.cpu_threads,
        memory_kb: machine.memory_bytes / 1024,
        data_dir: context.config.data_dir.display().to_string(),
    }
}

/// Formats a listen address. The wildcard address becomes an empty string.
fn interface(listen: IpAddr) -> String {
    if listen.is_unspecified() { String::new() } else { listen.to_string() }
}

/// Lists the procedures shown to clients, which excludes system procedures.
pub(super) fn procedures(registry: &Registry) -> Vec<ProcedureInfo> {
    let visible = registry.named().filter(|registered| !registered.procedure.name.starts_with('@'));
    visible.map(|registered| procedure_info(&registered.procedure)).collect()
}

fn procedure_info(procedure: &Procedure) -> ProcedureInfo {
    let routing = match procedure.kind {
        // Clients cannot route by a key that the server computes.
        Kind::Single { parameter }
            if procedure.prepared_parameters.is_some() || procedure.token_parameters.contains(&parameter) =>
        {
            Routing::Everywhere
        }
        Kind::Single { parameter } => Routing::Partitioned { parameter },
        Kind::Directed => Routing::Directed,
        // Clients can send both kinds to any node.
        Kind::Anywhere | Kind::Multi => Routing::Everywhere,
    };

    let param = |parameter: &Parameter| ParamInfo {
        name: parameter.name.clone(),
        param_type: parameter.column_type,
        array: false,
        has_default: parameter.omittable && procedure.signature.is_some(),
        has_postgres_input: procedure.signature.is_some(),
    };

    ProcedureInfo {
        name: procedure.name.clone(),
        read_only: procedure.read_only,
        routing,
        params: procedure.parameters.iter().map(param).collect(),
    }
}

/// Returns the main configuration settings as (name, value, description).
pub(super) fn settings(config: &Config) -> Vec<(String, String, String)> {
    let setting =
        |name: &str, value: String, description: &str| (name.to_string(), value, description.to_string());
    let durability = format!("{:?}", config.durability).to_lowercase();

    vec![
        setting(
            "data_dir",
            config.data_dir.display().to_string(),
            "directory for the write-ahead log and snapshots",
        ),
        setting(
            "partitions",
            config.partitions.to_string(),
            "partition count, fixed when the data directory is created",
        ),
        setting("executors", config.executor_count().to_string(), "threads that run procedures"),
        setting("durability", durability, "durability level required before replying"),
        setting(
            "sync_interval_ms",
            config.sync_interval_ms.to_string(),
            "maximum data loss window with async durability",
        ),
        setting("listen.volt", config.listen.volt.to_string(), "VoltDB protocol listen address"),
        setting("listen.http", config.listen.http.to_string(), "HTTP listen address"),
        setting(
            "limits.connections",
            config.limits.connections.to_string(),
            "maximum concurrent connections",
        ),
        setting(
            "limits.memory_bytes",
            config.limits.memory_bytes.to_string(),
            "memory limit; 0 means 80% of the memory of the machine or container",
        ),
        setting(
            "limits.disk_free_bytes",
            config.limits.disk_free_bytes.to_string(),
            "minimum free disk space",
        ),
        setting(
            "limits.stream_rows",
            config.limits.stream_rows.to_string(),
            "rows retained per stream and partition",
        ),
        setting("snapshot.log_bytes", config.snapshot.log_bytes.to_string(), "log growth between snapshots"),
        setting(
            "snapshot.bytes_per_second",
            config.snapshot.bytes_per_second.to_string(),
            "snapshot write rate limit; 0 means unlimited",
        ),
        setting(
            "log.segment_bytes",
            config.log.segment_bytes.to_string(),
            "size of a write-ahead log segment",
        ),
    ]
}
