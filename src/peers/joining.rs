//! How a data directory comes to belong to a cluster. Founding is an operator's act; a node with an empty
//! directory only ever joins, and under a member id that nobody had before.

use super::{
    link::{Connector, Greeting, Introduction, Purpose},
    profile::DataSettings,
};
use crate::{
    config::Config,
    node::directory::{self, MemberIdentity},
    os::{clock, stop::Stop},
};
use anyhow::{Result, bail, ensure};
use std::time::Duration;
use tollgate_cluster::consensus::FOUNDER;
use tollgate_procedures::Registry;

const ASK_EVERY: Duration = Duration::from_millis(250);
/// A node that has just lost its disk is still thought alive, but not at so many attempts.
const NAME_ATTEMPTS_MAX: u32 = 8;

/// Makes this node the first of a new cluster, with whatever data it has. A server that runs on the
/// directory notices it within a second.
pub(crate) fn found(config: &Config) -> Result<()> {
    config.check_cluster()?;
    ensure!(
        config.cluster.is_on(),
        "cluster.name is not set: docs/CLUSTER.md has the configuration of a node"
    );
    let directory = &config.data_dir;
    ensure!(
        MemberIdentity::read(directory)?.is_none(),
        "{} belongs to a cluster already",
        directory.display()
    );
    match (ask_seeds(config)?, directory::has_served(directory)) {
        (Ok(seed), false) => bail!(
            "the seed {} belongs to a cluster already: a node that starts with an empty directory joins it",
            seed.profile.name
        ),
        (Ok(seed), true) => bail!(
            "the seed {} belongs to a cluster already, and this node has data of its own. If that cluster is lost and \
             this data is to take its place, stop its nodes and empty their directories first, also of those that \
             only ask to join",
            seed.profile.name
        ),
        (Err(SeedAnswers { has_several_clusters: true, text, .. }), _) => {
            bail!("the seeds belong to several clusters already{text}")
        }
        (Err(SeedAnswers { alone: Some(seed), .. }), false) => bail!(
            "the seed {seed} serves alone and has data, and this node has none: found the cluster there, or it would \
             begin empty"
        ),
        (Err(SeedAnswers { rival: Some(seed), .. }), true) => bail!(
            "the seed {seed} serves alone, too, and may have decisions that this node lacks. Keep the one whose data \
             counts, as a rule the one that takes calls: stop the other, and empty its directory"
        ),
        (Err(_), _) => {}
    }
    // TOML's numbers have a sign.
    let (cluster, name) = (clock::entropy() >> 1 | 1, config.cluster.name.clone());
    MemberIdentity { cluster, member: FOUNDER, name, cluster_start_ms: None }.write(directory)
}

/// Returns when the node can start: at once, unless it is to be one of a cluster and its directory is empty.
/// False: it was told to stop before that.
pub(crate) fn wait_for_cluster(config: &Config, registry: &Registry, stop: &Stop) -> Result<bool> {
    config.check_cluster()?;
    let (directory, mut told, mut name_attempts) = (&config.data_dir, None, 0);
    while config.cluster.is_on()
        && !directory::has_served(directory)
        && MemberIdentity::read(directory)?.is_none()
    {
        match ask_seeds(config)? {
            Ok(seed) if seed.names_in_use.contains(&config.cluster.name) => {
                name_attempts += 1;
                ensure!(
                    name_attempts < NAME_ATTEMPTS_MAX,
                    "another node is called {} and runs: give this one a cluster.name of its own",
                    config.cluster.name
                );
            }
            Ok(seed) => return join(config, registry, &seed).map(|()| true),
            Err(answers) if told.as_ref() == Some(&answers.text) => {}
            Err(SeedAnswers { text: answers, has_several_clusters, .. }) => {
                let advice = match has_several_clusters {
                    true => "the seeds belong to several: stop the nodes of all but one",
                    false => "`tollgate cluster init` on one node founds it",
                };
                tracing::info!("waiting for a cluster to join; {advice}{answers}");
                told = Some(answers);
            }
        }
        if stop.wait_until(clock::now() + ASK_EVERY) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn join(config: &Config, registry: &Registry, seed: &Introduction) -> Result<()> {
    let differences = DataSettings::new(config, registry).differences(&seed.profile.settings);
    ensure!(
        differences.is_empty(),
        "this node can't join, for it differs from {} in {}: give it the same program and configuration",
        seed.profile.name,
        differences.join(", ")
    );
    // It is also Kafka's broker id and VoltDB's host id, which have 31 bits.
    let member = FOUNDER + 1 + clock::entropy() % (i32::MAX as u64 - FOUNDER);
    tracing::info!(member, "joining the cluster of {}", seed.profile.name);
    let (name, cluster_start_ms) = (config.cluster.name.clone(), Some(seed.cluster_start_ms));
    MemberIdentity { cluster: seed.cluster, member, name, cluster_start_ms }.write(&config.data_dir)
}

/// What seeds have answered, which belong to no cluster or to several.
#[derive(Default)]
struct SeedAnswers {
    /// For people; each begins with a semicolon.
    text: String,
    /// One that serves by itself. A node that waits for a cluster answers nobody.
    alone: Option<String>,
    /// The same, if it is known to be another node than this one.
    rival: Option<String>,
    /// Nobody but an operator knows which of them counts.
    has_several_clusters: bool,
}

/// The first seed that belongs to the cluster if there is just one, or what each of them answered.
fn ask_seeds(config: &Config) -> Result<Result<Introduction, SeedAnswers>> {
    let connector = Connector::new(&config.cluster.tls)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut answers, mut first) = (SeedAnswers::default(), None::<Introduction>);
    let (mut founded, mut unfounded) = (Vec::new(), Vec::new());
    for seed in &config.cluster.seeds {
        match runtime.block_on(connector.connect(seed, &Greeting::new(Purpose::Nothing, None))) {
            Ok((_, Greeting { sender: Some(introduction), standing, .. })) => {
                founded.extend(standing);
                let cluster = introduction.cluster;
                answers.text += &format!("; {seed} belongs to the cluster {cluster:016x}");
                answers.has_several_clusters |= first.get_or_insert(introduction).cluster != cluster;
            }
            Ok((_, Greeting { standing, .. })) => {
                if standing.as_ref().is_some_and(|other| other.name != config.cluster.name) {
                    answers.rival = Some(seed.clone());
                }
                answers.text += &format!("; {seed} belongs to none");
                answers.alone = Some(seed.clone());
                unfounded.extend(standing);
            }
            Err(error) => answers.text += &format!("; {seed}: {error}"),
        }
    }
    // A founder that gives way would take calls again once it had a second member.
    answers.has_several_clusters |=
        founded.iter().any(|founder| unfounded.iter().any(|other| other.goes_before(founder)));
    Ok(first.filter(|_| !answers.has_several_clusters).ok_or(answers))
}
