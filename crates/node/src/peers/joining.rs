//! Initializing and joining a cluster.
//!
//! Only an operator can initialize a cluster. A node with an empty data directory always joins an existing
//! one, using a new member ID.

use super::{
    epoch::{self, Lineage},
    link::{Connector, Greeting, Introduction},
    profile::DataSettings,
    roster::Roster,
};
use crate::{
    runtime::directory::{self, MemberIdentity},
    security::token_key::WrappingKey,
};
use anyhow::{Result, bail, ensure};
use std::time::Duration;
use tollgate_cluster::consensus::FOUNDER;
use tollgate_config::Config;
use tollgate_registry::Registry;
use tollgate_sys::{clock, stop::StopSignal};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum join attempts while this node's name is in use. A node that has just lost its disk is briefly
/// still considered alive.
const NAME_ATTEMPTS_MAX: u32 = 8;

/// Makes this node the first member of a new cluster, keeping any existing data. Existing data starts a new
/// epoch. A server running on the directory notices the change within a second.
pub fn init_cluster(config: &Config) -> Result<()> {
    directory::check_format(&config.data_dir)?;
    config.check_cluster()?;
    ensure!(
        config.cluster.is_enabled(),
        "cluster.name is not set; see docs/operations/cluster.md for how to configure a node"
    );

    let directory = &config.data_dir;
    ensure!(
        MemberIdentity::read(directory)?.is_none(),
        "{} already belongs to a cluster",
        directory.display()
    );

    let seeds = query_seeds(config)?;
    let local = stored_lineage(config)?;
    for seed in &seeds.members {
        let name = &seed.profile.name;
        let Some(local) = &local else {
            bail!(
                "seed {name} already belongs to a cluster; start this node with an empty data directory \
                 to join it"
            )
        };

        // Only a cluster of the same database that has no leader may be superseded.
        ensure!(
            seed.is_leaderless && seed.cluster_start_ms == local.database_ms,
            "seed {name} already belongs to a cluster, which may still be serving. To join it, start this \
             node with an empty data directory. To replace it with this node's data, stop its nodes first"
        );
    }

    let is_standalone = |seed: &&Lineage| seed.epoch.is_none() && seed.name != config.cluster.name;
    if let Some(Lineage { name, .. }) = seeds.lineages.iter().find(is_standalone) {
        bail!(
            "seed {name} is a standalone node with data; run `tollgate cluster init` on that node, or \
             stop it first"
        );
    }

    let mut epoch = 0;
    if local.is_some() {
        let known = seeds
            .lineages
            .iter()
            .filter_map(|seed| seed.epoch)
            .fold(directory::origin(directory)?.1, u64::max);
        // Use at least the wall-clock time, so that the new epoch also exceeds earlier epochs that are
        // unknown to the backup and the reachable seeds.
        epoch = known.saturating_add(1).max(clock::wall_us().try_into().unwrap_or(0));
    }

    // TOML integers are signed, so the ID has only 63 bits.
    let cluster = clock::entropy() >> 1 | 1;
    let name = config.cluster.name.clone();
    MemberIdentity { cluster, member: FOUNDER, name, cluster_start_ms: None, epoch }.write(directory)
}

/// Returns the lineage of the data directory, or `None` if it has no data.
fn stored_lineage(config: &Config) -> Result<Option<Lineage>> {
    if !directory::has_served(&config.data_dir) {
        return Ok(None);
    }

    let (database_ms, _) = directory::origin(&config.data_dir)?;
    let epoch = MemberIdentity::read(&config.data_dir)?.map(|identity| identity.epoch);
    Ok(Some(Lineage { name: config.cluster.name.clone(), database_ms, epoch }))
}

/// Checks with the seeds that a node that knows no other members may start. Such a node needs no other votes,
/// so it serves as soon as it starts.
fn check_seeds_if_alone(config: &Config) -> Result<()> {
    if config.cluster.is_enabled()
        && Roster::read(&config.data_dir)?.all().count() <= 1
        && let Some(local) = stored_lineage(config)?
    {
        for seed in query_seeds(config)?.lineages {
            if let Some(later) = local.superseded_by(&seed) {
                return Err(epoch::fence(&config.data_dir, later));
            }
            local.ensure_may_serve_alone(&seed)?;
        }
    }

    Ok(())
}

