//! The faults of the soak test. Each is repaired before the next one starts.

use crate::{
    compat::tools::KafkaBroker,
    support::{
        cluster::{Cluster, transfer},
        wait,
    },
};
use rand::{RngExt as _, rngs::SmallRng};
use std::{fs, time::Duration};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Kill(Victim),
    /// SIGSTOP, and SIGCONT later.
    Pause(Victim),
    /// SIGTERM, and a restart.
    Stop(Victim),
    Transfer,
    /// A follower restarts with an empty data directory.
    Wipe,
    KillAllNodes,
    KillBroker,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Victim {
    Leader,
    Follower,
}

impl Fault {
    pub(super) const ALL: [Fault; 10] = [
        Fault::Kill(Victim::Leader),
        Fault::Kill(Victim::Follower),
        Fault::Pause(Victim::Leader),
        Fault::Pause(Victim::Follower),
        Fault::Stop(Victim::Leader),
        Fault::Stop(Victim::Follower),
        Fault::Transfer,
        Fault::Wipe,
        Fault::KillAllNodes,
        Fault::KillBroker,
    ];

    /// Injects the fault and repairs it. Panics if a node has exited by itself or does not catch up.
    pub(super) fn inject(self, cluster: &mut Cluster, broker: &mut KafkaBroker, random: &mut SmallRng) {
        let leader = cluster.leader();
        let follower = (leader + random.random_range(1..3)) % 3;
        let index = |victim| if victim == Victim::Leader { leader } else { follower };
        let outage = Duration::from_millis(random.random_range(0..4_000));

        let nodes = &mut cluster.nodes;
        match self {
            Fault::Kill(victim) => {
                nodes[index(victim)].kill();
                wait::pause(outage);
                nodes[index(victim)].spawn();
            }
            Fault::Pause(victim) => {
                nodes[index(victim)].pause();
                wait::pause(outage);
                nodes[index(victim)].resume();
            }
            Fault::Stop(victim) => {
                let status = nodes[index(victim)].stop();
                assert!(status.success(), "node {} stopped with {status}", index(victim));
                wait::pause(outage);
                nodes[index(victim)].spawn();
            }
            Fault::Transfer => {
                transfer(&nodes[leader], &follower.to_string());
            }
            Fault::Wipe => {
                nodes[follower].kill();
                fs::remove_dir_all(nodes[follower].data_directory()).unwrap();
                nodes[follower].spawn();
            }
            Fault::KillAllNodes => {
                for node in nodes.iter_mut() {
                    node.kill();
                }
                for node in nodes {
                    node.spawn();
                }
            }
            Fault::KillBroker => {
                broker.kill();
                wait::pause(outage);
                broker.restart();
            }
        }

        cluster.leader();
    }
}
