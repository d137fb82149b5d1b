//! `tollgate cluster`: founds a cluster, shows it, and changes its leader and members. All but `init` ask a
//! node over HTTP, any node, and wait until what they asked for is so.

use super::{
    options::{self, Http},
    output::{Grid, grouped, print_json, print_line, time_text},
    serve::Serve,
};
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use serde_json::json;
use std::{process::ExitCode, time::Duration};
use tollgate_client::{ServerAddress, http};
use tollgate_cluster::consensus::check_removal;
use tollgate_node::peers::{
    joining,
    report::{ClusterReport, NodeReport, Outage, Role},
};
use tollgate_sys::{clock, stop::StopSignal};

/// Found a cluster, see how it is, change its leader and its members
#[derive(Args)]
pub(super) struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Make this machine's node the first of a cluster, whether it runs or not; takes the options of `serve`
    ///
    /// On restored data this starts a new cluster epoch: members of the old cluster stop when they see it.
    Init(Serve),
    /// Show the nodes; exit code 0 if this is a member, the leader serves and all keep up without warnings
    Status {
        #[command(flatten)]
        http: Http,
        /// Print it as JSON
        #[arg(long)]
        json: bool,
    },
    /// Follow a node that starts with an empty directory until it has all data and a vote
    Add(OneNode),
    /// Take a node out for good; if it leads, it hands over first
    Remove(OneNode),
    /// Wait until a new node has a vote, then take out the old one
    Replace {
        #[command(flatten)]
        old: OneNode,
        /// The node that takes its place
        new: String,
    },
    /// Have another node lead; calls wait for it meanwhile
    Transfer {
        /// Which one; without it, the one that is furthest
        name: Option<String>,
        #[command(flatten)]
        http: Http,
    },
    /// Have a node hand over and send its clients away, until it is restarted
    Drain {
        /// The node's cluster.name; without it, the node that is asked
        name: Option<String>,
        #[command(flatten)]
        http: Http,
        /// End only so many seconds later, for a load balancer to notice
        #[arg(long, value_name = "N", value_parser = options::seconds)]
        wait: Option<f64>,
    },
    /// List the last changes of leaders, with their reasons and how long each step took
    Explain(Http),
}

#[derive(Args)]
struct OneNode {
    /// The node's cluster.name
    name: String,
    #[command(flatten)]
    http: Http,
}

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A change is given up when nothing has shown of it for so long.
const PATIENCE: Duration = Duration::from_secs(30);

impl Cluster {
    pub(super) fn run(self) -> Result<ExitCode> {
        let done = match self.action {
            Action::Init(node) => {
                let config = node.config()?;
                joining::found(&config)?;
                format!(
                    "{} has founded a cluster in {}: nodes with an empty directory and it among their seeds join",
                    config.cluster.name,
                    std::path::absolute(&config.data_dir)?.display()
                )
            }
            Action::Status { http, json } => return status(&http.http, json),
            Action::Add(node) => add(&node.http.http, &node.name)?,
            Action::Remove(node) => remove(&node.http.http, &node.name)?,
            Action::Replace { old, new } if old.name == new => bail!(
                "a node takes the place of its namesake by itself: stop it, and start it with an empty directory"
            ),
            Action::Replace { old, new } => {
                member(&report(&old.http.http)?, &old.name)?;
                print_line(&add(&old.http.http, &new)?)?;
                remove(&old.http.http, &old.name)?
            }
            Action::Transfer { name, http } => transfer(&http.http, name.as_deref())?,
            Action::Drain { name, http, wait } => {
                let done = drain(&http.http, name.as_deref())?;
                StopSignal::default().wait_until(clock::now() + Duration::from_secs_f64(wait.unwrap_or(0.0)));
                done
            }
            Action::Explain(http) => explain(&http.http)?,
        };
        print_line(done.trim_end())?;
        Ok(ExitCode::SUCCESS)
    }
}

/// What a node knows of its cluster.
pub(super) fn report(node: &ServerAddress) -> Result<ClusterReport> {
    let answer = http::get(node, "/api/v1/cluster")?;
    let json: serde_json::Value = serde_json::from_slice(&answer.body).context("the answer is no JSON")?;
    if let Some(message) = json["error"]["message"].as_str() {
        bail!("{node}: {message}");
    }
    let report: ClusterReport = serde_json::from_value(json).context("the answer is not about a cluster")?;
    ensure!(!report.nodes.is_empty(), "the answer has no node");
    Ok(report)
}

fn ask(node: &ServerAddress, path: &str, name: Option<&str>) -> Result<ClusterReport> {
    Ok(serde_json::from_reader(http::post(node, path, json!({ "node": name }).to_string().as_bytes())?)?)
}

