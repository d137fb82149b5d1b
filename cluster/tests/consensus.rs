//! What a member decides, one rule at a time, over a network without delay. Time is counted in ticks. The
//! server's simulator has all of it at once.

mod progress;

use std::path::Path;
use std::sync::Arc;

use tollgate_cluster::consensus::{
    Actions, Consensus, DEFAULT_ELECTION_TIMEOUT_MS, Digest, Frame, GROUP, Ineligibility, InvalidReplica,
    MemberConfig, MembershipError, Now, ReplicatedLog, Role, TICK_MS,
};
use tollgate_cluster::disk::FaultyDisk;
use tollgate_cluster::log::{self, LogBatch, LogConfig};

const SECOND: u64 = 1_000 / TICK_MS;

struct Node {
    member: u64,
    name: &'static str,
    consensus: Consensus,
    actions: Actions,
    is_cut_off: bool,
    is_disk_stalled: bool,
    clock_us: i64,
    faults: progress::Faults,
}

struct Nodes(Vec<Node>);

impl Nodes {
    /// The first one leads.
    fn three() -> Nodes {
        let mut nodes = Nodes(Vec::new());
        ["a", "b", "c"].into_iter().for_each(|name| nodes.add(name));
        nodes.run(2 * SECOND);
        assert_eq!(nodes.roles(0), [Role::Leader, Role::Follower, Role::Follower]);
        nodes
    }

    fn add(&mut self, name: &'static str) {
        self.add_with_timeout(name, DEFAULT_ELECTION_TIMEOUT_MS);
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
            other.consensus.introduce(member, name);
            consensus.introduce(other.member, other.name);
        }
        let actions = Actions::default();
        self.0.push(Node {
            member,
            name,
            consensus,
            actions,
            is_cut_off: false,
            is_disk_stalled: false,
            clock_us: 0,
            faults: Default::default(),
        });
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            for node in &mut self.0 {
                node.consensus.set_time(Now { steady_us: 0, wall_us: node.clock_us });
                node.consensus.tick();
            }
            self.exchange();
        }
    }

    fn exchange(&mut self) {
        for from in (0..self.0.len()).cycle().take(20 * self.0.len()) {
            let Node { consensus, actions, is_disk_stalled, .. } = &mut self.0[from];
            if consensus.needs_snapshots() {
                consensus.snapshots_reach(consensus.view().members[0].committed_index, None);
            }
            consensus.poll(actions);
            if !*is_disk_stalled {
                consensus.persisted(LogBatch { groups: std::mem::take(&mut actions.appends) }.ready_number());
            }
            actions.fetch.take().into_iter().for_each(|_| consensus.fetched(true).unwrap());
            for (to, frame) in std::mem::take(&mut actions.frames) {
                let is_lost = self.0[from].faults.loses(&frame, &self.0[to as usize - 1].faults);
                if !is_lost && !self.0[from].is_cut_off && !self.0[to as usize - 1].is_cut_off {
                    self.0[to as usize - 1].consensus.receive(from as u64 + 1, frame).unwrap();
                }
            }
        }
    }

    fn roles(&self, asked: usize) -> Vec<Role> {
        self.0[asked].consensus.view().members.iter().map(|member| member.role).collect()
    }

    fn leader(&self) -> Option<usize> {
        self.0.iter().position(|node| !node.is_cut_off && node.consensus.tenure().is_some())
    }

    fn propose(&mut self) {
        let leader = &mut self.0[0].consensus;
        leader.propose(leader.tenure().unwrap(), "a round".into()).unwrap();
        self.exchange();
    }
}

#[test]
fn a_leader_whose_process_ended_is_replaced_within_two_ticks() {
    for behind in [1, 2] {
        let mut nodes = Nodes::three();
        nodes.0[behind].is_cut_off = true;
        nodes.propose();
        (nodes.0[behind].is_cut_off, nodes.0[0].is_cut_off) = (false, true);
        nodes.0[1..].iter_mut().for_each(|node| node.consensus.peer_is_gone(1));
        nodes.run(2);
        assert_eq!(nodes.leader(), Some(3 - behind));
    }
}

#[test]
fn a_leader_whose_disk_stands_still_hands_over_within_a_second() {
    let mut nodes = Nodes::three();
    nodes.0[0].is_disk_stalled = true;
    nodes.propose();
    nodes.run(SECOND);
    let successor = nodes.leader().unwrap();
    let successor = &mut nodes.0[successor].consensus;
    successor.note_serving();
    assert_eq!(successor.leader_changes().last().unwrap().reason, "a handed over: its disk stands still");
}

#[test]
fn disks_that_stand_still_together_change_no_leader() {
    let mut nodes = Nodes::three();
    let tenure = nodes.0[0].consensus.tenure();
    nodes.0.iter_mut().for_each(|node| node.is_disk_stalled = true);
    nodes.propose();
    nodes.run(3 * SECOND / 2);
    assert_eq!(nodes.0[0].consensus.tenure(), tenure);
    nodes.run(SECOND);
    assert_eq!(nodes.leader(), None, "callers are owed an answer");
    nodes.0.iter_mut().for_each(|node| node.is_disk_stalled = false);
    nodes.run(1);
    assert_eq!(nodes.leader(), Some(0));
}

