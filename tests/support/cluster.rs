//! Three servers that are one cluster, called "0", "1" and "2".

use super::{Server, Settings, programs, server::free_address, wait};
use std::{net::SocketAddr, process::Stdio, sync::Arc};
use tollgate_node::peers::report::{ClusterReport, Role};
use tollgate_testkit::cables::{self, Cables};

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Server>,
    pub(crate) peer_ports: Vec<SocketAddr>,
}

impl Cluster {
    /// Writes the configurations of so many nodes. They compare their copies every second, and one that
    /// differs ends.
    pub(crate) fn prepare(count: usize, settings: &Settings) -> Cluster {
        Cluster::prepare_at(&(0..count).map(|_| free_address()).collect::<Vec<_>>(), "127.0.0.1", settings)
    }

    /// The nodes listen for each other at those ports, and look for them at that host.
    fn prepare_at(ports: &[SocketAddr], host: &str, settings: &Settings) -> Cluster {
        let seeds: Vec<String> = ports.iter().map(|port| format!("{host}:{}", port.port())).collect();
        let own_host = if host == cables::HOST { format!("host = {host:?}\n") } else { String::new() };
        let node = |(name, listen): (usize, &SocketAddr)| {
            let made = format!(
                "[log]\nsegment_bytes = \"1MiB\"\n[cluster]\nname = \"{name}\"\n\
                 listen = \"{listen}\"\n{own_host}seeds = {seeds:?}\ncompare_every_ms = \"1s\"\n{}",
                settings.made
            );
            Server::prepare(&Settings { made, ..settings.clone() })
        };
        Cluster { nodes: ports.iter().enumerate().map(node).collect(), peer_ports: ports.to_vec() }
    }

    pub(crate) fn start(settings: &Settings) -> Cluster {
        let mut cluster = Cluster::prepare(3, settings);
        cluster.found();
        cluster
    }

    /// The same, with cables that can be cut. Its clients must not go by the host that the nodes name.
    pub(crate) fn start_with_cables(settings: &Settings) -> (Cluster, Arc<Cables>) {
        let ports = [(); 3].map(|()| free_address());
        let (mut cluster, cables) = (Cluster::prepare_at(&ports, cables::HOST, settings), Cables::to(&ports));
        cluster.found();
        (cluster, cables)
    }

    /// Starts the nodes, founds the cluster at the first, and waits until it is whole.
    pub(crate) fn found(&mut self) {
        self.nodes.iter_mut().for_each(Server::start_unwatched);
        programs::run(&mut self.nodes[0].command(&["cluster", "init"]));
        self.leader();
    }

    /// Waits until all nodes keep up and there is no other member; the one that leads. All have to be in its
    /// term, for a leader that was paused tells of the past until it has heard from the others.
    pub(crate) fn leader(&mut self) -> usize {
        self.nodes.iter_mut().for_each(Server::wait_until_well);
        let leads = |own: ClusterReport| {
            own.nodes[0].view.role == Role::Leader
                && [own.caught_up(), own.nodes.len()] == [self.nodes.len(); 2]
                && self.nodes.iter().all(|node| report(node).term == own.term)
        };
        let leader = wait::until(|| self.nodes.iter().position(|node| leads(report(node))));
        leader.unwrap_or_else(|| panic!("{:#?}", self.nodes.iter().map(report).collect::<Vec<_>>()))
    }

    /// Kills the leader, and starts it again when another one has taken over.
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
        wait::until(|| is_replaced().then_some(())).expect("another node takes over");
    }
}

pub(crate) fn report(node: &Server) -> ClusterReport {
    serde_json::from_value(
        node.request(&node.credentials, "GET", "/api/v1/cluster", "").expect("it runs").json(),
    )
    .expect("a report")
}

/// Runs a command that asks a node over HTTP; what it printed.
pub(crate) fn ask(node: &Server, arguments: &[&str]) -> String {
    programs::run(node.command(arguments).args(["--http", &node.http.to_string()]))
}

/// Has the node of that name lead, by a command to `node`; what that printed. A successor that the machine
/// has held up for a moment is refused, and then an operator asks again, too.
pub(crate) fn transfer(node: &Server, name: &str) -> String {
    let printed = wait::until(|| {
        let mut command = node.command(&["cluster", "transfer", name, "--http", &node.http.to_string()]);
        let output = command.stdin(Stdio::null()).output().expect("the program is there");
        let refusal = String::from_utf8_lossy(&output.stderr);
        let may_pass = ["can take over", "please try again"].iter().any(|words| refusal.contains(words));
        assert!(output.status.success() || may_pass, "{refusal}");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    });
    printed.unwrap_or_else(|| panic!("{name} does not take over: {:#?}", report(node)))
}

/// How often a test kills the leader; `TOLLGATE_FAILOVERS` asks for more.
pub(crate) fn failovers() -> usize {
    std::env::var("TOLLGATE_FAILOVERS").map_or(3, |count| count.parse().expect("a number"))
}