/// Waits until the node can start. Only a cluster node with an empty or restored directory has to wait.
///
/// Returns the index of the registry to serve, or `None` if the node was stopped first. A joining node uses
/// the candidate that matches the cluster; any other node uses the first. `candidates` must not be empty.
pub fn wait_for_cluster(
    config: &Config,
    candidates: &[Registry],
    stop: &StopSignal,
) -> Result<Option<usize>> {
    config.check_cluster()?;
    let directory = &config.data_dir;
    let mut last_logged = None;
    let mut name_attempts = 0;
    if directory::awaits_init(config) {
        tracing::warn!("{}", directory::AWAITS_INIT);
    }
    while directory::awaits_init(config) {
        if stop.wait_until(clock::now() + POLL_INTERVAL) {
            return Ok(None);
        }
    }

    check_seeds_if_alone(config)?;

    while config.cluster.is_enabled()
        && !directory::has_served(directory)
        && MemberIdentity::read(directory)?.is_none()
    {
        let SeedResponses { text: responses, members, .. } = query_seeds(config)?;
        let has_several_clusters = members.iter().any(|seed| seed.cluster != members[0].cluster);
        let seed = if has_several_clusters { None } else { members.first() };
        match seed {
            Some(seed) if seed.names_in_use.contains(&config.cluster.name) => {
                name_attempts += 1;
                ensure!(
                    name_attempts < NAME_ATTEMPTS_MAX,
                    "a running node is already named {}; set a unique cluster.name",
                    config.cluster.name
                );
            }
            Some(seed) => {
                let matches = |registry| {
                    DataSettings::new(config, registry, None).has_same_schemas(&seed.profile.settings)
                };
                let index = candidates.iter().position(matches).unwrap_or(0);
                join(config, &candidates[index], seed)?;
                return Ok(Some(index));
            }
            None if last_logged.as_ref() == Some(&responses) => {}
            None => {
                let advice = if has_several_clusters {
                    "the seeds belong to different clusters, so stop all but one cluster"
                } else {
                    "run `tollgate cluster init` on one node to create it"
                };

                tracing::info!("waiting for a cluster to join; {advice}{responses}");
                last_logged = Some(responses);
            }
        }

        if stop.wait_until(clock::now() + POLL_INTERVAL) {
            return Ok(None);
        }
    }

    Ok(Some(0))
}

fn join(config: &Config, registry: &Registry, seed: &Introduction) -> Result<()> {
    let token_key = WrappingKey::load(config)?;
    let differences =
        DataSettings::new(config, registry, token_key.as_ref()).differences(&seed.profile.settings);
    ensure!(
        differences.is_empty(),
        "cannot join the cluster: this node differs from {} in {}; use the same binary and configuration",
        seed.profile.name,
        differences.join(", ")
    );

    // The member ID is also the Kafka broker ID and the VoltDB host ID, so it must fit in 31 bits.
    let member = FOUNDER + 1 + clock::entropy() % (i32::MAX as u64 - FOUNDER);
    tracing::info!(member, "joining the cluster of {}", seed.profile.name);

    if !directory::is_database(&config.data_dir) {
        directory::create(&config.data_dir)?;
    }

    // Writing the identity completes the join, so everything else must be durable before it.
    directory::record_compiled_schemas(&config.data_dir, !registry.lacks_compiled_schemas())?;
    let name = config.cluster.name.clone();
    let cluster_start_ms = Some(seed.cluster_start_ms);
    MemberIdentity { cluster: seed.cluster, member, name, cluster_start_ms, epoch: seed.epoch }
        .write(&config.data_dir)
}

/// The responses of the seed nodes. A node that is waiting for a cluster does not respond.
#[derive(Default)]
struct SeedResponses {
    /// A human-readable summary, in which each response starts with a semicolon.
    text: String,
    /// The seeds that belong to a cluster.
    members: Vec<Introduction>,
    lineages: Vec<Lineage>,
}

fn query_seeds(config: &Config) -> Result<SeedResponses> {
    let connector = Connector::new(&config.cluster.tls)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut responses = SeedResponses::default();
    for seed in &config.cluster.seeds {
        match runtime.block_on(connector.connect(seed, &Greeting::without_data())) {
            Ok((_, Greeting { sender, lineage, .. })) => {
                responses.text += &match &sender {
                    Some(sender) => format!("; {seed} belongs to cluster {:016x}", sender.cluster),
                    None => format!("; {seed} is not in a cluster"),
                };
                responses.members.extend(sender);
                responses.lineages.extend(lineage);
            }
            Err(error) => responses.text += &format!("; {seed}: {error}"),
        }
    }

    Ok(responses)
}
