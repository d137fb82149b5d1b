//! A test cluster of server processes, by default three nodes named "0", "1" and "2".

use super::{Server, Settings, programs, server::free_address, wait};
use std::{net::SocketAddr, process::Stdio, sync::Arc};
use tollgate_node::peers::report::{ClusterReport, Role};
use tollgate_testkit::cables::{self, Cables};

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Server>,
    pub(crate) peer_ports: Vec<SocketAddr>,
}

impl Cluster {
    /// Writes the configurations of `count` nodes. The nodes compare their replicas every second, and a node
    /// that diverges exits.
    pub(crate) fn prepare(count: usize, settings: &Settings) -> Cluster {
        Cluster::prepare_at(&(0..count).map(|_| free_address()).collect::<Vec<_>>(), "127.0.0.1", settings)
    }

    /// Configures nodes that listen for peers on `ports` and connect to each other through `host`.
    fn prepare_at(ports: &[SocketAddr], host: &str, settings: &Settings) -> Cluster {
        let seeds: Vec<String> = ports.iter().map(|port| format!("{host}:{}", port.port())).collect();
        let host_key = if host == cables::HOST { format!("host = {host:?}\n") } else { String::new() };
        let node = |(name, listen): (usize, &SocketAddr)| {
            let dynamic_sections = format!(
                "[log]\nsegment_bytes = \"1MiB\"\n[cluster]\nname = \"{name}\"\n\
                 listen = \"{listen}\"\n{host_key}seeds = {seeds:?}\ncompare_every_ms = \"1s\"\n{}",
                settings.dynamic_sections
            );
            Server::prepare(&Settings { dynamic_sections, ..settings.clone() })
        };

        Cluster { nodes: ports.iter().enumerate().map(node).collect(), peer_ports: ports.to_vec() }
    }

    /// Starts three nodes and waits until they have formed a cluster.
    pub(crate) fn start(settings: &Settings) -> Cluster {
        let mut cluster = Cluster::prepare(3, settings);
        cluster.bootstrap();
        cluster
    }

    /// Starts a cluster whose peer traffic goes through proxies that can inject network faults. Clients must
    /// not use the host that the nodes advertise.
    pub(crate) fn start_with_proxies(settings: &Settings) -> (Cluster, Arc<Cables>) {
        let ports = [(); 3].map(|()| free_address());
        let mut cluster = Cluster::prepare_at(&ports, cables::HOST, settings);
        let cables = Cables::start(&ports);
        cluster.bootstrap();
        (cluster, cables)
    }

    /// Starts the nodes, initializes the cluster on the first one, and waits until all have joined.
    pub(crate) fn bootstrap(&mut self) {
        for node in &mut self.nodes {
            node.spawn();
        }
        programs::run(&mut self.nodes[0].command(&["cluster", "init"]));
        self.leader();
    }

    /// Waits until the members are exactly these nodes and all have caught up, then returns the leader's
    /// index. All nodes must be in the same term, because a resumed leader reports stale state until it hears
    /// from its peers.
    pub(crate) fn leader(&mut self) -> usize {
        for node in &mut self.nodes {
            node.wait_until_healthy();
        }

        let leads = |status: ClusterReport| {
            status.nodes[0].view.role == Role::Leader
                && status.caught_up() == self.nodes.len()
                && status.nodes.len() == self.nodes.len()
                && self.nodes.iter().all(|node| report(node).term == status.term)
        };

        let leader = wait::until(|| self.nodes.iter().position(|node| leads(report(node))));
        leader.unwrap_or_else(|| panic!("{:#?}", self.nodes.iter().map(report).collect::<Vec<_>>()))
    }

    /// Kills the leader and restarts it once another node has taken over.
    pub(crate) fn fail_over(&mut self) {
        let leader = self.leader();
        self.nodes[leader].kill();
        self.wait_for_successor(leader);
        self.nodes[leader].restart();
    }

    pub(crate) fn wait_for_successor(&self, former: usize) {
        let other = &self.nodes[(former + 1) % self.nodes.len()];
        let is_replaced =
            || report(other).leader().is_some_and(|leader| leader.view.name != former.to_string());
        wait::until_true(is_replaced).expect("another node takes over");
    }
}

/// Returns the cluster status as seen by `node`.
pub(crate) fn report(node: &Server) -> ClusterReport {
    serde_json::from_value(
        node.request(&node.credentials, "GET", "/api/v1/cluster", "").expect("the node is running").json(),
    )
    .expect("a report")
}

/// Runs a CLI command against the node's HTTP port and returns its standard output.
pub(crate) fn run_cli(node: &Server, arguments: &[&str]) -> String {
    programs::run(node.command(arguments).args(["--url", &node.http.to_string()]))
}

/// Transfers leadership to the node `name` through `node`, and returns the command's output. Retries on
/// transient errors, such as a successor that briefly lags on a busy machine.
pub(crate) fn transfer(node: &Server, name: &str) -> String {
    let printed = wait::until(|| {
        let mut command = node.command(&["cluster", "transfer", name, "--url", &node.http.to_string()]);
        let output = command.stdin(Stdio::null()).output().expect("cannot run tollgate");
        let rejection = String::from_utf8_lossy(&output.stderr);
        let is_transient = ["no eligible successor", "try again", "is recovering"]
            .iter()
            .any(|text| rejection.contains(text));
        assert!(output.status.success() || is_transient, "{rejection}");

        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    });

    printed.unwrap_or_else(|| panic!("{name} did not become the leader: {:#?}", report(node)))
}

/// Returns the number of failovers per test: `TOLLGATE_FAILOVERS`, or 3 by default.
pub(crate) fn failovers() -> usize {
    std::env::var("TOLLGATE_FAILOVERS").map_or(3, |count| count.parse().expect("a number"))
}
