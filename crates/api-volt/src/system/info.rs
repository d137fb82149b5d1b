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

/// Who leads what. Without a known leader it is this node, where calls wait for one.
pub(super) fn topology(front: &SystemState) -> ClusterInfo {
    let context = &front.context;
    let host = context.replication.leadership().other.map_or(context.identity.host_id(), host_id);
    let mut nodes = match &context.cluster {
        Some(cluster) => cluster.for_clients().into_iter().map(node_of).collect(),
        None => {
            vec![NodeInfo { host_id: host, start_ms: context.identity.started_ms, ..NodeInfo::default() }]
        }
    };
    nodes.sort_by_key(|node| node.host_id);
    let partition = PartitionInfo { leader: host, replicas: nodes.iter().map(|node| node.host_id).collect() };
    ClusterInfo {
        cluster_id: 0,
        is_secured: !context.security.is_open(),
        start_ms: context.identity.cluster_start_ms,
        coordinator: host,
        k_factor: nodes.len().saturating_sub(1) as u16,
        nodes,
        partitions: vec![partition; usize::from(context.config.partitions)],
    }
}

/// Everything of the cluster, as one client sees it. `local`: the address that client connected to, for that
/// is one it can reach, whatever the node listens on.
pub(super) fn cluster(front: &SystemState, local: SocketAddr) -> ClusterInfo {
    let mut cluster = topology(front);
    let own = cluster.nodes.iter_mut().filter(|node| node.host_id == front.context.identity.host_id());
    own.for_each(|node| *node = NodeInfo { start_ms: node.start_ms, ..this_node(front, local) });
    cluster
}

/// What clients need to connect to a node.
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

fn this_node(front: &SystemState, local: SocketAddr) -> NodeInfo {
    let context: &SystemContext = &front.context;
    let listen = context.config.listen.volt.ip();
    let machine = MachineStatus::gather(&context.config);
    let paused = context.router.is_paused();
    NodeInfo {
        host_id: context.identity.host_id(),
        hostname: machine.hostname,
        ip_address: local.ip().to_canonical().to_string(),
        client_interface: interface(listen),
        client_port: local.port(),
        // There is one port for everything: who looks for the administrators' finds it here.
        admin_port: local.port(),
        http_port: context.identity.addresses.http.port(),
        kafka_port: context.identity.addresses.kafka.port(),
        internal_port: context.cluster.as_ref().map_or(0, |cluster| cluster.own.peers.port),
        version: env!("CARGO_PKG_VERSION").to_string(),
        build: NodeIdentity::BUILD.to_string(),
        start_ms: context.identity.started_ms,
        state: if paused { "PAUSED" } else { "RUNNING" }.to_string(),
        cpu_threads: machine.cpu_threads,
        memory_kb: machine.memory_bytes / 1024,
        data_dir: context.config.data_dir.display().to_string(),
    }
}

/// Empty for all interfaces.
fn interface(listen: IpAddr) -> String {
    if listen.is_unspecified() { String::new() } else { listen.to_string() }
}

/// What clients are shown: system procedures are not listed.
pub(super) fn procedures(registry: &Registry) -> Vec<ProcedureInfo> {
    let shown = registry.named().filter(|p| !p.procedure.name.starts_with('@'));
    shown.map(|p| procedure_info(&p.procedure)).collect()
}

fn procedure_info(procedure: &Procedure) -> ProcedureInfo {
    let routing = match procedure.kind {
        Kind::Single { parameter } => Routing::Partitioned { parameter },
        Kind::Directed => Routing::Directed,
        // To clients it is the same: any node will do.
        Kind::Anywhere | Kind::Multi => Routing::Everywhere,
    };
    let param = |p: &Parameter| ParamInfo { name: p.name.clone(), param_type: p.column_type, array: false };
    ProcedureInfo {
        name: procedure.name.clone(),
        read_only: procedure.read_only,
        routing,
        params: procedure.parameters.iter().map(param).collect(),
    }
}

/// The configuration: name, value, description.
pub(super) fn settings(config: &Config) -> Vec<(String, String, String)> {
    let setting = |name: &str, value: String, meaning: &str| (name.to_string(), value, meaning.to_string());
    let durability = format!("{:?}", config.durability).to_lowercase();
    vec![
        setting("data_dir", config.data_dir.display().to_string(), "where the log and the snapshots are"),
        setting("partitions", config.partitions.to_string(), "fixed when the data directory is made"),
        setting("executors", config.executor_count().to_string(), "threads that run procedures"),
        setting("durability", durability, "what a reply waits for"),
        setting(
            "sync_interval_ms",
            config.sync_interval_ms.to_string(),
            "longest loss with durability async",
        ),
        setting("listen.volt", config.listen.volt.to_string(), "the port of VoltDB's clients"),
        setting("listen.http", config.listen.http.to_string(), "the port of HTTP"),
        setting("limits.connections", config.limits.connections.to_string(), "connections at once"),
        setting(
            "limits.memory_bytes",
            config.limits.memory_bytes.to_string(),
            "0: four fifths of the machine's",
        ),
        setting(
            "limits.disk_free_bytes",
            config.limits.disk_free_bytes.to_string(),
            "left alone on the disk",
        ),
        setting(
            "limits.stream_rows",
            config.limits.stream_rows.to_string(),
            "kept by a stream in a partition",
        ),
        setting("snapshot.log_bytes", config.snapshot.log_bytes.to_string(), "log growth between snapshots"),
        setting(
            "snapshot.bytes_per_second",
            config.snapshot.bytes_per_second.to_string(),
            "how fast snapshots are written; 0: no limit",
        ),
        setting("log.segment_bytes", config.log.segment_bytes.to_string(), "size of a file of the log"),
    ]
}
