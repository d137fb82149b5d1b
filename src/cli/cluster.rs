//! `tollgate cluster`: cluster initialization, status, leadership and membership. Except for `init`, the
//! commands send an HTTP request to any node and wait for the change to take effect.

use super::{
    node::NodeUrl,
    options,
    output::{Grid, grouped, print_json, print_line, print_warning, time_text},
    rules::api::parse_response,
    serve::Serve,
};
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use std::{process::ExitCode, time::Duration};
use tollgate_api_http_admin::cluster::NodeSelector;
use tollgate_client::{ServerAddress, http};
use tollgate_cluster::consensus::check_removal;
use tollgate_node::peers::{
    joining,
    report::{ClusterReport, NodeReport, Outage, Role},
};
use tollgate_sys::{clock, stop::StopSignal};

/// Initialize, inspect and manage a cluster
#[derive(Args)]
pub(super) struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Initialize a cluster with the local node as its first member
    ///
    /// The node can be running or stopped. The options are the same as for `serve`. On restored data, this
    /// starts a new cluster epoch, and members of the old cluster stop when they see it.
    Init(Serve),
    /// Show the role and replication state of each node
    ///
    /// Exits with code 0 if the contacted node is a member, the leader is serving, and all members are caught
    /// up and have no warnings.
    Status {
        #[command(flatten)]
        url: NodeUrl,
        /// Print the result as one line of JSON
        #[arg(long)]
        json: bool,
    },
    /// Wait for a new node to catch up and become a voter
    ///
    /// Start the node with an empty data directory and an existing member in `cluster.seeds`.
    Add(OneNode),
    /// Remove a node permanently, transferring leadership first if necessary
    Remove(OneNode),
    /// Wait for a new node to become a voter, then remove the old one
    Replace {
        #[command(flatten)]
        old: OneNode,
        /// Name of the replacement node
        new: String,
    },
    /// Transfer leadership to another node; calls wait during the transfer
    Transfer {
        /// Name of the new leader [default: the most up-to-date follower]
        name: Option<String>,
        #[command(flatten)]
        url: NodeUrl,
    },
    /// Move leadership and clients away from a node until it is restarted
    ///
    /// Fails if the cluster would lose its quorum without the node.
    Drain {
        /// Node name, as set in `cluster.name` [default: the contacted node]
        name: Option<String>,
        #[command(flatten)]
        url: NodeUrl,
        /// Wait this many seconds before exiting, so that load balancers notice the change
        #[arg(long, value_name = "N", value_parser = options::seconds)]
        wait: Option<f64>,
    },
    /// List recent leader changes with their causes and timings
    #[command(name = "elections")]
    Explain(NodeUrl),
}

#[derive(Args)]
struct OneNode {
    /// Node name, as set in `cluster.name`
    name: String,
    #[command(flatten)]
    url: NodeUrl,
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time without progress after which a command stops waiting.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    pub(super) fn run(self) -> Result<ExitCode> {
        let done = match self.action {
            Action::Init(node) => {
                let config = node.config()?;
                for warning in &config.warnings {
                    print_warning(warning);
                }

                joining::init_cluster(&config)?;
                format!(
                    "{} initialized a cluster in {}; to add a node, start it with an empty data directory \
                     and this node in cluster.seeds",
                    config.cluster.name,
                    std::path::absolute(&config.data_dir)?.display()
                )
            }
            Action::Status { url, json } => return status(url.address()?, json),
            Action::Add(node) => add(node.url.address()?, &node.name)?,
            Action::Remove(node) => remove(node.url.address()?, &node.name)?,
            Action::Replace { old, new } if old.name == new => bail!(
                "the old and new names are the same; to replace a node under the same name, restart it \
                 with an empty data directory"
            ),
            Action::Replace { old, new } => {
                member(&report(old.url.address()?)?, &old.name)?;
                print_line(&add(old.url.address()?, &new)?)?;
                remove(old.url.address()?, &old.name)?
            }
            Action::Transfer { name, url } => transfer(url.address()?, name.as_deref())?,
            Action::Drain { name, url, wait } => {
                ensure!(
                    name.is_some() || url.named()?.len() <= 1,
                    "several URLs are given; name the node to drain"
                );

                let done = drain(url.address()?, name.as_deref())?;
                StopSignal::default().wait_until(clock::now() + Duration::from_secs_f64(wait.unwrap_or(0.0)));
                done
            }
            Action::Explain(url) => list_elections(url.address()?)?,
        };

        print_line(done.trim_end())?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Fetches a node's view of the cluster.
pub(super) fn report(node: &ServerAddress) -> Result<ClusterReport> {
    let response = http::get(node, "/api/v1/cluster")?;
    let report: ClusterReport = parse_response(&response.body).with_context(|| node.to_string())?;
    ensure!(!report.nodes.is_empty(), "the cluster report lists no nodes");
    Ok(report)
}

fn send_request(node: &ServerAddress, path: &str, name: Option<&str>) -> Result<ClusterReport> {
    let request = serde_json::to_vec(&NodeSelector { node: name.map(str::to_string) })?;
    Ok(serde_json::from_reader(http::post(node, path, &request)?)?)
}

/// Returns the address and report of `peer`, which is listed in the report `cluster` from `origin`. Verifies
/// the peer's identity, because its advertised address can lead elsewhere from this machine.
fn contact(
    origin: &ServerAddress,
    cluster: &ClusterReport,
    peer: &NodeReport,
) -> Result<(ServerAddress, ClusterReport)> {
    let name = &peer.view.name;
    let address = peer
        .http
        .parse::<ServerAddress>()
        .ok()
        .with_context(|| format!("the address of {name} is not known"))?;
    let address = address.with_tls_of(origin);
    let reached = report(&address)?;
    ensure!(
        reached.id == cluster.id && reached.nodes[0].view.name == *name,
        "{name} advertises {address}, but another node responds there; run the command on {name}"
    );
    Ok((address, reached))
}

fn member<'a>(report: &'a ClusterReport, name: &str) -> Result<&'a NodeReport> {
    let named = report.nodes.iter().filter(|node| node.view.name == name && node.view.role.is_member());
    let found = named.min_by_key(|node| node.view.is_alive);
    found.with_context(|| format!("unknown member {name}; see `tollgate cluster status`"))
}

