//! Tests of individual consensus behaviors, using simulated ticks and a network without latency. The server's
//! simulator tests them in combination.

mod drain;
mod progress;

use std::path::Path;
use std::sync::Arc;

use tollgate_cluster::{
    consensus::{
        Actions, Consensus, Digest, Frame, GROUP, Ineligibility, InvalidReplica, MemberConfig,
        MembershipError, Now, Outage, ReplicatedLog, Role, TICK_MS, TimeFault, check_removal,
    },
    faulty_disk::FaultyDisk,
    log::{self, LogBatch, LogConfig},
};

const ELECTION_TIMEOUT_MS: u64 = 500;

const SECOND: u64 = 1_000 / TICK_MS;

struct Node {
    member: u64,
    name: &'static str,
    consensus: Consensus,
    actions: Actions,
    is_isolated: bool,
    is_disk_stalled: bool,
    clock_us: i64,
    faults: progress::Faults,
}

struct Nodes(Vec<Node>);

impl Nodes {
    /// Creates a three-node cluster led by node 0.
    fn three() -> Nodes {
        let mut nodes = Nodes(Vec::new());
        for name in ["a", "b", "c"] {
            nodes.add(name);
        }

        nodes.run(2 * SECOND);
        assert_eq!(nodes.roles(0), [Role::Leader, Role::Follower, Role::Follower]);
        nodes
    }

    fn add(&mut self, name: &'static str) {
        self.add_with_timeout(name, ELECTION_TIMEOUT_MS);
    }

    fn add_with_timeout(&mut self, name: &'static str, election_timeout_ms: u64) {
        let member = self.0.len() as u64 + 1;
        let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
        let log =
            log::open(Arc::new(FaultyDisk::new(1)), Path::new("log"), config).unwrap().take_group(GROUP);
        let config = MemberConfig {
            member,
            name: name.to_owned(),
            recent_bytes_max: usize::MAX,
            election_timeout_ms,
            seed: member,
        };

        let mut consensus = Consensus::new(config, log).unwrap();
        for other in &mut self.0 {
            other.consensus.add_peer(member, name);
            consensus.add_peer(other.member, other.name);
        }

        let actions = Actions::default();
        self.0.push(Node {
            member,
            name,
            consensus,
            actions,
            is_isolated: false,
            is_disk_stalled: false,
            clock_us: 0,
            faults: Default::default(),
        });
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            for node in &mut self.0 {
                node.consensus.set_time(Now { monotonic_us: 0, wall_us: node.clock_us });
                node.consensus.tick();
            }
            self.exchange();
        }
    }

    fn exchange(&mut self) {
        for from in (0..self.0.len()).cycle().take(20 * self.0.len()) {
            let Node { consensus, actions, is_disk_stalled, .. } = &mut self.0[from];
            if consensus.needs_snapshots() {
                consensus.record_snapshots(consensus.view().members[0].committed_index, None);
            }

            consensus.poll(actions);
            if !*is_disk_stalled {
                consensus.persisted(LogBatch { groups: std::mem::take(&mut actions.appends) }.ready_number());
            }

            if actions.fetch.take().is_some() {
                consensus.fetched(true).unwrap();
            }

            for (to, frame) in std::mem::take(&mut actions.frames) {
                let is_lost = self.0[from].faults.loses(&frame, &self.0[to as usize - 1].faults);
                if !is_lost && !self.0[from].is_isolated && !self.0[to as usize - 1].is_isolated {
                    self.0[to as usize - 1].consensus.receive(from as u64 + 1, frame).unwrap();
                }
            }
        }
    }

    fn roles(&self, observer: usize) -> Vec<Role> {
        self.0[observer].consensus.view().members.iter().map(|member| member.role).collect()
    }

    fn leader(&self) -> Option<usize> {
        self.0.iter().position(|node| !node.is_isolated && node.consensus.leader_epoch().is_some())
    }

    fn propose(&mut self) {
        let leader = &mut self.0[0].consensus;
        leader.propose(leader.leader_epoch().unwrap(), "a round".into()).unwrap();
        self.exchange();
    }
}

#[test]
fn every_member_retains_the_entries_that_the_backup_lacks() {
    let mut nodes = Nodes::three();
    for _ in 0..4 {
        nodes.propose();
    }
    nodes.run(SECOND);

    let (last, _) = nodes.0[0].consensus.committed_and_last_index();
    nodes.0[0].consensus.record_backup(last - 2);
    for node in &mut nodes.0 {
        node.consensus.retain_log_for_backup(true);
        node.consensus.record_snapshots(last, Some(last));
    }

    let start = |node: &Node| (0..=last).find(|&index| node.consensus.term_of(index).is_some());
    nodes.run(SECOND);
    assert!(nodes.0.iter().all(|node| start(node) == Some(last - 3)));

    nodes.0[0].consensus.retain_log_for_backup(false);
    nodes.run(SECOND);
    assert_eq!(start(&nodes.0[0]), Some(last));
    assert!(nodes.0[0].consensus.is_backup_awaited());

    nodes.0[0].consensus.record_backup(last);
    nodes.run(SECOND);
    assert_eq!(start(&nodes.0[1]), Some(last - 1));
    assert!(!nodes.0[0].consensus.is_backup_awaited());
}

