//! Draining a node over HTTP, which must leave a quorum.

use crate::support::{Settings, cluster::Cluster, http, wait};
use std::{net::SocketAddr, thread};

fn drain(node: SocketAddr) -> http::Reply {
    http::post_json(node, "/api/v1/admin/drain", "").unwrap()
}

#[test]
fn drain_is_refused_if_the_quorum_needs_the_node() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let follower = cluster.nodes[(leader + 1) % 3].http;
    cluster.nodes[(leader + 2) % 3].kill();

    let reply = drain(follower);
    assert!(reply.status == 409 && reply.body.contains("would lose its quorum"), "{}", reply.body);
    let is_serving = || http::get(follower, "/api/v1/health").unwrap().status == 200;
    wait::until_true(is_serving).expect("the node keeps serving");

    cluster.nodes[(leader + 2) % 3].restart();
    wait::until_true(|| drain(follower).status == 200).expect("two other nodes form a quorum");
    assert!(!is_serving());
}

#[test]
fn at_most_one_of_three_concurrent_drains_succeeds() {
    let mut cluster = Cluster::start(&Settings::default());
    cluster.leader();

    let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.http));
    let requests = Vec::from_iter(nodes.iter().map(|&node| thread::spawn(move || drain(node).status)));
    let mut statuses = Vec::from_iter(requests.into_iter().map(|request| request.join().unwrap()));
    statuses.sort_unstable();
    assert!(statuses == [200, 409, 409] || statuses == [409; 3], "{statuses:?}");
}
