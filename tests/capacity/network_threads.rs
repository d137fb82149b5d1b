//! Distribution of connections over the network threads.

use crate::support::{
    Server, Settings, cluster::Cluster, http::PersistentConnection, kafka_client::KafkaClient,
};
use std::{collections::BTreeMap, fs};

/// Returns how often each network thread has been scheduled.
fn context_switches(server: &Server) -> BTreeMap<String, u64> {
    let tasks = fs::read_dir(format!("/proc/{}/task", server.process_id())).unwrap();
    let switches = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        let name = status.lines().next().filter(|line| line.starts_with("Name:\tnet"))?;
        let counts = status.lines().filter_map(|line| line.split_once("_ctxt_switches:\t"));
        Some((name.to_string(), counts.map(|(_, count)| count.parse::<u64>().unwrap()).sum()))
    };

    tasks.flatten().filter_map(switches).collect()
}

/// Sends requests that need no executor over eight connections to `entry`. Returns how many network threads
/// of `leader` they wake.
fn responding_threads(entry: &Server, leader: &Server) -> usize {
    const REQUESTS: u64 = 100;

    let before = context_switches(leader);
    let mut connections = [(); 8].map(|()| PersistentConnection::open(entry.http).unwrap());
    for _ in 0..REQUESTS {
        for connection in &mut connections {
            connection.send("/api/v1/sql", "not JSON").unwrap();
            assert_eq!(connection.receive().unwrap().status, 400);
        }
    }

    context_switches(leader).into_iter().filter(|(name, count)| count - before[name] >= REQUESTS / 2).count()
}

#[test]
fn eight_executors_get_four_network_threads() {
    let mut server = Server::with(&Settings { partitions: 8, keys: "executors = 8", ..Settings::default() });
    assert_eq!(responding_threads(&server, &server), 4);

    // Every thread reaches the group coordinator.
    let mut clients = [(); 4].map(|()| KafkaClient::connect(&server));
    for client in clients.iter_mut() {
        client.commit("readers", "FRAUD", &[(0, 0)]);
    }

    assert!(server.stop().success());
}

#[test]
fn forwarded_connections_use_several_network_threads() {
    let mut cluster = Cluster::start(&Settings { keys: "network_threads = 4", ..Settings::default() });
    let leader = cluster.leader();
    assert!(responding_threads(&cluster.nodes[(leader + 1) % 3], &cluster.nodes[leader]) > 1);
}