fn status(node: &ServerAddress, as_json: bool) -> Result<ExitCode> {
    let report = report(node)?;
    if as_json {
        print_json(&report)?;
    } else {
        print_line(&status_text(&report))?;
    }

    let is_healthy = report
        .nodes
        .iter()
        .all(|node| node.view.is_caught_up && node.view.warnings.is_empty() || !node.view.role.is_member());
    let is_member = report.nodes[0].view.role.is_member();

    // A deliberate pause must not hold up a rolling restart.
    let serves = report.leader().is_some() && matches!(report.outage, None | Some(Outage::Paused));
    Ok(if is_healthy && is_member && serves { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn status_text(report: &ClusterReport) -> String {
    let mut grid = Grid::new(&["node", "role", ">log index", "version", "HTTP", "state"]);
    let mut nodes: Vec<&NodeReport> = report.nodes.iter().collect();
    nodes.sort_by_key(|node| &node.view.name);
    for node @ NodeReport { view, version, http, .. } in nodes {
        let role = format!("{:?}", view.role).to_lowercase();
        let index = grouped(view.committed_index);
        grid.row(vec![
            view.name.clone(),
            role,
            index,
            version.clone(),
            http.clone(),
            state_text(report, node),
        ]);
    }

    let voters = report.voters();
    let summary = match (&report.id, report.leader(), report.caught_up().saturating_sub(voters / 2 + 1)) {
        (None, ..) => "not initialized; run `tollgate cluster init` so that other nodes can join".to_string(),
        _ if report.nodes[0].view.role == Role::Outsider => {
            "this node is not a member; query another node".to_string()
        }
        (_, None, _) if report.nodes[0].view.role == Role::Applicant => {
            "this node has no data and cannot join without a leader; query a node that has data".to_string()
        }
        (_, None, _) => format!("no leader: a quorum requires {} of {voters} voters", voters / 2 + 1),
        (.., 0) => "cannot tolerate a voter failure".to_string(),
        (.., spare) => format!("tolerates the failure of {spare} of {voters} voters"),
    };

    let name = &report.nodes[0].view.name;
    let term = report.term;
    let version = report.cluster_version();
    let mut text =
        format!("{}reported by {name} (term {term}, cluster version {version}): {summary}", grid.render());

    if let Some(outage) = report.outage {
        text += &format!("\nno decisions are being made: {outage}");
    }

    let newest = report.members().map(|node| node.cluster_version).max();
    if let Some(blocker) = newest.and_then(|newest| report.upgrade_blocker(newest)) {
        text += &format!("\n{blocker}");
    }
    text
}

fn state_text(report: &ClusterReport, node: &NodeReport) -> String {
    let view = &node.view;
    let alive_with_same_name =
        report.nodes.iter().filter(|other| other.view.name == view.name && other.view.is_alive);
    let mut text = match view.role {
        _ if !view.is_alive => return "unreachable".to_string(),
        Role::Outsider => "removed; stop this node",
        Role::Applicant if alive_with_same_name.count() > 1 => "cannot join: duplicate node name",
        Role::Applicant => "requesting to join",
        _ if view.is_receiving => "fetching snapshots",
        _ if view.is_caught_up && !view.warnings.is_empty() => "degraded",
        _ if view.is_caught_up => "ok",
        _ if report.leader().is_none() => "waiting for a leader",
        _ => "catching up",
    }
    .to_string();

    if let Some(impediment) = view.impediment {
        text += &format!("; {impediment}");
    }
    text.extend(view.warnings.iter().map(|warning| format!("; {warning}")));
    if !node.differs_in.is_empty() {
        text += &format!("; differs in {}", node.differs_in.join(", "));
    }

    text
}

/// Polls the cluster until `pending` returns `None`. Fails with the pending message if it stays the same for
/// `STALL_TIMEOUT`, unless a learner is still catching up.
fn wait_for(node: &ServerAddress, pending: impl Fn(&ClusterReport) -> Option<String>) -> Result<()> {
    let bar = ProgressBar::new_spinner();
    let mut since = clock::now();
    loop {
        let report = report(node)?;
        let Some(text) = pending(&report) else { return Ok(()) };
        if text != bar.message()
            || report.nodes.iter().any(|node| node.view.is_alive && node.view.role == Role::Learner)
        {
            since = clock::now();
        }

        ensure!(since.elapsed() < STALL_TIMEOUT, "{text}");
        bar.set_message(text);
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn add(node: &ServerAddress, name: &str) -> Result<String> {
    let reachable: Vec<_> =
        report(node)?.nodes.into_iter().map(|node| node.view).filter(|view| view.is_alive).collect();
    match reachable.iter().filter(|node| node.name == name).min_by_key(|node| node.role == Role::Outsider) {
        Some(known) if known.role == Role::Outsider => {
            eprintln!("{name} was removed; waiting for it to restart with an empty data directory")
        }
        Some(_) => {
            eprintln!("{name} will receive a copy of all data and become a voter once it has caught up")
        }
        None => {
            let names = reachable.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
            eprintln!("waiting for node {name}; reachable nodes: {names}");
        }
    }

    wait_for(node, |report| {
        let end = grouped(report.leader().map_or(0, |leader| leader.view.committed_index));
        match report.nodes.iter().filter(|node| node.view.name == name).max_by_key(|node| node.view.is_alive)
        {
            Some(new) if new.view.is_caught_up => None,
            Some(new) if new.view.is_alive && new.view.role.is_member() => Some(format!(
                "{name}: {} (log index {} of {end})",
                state_text(report, new),
                grouped(new.view.committed_index)
            )),
            Some(new) if new.view.is_alive => Some(format!("{name}: {}", state_text(report, new))),
            _ => Some(format!(
                "{name} is unreachable; start it with an empty data directory and an existing member in \
                 cluster.seeds"
            )),
        }
    })?;

    Ok(format!("{name} has caught up and is now a voter"))
}

fn transfer(node: &ServerAddress, to: Option<&str>) -> Result<String> {
    let after = send_request(node, "/api/v1/cluster/transfer", to)?;
    Ok(format!("{} is now the leader", after.leader().context("there is no leader")?.view.name))
}

fn drain(node: &ServerAddress, name: Option<&str>) -> Result<String> {
    let report = report(node)?;
    let (leaving, address) = match name {
        Some(name) => {
            let leaving = member(&report, name)?;
            (leaving, contact(node, &report, leaving)?.0)
        }
        None => (&report.nodes[0], node.clone()),
    };

    send_request(&address, "/api/v1/admin/drain", None)?;
    Ok(format!("{} is drained and may be stopped", leaving.view.name))
}

fn remove(node: &ServerAddress, name: &str) -> Result<String> {
    let report = report(node)?;
    let leaving = member(&report, name)?.view.clone();
    if leaving.role == Role::Leader {
        // Check now to avoid a pointless transfer if the new leader would reject the removal.
        check_removal(report.nodes.iter().map(|node| &node.view), leaving.member)?;
        eprintln!("transferred leadership from {name}: {}", transfer(node, None)?);
    }

    send_request(node, "/api/v1/cluster/remove", Some(name))?;
    let stays = |other: &NodeReport| other.view.member == leaving.member && other.view.role.is_member();
    wait_for(node, |report| report.nodes.iter().any(stays).then(|| format!("{name} is still a member")))?;
    Ok(format!("{name} was removed from the cluster; stop it and clear its data directory"))
}

/// Lists leader changes. Queries every reachable node, because each records only the elections it has won.
fn list_elections(node: &ServerAddress) -> Result<String> {
    let mut changes = Vec::new();
    let cluster = report(node)?;
    for other in cluster.nodes.iter().filter(|other| other.view.is_alive) {
        match contact(node, &cluster, other) {
            Ok((_, peer_report)) => changes.extend(
                peer_report.leader_changes.into_iter().map(|change| (other.view.name.clone(), change)),
            ),
            Err(error) => eprintln!("skipping {}: {error:#}", other.view.name),
        }
    }

    if changes.is_empty() {
        return Ok("no leader changes recorded since the reachable nodes started".to_string());
    }

    changes.sort_by_key(|(_, change)| change.term);
    let mut grid =
        Grid::new(&["time", ">term", "leader", ">noticed", ">elected", ">committed", ">serving", "reason"]);
    for (leader, change) in changes {
        let steps = [change.noticed_ms, change.elected_ms, change.committed_ms, change.serving_ms];
        let cells = [time_text(change.at_us), change.term.to_string(), leader].into_iter();
        grid.row(cells.chain(steps.map(|ms| format!("{ms} ms"))).chain([change.reason]).collect());
    }

    Ok(grid.render())
}
