//! The quorum check of a drain.

use super::{Nodes, SECOND};
use tollgate_cluster::consensus::MembershipError;

const REFUSED: Result<(), MembershipError> = Err(MembershipError::NeededForQuorum);

/// Requests a drain, and completes it if the check passes.
fn drain(nodes: &mut Nodes, node: usize) -> Result<(), MembershipError> {
    nodes.0[node].consensus.request_drain();
    nodes.run(SECOND / 4);

    let consensus = &mut nodes.0[node].consensus;
    let outcome = consensus.check_drain().map(|()| consensus.drain());
    consensus.end_drain_request();
    outcome
}

#[test]
fn drained_node_is_not_counted_on_by_a_drain_or_removal() {
    let mut nodes = Nodes::three();
    assert_eq!(drain(&mut nodes, 1), Ok(()));
    assert_eq!(drain(&mut nodes, 2), REFUSED);
    assert_eq!(drain(&mut nodes, 0), REFUSED);
    assert_eq!(drain(&mut nodes, 1), Ok(()), "a drain can be repeated");

    assert_eq!(nodes.0[0].consensus.remove(3), Err(MembershipError::NoQuorum));
    assert_eq!(nodes.0[0].consensus.remove(2), Ok(()));
}

#[test]
fn drain_is_refused_right_after_another_node_fails() {
    let mut nodes = Nodes::three();

    // The acknowledgments of an earlier request must not count.
    nodes.0[1].consensus.request_drain();
    nodes.run(SECOND / 4);
    assert_eq!(nodes.0[1].consensus.check_drain(), Ok(()));
    nodes.0[1].consensus.end_drain_request();

    nodes.0[2].is_isolated = true;
    assert_eq!(drain(&mut nodes, 1), REFUSED);
    assert!(nodes.0[1].consensus.view().members.iter().all(|node| node.is_alive));

    nodes.0[2].is_isolated = false;
    nodes.run(SECOND);
    assert_eq!(drain(&mut nodes, 2), Ok(()), "a refused drain must not block others");
}

#[test]
fn concurrent_drains_leave_a_quorum() {
    for ticks_apart in 0..SECOND / 2 {
        let mut nodes = Nodes::three();
        nodes.add("d");
        nodes.add("e");
        nodes.run(2 * SECOND);

        let mut has_passed = [false; 5];
        for tick in 0..2 * SECOND {
            for (index, node) in nodes.0.iter_mut().enumerate() {
                if tick == index as u64 * ticks_apart {
                    node.consensus.request_drain();
                }
                has_passed[index] |= node.consensus.check_drain().is_ok();
            }
            nodes.run(1);
        }

        let passed = has_passed.iter().filter(|has_passed| **has_passed).count();
        assert!(passed <= 2, "{passed} of 5 nodes may stop with requests {ticks_apart} ticks apart");
        assert!(passed == 2 || ticks_apart < SECOND / 4, "only {passed} passed {ticks_apart} ticks apart");
    }
}