#[test]
fn a_node_whose_clock_is_off_leads_nothing() {
    let mut nodes = Nodes::three();
    nodes.0[0].clock_us = -60_000_000;
    nodes.run(3 * SECOND);
    assert_eq!(nodes.0[0].consensus.view().members[0].impediment, Some(Ineligibility::Clock));
    let leader = nodes.leader().filter(|&leader| leader != 0).unwrap();
    assert_eq!(nodes.0[leader].consensus.successor(Some(1)), Err(MembershipError::NoSuccessor));
    // Of two clocks nobody could tell which is right, but it has not forgotten.
    nodes.0[leader].is_cut_off = true;
    nodes.0.iter_mut().for_each(|node| node.consensus.peer_is_gone(leader as u64 + 1));
    nodes.run(3 * SECOND);
    assert_eq!(nodes.leader(), Some(3 - leader));
    assert_eq!(nodes.0[0].consensus.view().members[0].impediment, Some(Ineligibility::Clock));
}

#[test]
fn of_clocks_that_have_never_agreed_the_earlier_one_counts() {
    const DAY_US: i64 = 86_400_000_000;
    let mut nodes = Nodes(Vec::new());
    ["a", "b"].into_iter().for_each(|name| nodes.add(name));
    nodes.0[1].clock_us = DAY_US;
    nodes.run(SECOND);
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(500_000));
    assert_eq!(nodes.0[0].consensus.clock_ahead(), Some(("b".to_owned(), DAY_US)));
    nodes.0[0].clock_us = DAY_US;
    nodes.run(SECOND);
    assert_eq!(nodes.0[1].consensus.wall_offset_max_us(), Some(DAY_US + 500_000));
}

#[test]
fn a_node_that_lost_its_disk_has_no_vote_until_it_has_everything() {
    let mut nodes = Nodes::three();
    nodes.0[2].is_cut_off = true;
    nodes.propose();
    // The two that have the entry are gone, and one of them comes back empty.
    nodes.0.iter_mut().for_each(|node| node.is_cut_off ^= true);
    nodes.add("b");
    nodes.run(5 * SECOND);
    assert_eq!(nodes.leader(), None);
    assert_eq!(nodes.roles(3), [Role::Applicant, Role::Follower], "the last copy is no outsider");
    nodes.0[0].is_cut_off = false;
    nodes.run(5 * SECOND);
    assert_eq!(nodes.0[0].consensus.members_at(u64::MAX).voters, [1, 3, 4]);
}

#[test]
fn a_name_that_is_taken_and_a_removal_that_would_stop_all_are_refused() {
    let mut nodes = Nodes::three();
    nodes.add("b");
    nodes.0[2].is_cut_off = true;
    nodes.run(2 * SECOND);
    assert_eq!(nodes.roles(3)[0], Role::Applicant);
    let removals = [1, 2, 3].map(|member| nodes.0[0].consensus.remove(member));
    assert_eq!(removals, [Err(MembershipError::IsLeader), Err(MembershipError::NoMajority), Ok(())]);
    nodes.run(SECOND);
    nodes.0[2].is_cut_off = false;
    nodes.run(2 * SECOND);
    assert_eq!((nodes.roles(2)[0], nodes.leader()), (Role::Outsider, Some(0)));
}

#[test]
fn a_copy_that_differs_from_the_majority_s_is_given_up() {
    let digest = |sum| Digest { partition: 3, index: 9, tables: vec![("A".into(), 1), ("B".into(), sum)] };
    let verdict = |third| {
        let mut own = Nodes::three().0.remove(0).consensus;
        own.publish_digest(digest(1)).unwrap();
        own.receive(2, Frame::Digest(digest(2))).unwrap();
        own.receive(3, Frame::Digest(digest(third))).map(|()| own.view().compared_index)
    };
    assert_eq!(verdict(1), Ok(9));
    assert_eq!(verdict(2), Err(InvalidReplica::Differs { partition: 3, index: 9, table: "B".into() }));
}

#[test]
fn ticks_come_a_beat_at_a_time_only_while_the_log_rests_and_all_are_heard() {
    let mut nodes = Nodes::three();
    nodes.propose();
    assert_eq!([0, 1].map(|node| nodes.0[node].consensus.tick_ahead()), [1, 1]);
    nodes.run(SECOND);
    for _ in 0..100 {
        assert_eq!([0, 1, 2].map(|node| nodes.0[node].consensus.tick_ahead()), [4; 3]);
        nodes.exchange();
    }
    assert_eq!(nodes.leader(), Some(0));
    assert_eq!([(); 3].map(|()| nodes.0[1].consensus.tick_ahead()), [4, 4, 1], "silence");
    nodes.0[2].consensus.peer_is_gone(1);
    assert_eq!(nodes.0[2].consensus.tick_ahead(), 1);
}