fn address_of(node: &NodeReport) -> Result<ServerAddress> {
    node.http.parse().ok().with_context(|| format!("the address of {} is not known", node.view.name))
}

fn member<'a>(report: &'a ClusterReport, name: &str) -> Result<&'a NodeReport> {
    let named = report.nodes.iter().filter(|node| node.view.name == name && node.view.role.is_member());
    let found = named.min_by_key(|node| node.view.is_alive);
    found.with_context(|| format!("no member is called {name}: `tollgate cluster status` lists them"))
}

fn status(node: &ServerAddress, as_json: bool) -> Result<ExitCode> {
    let report = report(node)?;
    match as_json {
        true => print_json(&serde_json::to_value(&report)?)?,
        false => print_line(&status_text(&report))?,
    }
    let is_whole = report
        .nodes
        .iter()
        .all(|node| node.view.is_caught_up && node.view.warnings.is_empty() || !node.view.role.is_member());
    let is_member = report.nodes[0].view.role.is_member();
    // A deliberate pause must not hold up a rolling restart.
    let serves = report.leader().is_some() && matches!(report.outage, None | Some(Outage::Paused));
    Ok(if is_whole && is_member && serves { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn status_text(report: &ClusterReport) -> String {
    let mut grid = Grid::new(&["node", "role", ">log index", "version", "HTTP", "state"]);
    let mut nodes: Vec<&NodeReport> = report.nodes.iter().collect();
    nodes.sort_by_key(|node| &node.view.name);
    for node @ NodeReport { view, version, http, .. } in nodes {
        let (role, index) = (format!("{:?}", view.role).to_lowercase(), grouped(view.committed_index));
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
    let verdict = match (&report.id, report.leader(), report.caught_up().saturating_sub(voters / 2 + 1)) {
        (None, ..) => "not founded yet: `tollgate cluster init` lets others join".to_string(),
        _ if report.nodes[0].view.role == Role::Outsider => "it is no member; ask another node".to_string(),
        (_, None, _) if report.nodes[0].view.role == Role::Applicant => {
            "it has no data yet, and there is no leader to let it join; ask a node that has data".to_string()
        }
        (_, None, _) => format!("no leader: {} of {voters} voters have to hear each other", voters / 2 + 1),
        (.., 0) => "no further voter may fail".to_string(),
        (.., spare) => format!("any {spare} of {voters} voters may fail"),
    };
    let (name, term, version) = (&report.nodes[0].view.name, report.term, report.cluster_version());
    let mut text = format!(
        "{}as {name} sees it, in term {term} and cluster version {version}: {verdict}",
        grid.render()
    );
    text.extend(report.outage.map(|outage| format!("\nno decisions are being made: {outage}")));
    let newest = report.members().map(|node| node.cluster_version).max();
    text.extend(
        newest.and_then(|newest| report.hindrance_to(newest)).map(|hindrance| format!("\n{hindrance}")),
    );
    text
}

fn state_text(report: &ClusterReport, node: &NodeReport) -> String {
    let view = &node.view;
    let alive_namesakes =
        report.nodes.iter().filter(|other| other.view.name == view.name && other.view.is_alive);
    let mut text = match view.role {
        _ if !view.is_alive => return "silent".to_string(),
        Role::Outsider => "was removed: stop it",
        Role::Applicant if alive_namesakes.count() > 1 => "can't join: another node has its name",
        Role::Applicant => "asks to join",
        _ if view.is_receiving => "fetches snapshots",
        _ if view.is_caught_up && !view.warnings.is_empty() => "degraded",
        _ if view.is_caught_up => "ok",
        _ if report.leader().is_none() => "waits for a leader",
        _ => "catches up",
    }
    .to_string();
    text.extend(view.impediment.map(|impediment| format!("; {impediment}")));
    text.extend(view.warnings.iter().map(|warning| format!("; {warning}")));
    if !node.differs_in.is_empty() {
        text += &format!("; differs in {}", node.differs_in.join(", "));
    }
    text
}

/// Looks at the cluster until `missing` has nothing more to say. A text that stays the same for long is the
/// error, unless snapshots are on their way.
fn follow(node: &ServerAddress, missing: impl Fn(&ClusterReport) -> Option<String>) -> Result<()> {
    let (bar, mut since) = (ProgressBar::new_spinner(), clock::now());
    loop {
        let report = report(node)?;
        let Some(text) = missing(&report) else { return Ok(()) };
        if text != bar.message()
            || report.nodes.iter().any(|node| node.view.is_alive && node.view.role == Role::Learner)
        {
            since = clock::now();
        }
        ensure!(since.elapsed() < PATIENCE, "{text}");
        bar.set_message(text);
        std::thread::park_timeout(LOOK_EVERY);
    }
}

fn add(node: &ServerAddress, name: &str) -> Result<String> {
    let heard =
        Vec::from_iter(report(node)?.nodes.into_iter().map(|node| node.view).filter(|it| it.is_alive));
    match heard.iter().filter(|node| node.name == name).min_by_key(|node| node.role == Role::Outsider) {
        Some(known) if known.role == Role::Outsider => {
            eprintln!("{name} was removed: waiting until it is stopped, and started with an empty directory")
        }
        Some(_) => eprintln!("{name} gets a copy of all data, and a vote when it has caught up"),
        None => {
            let names = Vec::from_iter(heard.iter().map(|node| node.name.as_str())).join(", ");
            eprintln!("waiting for a node called {name}; so far these are heard: {names}");
        }
    }
    follow(node, |report| {
        let end = grouped(report.leader().map_or(0, |leader| leader.view.committed_index));
        match report.nodes.iter().filter(|node| node.view.name == name).max_by_key(|node| node.view.is_alive)
        {
            Some(new) if new.view.is_caught_up => None,
            Some(new) if new.view.is_alive && new.view.role.is_member() => Some(format!(
                "{name} {}: log index {} of {end}",
                state_text(report, new),
                grouped(new.view.committed_index)
            )),
            Some(new) if new.view.is_alive => Some(format!("{name} {}", state_text(report, new))),
            _ => Some(format!(
                "{name} is not heard: start it with an empty directory, and a member among its seeds"
            )),
        }
    })?;
    Ok(format!("{name} has caught up and votes"))
}

fn transfer(node: &ServerAddress, to: Option<&str>) -> Result<String> {
    let after = ask(node, "/api/v1/cluster/transfer", to)?;
    Ok(format!("{} leads", after.leader().context("there is no leader")?.view.name))
}

fn drain(node: &ServerAddress, name: Option<&str>) -> Result<String> {
    let report = report(node)?;
    let (leaving, address) = match name {
        Some(name) => member(&report, name).and_then(|leaving| Ok((leaving, address_of(leaving)?)))?,
        None => (&report.nodes[0], node.clone()),
    };
    let name = &leaving.view.name;
    let stays = |other: &&NodeReport| {
        other.view != leaving.view && other.view.is_caught_up && other.view.impediment.is_none()
    };
    let staying = report.nodes.iter().filter(stays).count();
    ensure!(
        staying > report.voters() / 2,
        "the cluster would stop without {name}: see `tollgate cluster status`"
    );
    ask(&address, "/api/v1/admin/drain", None)?;
    Ok(format!("{name} is drained and may be stopped"))
}

fn remove(node: &ServerAddress, name: &str) -> Result<String> {
    let report = report(node)?;
    let leaving = member(&report, name)?.view.clone();
    if leaving.role == Role::Leader {
        // The successor would refuse it, but only after the leader has changed for nothing.
        check_removal(report.nodes.iter().map(|node| &node.view), leaving.member)?;
        eprintln!("{name} hands over first: {}", transfer(node, None)?);
    }
    ask(node, "/api/v1/cluster/remove", Some(name))?;
    let stays = |other: &NodeReport| other.view.member == leaving.member && other.view.role.is_member();
    follow(node, |report| report.nodes.iter().any(stays).then(|| format!("{name} is still a member")))?;
    Ok(format!("{name} is no member any more: stop it, and empty its data directory"))
}

/// Each node knows how it came to lead since it started, so all that are alive are asked.
fn explain(node: &ServerAddress) -> Result<String> {
    let mut changes = Vec::new();
    for other in report(node)?.nodes.iter().filter(|other| other.view.is_alive) {
        match address_of(other).and_then(|address| report(&address)) {
            Ok(its) => {
                changes.extend(its.leader_changes.into_iter().map(|change| (other.view.name.clone(), change)))
            }
            Err(error) => eprintln!("without {}: {error:#}", other.view.name),
        }
    }
    if changes.is_empty() {
        return Ok("no node that is alive has taken over from another since it started".to_string());
    }
    changes.sort_by_key(|(_, change)| change.term);
    let mut grid =
        Grid::new(&["when", ">term", "leader", ">noticed", ">elected", ">committed", ">serving", "why"]);
    for (leader, change) in changes {
        let steps = [change.noticed_ms, change.elected_ms, change.committed_ms, change.serving_ms];
        let cells = [time_text(change.at_us), change.term.to_string(), leader].into_iter();
        grid.row(cells.chain(steps.map(|ms| format!("{ms} ms"))).chain([change.reason]).collect());
    }
    Ok(grid.render())
}
