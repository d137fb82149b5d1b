//! Replacement of stalled and slow leaders, and stability when no other node would do better.

use super::{Node, Nodes, SECOND};
use tollgate_cluster::consensus::{
    Component, Frame, Integrity, Now, Outage, PROGRESS_CHECK_MS, ReplicatedLog, TICK_MS,
};
use tollgate_cluster::log::LogBatch;

const MONITORED: [Component; 3] = [Component::Network, Component::Executor, Component::Partition];

#[derive(Default)]
pub(super) struct Faults {
    now_ms: u64,
    stalled: Option<Component>,
    /// The size above which frames from or to the node are lost.
    frame_bytes_max: Option<usize>,
    /// Whether the node's transport holds back all appends.
    defers_appends: bool,
    sync_ms: u64,
    /// Completion time and ready number of the log write in flight.
    sync: Option<(u64, u64)>,
}

impl Faults {
    pub(super) fn loses(&self, frame: &Frame, receiver: &Faults) -> bool {
        let is_too_large = |bytes_max: usize| {
            let mut bytes = Vec::new();
            frame.encode(&mut bytes);
            bytes.len() > bytes_max
        };

        self.frame_bytes_max.or(receiver.frame_bytes_max).is_some_and(is_too_large)
            || receiver.defers_appends && frame.is_bulk()
            || receiver.stalled == Some(Component::Peers)
    }
}

impl Node {
    fn step_under_load(&mut self) {
        let Node { consensus, faults, actions, .. } = self;
        faults.now_ms += TICK_MS;
        consensus.set_time(Now { monotonic_us: faults.now_ms * 1_000, wall_us: 0 });
        match faults.stalled {
            Some(Component::Peers) => {}
            Some(Component::Scheduler) if faults.now_ms.is_multiple_of(2 * TICK_MS) => {}
            _ => consensus.tick(),
        }

        if faults.now_ms.is_multiple_of(PROGRESS_CHECK_MS) {
            consensus
                .check_progress(&MONITORED.map(|component| (component, faults.stalled != Some(component))));
            if let Some(leader_epoch) = consensus.leader_epoch() {
                consensus.request_read_index(leader_epoch);
                consensus.propose(leader_epoch, "a round".into());
            }
        }

        if consensus.leader_epoch().is_some() && consensus.outage() == Some(Outage::NotServing) {
            consensus.record_serving();
        }
        if let Some((_, number)) = faults.sync.take_if(|sync| sync.0 <= faults.now_ms) {
            consensus.persisted(number);
        }
        if faults.sync_ms > 0 && faults.sync.is_none() && !actions.appends.is_empty() {
            let batch = LogBatch { groups: std::mem::take(&mut actions.appends) };
            faults.sync = Some((faults.now_ms + faults.sync_ms, batch.ready_number()));
        }
    }
}

impl Nodes {
    fn load(&mut self, seconds: u64) {
        for _ in 0..seconds * SECOND {
            for node in &mut self.0 {
                node.step_under_load();
            }
            self.exchange();
        }
    }

    /// Proposes an entry on node 0, from and to which no frame larger than a packet gets through.
    fn propose_beyond_mtu(&mut self, bytes: usize) {
        self.0[0].faults.frame_bytes_max = Some(1_400);
        let leader = &mut self.0[0].consensus;
        leader.propose(leader.leader_epoch().unwrap(), vec![0; bytes].into()).unwrap();
    }

    fn term(&self) -> u64 {
        self.0.iter().map(|node| node.consensus.term()).max().unwrap()
    }

    fn outages(&self) -> Vec<Option<Outage>> {
        self.0.iter().map(|node| node.consensus.outage()).collect()
    }
}

#[test]
fn leader_is_replaced_whichever_component_stalls() {
    for component in MONITORED.into_iter().chain([Component::Peers, Component::Scheduler]) {
        let mut nodes = Nodes::three();
        nodes.0[0].faults.stalled = Some(component);
        nodes.load(if component == Component::Peers { 2 } else { 6 });
        assert!(nodes.0[1..].iter().any(|node| node.consensus.leader_epoch().is_some()), "{component:?}");

        nodes.load(1);
        assert_eq!(nodes.0[0].consensus.leader_epoch(), None, "{component:?}");
        assert!(nodes.0[0].consensus.progress_problem().is_some(), "{component:?}");

        let term = nodes.term();
        nodes.0[0].faults.stalled = None;
        nodes.load(5);
        assert_eq!((nodes.term(), nodes.0[0].consensus.progress_problem()), (term, None));
        assert_eq!(nodes.outages(), [None; 3]);
    }
}