#[test]
fn exited_leader_is_replaced_within_two_ticks() {
    for behind in [1, 2] {
        let mut nodes = Nodes::three();
        nodes.0[behind].is_isolated = true;
        nodes.propose();
        nodes.0[behind].is_isolated = false;
        nodes.0[0].is_isolated = true;

        for node in nodes.0[1..].iter_mut() {
            node.consensus.report_peer_down(1);
        }

        nodes.run(2);
        assert_eq!(nodes.leader(), Some(3 - behind));
    }
}

#[test]
fn leader_with_stalled_disk_hands_over_within_a_second() {
    let mut nodes = Nodes::three();
    nodes.0[0].is_disk_stalled = true;
    nodes.propose();
    nodes.run(SECOND);

    let successor = nodes.leader().unwrap();
    let successor = &mut nodes.0[successor].consensus;
    successor.record_serving();
    assert_eq!(successor.leader_changes().last().unwrap().reason, "a handed over: its disk is stalled");
}

#[test]
fn leader_stays_when_all_disks_stall() {
    let mut nodes = Nodes::three();
    let leader_epoch = nodes.0[0].consensus.leader_epoch();
    for node in nodes.0.iter_mut() {
        node.is_disk_stalled = true;
    }

    nodes.propose();
    nodes.run(3 * SECOND / 2);
    assert_eq!(nodes.0[0].consensus.leader_epoch(), leader_epoch);

    nodes.run(SECOND);
    assert_eq!(nodes.leader(), None, "calls must be rejected instead of hanging");

    for node in nodes.0.iter_mut() {
        node.is_disk_stalled = false;
    }

    nodes.run(1);
    assert_eq!(nodes.leader(), Some(0));
}

#[test]
fn node_with_skewed_clock_cannot_lead() {
    let mut nodes = Nodes::three();
    nodes.0[0].clock_us = -60_000_000;
    nodes.run(3 * SECOND);
    assert_eq!(nodes.0[0].consensus.view().members[0].impediment, Some(Ineligibility::Clock));

    let leader = nodes.leader().filter(|&leader| leader != 0).unwrap();
    assert_eq!(nodes.0[leader].consensus.successor(Some(1)), Err(MembershipError::NoSuccessor));

    // Two nodes cannot determine whose clock is wrong, but node 0 remembers that its own was skewed.
    nodes.0[leader].is_isolated = true;
    for node in nodes.0.iter_mut() {
        node.consensus.report_peer_down(leader as u64 + 1);
    }

    nodes.run(3 * SECOND);
    assert_eq!(nodes.leader(), Some(3 - leader));
    assert_eq!(nodes.0[0].consensus.view().members[0].impediment, Some(Ineligibility::Clock));
}

#[test]
fn earlier_clock_is_used_until_clocks_agree() {
    const DAY_US: i64 = 86_400_000_000;

    let mut nodes = Nodes(Vec::new());
    for name in ["a", "b"] {
        nodes.add(name);
    }

    nodes.0[1].clock_us = DAY_US;
    nodes.run(SECOND);
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(500_000));
    assert_eq!(nodes.0[0].consensus.clock_ahead(), Some(("b".to_owned(), DAY_US)));

    nodes.0[0].clock_us = DAY_US;
    nodes.run(SECOND);
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(DAY_US + 500_000));
}

/// Returns a cluster whose third voter is down. As after a restart, no peer has confirmed the others' clocks.
fn two_with_unconfirmed_time(clocks_us: [i64; 2], data_us: i64) -> Nodes {
    let mut nodes = Nodes::three();
    nodes.0[2].is_isolated = true;
    nodes.run(2 * SECOND);

    for (node, clock_us) in nodes.0.iter_mut().zip(clocks_us) {
        node.clock_us = clock_us;
        node.consensus.set_time_state(true, data_us);
        node.consensus.set_time_state(false, data_us);
    }

    nodes.run(5 * SECOND);
    nodes
}