#[test]
fn follower_with_stalled_peer_thread_reports_no_leader() {
    let mut nodes = Nodes::three();
    nodes.0[2].faults.stalled = Some(Component::Peers);
    nodes.load(6);
    assert_eq!(nodes.0[2].consensus.leader(), Some(1), "the last known leader may be out of date");
    assert_eq!(nodes.outages(), [None, None, Some(Outage::NoLeader)]);

    nodes.0[2].faults.stalled = None;
    nodes.load(5);
    assert_eq!(nodes.outages(), [None; 3]);
}

#[test]
fn leader_that_loses_large_frames_is_replaced_like_an_unreachable_one() {
    for (names, others_lose_too) in [(&[][..], false), (&["d", "e"], false), (&[], true)] {
        // The phase changes the randomized election timeouts and their distance from the heartbeats.
        for phase in 0..8 {
            let mut nodes = Nodes::three();
            for name in names {
                nodes.add(name);
            }
            nodes.run(2 * SECOND + phase);
            for node in &mut nodes.0 {
                node.faults.frame_bytes_max = others_lose_too.then_some(1_400);
            }

            nodes.propose_beyond_mtu(2_000);
            nodes.run(3 * SECOND / 2);
            let leader = nodes.leader().filter(|&leader| leader != 0).expect("a follower has taken over");

            let term = nodes.term();
            let (before, _) = nodes.0[leader].consensus.committed_and_last_index();
            nodes.load(5);
            assert_eq!((nodes.term(), nodes.leader()), (term, Some(leader)));
            assert!(nodes.0[leader].consensus.committed_and_last_index().0 > before);
        }
    }
}

#[test]
fn leader_stays_while_its_entries_reach_a_quorum() {
    let mut nodes = Nodes::three();
    let term = nodes.term();
    nodes.0[2].faults.frame_bytes_max = Some(1_400);
    let leader = &mut nodes.0[0].consensus;
    leader.propose(leader.leader_epoch().unwrap(), vec![0; 2_000].into()).unwrap();

    nodes.load(5);
    assert_eq!((nodes.term(), nodes.leader()), (term, Some(0)));
}

#[test]
fn leader_stays_while_a_large_entry_is_in_transit_or_waits_for_memory() {
    for (bytes, is_deferred) in [(5_000_000, false), (2_000, true)] {
        let mut nodes = Nodes::three();
        let leader_epoch = nodes.0[0].consensus.leader_epoch();
        if is_deferred {
            nodes.0[1].faults.defers_appends = true;
            nodes.0[1].consensus.record_deferred_entries();
        }

        nodes.propose_beyond_mtu(bytes);
        nodes.run(3 * SECOND / 2);
        assert_eq!(nodes.0[0].consensus.leader_epoch(), leader_epoch, "{bytes} bytes");

        nodes.run(3 * SECOND / 2);
        nodes.0[1].faults.defers_appends = false;
        nodes.run(2 * SECOND);
        assert!(matches!(nodes.leader(), Some(1 | 2)), "the allowance is limited");
    }
}

#[test]
fn leader_stays_when_all_nodes_have_the_same_problem() {
    for (component, outage) in [(Component::Scheduler, None), (Component::Executor, Some(Outage::Stalled))] {
        let mut nodes = Nodes::three();
        let term = nodes.term();
        for node in nodes.0.iter_mut() {
            node.faults.stalled = Some(component);
        }

        nodes.load(90);
        assert_eq!((nodes.term(), nodes.outages()), (term, vec![outage; 3]));
    }
}

#[test]
fn workload_that_slows_any_leader_tries_each_node_once() {
    for component in [Component::Scheduler, Component::Network] {
        let mut nodes = Nodes::three();
        let term = nodes.term();
        for _ in 0..20 {
            let leader = nodes.leader().unwrap();
            nodes.0[leader].faults.stalled = Some(component);
            nodes.load(5);
            nodes.0[leader].faults.stalled = None;
            nodes.load(2);
        }

        assert_eq!(nodes.term(), term + 2, "{component:?}");

        let leader = nodes.leader().unwrap();
        nodes.0[leader].faults.stalled = Some(Component::Network);
        nodes.load(11);
        assert_ne!(nodes.leader().unwrap(), leader, "a permanent stall still causes a transfer");
    }
}

#[test]
fn slow_disks_keep_their_leader_and_can_elect_another() {
    for sync_ms in [550, 1_100, 3_000] {
        let mut nodes = Nodes::three();
        let term = nodes.term();
        for (node, extra_ms) in nodes.0.iter_mut().zip([100, 50, 0]) {
            node.is_disk_stalled = true;
            node.faults.sync_ms = sync_ms + extra_ms;
        }

        nodes.load(90);
        assert_eq!((nodes.term(), nodes.leader()), (term, Some(0)), "{sync_ms} ms");

        nodes.0[0].is_isolated = true;
        nodes.load(20 * sync_ms / 1_000);
        assert_eq!(nodes.outages(), [Some(Outage::NoLeader), None, None], "{sync_ms} ms");
    }
}