#[test]
fn two_voters_decide_only_if_one_clock_is_credible() {
    const MINUTE_US: i64 = 60_000_000;
    let faults = |nodes: &Nodes| [0, 1].map(|node| nodes.0[node].consensus.time_fault());
    let outage = |nodes: &mut Nodes| {
        let leader = nodes.leader().unwrap();
        nodes.0[leader].consensus.record_serving();
        nodes.run(SECOND);
        nodes.0[1].consensus.outage()
    };

    // The data refutes the slow clock, so the other node leads and keeps its own time.
    let nodes = two_with_unconfirmed_time([0, MINUTE_US], MINUTE_US);
    assert_eq!(faults(&nodes), [Some(TimeFault::BehindData), None]);
    assert_eq!(nodes.leader(), Some(1));
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(MINUTE_US + 500_000));

    // A small difference is settled in favor of the earlier clock.
    let nodes = two_with_unconfirmed_time([0, 3_000_000], 0);
    assert_eq!(faults(&nodes), [None, None]);
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(500_000));

    // Either clock can be wrong, until the third voter agrees with one.
    let mut nodes = two_with_unconfirmed_time([0, MINUTE_US], 0);
    assert_eq!(faults(&nodes), [Some(TimeFault::Disputed); 2]);
    assert_eq!(outage(&mut nodes), Some(Outage::WrongTime));
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(500_000));

    nodes.0[2].clock_us = MINUTE_US;
    nodes.0[2].is_isolated = false;
    nodes.run(5 * SECOND);
    assert_ne!(nodes.leader(), Some(0));
    assert_eq!(outage(&mut nodes), None);
}

#[test]
fn wiped_node_does_not_vote_until_caught_up() {
    let mut nodes = Nodes::three();
    nodes.0[2].is_isolated = true;
    nodes.propose();

    // Both nodes that have the entry go down, and one of them restarts with an empty disk.
    for node in nodes.0.iter_mut() {
        node.is_isolated ^= true;
    }

    nodes.add("b");
    nodes.run(5 * SECOND);
    assert_eq!(nodes.leader(), None);
    assert_eq!(nodes.roles(3), [Role::Applicant, Role::Follower], "the survivor is not reported as removed");

    nodes.0[0].is_isolated = false;
    nodes.run(5 * SECOND);
    assert_eq!(nodes.0[0].consensus.members_at(u64::MAX).voters, [1, 3, 4]);
}

#[test]
fn duplicate_name_and_unsafe_removals_are_rejected() {
    let mut nodes = Nodes::three();
    nodes.add("b");
    nodes.0[2].is_isolated = true;
    nodes.run(2 * SECOND);
    assert_eq!(nodes.roles(3)[0], Role::Applicant);

    let removals = [1, 2, 3].map(|member| nodes.0[0].consensus.remove(member));
    assert_eq!(removals, [Err(MembershipError::IsLeader), Err(MembershipError::NoQuorum), Ok(())]);

    nodes.run(SECOND);
    nodes.0[2].is_isolated = false;
    nodes.run(2 * SECOND);
    assert_eq!((nodes.roles(2)[0], nodes.leader()), (Role::Outsider, Some(0)));
}

#[test]
fn follower_cannot_remove_a_member() {
    let mut nodes = Nodes::three();
    assert_eq!(nodes.0[1].consensus.remove(3), Err(MembershipError::NotLeader));

    nodes.run(SECOND);
    assert_eq!(nodes.0[0].consensus.members_at(u64::MAX).voters, [1, 2, 3]);
}

#[test]
fn last_voter_cannot_be_removed() {
    let mut nodes = Nodes(Vec::new());
    nodes.add("a");
    nodes.run(2 * SECOND);
    assert_eq!(nodes.roles(0), [Role::Leader]);

    let members = nodes.0[0].consensus.view().members;
    assert_eq!(check_removal(&members, 1), Err(MembershipError::LastVoter));
}

#[test]
fn replica_that_differs_from_quorum_is_invalid() {
    let digest = |sum| Digest { partition: 3, index: 9, tables: vec![("A".into(), 1), ("B".into(), sum)] };
    let compare = |third| {
        let mut node = Nodes::three().0.remove(0).consensus;
        node.publish_digest(digest(1)).unwrap();
        node.receive(2, Frame::Digest(digest(2))).unwrap();
        node.receive(3, Frame::Digest(digest(third))).map(|()| node.view().compared_index)
    };
    assert_eq!(compare(1), Ok(9));
    assert_eq!(compare(2), Err(InvalidReplica::Differs { partition: 3, index: 9, table: "B".into() }));
}

#[test]
fn ticks_are_batched_only_while_idle_and_healthy() {
    let mut nodes = Nodes::three();
    nodes.propose();
    assert_eq!([0, 1].map(|node| nodes.0[node].consensus.tick_ahead()), [1, 1]);

    nodes.run(SECOND);
    for _ in 0..100 {
        assert_eq!([0, 1, 2].map(|node| nodes.0[node].consensus.tick_ahead()), [4; 3]);
        nodes.exchange();
    }

    assert_eq!(nodes.leader(), Some(0));
    assert_eq!([(); 3].map(|()| nodes.0[1].consensus.tick_ahead()), [4, 4, 1], "missed heartbeats");

    nodes.0[2].consensus.report_peer_down(1);
    assert_eq!(nodes.0[2].consensus.tick_ahead(), 1);
}