#[test]
fn followers_report_that_the_leader_rejects_writes() {
    let mut nodes = Nodes::three();
    for node in nodes.0[1..].iter_mut() {
        node.consensus.drain();
    }

    nodes.exchange();
    nodes.0[0].consensus.set_low_on_space(true);
    nodes.load(1);
    assert_eq!(nodes.outages(), [Some(Outage::WritesRejected); 3]);
}

#[test]
fn election_timeout_is_configurable() {
    let mut nodes = Nodes(Vec::new());
    for name in ["a", "b", "c"] {
        nodes.add_with_timeout(name, 5_000);
    }

    nodes.run(5 * SECOND);
    nodes.0[0].is_isolated = true;
    nodes.run(4 * SECOND);
    assert_eq!(nodes.0[1].consensus.leader(), Some(1));

    nodes.run(7 * SECOND);
    assert!(nodes.leader().is_some());
}

#[test]
fn member_with_the_best_integrity_leads() {
    use Integrity::{Corrupt, Failed, Intact};

    for (members, leader) in [
        ([Corrupt, Corrupt, Intact], Some(2)),
        ([Failed, Corrupt, Failed], Some(1)),
        ([Corrupt; 3], Some(0)),
        ([Failed; 3], None),
    ] {
        let mut nodes = Nodes::three();
        for (index, integrity) in members.into_iter().enumerate().rev() {
            nodes.0[index].consensus.set_integrity(integrity);
            nodes.load(2);
        }

        assert_eq!(
            nodes.0.iter().position(|node| node.consensus.leader_epoch().is_some()),
            leader,
            "{members:?}"
        );
    }
}

#[test]
fn full_followers_matter_only_if_the_quorum_needs_them() {
    let mut nodes = Nodes::three();
    for follower in [1, 2] {
        nodes.0[follower].consensus.set_log_budget(Some(100));
        nodes.load(1);
        assert_eq!(nodes.0[0].consensus.full_quorum_member().is_some(), follower == 2);
    }
}

#[test]
fn leader_without_an_index_hands_over_to_a_member_that_has_it() {
    let mut nodes = Nodes::three();
    nodes.load(1);
    assert!(!nodes.0[0].consensus.is_follower_indexing());

    nodes.0[2].consensus.set_indexing(true);
    for (is_indexing, leader) in [(true, 0), (false, 1)] {
        nodes.0[1].consensus.set_indexing(is_indexing);
        nodes.load(1);
        assert!(nodes.0[0].consensus.is_follower_indexing());

        nodes.0[0].consensus.hand_over_to_indexed();
        nodes.load(2);
        assert!(nodes.0[leader].consensus.leader_epoch().is_some());
    }
}

#[test]
fn full_follower_stores_only_snapshots_until_the_quorum_needs_it() {
    let committed = |node: &Node| node.consensus.committed_and_last_index().0;
    let mut nodes = Nodes::three();
    let before = committed(&nodes.0[2]);

    nodes.0[2].consensus.set_log_budget(Some(100));
    nodes.load(2);
    assert_eq!(committed(&nodes.0[2]), before);
    assert_eq!(nodes.0[0].consensus.view().members[2].warnings.len(), 1);

    let snapshot_index = committed(&nodes.0[0]);
    nodes.0[0].consensus.record_snapshots(snapshot_index, Some(snapshot_index));
    nodes.load(2);
    assert_eq!(committed(&nodes.0[2]), snapshot_index);

    let leader_index = committed(&nodes.0[0]);
    nodes.0[1].is_isolated = true;
    nodes.load(3);
    assert!(committed(&nodes.0[2]) > leader_index);
    assert_eq!(nodes.0[0].consensus.full_quorum_member(), Some(("c".to_owned(), 100)));
}

#[test]
fn full_follower_skips_a_backlog_that_does_not_fit_when_another_member_fills_up() {
    let committed = |node: &Node| node.consensus.committed_and_last_index().0;
    let mut nodes = Nodes::three();
    let before = committed(&nodes.0[2]);

    nodes.0[2].consensus.set_log_budget(Some(100));
    let leader = &mut nodes.0[0].consensus;
    leader.propose(leader.leader_epoch().unwrap(), vec![0; 900_000].into()).unwrap();
    nodes.load(1);

    nodes.0[1].consensus.set_log_budget(Some(1_000));
    let leader_index = committed(&nodes.0[0]);
    nodes.load(3);
    assert!(committed(&nodes.0[0]) > leader_index, "the member that is up to date keeps storing entries");
    assert_eq!(committed(&nodes.0[2]), before);

    // The leader does not retain its log for a member that skips it.
    let snapshot_index = committed(&nodes.0[0]);
    nodes.0[0].consensus.record_snapshots(snapshot_index, Some(snapshot_index));
    nodes.load(3);
    assert!(committed(&nodes.0[2]) >= snapshot_index);
}
